//! Support for `holdfast du` and `holdfast rm` (decision 27). These methods are not part of the stable API.

use super::{Call, FileSystem, missing};
use crate::Error;
use futures::future::join_all;
use holdfast_proto::meta::mutation;
use holdfast_proto::volume::Removal;
use holdfast_proto::volume::manage::Change;

#[doc(hidden)]
impl FileSystem {
    /// Commits the writes that have returned. Unlike a sync, it leaves the report of every loss to the writer.
    pub async fn commit_writes(&self) {
        let files = self.mounted.shell.with(|core, _| core.files.unflushed());
        join_all(files.into_iter().map(|inode| self.run(Call::Commit(inode)))).await;
    }

    /// Removes names with one entry, also from the kernel's cache. Returns an errno for each, or 0.
    pub async fn remove_names(&self, removal: Removal) -> Result<Vec<i32>, Error> {
        let (names, shell) = (removal.names.clone(), &self.mounted.shell);
        let acting = self.acting_as(removal.requester.as_ref().map(|it| it.uid).or(self.uid));
        let response = acting.mutate(mutation::Op::Manage(Change::RemoveNames(removal).into())).await?;
        let mut errnos = vec![0; names.len()];
        for refusal in &response.refusals {
            let error = Error::Refused { code: refusal.code(), detail: refusal.reason().labeled("") };
            *errnos.get_mut(refusal.index as usize).ok_or_else(missing)? = error.errno();
        }
        let removed: Vec<_> = names.into_iter().zip(&errnos).filter(|it| *it.1 == 0).map(|it| it.0).collect();
        let outdated = shell.with(|core, now| core.cache.loans.outdated_by(&removed, now));
        join_all(outdated.into_iter().map(|what| shell.invalidate(what))).await;
        Ok(errnos)
    }
}
