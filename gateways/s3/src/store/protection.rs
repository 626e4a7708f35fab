//! The effects of the volume's mode, snapshots and trash on a bucket.

use holdfast_client::Error;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Attr, Code};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{AccountKind, Mode, Summary};

use super::Bucket;
use crate::error::{Result, require};
use crate::key::STORE;

/// A table below feature level 17 answers no queries.
fn or_default<T: Default>(answer: std::result::Result<T, Error>) -> Result<T> {
    match answer {
        Err(Error::Refused { code: Code::NotSupported | Code::Invalid, .. }) => Ok(T::default()),
        answer => Ok(answer?),
    }
}

impl Bucket {
    pub(crate) async fn summary(&self) -> Result<Summary> {
        or_default(self.fs.summary().await)
    }

    pub(crate) async fn mode(&self) -> Result<Mode> {
        Ok(self.summary().await?.policy.unwrap_or_default().mode())
    }

    /// An access key must not undo what an administrator has set up against deletion.
    pub(crate) async fn check_unprotected(&self) -> Result<()> {
        let Summary { policy, snapshots_count, trash_count, .. } = self.summary().await?;
        require!(
            policy.unwrap_or_default().mode() == Mode::ReadWrite,
            InvalidBucketState,
            "The volume's mode forbids deletion."
        );
        require!(snapshots_count == 0, BucketNotEmpty, "The volume has snapshots; see 'holdfast snapshot list'.");
        require!(trash_count == 0, BucketNotEmpty, "The volume's trash is not empty; see 'holdfast trash list'.");
        let quotas = or_default(self.fs.query_all(Subject::Quotas(true), |page| page.quotas).await)?;
        let mut accounts = quotas.iter().filter_map(|it| it.account);
        let has_quota = accounts.any(|it| it.kind() == AccountKind::Directory && it.id != InodeId::ROOT.0);
        require!(!has_quota, BucketNotEmpty, "A directory has a quota; see 'holdfast quota list'.");
        Ok(())
    }

    /// Whether `.s3` is still as it was. On a replica with older metanodes it never changes, but gives way to that of the next snapshot.
    pub(super) async fn is_current(&self, store: Attr) -> std::result::Result<bool, Error> {
        if tag_of(InodeId(store.inode)) == 0 {
            return Ok(self.fs.raw_attributes(InodeId(store.inode)).await? == store);
        }
        match self.fs.lookup(InodeId::ROOT, STORE.as_bytes()).await {
            Err(Error::Refused { code: Code::NotFound, .. }) => Ok(false),
            found => Ok(found?.inode.0 == store.inode),
        }
    }
}
