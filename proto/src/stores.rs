//! Object stores, as all roles interpret them (decision 41).

use holdfast_common::{DiskId, NodeId};

use crate::data::RepackRequest;
use crate::meta::ChunkRecord;
use crate::storage::{Layout, Storage};
use crate::store::Store;

/// The protocol level of nodes and clients that a volume with a store requires.
pub const STORES_PROTOCOL_LEVEL: u32 = 7;
/// The protocol level of nodes that heed the owner of a store.
pub const OWNERS_PROTOCOL_LEVEL: u32 = 8;
/// The protocol level of nodes that know other providers than S3, and sealed keys.
pub const PROVIDERS_PROTOCOL_LEVEL: u32 = 8;
/// The feature level of tables that know stores.
pub const STORES_LEVEL: u32 = 24;
/// The timeout of a call that waits for a store: in effect none, because the store's link may have any speed. The datanode fails a
/// transfer that makes no progress, and the pings of the connection find a datanode that is dead or silent.
pub const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_hours(24);
/// Stores have random ids from here to twice as much, which no node or disk reaches.
const FIRST_ID: u64 = 1 << 40;

/// Whether the id of a node or a disk is that of a store.
#[must_use]
pub fn is_store(id: u64) -> bool {
    (FIRST_ID..2 * FIRST_ID).contains(&id)
}

/// The id of a new store.
#[must_use]
pub fn store_id(random: u64) -> u64 {
    FIRST_ID + random % FIRST_ID
}

/// A store as the member of a block group.
#[must_use]
pub fn member(store: u64) -> (NodeId, DiskId) {
    (NodeId(store), DiskId(store))
}

/// The datanode that is asked about a chunk or a volume.
#[must_use]
pub fn server(servers: &[u64], subject: u64) -> Option<NodeId> {
    let index = subject.checked_rem(servers.len() as u64)?;
    servers.get(usize::try_from(index).ok()?).copied().map(NodeId)
}

/// The key of a chunk's object, after the store's prefix.
#[must_use]
pub fn object_key(volume: u64, chunk: u64, nonce: u64) -> String {
    format!("{volume:016x}/{chunk:016x}-{nonce:016x}")
}

/// The nonce of a chunk in a store: the second of its upload, and 32 random bits.
#[must_use]
pub fn dated_nonce(uploaded_s: u64, random: u64) -> u64 {
    uploaded_s << 32 | random & u64::from(u32::MAX)
}

/// The inverse of [`dated_nonce`].
#[must_use]
pub fn uploaded_s(nonce: u64) -> u64 {
    nonce >> 32
}

/// The stores that a rewrite of data reads and writes; 0 stands for the disks. Rewrites in different lanes never wait for each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// The store that is read.
    pub source: u64,
    /// The store that is written.
    pub destination: u64,
}

impl Lane {
    /// The lane that uses no store.
    pub const DISKS: Self = Self::within(0);

    /// The lane of data that stays in one store.
    #[must_use]
    pub const fn within(store: u64) -> Self {
        Self { source: store, destination: store }
    }

    /// Its stores. One that is both read and written comes twice.
    pub fn stores(self) -> impl Iterator<Item = u64> {
        [self.source, self.destination].into_iter().filter(|store| *store != 0)
    }
}

impl RepackRequest {
    /// Its lane. Only an order with a `rewrite` can name a store.
    #[must_use]
    pub fn lane(&self) -> Lane {
        let sources = self.rewrite.iter().flat_map(|rewrite| &rewrite.chunks).flat_map(|chunk| &chunk.sources);
        Lane {
            source: sources.map(|it| it.disk).find(|disk| is_store(*disk)).unwrap_or(0),
            destination: self.members.iter().map(|it| it.disk).find(|disk| is_store(*disk)).unwrap_or(0),
        }
    }
}

impl Layout {
    /// The layout of a store.
    #[must_use]
    pub fn of_store(store: u64, name: &str) -> Self {
        Self { data_shards: 1, parity_shards: 0, label: name.to_owned(), zones_count: 0, store }
    }

    /// Whether its data is on the cluster's own disks.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.store == 0
    }
}

/// The name of the interim class of a recall, for the files of "standard".
const RECALLING: &str = "recalling";

/// The name of the class that the files of a class have until their recall ends.
#[must_use]
pub fn interim_class(own: u32) -> String {
    if own == 0 { RECALLING.to_owned() } else { format!("{RECALLING}-{own}") }
}

impl Storage {
    /// For an [`interim_class`], the class to which its files return.
    #[must_use]
    pub fn recalled_from(&self, class: u32) -> Option<u32> {
        match self.class(class)?.name.strip_prefix(RECALLING)? {
            "" => Some(0),
            suffix => suffix.strip_prefix('-')?.parse().ok(),
        }
    }

    /// Whether a class has ever used a store.
    #[must_use]
    pub fn has_stores(&self) -> bool {
        !self.layouts.iter().all(Layout::is_local)
    }

    /// The store of a layout, if it has one.
    #[must_use]
    pub fn store_of(&self, layout: u32) -> Option<u64> {
        self.layout(layout).filter(|it| !it.is_local()).map(|it| it.store)
    }
}

impl ChunkRecord {
    /// Whether it is an object in a store. Chunks on disks have at least two shards.
    #[must_use]
    pub fn is_in_store(&self) -> bool {
        self.slots.len() == 1
    }

    /// Whether an administrator has accepted its loss.
    #[must_use]
    pub fn is_written_off(&self) -> bool {
        self.slots.is_empty() && self.inline.is_none() && self.excerpt.is_none()
    }

    /// The record that says where its data is stored: the source of an excerpt, or else itself.
    #[must_use]
    pub fn stored(&self) -> &Self {
        self.excerpt.as_ref().and_then(|excerpt| excerpt.source.as_deref()).unwrap_or(self)
    }
}

impl Store {
    /// The protocol level of nodes that can use it.
    #[must_use]
    pub fn protocol_level(&self) -> u32 {
        let has_plain_key = self.key.as_ref().is_none_or(|it| it.token.is_empty() && !it.is_ambient);
        let is_plain = has_plain_key && self.provider == 0 && !self.is_virtual_hosted && self.authorities.is_empty();
        if is_plain { STORES_PROTOCOL_LEVEL } else { PROVIDERS_PROTOCOL_LEVEL }
    }
}
