//! The state of a volume's backups in its policy. Each attempt replaces a token there, which stops the earlier ones.

use crate::error::{Error, Result};
use holdfast_client::FileSystem;
use holdfast_proto::backup::Backups;

pub(super) struct Ledger<'a> {
    fs: &'a FileSystem,
    pub(super) attempt: u64,
}

impl<'a> Ledger<'a> {
    pub(super) async fn take_over(fs: &'a FileSystem) -> Result<(Self, Backups)> {
        let attempt = u64::from_le_bytes(holdfast_common::random_bytes().map_err(Error::Read)?).max(1);
        let ledger = Self { fs, attempt };
        let state = ledger.change_if(|_| true, |state| state.attempt = attempt).await?;
        Ok((ledger, state))
    }

    pub(super) async fn read(&self) -> Result<Backups> {
        let state = holdfast_mirror::policy(self.fs).await?.backups;
        state.filter(|it| it.attempt == self.attempt).map(|it| *it).ok_or(Error::Replaced)
    }

    /// Returns the new state.
    pub(super) async fn change(&self, change: impl Fn(&mut Backups)) -> Result<Backups> {
        self.change_if(|state| state.attempt == self.attempt, change).await
    }

    async fn change_if(&self, is_own: impl Fn(&Backups) -> bool, change: impl Fn(&mut Backups)) -> Result<Backups> {
        let mut changed = Backups::default();
        let changing = self.fs.change_policy(|policy| {
            let state = policy.backups.as_deref_mut().filter(|it| is_own(it)).ok_or(Error::Replaced)?;
            change(state);
            changed.clone_from(state);
            Ok::<_, Error>(())
        });
        Box::pin(changing).await?;
        Ok(changed)
    }
}
