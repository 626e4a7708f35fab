//! Finds a place in a snapshot of itself, or of a directory above it. Every command that takes a snapshot does so here.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use holdfast_client::NodeKind;
use holdfast_common::InodeId;
use holdfast_mirror::{Changes, Diff, hold, nearest_snapshot, snapshots, take_temporary_snapshot};
use holdfast_proto::volume::Snapshot;

use super::location::{BadArgument, Location};
use super::place::{Place, Sessions};
use super::progress::waiting_for_mounts;

pub(crate) const SNAPSHOT: &str =
    "Snapshot of PATH or of a directory above it; omit it if PATH leads through .snapshots/NAME";

/// A place and a snapshot, as the arguments name them.
pub(crate) struct Named {
    /// The live place.
    pub(crate) at: Location,
    /// The snapshot's directory, if the path tells it.
    top: Option<Location>,
    pub(crate) name: String,
}

impl Named {
    /// Takes `PATH NAME` or `DIRECTORY/.snapshots/NAME[/PATH]`.
    pub(crate) fn of(at: &Location, name: Option<&str>) -> Result<Self> {
        if let Some(name) = name {
            return Ok(Self { at: at.clone(), top: None, name: name.to_owned() });
        }
        let missing = || {
            anyhow!("give the name of a snapshot, or a path through .snapshots/NAME")
                .context(BadArgument(at.text().into()))
        };
        let (top, name, at) = at.split_snapshot().ok_or_else(missing)?;
        Ok(Self { at, top: Some(top), name })
    }

    /// The snapshot of the nearest directory that has one of this name.
    pub(crate) async fn find(&self, sessions: &Sessions, place: &Place) -> Result<Version> {
        let Some(top) = &self.top else { return Version::nearest(place, &self.name).await };
        let top = sessions.locate(top).await?;
        let rest = place.name().strip_prefix(top.name()).with_context(|| format!("{place} is not in {top}"))?;
        let path =
            holdfast_volume::as_path(if top.name().is_empty() { rest } else { rest.get(1..).unwrap_or_default() });
        match top.snapshot(&self.name).await {
            Ok(snapshot) => Ok(Version { snapshot, path: path.into() }),
            // A mount also shows the snapshots from above.
            Err(error) => {
                let above = Version::nearest(&top, &self.name).await.map_err(|_| error)?;
                Ok(Version { path: above.path.iter().chain(path).collect(), ..above })
            }
        }
    }

    /// As [`Self::find`], for a directory. The session then holds the snapshot.
    pub(crate) async fn hold(&self, sessions: &Sessions, place: &Place, purpose: &str) -> Result<Version> {
        ensure!(place.found.is_none_or(|it| it.kind == NodeKind::Directory), "{place} is not a directory");
        let found = self.find(sessions, place).await?;
        hold(&place.fs, &found.snapshot, purpose).await?;
        Ok(found)
    }
}

/// A place at the time of a snapshot. It need not exist there.
pub(crate) struct Version {
    pub(crate) snapshot: Snapshot,
    /// From the snapshot's directory.
    pub(crate) path: PathBuf,
}

impl Version {
    pub(crate) async fn nearest(place: &Place, name: &str) -> Result<Self> {
        let missing = || format!("{place} has no snapshot '{name}'; see 'holdfast snapshot list {}'", place.volume);
        let found = nearest_snapshot(&place.fs, &snapshots(&place.fs).await?, place.name(), name).await?;
        found.map(|(snapshot, path)| Self { snapshot, path }).with_context(missing)
    }

    /// The same place now.
    pub(crate) async fn present(&self, place: &Place) -> Result<Self> {
        let (directory, path) = match place.found {
            _ if !self.snapshot.is_detached() => (InodeId(self.snapshot.directory), self.path.clone()),
            Some(found) => (found.inode, PathBuf::new()),
            None => (InodeId::ROOT, place.path.clone()),
        };
        Ok(Self { snapshot: waiting_for_mounts(Box::pin(take_temporary_snapshot(&place.fs, directory))).await?, path })
    }

    pub(crate) fn path_bytes(&self) -> &[u8] {
        self.path.as_os_str().as_bytes()
    }

    /// The snapshot's directory, from the volume's root.
    pub(crate) fn top<'a>(&self, place: &'a Place) -> &'a Path {
        place.path.ancestors().nth(self.path.iter().count()).unwrap_or(&place.path)
    }

    /// The same as `VOLUME[/PATH]`.
    pub(crate) fn show_top(&self, place: &Place) -> String {
        place.show(self.top(place))
    }

    pub(crate) async fn changes_until(&self, later: &Self, place: &Place) -> Result<Changes> {
        let diff = Diff { fs: &place.fs, base: &self.snapshot, target: &later.snapshot };
        Box::pin(diff.all_changes(self.path_bytes(), later.path_bytes()))
            .await
            .with_context(|| format!("cannot compare {place}"))
    }
}
