//! Advisory locks, which hold for all mounts of a volume.

use super::{FileHandle, FileSystem, missing};
use crate::Error;
use crate::core::effects::{Answer, Call};
use crate::runtime::within;
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::advisory_locks::{ASK_AGAIN_MS, RELEASE_DELAY_MS_MAX};
use holdfast_proto::lease::{Lock, LockAction, LockAnswer, LockRequest, LockVerdict};
use std::time::Duration;

const RELEASE_DELAY_MAX: Duration = Duration::from_millis(RELEASE_DELAY_MS_MAX);

/// All methods fail with [`Error::Lock`] if they are refused, with [`Error::LockLost`], or when no answer comes before the deadline.
/// The `session` of a lock is to be 0.
#[allow(clippy::missing_errors_doc)]
impl FileSystem {
    /// F_GETLK: of the locks in the way the one with the first byte.
    pub async fn test_lock(&self, lock: Lock) -> Result<Option<Lock>, Error> {
        Ok(self.ask_patiently(LockAction::Test, lock).await?.conflict)
    }

    /// Takes a lock if nobody is in the way.
    pub async fn try_lock(&self, lock: Lock) -> Result<(), Error> {
        done(self.ask_patiently(LockAction::Try, lock).await?)
    }

    /// Waits for a lock without a deadline. `signal` ends the wait, unless the lock came first.
    pub async fn lock(&self, lock: Lock, signal: impl Future<Output = ()>) -> Result<(), Error> {
        let (shell, mut signal) = (&self.mounted.shell, std::pin::pin!(signal));
        let wait = shell.lock_waits.begin();
        let ask = |action| self.ask_lock(LockRequest { wait: wait.id, ..request(action, lock) });
        loop {
            let answer = ask(LockAction::Wait).await?;
            if answer.verdict() != LockVerdict::Later {
                return done(answer);
            }
            tokio::select! {
                biased;
                () = &mut signal => return ask(LockAction::Cancel).await.and(done(answer)),
                _ = within(&*shell.runtime, Duration::from_millis(ASK_AGAIN_MS), wait.woken()) => {}
            }
        }
    }

    /// Gives up what the owner of `range` has in it.
    pub async fn unlock(&self, range: Lock) -> Result<(), Error> {
        done(self.ask_lock(request(LockAction::Unlock, range)).await?)
    }

    /// A process closes any descriptor of a file: its locks of fcntl(2) end.
    pub async fn end_locks_of_owner(&self, inode: InodeId, owner: u64) -> Result<(), Error> {
        let meant = Lock { inode: inode.0, owner, ..Lock::default() };
        self.tell(LockAction::EndOwner, meant, |lock| !lock.is_flock && lock.owner == owner).await
    }

    /// A close is about to return. If it is the last, the next request may overtake the release, and waits a moment for it.
    pub async fn note_close(&self, inode: InodeId, handle: FileHandle) -> Result<(), Error> {
        self.tell_of_handle(LockAction::Closed, inode, handle).await
    }

    /// The open handles that have lost a lock, with their inodes. Asks nobody. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_locks(&self) -> Vec<(FileHandle, InodeId)> {
        self.mounted.shell.with(|core, _| core.files.lost_locks())
    }

    /// Sets the function that is called when the session, and with it every lock, was lost. It is not part of the stable API.
    #[doc(hidden)]
    pub fn on_session_loss(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.mounted.shell.on_session_loss.get_or_init(|| Box::new(tell));
    }

    /// Whether this mount has a lock on the inode, is asking for one, or has lost one. Asks nobody. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_locked(&self, inode: InodeId) -> bool {
        self.mounted.shell.with(|core, _| {
            core.locks.has(inode.0, |_| true) || core.files.lost_locks().iter().any(|(_, it)| *it == inode)
        })
    }

    /// Whether this mount holds a lock that [`Self::test_lock`] has found. It is not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_own_lock(&self, held: Lock) -> bool {
        self.mounted.shell.with(|core, _| core.session_id().0 == held.session)
    }

    pub(super) async fn tell_of_handle(
        &self,
        action: LockAction,
        inode: InodeId,
        handle: FileHandle,
    ) -> Result<(), Error> {
        self.tell(action, Lock { inode: inode.0, handle: handle.0, ..Lock::default() }, |lock| lock.handle == handle.0)
            .await
    }

    async fn tell(&self, action: LockAction, lock: Lock, is_meant: impl Fn(&Lock) -> bool) -> Result<(), Error> {
        if self.mounted.shell.with(|core, _| core.locks.has(lock.inode, is_meant)) {
            self.ask_lock(request(action, lock)).await?;
        }
        Ok(())
    }

    /// Asks again while a lock in the way may be about to go with its handle, or a silent mount has the right to lock the file locally.
    async fn ask_patiently(&self, action: LockAction, lock: Lock) -> Result<LockAnswer, Error> {
        let runtime = &self.mounted.shell.runtime;
        let (began, mut pauses) = (runtime.now(), Backoff::new(Duration::from_millis(1), RELEASE_DELAY_MAX / 8));
        loop {
            let waited = runtime.now() - began;
            let answer =
                self.ask_lock(LockRequest { is_patient: waited < RELEASE_DELAY_MAX, ..request(action, lock) }).await?;
            if answer.verdict() != LockVerdict::Later {
                return Ok(answer);
            }
            if waited >= self.mounted.shell.with(|core, _| core.timeout()).max(RELEASE_DELAY_MAX) {
                return Err(Error::TimedOut("another mount did not report its locks".to_owned()));
            }
            runtime.sleep(pauses.next_pause()).await;
        }
    }

    async fn ask_lock(&self, request: LockRequest) -> Result<LockAnswer, Error> {
        match self.run(Call::Lock(request)).await? {
            Answer::Lock(answer) => Ok(answer),
            _ => Err(missing()),
        }
    }
}

fn request(action: LockAction, lock: Lock) -> LockRequest {
    LockRequest { action: action.into(), lock: Some(lock), ..LockRequest::default() }
}

fn done(answer: LockAnswer) -> Result<(), Error> {
    match answer.verdict() {
        LockVerdict::Done => Ok(()),
        refusal => Err(Error::Lock(refusal)),
    }
}
