//! Resolves an argument to a file or directory of a volume, and keeps the sessions that this needs.

mod sessions;

pub(crate) use sessions::{Interrupted, Sessions, look_up, with_place, with_sessions};

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_client::{Attributes, Error, FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_mirror::{path_of, snapshots};
use holdfast_proto::snapshots::{DIRECTORY_NAME, tag_of};
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{AccountKind, Snapshot};
use holdfast_volume::{Lookalike, as_path, find};

use super::output::show_path;

/// A path in a volume. It need not exist.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) fs: FileSystem,
    pub(crate) volmgr: String,
    pub(crate) volume: String,
    /// From the volume's root, without a leading slash.
    pub(crate) path: PathBuf,
    pub(crate) found: Option<Attributes>,
}

impl std::fmt::Display for Place {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(&self.show(&self.path))
    }
}

impl Place {
    /// Another path of the same volume, as `VOLUME[/PATH]`.
    pub(crate) fn show(&self, path: &Path) -> String {
        format!("{}/{}", self.volume, show_path(path)).trim_end_matches('/').to_owned()
    }

    /// Its path, or its S3 key.
    pub(crate) fn name(&self) -> &[u8] {
        self.path.as_os_str().as_bytes()
    }

    pub(crate) fn existing(&self) -> Result<Attributes> {
        self.found.with_context(|| format!("{self}: no such file or directory"))
    }

    pub(crate) fn directory(&self) -> Result<InodeId> {
        let found = self.existing()?;
        ensure!(found.kind == NodeKind::Directory, "{self} is not a directory");
        Ok(found.inode)
    }

    /// The directory for snapshots, schedules and quotas. If a replica does not show it, the existing ones lead to it.
    pub(crate) async fn live_directory(&self) -> Result<InodeId> {
        if self.found.is_some_and(|it| tag_of(it.inode) == 0) {
            return self.directory();
        }
        let mut known = BTreeSet::from_iter(snapshots(&self.fs).await?.iter().map(|it| it.directory));
        known.extend(
            self.fs.query_all(Subject::Schedules(true), |page| page.schedules).await?.iter().map(|it| it.directory),
        );
        let accounts =
            self.fs.query_all(Subject::Quotas(true), |page| page.quotas).await?.into_iter().filter_map(|it| it.account);
        known.extend(accounts.filter(|it| it.kind() == AccountKind::Directory).map(|it| it.id));
        for directory in known.into_iter().map(InodeId) {
            if path_of(&self.fs, directory).await?.as_ref() == Some(&self.path) {
                return Ok(directory);
            }
        }
        self.directory()?;
        bail!("{self} is in a snapshot or a replica")
    }

    /// A stored `.snapshots` that this path leads through.
    pub(crate) async fn lookalike(&self) -> Result<Option<Lookalike>, Error> {
        Box::pin(Lookalike::on_path(&self.fs, InodeId::ROOT, &self.path)).await
    }

    /// Warns if a stored entry takes the place of a directory's `.snapshots`, and returns whether it does.
    pub(crate) async fn warn_if_hidden(&self, directory: &Path) -> Result<bool, Error> {
        let found = Self { path: directory.join(as_path(DIRECTORY_NAME)), ..self.clone() }.lookalike().await?;
        Ok(found.inspect(|it| eprintln!("holdfast: warning: {it}")).is_some())
    }

    /// The directory that has this place or would have it, and its name there.
    pub(crate) async fn parent(&self) -> Result<(InodeId, &[u8])> {
        let (path, name) =
            self.path.parent().zip(self.path.file_name()).with_context(|| format!("{self} is a volume's root"))?;
        let parent = Self { path: path.into(), found: find(&self.fs, InodeId::ROOT, path).await?, ..self.clone() };
        Ok((parent.directory()?, name.as_bytes()))
    }

    /// The snapshot of this directory that has the name, or else the latest of a directory that replication has removed here.
    pub(crate) async fn snapshot(&self, name: &str) -> Result<Snapshot> {
        let mut named = snapshots(&self.fs).await?;
        named.retain(|it| it.name == name);
        let detached = named.iter().rfind(|it| it.is_detached() && as_path(&it.former_path) == self.path).cloned();
        let found = match self.live_directory().await {
            Ok(directory) => named.into_iter().find(|it| it.directory == directory.0).or(detached),
            Err(error) if self.found.is_some_and(|it| it.kind == NodeKind::Directory) => return Err(error),
            Err(error) => Some(detached.ok_or(error)?),
        };
        found.with_context(|| format!("{self} has no snapshot '{name}'; see 'holdfast snapshot list {}'", self.volume))
    }

    /// The path of a live directory, if it is this place or below it.
    pub(crate) async fn path_within(&self, directory: u64) -> Result<Option<PathBuf>> {
        Ok(path_of(&self.fs, InodeId(directory)).await?.filter(|path| path.starts_with(&self.path)))
    }
}
