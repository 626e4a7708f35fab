//! Requests for the project's own gateways. They are not part of the stable API, and a mount with a kernel must not use them.

use super::{FileSystem, missing};
use crate::core::budget::Budget;
use crate::core::effects::Input;
use crate::{Error, FileHandle};
use holdfast_common::{ClusterId, InodeId, VolumeId};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{
    Attr, Event, GetAttr, KeyPage, ListKeys, ListSessions, ReadEvents, Resolve, SessionInfo, Transact, mutation,
};
use std::ops::Range;
use std::sync::atomic::Ordering;

#[doc(hidden)]
impl FileSystem {
    #[must_use]
    pub fn identity(&self) -> (ClusterId, VolumeId) {
        (self.mounted.cluster, self.mounted.volume)
    }

    /// False also if the volume was restored between the two mounts.
    #[must_use]
    pub fn has_same_table(&self, other: &Self) -> bool {
        self.mounted.ledger_identity() == other.mounted.ledger_identity()
    }

    /// Whether it has [stopped](Self::stop_on_loss) because its session expired, with nothing unflushed. A session that ends within its
    /// lease was evicted or fenced instead.
    #[must_use]
    pub fn has_expired_cleanly(&self) -> bool {
        self.mounted.shell.with(|core, _| core.session.has_expired_cleanly())
    }

    /// Replaces [`crate::MountConfig::memory_bytes`]. Dirty data beyond it stays until it is flushed.
    pub fn set_memory(&self, memory_bytes: usize) {
        let budget = Budget::of(memory_bytes);
        self.mounted.reader.cache.resize(budget.cache_bytes);
        self.mounted.shell.put_in(Input::Resize(budget));
    }

    /// A hint for readahead: the handle will read this range in order.
    pub fn announce_reads(&self, handle: FileHandle, range: Range<u64>) {
        self.mounted.shell.with(|core, _| core.files.announce_reads(handle, range));
    }

    /// The total length of all reads and writes that have begun.
    #[must_use]
    pub fn transferred_bytes(&self) -> u64 {
        self.mounted.transferred_bytes.load(Ordering::Relaxed)
    }

    /// The nodes that it may connect to.
    #[must_use]
    pub fn nodes_count(&self) -> usize {
        self.mounted.shell.with(|core, _| core.cluster.members.addresses().len())
    }

    /// Files that it links must have been synced.
    pub async fn transact(&self, transaction: Transact) -> Result<(), Error> {
        self.mutate(mutation::Op::Transact(transaction)).await.map(drop)
    }

    pub async fn resolve(&self, path: Resolve) -> Result<KeyPage, Error> {
        self.ask(Op::Resolve(path)).await?.keys.ok_or_else(missing)
    }

    pub async fn list_keys(&self, range: ListKeys) -> Result<KeyPage, Error> {
        self.ask(Op::ListKeys(range)).await?.keys.ok_or_else(missing)
    }

    pub async fn events_after(&self, after: u64) -> Result<Vec<Event>, Error> {
        Ok(self.ask(Op::ReadEvents(ReadEvents { after })).await?.events)
    }

    pub async fn sessions(&self) -> Result<Vec<SessionInfo>, Error> {
        Ok(self.ask(Op::ListSessions(ListSessions::default())).await?.sessions)
    }

    /// Whether a session has this client key, and is not suspended. Asking ends no session.
    pub async fn is_client_alive(&self, client_key: &[u8]) -> Result<bool, Error> {
        let found = self.ask(Op::ListSessions(ListSessions { client_key: client_key.to_vec().into() })).await?.sessions;
        Ok(found.iter().any(|it| it.client_key.ends_with(client_key) && it.suspended_ms.is_none()))
    }

    /// Attributes with the data version. They may come from the cache.
    pub async fn raw_attributes(&self, inode: InodeId) -> Result<Attr, Error> {
        self.ask(Op::GetAttr(GetAttr { inode: inode.0, is_stat: false })).await?.attr.ok_or_else(missing)
    }
}

impl FileSystem {
    /// For destructors, which cannot wait.
    pub(crate) fn release_later(&self, handle: FileHandle) {
        let file_system = self.clone();
        self.mounted.shell.runtime.spawn(Box::pin(async move { drop(file_system.release(handle).await) }));
    }
}
