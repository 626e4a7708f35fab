//! The sessions of one command. They are closed however it ends, because a dead session delays the next barrier.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_client_fuse::source::Source;
use holdfast_mirror::path_of;
use holdfast_proto::meta::Reason;
use holdfast_volume::{Lookalike, explain, find};
use parking_lot::Mutex;

use super::Place;
use crate::common::admin::{AdminArgs, volmgr_address};
use crate::common::location::{Location, Route, is_same};
use crate::identity::MountIdentity;
use crate::signals::Signals;

/// Longest wait of an interrupted command for a session that is being opened.
const OPENING_WAIT: Duration = Duration::from_secs(1);

/// A signal has ended the command.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

pub(crate) struct Sessions {
    volmgr: String,
    pool: holdfast_volume::Sessions,
    /// The place whose session may have a temporary snapshot.
    working: Mutex<Option<Box<Place>>>,
}

/// Runs a command until it ends or is [`Interrupted`]. It must flush what it writes, and must not block.
pub(crate) async fn with_sessions<T>(
    volmgr: Option<String>,
    command: impl AsyncFnOnce(&Sessions) -> Result<T>,
) -> Result<T> {
    let mut signals = Signals::listen()?;
    let mut sessions = Sessions { volmgr: volmgr_address(volmgr), pool: Default::default(), working: Mutex::default() };
    let interruption = async {
        signals.next().await;
        crate::logging::hide_session_warnings();
        let _ = tokio::time::timeout(OPENING_WAIT, sessions.settle()).await;
    };
    let outcome = tokio::select! {
        outcome = Box::pin(command(&sessions)) => outcome.map_err(explain),
        () = interruption => Err(Interrupted.into()),
    };
    if outcome.is_err() {
        // The error names the cause. Ending the sessions would add a warning for each file in progress.
        crate::logging::hide_session_warnings();
    }
    if let Some(place) = sessions.working.get_mut().take() {
        tokio::select! {
            cleaned = Box::pin(sessions.clean_up(&place, outcome.is_err())) => if let Err(error) = cleaned {
                eprintln!("holdfast: warning: a temporary snapshot or an unfinished clone stays until the next clone or diff: {error}");
            },
            () = signals.next() => {}
        }
    }
    sessions.pool.close().await;
    outcome
}

/// The same for a command that works on one place.
pub(crate) async fn with_place<T>(
    args: &AdminArgs,
    at: &Location,
    command: impl AsyncFnOnce(&Place) -> Result<T>,
) -> Result<T> {
    with_sessions(args.volmgr.clone(), async |sessions| command(&sessions.locate(at).await?).await).await
}

/// A place whose session is closed again. Unlike [`with_place`], it leaves signals their default action for the rest of the command.
pub(crate) async fn look_up(args: &AdminArgs, at: &Location) -> Result<Place> {
    Sessions::briefly(args, async |sessions| sessions.locate(at).await).await
}

impl std::ops::Deref for Sessions {
    type Target = holdfast_volume::Sessions;

    fn deref(&self) -> &Self::Target {
        &self.pool
    }
}

impl Sessions {
    /// As [`with_sessions`], but signals keep their default action.
    pub(crate) async fn briefly<T>(args: &AdminArgs, work: impl AsyncFnOnce(&Self) -> Result<T>) -> Result<T> {
        let sessions = Self { volmgr: args.volmgr(), pool: Default::default(), working: Mutex::default() };
        let outcome = Box::pin(work(&sessions)).await;
        sessions.pool.close().await;
        outcome.map_err(explain)
    }

    /// As [`Self::locate`], for work that must not outlive its session, and whose temporary snapshot is removed at the end.
    pub(crate) async fn locate_for_job(&self, location: &Location) -> Result<Place> {
        let place = self.locate(location).await?;
        self.working.lock().insert(Box::new(place.clone())).fs.stop_on_loss();
        Ok(place)
    }

    /// Cancelled requests may still create an unfinished clone, or give it its name while it is being removed.
    /// Only the end of their session stops them, so another session cleans up after a failure.
    async fn clean_up(
        &self,
        Place { fs, volmgr, volume, .. }: &Place,
        has_failed: bool,
    ) -> holdfast_mirror::Result<()> {
        let mut fs = fs.clone();
        if has_failed {
            Box::pin(self.end(&fs)).await;
            let identity = MountIdentity::of_command(volume);
            fs = Box::pin(self.open(volmgr, volume, &identity)).await?;
        }
        Box::pin(holdfast_mirror::clean_up(&fs)).await
    }

    /// Places in one volume share a session, if they name the same volume managers.
    pub(crate) async fn locate(&self, location: &Location) -> Result<Place> {
        let Route { source: Source { volmgr, volume }, start, mounted, names } =
            Box::pin(location.route(&self.volmgr)).await?;
        let identity = MountIdentity::of_command(&volume);
        let fs = match self.open(&volmgr, &volume, &identity).await {
            Err(error) if mounted.is_none() && error.reason() == Reason::NoVolume => {
                bail!("{error}; a path on a mount must start with '/' or './'")
            }
            Err(error) => match location.relative_hint() {
                Some(hint) => bail!("{}\n{hint}", explain(error.into())),
                None => return Err(error.into()),
            },
            Ok(fs) => fs,
        };
        let other = || {
            format!(
                "the mount does not show the volume that is now named '{volume}'; use :/VOLUME/PATH, or mount it again"
            )
        };
        let above = path_of(&fs, start).await?.with_context(other)?;
        // A file's change time may be ahead of the table's.
        if let Some(mounted) = mounted.filter(|it| it.is_dir()) {
            ensure!(is_same(mounted, &fs, start).await?, other());
        }
        let found = find(&fs, start, &names).await?;
        let place = Place { fs, volmgr, volume, path: above.iter().chain(&names).collect(), found };
        Lookalike::check(place.lookalike().await?, |it| eprintln!("holdfast: warning: {it}"))?;
        Ok(place)
    }
}
