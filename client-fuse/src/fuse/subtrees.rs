//! Batched listings and removals for a user of the mount (decision 27).
//!
//! They bypass the kernel, and the table knows only ids, modes and ACLs. So they are refused wherever the kernel may
//! apply other rules, and the command then makes ordinary system calls.

use super::Adapter;
use super::caller::{self, Caller};
use super::convert::errno;
use crate::mountinfo::covered_paths;
use holdfast_fuse::{Call, Errno, NodeId, Result};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, Report, Requester};
use holdfast_volume::find;
use std::fs;
use std::path::Path;

/// Under a limit on operations, a batch takes this fraction of a second's worth. The mount's other calls wait behind it.
const LIMITED_BATCHES_PER_S: u64 = 20;

/// Whether a thread sees the same mounts as this process, and is in no stricter sandbox.
fn shares_confinement(thread: u32) -> bool {
    let both = [format!("/proc/{thread}"), "/proc/thread-self".to_owned()];
    let read = |file: &str| both.each_ref().map(|it| fs::read(format!("{it}/{file}")).unwrap_or_default());
    let has = |text: &[u8], part: &str| String::from_utf8_lossy(text).contains(part);
    let [namespace, own_namespace] = both.each_ref().map(|it| fs::read_link(format!("{it}/ns/mnt")).ok());
    // Landlock shows only in the flag that it requires.
    let [is_sandboxed, is_self_sandboxed] = read("status").map(|it| has(&it, "\nNoNewPrivs:\t1"));
    let [label, own_label] = read("attr/current");
    let is_unconfined = label == own_label || label.trim_ascii() == b"unconfined" || has(&label, ":unconfined_t:");
    namespace.is_some() && namespace == own_namespace && (is_self_sandboxed || !is_sandboxed) && is_unconfined
}

impl Adapter {
    /// A walk begins with a query without positions.
    pub(super) async fn list_tree(&self, call: &Call, query: Query) -> Result<Report> {
        self.check_bypass(call, query.requester.as_ref()).await?;
        if query.positions.is_empty() && matches!(query.subject, Some(Subject::TreeUsage(_))) {
            self.file_system.commit_writes().await;
        }
        self.file_system.report(query).await.map_err(errno)
    }

    /// May handle only the first names; the command sends the others again.
    pub(super) async fn remove_names(&self, call: &Call, mut removal: Removal) -> Result<Report> {
        self.check_bypass(call, removal.requester.as_ref()).await?;
        let limit = self.file_system.rate_limits().operations_per_s;
        if limit > 0 {
            removal.names.truncate(usize::try_from(limit.div_ceil(LIMITED_BATCHES_PER_S)).unwrap_or(usize::MAX));
        }
        let removal = Removal { remover: self.removers.of(call.thread()), is_purge: false, ..removal };
        Ok(Report { errnos: self.file_system.remove_names(removal).await.map_err(errno)?, ..Report::default() })
    }

    async fn check_bypass(&self, call: &Call, by: Option<&Requester>) -> Result<()> {
        let is_known = by.is_some_and(|it| !it.has_unknown_groups)
            && Caller::of(call)
                .is_some_and(|it| it.has_usual_capabilities() && (it.uid == 0 || !caller::may_be_mapped(call)));
        if !is_known || !shares_confinement(call.thread()) {
            return Err(Errno::EPERM);
        }
        for path in covered_paths().map_err(|_| Errno::EPERM)? {
            if Box::pin(self.is_below(call.node(), &path)).await? {
                return Err(Errno::EBUSY);
            }
        }
        Ok(())
    }

    /// Whether an absolute path exists in this mount, below the directory `top`.
    async fn is_below(&self, top: NodeId, path: &Path) -> Result<bool> {
        let (mut at, mut has_passed) = (self.inode(NodeId::ROOT), false);
        for name in path.iter().skip(1) {
            has_passed |= at == self.inode(top);
            let Some(found) = find(&self.file_system, at, Path::new(name)).await.map_err(errno)? else {
                return Ok(false);
            };
            at = found.inode;
        }
        Ok(has_passed)
    }
}
