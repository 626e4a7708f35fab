//! Stores the Object Lock settings of a bucket, and the locks of its versions. The table enforces them.

use holdfast_common::Backoff;
use holdfast_control::poll_until;
use holdfast_proto::object::{Lock, LockMode, LockSettings, Versioning};
use holdfast_security::now_ms;

use super::transaction::Transaction;
use super::{Bucket, Entry};
use crate::error::{Result, require};
use crate::settings::lock;

/// The table of a new volume reaches its feature level within a few heartbeats.
const LEVEL_POLLS_MAX: usize = 50;

impl Entry {
    /// The table decides, except for a restored version whose lock it does not enforce yet.
    pub(super) fn check_deletable(&self, bypasses_governance: bool) -> Result<()> {
        let lock = self.record.lock.unwrap_or_default();
        let is_bypassed = bypasses_governance && lock.mode() == LockMode::Governance;
        require!(!lock.is_held(), AccessDenied, "The version is protected by Object Lock: it has a legal hold.");
        require!(
            is_bypassed || !lock.is_in_force(now_ms()),
            AccessDenied,
            "The version is protected by Object Lock: it has {} retention until {}.",
            lock.mode().as_str_name(),
            lock::date_text(&lock).unwrap_or_default()
        );
        Ok(())
    }
}

impl Bucket {
    /// Enables Object Lock and versioning for good, and sets the default retention.
    pub(crate) async fn configure_lock(&self, settings: LockSettings) -> Result<()> {
        let pauses = Backoff::PROMPT.take(LEVEL_POLLS_MAX);
        let summary = poll_until(pauses, || self.summary(), |it| it.locked_count.is_some()).await?;
        require!(summary.locked_count.is_some(), NotImplemented, "Object Lock needs upgraded metanodes.");
        self.change_settings(|it| (it.object_lock, it.versioning) = (Some(settings), Versioning::Enabled.into())).await
    }

    /// The lock of a version that is published now.
    pub(crate) fn lock_or_default(&self, given: Option<Lock>) -> Option<Lock> {
        lock::with_default(given, self.known_settings().stored.object_lock, now_ms())
    }

    /// Stores a record whose lock was changed. False if the version has changed meanwhile.
    pub(crate) async fn store_lock(&self, entry: &Entry, bypasses_governance: bool) -> Result<bool> {
        require!(!entry.is_directory(), InvalidRequest, "A folder can be locked only when it is put.");
        let mut transaction = Transaction::new(&self.fs, self.settings().await?);
        transaction.guard_state(&entry.attr);
        transaction.record(entry.attr.inode, &entry.record);
        transaction.enforce_lock(entry.attr.inode);
        transaction.bypass_governance(bypasses_governance);
        transaction.commit().await
    }
}
