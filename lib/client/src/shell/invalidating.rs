//! Invalidates the kernel's caches, and counts the unfinished invalidations of pages, which a successor must repeat.

use super::Shell;
use crate::core::effects::Input;
use crate::kernel::Invalidation;
use crate::runtime::Work;
use holdfast_common::InodeId;
use holdfast_proto::lease::Census;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Default)]
pub(super) struct StalePages(BTreeMap<InodeId, usize>);

impl StalePages {
    pub(super) fn begin(&mut self, what: &Invalidation) {
        if let Invalidation::Pages(inode) | Invalidation::Overwritten(inode) = what {
            *self.0.entry(*inode).or_default() += 1;
        }
    }

    fn end(&mut self, what: &Invalidation) {
        if let Invalidation::Pages(inode) | Invalidation::Overwritten(inode) = what
            && let Some(count @ 2..) = self.0.remove(inode)
        {
            self.0.insert(*inode, count - 1);
        }
    }
}

impl Shell {
    pub(crate) fn stale_pages(&self) -> Vec<u64> {
        self.inner.with(|inner| inner.stale_pages.0.keys().map(|inode| inode.0).collect())
    }

    /// An invalidation that the core does not wait for.
    pub(crate) fn invalidate(self: &Arc<Self>, what: Invalidation) -> Work {
        self.inner.with(|inner| inner.stale_pages.begin(&what));
        let shell = Arc::clone(self);
        Box::pin(async move { _ = shell.notify_kernel(what).await })
    }

    /// One that the core has asked for, and that was counted with its step.
    pub(super) fn spawn_invalidation(self: &Arc<Self>, key: (InodeId, u64), what: Invalidation) {
        if let Invalidation::Pages(inode) = what {
            // The kernel cannot drop a page while a read of it is under way.
            for handle in self.with(|core, _| core.files.handles_of(inode)) {
                self.fetches.expedite(handle);
                self.peer_fetches.expedite(handle);
            }
        }
        let shell = Arc::clone(self);
        self.spawn(Box::pin(async move {
            if shell.unblocked(&what, shell.notify_kernel(what.clone())).await {
                shell.put_in(Input::Invalidated(key));
            }
        }));
    }

    pub(super) fn spawn_census(self: &Arc<Self>, Census { number, orphans }: Census) {
        let Some(kernel) = self.kernel.get().and_then(Weak::upgrade) else {
            return self.put_in(Input::Referenced(Census { number, orphans: Vec::new() }));
        };
        let (shell, referenced) = (Arc::clone(self), kernel.referenced(orphans.into_iter().map(InodeId).collect()));
        self.spawn(Box::pin(async move {
            let orphans = referenced.await.into_iter().map(|orphan| orphan.0).collect();
            shell.put_in(Input::Referenced(Census { number, orphans }));
        }));
    }

    async fn notify_kernel(&self, what: Invalidation) -> bool {
        let is_dropped = match self.kernel.get().and_then(Weak::upgrade) {
            Some(kernel) => kernel.invalidate(what.clone()).await,
            None => true,
        };
        self.inner.with(|inner| inner.stale_pages.end(&what));
        is_dropped
    }
}
