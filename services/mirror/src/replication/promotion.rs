//! Makes a replica writable. It can be repeated after an interruption at any step.

use super::history::{History, id_of, token_of};
use super::receiver::{Receiver, unchanged};
use crate::catalog::{clean_up, policy, snapshot, take_temporary_snapshot};
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::inherited;
use crate::job::Job;
use crate::plan::Plan;
use crate::settings::{self, Precedence};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::volume::{Mode, Policy, Replica};

const NO_SETTINGS: &str = "the source's quotas, schedules and trash settings have not arrived; set them again";

/// Whether a volume is this replica's source, is writable, and has changed since the state that the replica shows.
pub async fn is_ahead(source: &FileSystem, replica: &FileSystem) -> Result<bool> {
    let state = policy(replica).await?.incoming().cloned().ok_or(Error::NotReplica)?;
    if state.source_id != id_of(source) || policy(source).await?.mode() != Mode::ReadWrite {
        return Ok(false);
    }
    let shown = snapshot(replica, state.shown).await?;
    let Some(base) = History::new(source, &id_of(replica)).find(token_of(&shown)).await? else { return Ok(true) };
    let present = take_temporary_snapshot(source, InodeId::ROOT).await?;
    let plan = Box::pin(Plan::of(Diff { fs: source, base: &base, target: &present })).await;
    clean_up(source).await?;
    Ok(!plan?.is_empty())
}

/// Whether the source was writable in a replica's last round. True before the first.
pub async fn was_source_writable(replica: &FileSystem) -> Result<bool> {
    Ok(inherited::load(replica).await?.and_then(|it| it.policy).is_none_or(|it| it.mode() == Mode::ReadWrite))
}

/// A replica that lacks only the last step.
pub struct Promotion<'a> {
    receiver: Box<Receiver<'a>>,
    /// The source's volume quota, which the caller must set at the volume managers; 0 if there is none to adopt.
    pub quota_bytes: u64,
    /// A sentence for each setting that could not be applied.
    pub notes: Vec<String>,
}

impl<'a> Promotion<'a> {
    /// Stops the sender, undoes its unfinished round, and applies the source's settings where the replica has none.
    pub async fn prepare(job: &'a Job, fs: &'a FileSystem) -> Result<Self> {
        let announcing = fs.change_policy::<Error>(|policy| {
            policy.replica =
                Some(Box::new(Replica { is_promoting: true, ..policy.incoming().ok_or(Error::NotReplica)?.clone() }));
            Ok(())
        });
        announcing.await?;
        let promoting = |policy: &Policy| policy.incoming().filter(|it| it.is_promoting).cloned().ok_or(Error::Fenced);
        let mut receiver = Box::new(Receiver::acquire(job, fs, promoting).await?);
        Box::pin(receiver.restore()).await?;
        let mut promotion = Self { receiver, quota_bytes: 0, notes: Vec::new() };
        Box::pin(promotion.adopt()).await?;
        Ok(promotion)
    }

    async fn adopt(&mut self) -> Result<()> {
        let fs = self.receiver.fs;
        let Some(mut adopted) = inherited::load(fs).await? else {
            self.notes.push(NO_SETTINGS.to_owned());
            return Ok(());
        };
        // Recorded first: once they are applied, they look like the replica's own.
        if !self.receiver.state.has_adopted {
            adopted = settings::missing(fs, InodeId::ROOT, &adopted).await?;
            let id = inherited::store(fs, &adopted).await?;
            self.receiver
                .update(|state| (state.settings, state.has_adopted) = (id.unwrap_or(state.settings), true))
                .await?;
        }
        self.quota_bytes = adopted.quota_bytes;
        self.notes = settings::apply(fs, InodeId::ROOT, &adopted, Precedence::Own).await?;
        Ok(())
    }

    /// Sets the mode to read-write. Returns the time of the source's state that the volume has; 0 if it has received none.
    pub async fn finish(&self) -> Result<i64> {
        let receiver = &*self.receiver;
        // The last one stays for failback.
        receiver.history.retire_before(&receiver.shown, 0).await?;
        clean_up(receiver.fs).await?;
        let opening = receiver.fs.change_policy::<Error>(|policy| {
            let Replica { shown, settings, has_adopted, .. } = unchanged(policy, &receiver.state)?;
            policy.replica = Some(Box::new(Replica { shown, settings, has_adopted, ..Replica::default() }));
            policy.set_mode(Mode::ReadWrite);
            Ok(())
        });
        receiver.fs.pass_barrier(opening.await?).await?;
        Ok(receiver.state.freshness.unwrap_or_default().synced_ns)
    }
}
