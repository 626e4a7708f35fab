//! Storage classes and compression, for the project's own commands and gateways. These methods are not part of the stable API.

use super::FileSystem;
use crate::Error;
use crate::core::effects::Input;
use holdfast_common::InodeId;
use holdfast_proto::classes::SET_STORAGE_INODES_MAX;
use holdfast_proto::meta::{GetGroups, mutation, read_request};
use holdfast_proto::storage::{Compression, SetStorage, Storage};

#[doc(hidden)]
impl FileSystem {
    /// The volume's settings, from memory. A change arrives with the next keep-alive.
    #[must_use]
    pub fn storage(&self) -> Storage {
        self.mounted.shell.with(|core, _| core.cluster.storage().clone())
    }

    /// As [`Self::storage`], but asks the table first.
    pub async fn refresh_storage(&self) -> Result<Storage, Error> {
        let no_groups = GetGroups { since: Some(u64::MAX), after_group: 0 };
        let current = self.ask(read_request::Op::GetGroups(no_groups)).await?.storage;
        if let Some(newer) = current.filter(|current| current.version > self.storage().version) {
            self.mounted.shell.with(|core, _| core.cluster.learn_storage(*newer));
            self.mounted.shell.put_in(Input::DoubtGroups);
        }
        Ok(self.storage())
    }

    /// Sets the class or the compression of inodes for later writes, and has their data rewritten in the background.
    /// A long list takes several requests, so a failure may leave a part of it changed.
    pub async fn set_storage(
        &self,
        inodes: &[InodeId],
        class: Option<u32>,
        compression: Option<Compression>,
    ) -> Result<(), Error> {
        for batch in inodes.chunks(SET_STORAGE_INODES_MAX) {
            let (inodes, compression) = (batch.iter().map(|inode| inode.0).collect(), compression.map(i32::from));
            self.mutate(mutation::Op::SetStorage(SetStorage { inodes, class, compression })).await?;
        }
        Ok(())
    }
}
