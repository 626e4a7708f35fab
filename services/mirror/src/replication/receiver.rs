//! The one session that may change a replica.
//!
//! A receiver is replaced only after its session has ended. Otherwise it could write again once a promotion has opened the volume to all.

use super::history::{History, token_of};
use crate::catalog::{clean_up, policy, session, snapshot, take_snapshot, take_temporary_snapshot};
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::job::{self, Job};
use crate::rollback::Rollback;
use holdfast_client::FileSystem;
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::volume::{Policy, Replica, Snapshot};
use std::time::Duration;

/// The period at which a running round looks for a promotion.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Receiver<'a> {
    job: &'a Job,
    pub(super) fs: &'a FileSystem,
    pub(super) history: History<'a>,
    pub(super) state: Replica,
    pub(super) shown: Snapshot,
}

pub(super) fn following(policy: &Policy, source_id: &str) -> Result<Replica> {
    policy.incoming().filter(|it| it.source_id == source_id && !it.is_promoting).cloned().ok_or(Error::Promoted)
}

/// Ends with an error when a promotion waits for this sender.
pub(super) async fn until_promotion<T>(fs: &FileSystem, source_id: &str) -> Result<T> {
    loop {
        tokio::time::sleep(PROMOTION_INTERVAL).await;
        following(&policy(fs).await?, source_id)?;
    }
}

/// The replica's state, unless another process has changed more than its settings.
pub(super) fn unchanged(policy: &Policy, known: &Replica) -> Result<Replica> {
    let essence = |it: &Replica| (it.receiver, it.shown, it.is_diverged, it.is_promoting);
    policy.incoming().filter(|it| essence(it) == essence(known)).cloned().ok_or(Error::Fenced)
}

impl<'a> Receiver<'a> {
    /// Waits for its turn, as long as `check` accepts the policy.
    pub(super) async fn acquire(
        job: &'a Job,
        fs: &'a FileSystem,
        check: impl Fn(&Policy) -> Result<Replica>,
    ) -> Result<Self> {
        let mut pauses = Backoff::STEADY;
        loop {
            let state = check(&policy(fs).await?)?;
            if state.receiver == session(fs)? || fs.sessions().await?.iter().all(|it| it.session != state.receiver) {
                match Self::succeed(job, fs, &state).await {
                    Err(Error::Fenced) => {}
                    outcome => return outcome,
                }
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }

    async fn succeed(job: &'a Job, fs: &'a FileSystem, former: &Replica) -> Result<Self> {
        let (receiver, mut state) = (session(fs)?, Replica::default());
        let changing = fs.change_policy::<Error>(|policy| {
            state = Replica { receiver, ..unchanged(policy, former)? };
            policy.replica = Some(Box::new(state.clone()));
            Ok(())
        });
        fs.pass_barrier(changing.await?).await?;
        Ok(Self {
            job,
            fs,
            history: History::new(fs, &state.source_id),
            shown: snapshot(fs, state.shown).await?,
            state,
        })
    }

    pub(super) async fn update(&mut self, change: impl Fn(&mut Replica)) -> Result<()> {
        let known = self.state.clone();
        let changing = self.fs.change_policy(|policy| {
            self.state = unchanged(policy, &known)?;
            change(&mut self.state);
            policy.replica = Some(Box::new(self.state.clone()));
            Ok(())
        });
        changing.await.map(drop)
    }

    /// Shows the live tree, which now equals the source's snapshot with this token, and is as old as `synced_ns`.
    /// `settings` is the id of the source's settings, if they have changed.
    pub(super) async fn publish(&mut self, token: &str, synced_ns: i64, settings: Option<u64>) -> Result<()> {
        self.shown = self.history.take(token).await?;
        let shown = self.shown.id;
        self.update(|state| {
            (state.shown, state.receiving, state.is_diverged) = (shown, String::new(), false);
            state.bookmark = None;
            (state.settings, state.is_restoring) = (settings.unwrap_or(state.settings), false);
            state.freshness.get_or_insert_default().synced_ns = synced_ns;
        })
        .await?;
        clean_up(self.fs).await
    }

    /// Returns the live tree to the shown snapshot. Changes by users are saved in a snapshot.
    pub(super) async fn restore(&mut self) -> Result<()> {
        if self.state.is_at_rest() {
            return Ok(());
        }
        let (present, shown) = (take_temporary_snapshot(self.fs, InodeId::ROOT).await?, self.shown.clone());
        let rollback = Rollback::plan(Diff { fs: self.fs, base: &present, target: &shown }).await?;
        if self.state.is_diverged && !rollback.is_empty() {
            take_snapshot(
                self.fs,
                InodeId::ROOT,
                &format!("before-failback-{}", present.id),
                holdfast_proto::Origin::User,
            )
            .await?;
        }
        // No snapshot has this token, so an interrupted rollback is repeated, and never taken for a partial round.
        let token = job::token();
        self.update(|state| (state.receiving, state.is_diverged, state.is_restoring) = (token.clone(), false, true))
            .await?;
        rollback.run(self.job).await?;
        // The next round must be the only change since its base.
        self.publish(token_of(&shown), self.state.freshness.unwrap_or_default().synced_ns, None).await
    }
}
