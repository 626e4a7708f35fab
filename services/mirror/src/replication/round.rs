//! One round: takes a snapshot of the source, applies its changes to the replica, and shows the result.
//!
//! A sender may lose its turn at any moment without knowing. So it deletes only snapshots that the replica has given up, or that are older than one which it has accepted.

use super::history::{EMPTY, History, id_of, token_of};
use super::obstacle::is_superseded;
use super::receiver::{Receiver, following, until_promotion};
use crate::apply::{Applier, Journal, Remote};
use crate::catalog::{clean_up, policy, take_temporary_snapshot};
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::holds::hold;
use crate::inherited;
use crate::job::{self, Job};
use crate::plan::Plan;
use crate::settings;
use futures::FutureExt as _;
use futures::future::select;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::volume::{Bookmark, Replication, Snapshot};

/// Snapshots before the shown one that stay even without an open file: a program may have looked a file up, and open it next.
const KEPT_FOR_READERS: usize = 3;
/// Keeps the errors of all replications within the size of a policy.
const ERROR_CHARS_MAX: usize = 500;
/// Precedes the token in `Replica.receiving`. Earlier releases leave other partial trees, so neither resumes the other's round.
const ROUND_PREFIX: char = '+';

/// Finishes an interrupted round, and then brings the replica up to the present. Returns the time of the state that it shows.
/// Other senders and promotion wait until the destination's session is closed.
///
/// After [`Error::Superseded`], call it with a new session of the destination, and with that round as `abandoned`.
pub async fn replicate(
    job: &Job,
    source: &FileSystem,
    destination: &FileSystem,
    abandoned: Option<&str>,
) -> Result<i64> {
    let source_id = id_of(source);
    let receiver = Receiver::acquire(job, destination, |policy| following(policy, &source_id)).await?;
    let round = receiver.state.receiving.clone();
    // A failure may end the destination's session.
    let quotas =
        if round.is_empty() { Vec::new() } else { settings::read(destination, &receiver.shown).boxed().await?.quotas };
    let may_resume =
        abandoned != Some(round.as_str()) && (round.starts_with(ROUND_PREFIX) || token_of(&receiver.shown) == EMPTY);
    let promotion = until_promotion(destination, &source_id).boxed();
    let outcome = select(catch_up(job, source, receiver, may_resume).boxed(), promotion).await.factor_first().0;
    let Err(error) = outcome else { return outcome };
    let history = History::new(source, &id_of(destination));
    if may_resume
        && !round.is_empty()
        && let Ok(Some(target)) = history.find(round.trim_start_matches(ROUND_PREFIX)).await
        && is_superseded(source, &target, &quotas, &error).boxed().await.unwrap_or(false)
    {
        return Err(Error::Superseded { round, cause: error.into() });
    }
    Err(error)
}

async fn catch_up(job: &Job, source: &FileSystem, receiver: Receiver<'_>, may_resume: bool) -> Result<i64> {
    let (policy, id) = (policy(source).await?, id_of(receiver.fs));
    if policy.incoming().is_some() {
        return Err(Error::SourceIsReplica);
    }
    policy.replications.iter().find(|it| it.destination_id == id).ok_or(Error::NotConfigured)?;
    let mut sender = Sender { job, source, history: History::new(source, &id), receiver };
    sender.settle(may_resume).boxed().await?;
    sender.advance().boxed().await
}

/// Stores the reason of a failed round in the source's policy.
pub async fn record_failure(source: &FileSystem, destination_id: &str, reason: &str) -> Result<()> {
    record(source, destination_id, |it| it.error = reason.chars().take(ERROR_CHARS_MAX).collect()).await
}

async fn record(source: &FileSystem, id: &str, change: impl Fn(&mut Replication)) -> Result<()> {
    let changing = source.change_policy(|policy| {
        policy.replications.iter_mut().find(|it| it.destination_id == id).map(&change).ok_or(Error::NotConfigured)
    });
    changing.await.map(drop)
}

struct Sender<'a> {
    job: &'a Job,
    source: &'a FileSystem,
    history: History<'a>,
    receiver: Receiver<'a>,
}

impl Sender<'_> {
    /// The source's copy of the shown snapshot.
    async fn base(&self) -> Result<Option<Snapshot>> {
        match token_of(&self.receiver.shown) {
            EMPTY => Ok(None),
            token => self.history.find(token).await?.ok_or(Error::BaseLost).map(Some),
        }
    }

    /// Finishes or undoes an interrupted round.
    async fn settle(&mut self, may_resume: bool) -> Result<()> {
        let target = match self.history.find(self.receiver.state.receiving.trim_start_matches(ROUND_PREFIX)).await? {
            Some(target) if may_resume => target,
            _ if self.receiver.state.is_at_rest() => return Ok(()),
            abandoned => {
                self.receiver.restore().await?;
                self.history.release(|id| abandoned.as_ref().is_some_and(|it| it.id == id)).await?;
                return self.receiver.history.retire_before(&self.receiver.shown, KEPT_FOR_READERS).await;
            }
        };
        let base = self.base().await?;
        let progress = take_temporary_snapshot(self.receiver.fs, InodeId::ROOT).await?;
        self.send(base.as_ref(), &target, Some(&progress)).await
    }

    async fn advance(&mut self) -> Result<i64> {
        let base = self.base().await?;
        let target = self.history.take(&job::token()).await?;
        // From here on, a failed round is resumed instead of leaving another snapshot.
        self.receiver.update(|state| state.receiving = format!("{ROUND_PREFIX}{}", token_of(&target))).await?;
        self.send(base.as_ref(), &target, None).await.map(|()| target.created_ns)
    }

    async fn send(&mut self, base: Option<&Snapshot>, target: &Snapshot, progress: Option<&Snapshot>) -> Result<()> {
        for snapshot in base.into_iter().chain([target]) {
            hold(self.source, snapshot, "replication").await?;
        }
        let settings = settings::read(self.source, target).boxed().await?;
        let settings = inherited::store(self.receiver.fs, &settings).boxed().await?;
        let remote = Remote { fs: self.receiver.fs, base: &self.receiver.shown, progress };
        let state = &self.receiver.state;
        let bookmark =
            state.round().cloned().unwrap_or(Bookmark { job: state.receiving.clone(), ..Bookmark::default() });
        let applier =
            Applier::new(self.job, self.source, InodeId::ROOT, Some(remote)).journaled(Journal::Replica, bookmark);
        match base.map(|base| Diff { fs: self.source, base, target }) {
            None => applier.fill(target.root()).await?,
            Some(diff) => match Plan::of(diff).await? {
                plan if plan.is_empty() && progress.is_none() => return self.skip(diff.base, target, settings).await,
                plan => applier.apply(&plan).await?,
            },
        }
        self.receiver.publish(token_of(target), target.created_ns, settings).await?;
        self.history.release(|id| id < target.id).await?;
        self.receiver.history.retire_before(&self.receiver.shown, KEPT_FOR_READERS).await?;
        self.record(target).await
    }

    /// No file has changed, so readers of the replica keep their snapshot.
    async fn skip(&mut self, base: &Snapshot, target: &Snapshot, settings: Option<u64>) -> Result<()> {
        let updating = self.receiver.update(|state| {
            state.receiving.clear();
            state.settings = settings.unwrap_or(state.settings);
            state.freshness.get_or_insert_default().synced_ns = target.created_ns;
        });
        updating.await?;
        // An earlier sender may have died before it announced its snapshot, or before it cleaned up.
        self.history.release(|id| id <= target.id && id != base.id).await?;
        self.receiver.history.retire_before(&self.receiver.shown, KEPT_FOR_READERS).await?;
        clean_up(self.receiver.fs).await?;
        self.record(target).await
    }

    async fn record(&self, target: &Snapshot) -> Result<()> {
        let change = |it: &mut Replication| {
            (it.sent_bytes, it.error) = (self.job.totals().sent_bytes, String::new());
            it.freshness.get_or_insert_default().synced_ns = target.created_ns;
        };
        let recorded = record(self.source, &id_of(self.receiver.fs), change).await;
        // It was deleted during the round. After a failback, the snapshot belongs to the other direction.
        if matches!(recorded, Err(Error::NotConfigured)) && policy(self.source).await?.incoming().is_none() {
            self.history.release(|id| id == target.id).await?;
        }
        recorded
    }
}
