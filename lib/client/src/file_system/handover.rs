//! Passes a mount to another process, in an upgrade or after a crash (decision 25). It is not part of the stable API.

use super::FileSystem;
use crate::core::effects::{Call, HandoverStep, Input};
use crate::core::formats::records::Key;
use crate::core::formats::saved::Saved;
use crate::core::session::keys::former_sessions;
use crate::ledger::{FORMAT, Ledger};
use crate::{Error, FileHandle};
use futures::future::join_all;
use holdfast_common::SessionId;
use holdfast_proto::security::Limits;
use prost::Message;
use std::sync::atomic::Ordering;

/// Open files whose attributes a recovery requests at once.
const REFRESHES_MAX: usize = 64;

#[doc(hidden)]
impl FileSystem {
    /// Starts to record in an empty ledger. Upgrades and recoveries both need one.
    pub fn keep_ledger(&self, ledger: Ledger) -> Result<(), Error> {
        let shell = &self.mounted.shell;
        shell.set_ledger(ledger.create(self.mounted.ledger_identity())?);
        shell.with(|core, _| core.start_recording());
        shell.put_in(Input::Tick);
        Ok(())
    }

    /// Flushes written data, to shorten a suspension. Unlike [`Self::sync_all`], it consumes no report of a loss.
    pub async fn write_back(&self) -> Result<(), Error> {
        self.with_sync_deadline(Box::pin(self.hand_over(HandoverStep::WriteBack))).await
    }

    /// Makes everything durable, stops the mount, and returns its state for [`Standby::resume`]. It does not wait for the kernel.
    ///
    /// No other call may be in progress. Call [`Self::activate`] to continue here instead, also after an error or a cancellation.
    /// The session is not renewed meanwhile.
    pub async fn suspend(&self) -> Result<Vec<u8>, Error> {
        self.hand_over(HandoverStep::Suspend).await?;
        let shell = &self.mounted.shell;
        let mut saved = shell.with(|core, _| core.save());
        saved.format = FORMAT;
        saved.stale_pages = shell.stale_pages();
        saved.lock_waits_count = shell.lock_waits.begun_count.load(Ordering::Relaxed);
        Ok(saved.encode_to_vec())
    }

    /// Starts a mount that was suspended, resumed or recovered, once its kernel is set. It has no effect on a running mount.
    ///
    /// Of a suspended mount and those resumed from its state, only one may be activated. Drop the others without a shutdown.
    pub fn activate(&self) {
        self.mounted.shell.put_in(Input::Activate);
    }

    /// Stores a number of the caller's with a handle, for later processes. It is 0 at first.
    pub fn label_handle(&self, handle: FileHandle, label: u64) {
        self.mounted.shell.put_in(Input::Label(handle, label));
    }

    /// All open handles with their labels.
    #[must_use]
    pub fn handles(&self) -> Vec<(FileHandle, u64)> {
        self.mounted.shell.with(|core, _| core.files.labels())
    }

    /// Must follow the sync of a handle or a directory that is repeated after a crash. It fails if the first attempt may have
    /// consumed the report of a loss without delivering it.
    pub fn check_repeated_sync(&self, handle: Option<FileHandle>) -> Result<(), Error> {
        if self.mounted.shell.with(|core, _| core.may_have_reported(handle)) { Err(Error::SessionLost) } else { Ok(()) }
    }

    /// Ends the sessions that earlier mounts with this key opened after a crash or a loss.
    /// Does nothing if the credential may not list sessions.
    ///
    /// # Errors
    /// As any request. The remaining sessions then have to expire.
    pub async fn fence_former_sessions(&self) -> Result<(), Error> {
        let grant = &self.mounted.grant;
        if grant.read_only || grant.limits.is_some_and(|it| it != Limits::default()) {
            return Ok(());
        }
        let own = self.mounted.shell.with(|core, _| core.session_id());
        let sessions = self.sessions().await?;
        for session in former_sessions(&sessions, own) {
            self.hand_over(HandoverStep::Fence(session)).await?;
        }
        Ok(())
    }

    async fn hand_over(&self, step: HandoverStep) -> Result<(), Error> {
        self.run(Call::Handover(step)).await.map(drop)
    }
}

/// A client that knows its volume and has no session. It can take over the mount of another process.
#[derive(Debug)]
pub struct Standby {
    file_system: FileSystem,
    has_recovered: bool,
}

impl Standby {
    pub(super) fn new(file_system: FileSystem) -> Self {
        Self { file_system, has_recovered: false }
    }

    /// Continues the session of a suspended mount. Until [`FileSystem::activate`] it changes nothing, so that mount can still go on.
    ///
    /// # Errors
    /// The state or the ledger is unusable, or the leader does not confirm the session.
    pub async fn resume(self, state: &[u8], ledger: Ledger) -> Result<FileSystem, Error> {
        let unusable = |why| Error::Mount(format!("the state of the suspended mount {why}"));
        let saved = Saved::decode(state).ok().filter(|saved| saved.format == FORMAT);
        let saved = Box::new(saved.ok_or_else(|| unusable("has a format that this version does not support"))?);
        let (mounted, session) = (&self.file_system.mounted, SessionId(saved.session));
        let (writer, records) = ledger.open(mounted.ledger_identity())?;
        if !records.contains_key(&Key::Session(session)) {
            return Err(unusable("does not match its table of open files"));
        }
        self.file_system.hand_over(HandoverStep::Probe(session)).await?;
        mounted.shell.set_ledger(writer);
        mounted.shell.lock_waits.begun_count.store(saved.lock_waits_count, Ordering::Relaxed);
        mounted.shell.with(|core, now| core.resume(now, *saved, &records));
        Ok(self.file_system.clone())
    }

    /// Takes over the handles of a process that has crashed, and ends its session. Its unflushed data, deferred changes and locks
    /// are reported as lost. Other mounts may wait for this one until [`FileSystem::activate`].
    ///
    /// # Errors
    /// [`Error::Mount`] if the ledger is unusable. After any other error, or another crash, a new standby can try again.
    pub async fn recover(mut self, ledger: Ledger) -> Result<FileSystem, Error> {
        let (file_system, shell) = (&self.file_system, &self.file_system.mounted.shell);
        let (writer, records) = ledger.open(file_system.mounted.ledger_identity())?;
        shell.set_ledger(writer);
        shell.with(|core, now| core.recover(now, &records));
        // Until the new session has attached, only the old one protects unlinked files and the kernel's caches (R32).
        file_system.hand_over(HandoverStep::Attach).await?;
        for session in shell.with(|core, _| core.handover.unfenced()) {
            file_system.hand_over(HandoverStep::Fence(session)).await?;
        }
        for inodes in shell.with(|core, _| core.files.open_inodes()).chunks(REFRESHES_MAX) {
            let refreshes = inodes.iter().map(|inode| file_system.hand_over(HandoverStep::Refresh(*inode)));
            join_all(refreshes).await.into_iter().collect::<Result<(), _>>()?;
        }
        self.has_recovered = true;
        Ok(self.file_system.clone())
    }
}

impl Drop for Standby {
    /// An abandoned recovery must not renew its session or write to the ledger beside the next attempt.
    fn drop(&mut self) {
        if !self.has_recovered {
            self.file_system.mounted.shell.with(|core, _| core.suspend());
        }
    }
}
