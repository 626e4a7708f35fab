//! The operands, progress and failures of `du`, `find` and `rm`.

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use holdfast_client::NodeKind;
use holdfast_client_fuse::questions::{Purpose, open_tree};
use holdfast_proto::bucket::Role;
use holdfast_proto::snapshots::DIRECTORY_NAME;
use holdfast_volume::trees::{Observer, SessionTree, Tree};
use holdfast_volume::{as_path, explain};

use super::admin::AdminArgs;
use super::location::{Location, full_address};
use super::objects;
use super::output::show_path;
use super::place::{Place, Sessions, with_sessions};
use super::progress::Progress;
use super::version::Version;

pub(crate) const PATHS: &str = "Paths on a mount, or [HOST]:/VOLUME/PATH";

fn location_of(path: &Path) -> Location {
    Location::from(path.as_os_str().to_owned())
}

/// A key can have `..`, which no path of an address has.
fn is_address(path: &Path) -> bool {
    let volume = location_of(path).split_key().filter(|_| path.symlink_metadata().is_err());
    full_address(volume.as_ref().map_or(path, |(volume, _)| volume.text())).is_some()
}

/// The canonical path, but for a final symbolic link.
pub(crate) fn resolved(path: &Path) -> io::Result<PathBuf> {
    match path.file_name().filter(|_| path.is_symlink()) {
        Some(name) => Ok(path.with_file_name(".").canonicalize()?.join(name)),
        None => path.canonicalize(),
    }
}

pub(crate) struct Walks {
    purpose: Purpose,
    is_verbose: bool,
    progress: RefCell<Progress>,
    pub(crate) done_count: Cell<u64>,
    pub(crate) failed_count: Cell<u64>,
}

impl Walks {
    pub(crate) fn begin(purpose: Purpose, json: bool) -> Self {
        Self {
            purpose,
            is_verbose: false,
            progress: Progress::begin(json).into(),
            done_count: 0.into(),
            failed_count: 0.into(),
        }
    }

    /// Prints each removed path.
    pub(crate) fn verbose(self, is_verbose: bool) -> Self {
        Self { is_verbose, ..self }
    }

    /// Opens each path and visits the result, and for an address its place, which may have only S3 versions and keys. A failure is reported, and does not stop the others.
    pub(crate) async fn each(
        &self,
        admin: &AdminArgs,
        paths: &[PathBuf],
        mut visit: impl AsyncFnMut(&Path, Result<Box<dyn Tree>>, Option<&Place>) -> Result<()>,
    ) -> Result<()> {
        let mut visit_all = async |sessions: Option<&Sessions>| {
            for path in paths {
                let (tree, place) = match sessions.filter(|_| is_address(path)) {
                    Some(sessions) => match Box::pin(objects::locate(sessions, &location_of(path))).await {
                        Ok(place) => (Box::pin(self.open_address(&place)).await, Some(place)),
                        Err(error) => (Err(error), None),
                    },
                    None => (self.open_local(path), None),
                };
                if let Err(error) = visit(path, tree, place.as_ref()).await {
                    self.failed(path, &io::Error::other(format!("{:#}", explain(error))));
                }
            }
            self.clear();
            anyhow::Ok(())
        };
        // Without a session to close, signals keep their default action.
        if paths.iter().all(|path| !is_address(path)) {
            return visit_all(None).await;
        }
        Box::pin(with_sessions(admin.volmgr.clone(), async |sessions| visit_all(Some(sessions)).await)).await
    }

    fn open_local(&self, path: &Path) -> Result<Box<dyn Tree>> {
        let (tree, obstacle) = open_tree(path, self.purpose).inspect_err(|_| self.suggest_address(path))?;
        if let Some(reason) = obstacle {
            self.clear();
            eprintln!("holdfast: warning: {} is walked file by file: {reason}", show_path(path));
        }
        Ok(tree)
    }

    /// Other commands read `VOLUME/PATH`. These must not, because a mistyped local path would then remove a volume's files.
    fn suggest_address(&self, path: &Path) {
        let mut names = path.components();
        if let (Some(Component::Normal(first)), Some(_)) = (names.next(), names.next())
            && Path::new(first).symlink_metadata().is_err()
        {
            let shown = show_path(path);
            self.clear();
            eprintln!("holdfast: warning: {shown} is a local path, and does not exist; for a volume, write :/{shown}");
        }
    }

    async fn open_address(&self, place: &Place) -> Result<Box<dyn Tree>> {
        let top = place.found.ok_or_else(|| io::Error::from(nix::Error::ENOENT))?;
        let needs_link = self.purpose == Purpose::Remove || top.kind != NodeKind::Directory;
        let link = if needs_link { Some(place.parent().await?) } else { None };
        let link = link.map(|(parent, name)| (parent, name.to_vec().into()));
        let device = BuildHasherDefault::<DefaultHasher>::default().hash_one((&place.volmgr, &place.volume));
        let first_new_inode = place.fs.summary().await?.next_inode;
        Ok(Box::new(SessionTree { fs: place.fs.clone(), device, first_new_inode, top, link }))
    }

    /// An operand as it was in the nearest snapshot of this name. `None` if it did not exist.
    pub(crate) async fn open_past(
        &self,
        path: &Path,
        place: Option<&Place>,
        name: &str,
    ) -> Result<Option<Box<dyn Tree>>> {
        let Some(place) = place else { return self.open_local_past(path, name) };
        let version = Version::nearest(place, name).await?;
        let top = version.top(place);
        let path =
            top.iter().chain([as_path(DIRECTORY_NAME).as_os_str(), name.as_ref()]).chain(&version.path).collect();
        let found = holdfast_volume::find(&place.fs, version.snapshot.root(), &version.path).await?;
        if found.is_none() {
            return Ok(None);
        }
        self.open_address(&Place { path, found, ..place.clone() }).await.map(Some)
    }

    fn open_local_past(&self, path: &Path, name: &str) -> Result<Option<Box<dyn Tree>>> {
        let path = resolved(path)?;
        let in_snapshot = |above: &Path| {
            let top =
                Some(above.join(as_path(DIRECTORY_NAME)).join(name)).filter(|it| !above.is_symlink() && it.is_dir())?;
            Some(top.iter().chain(path.strip_prefix(above).ok()?).collect::<PathBuf>())
        };
        let past = path.ancestors().find_map(in_snapshot).with_context(|| format!("there is no snapshot '{name}'"))?;
        match past.symlink_metadata() {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            _ => self.open_local(&past).map(Some),
        }
    }

    /// Must precede other output.
    pub(crate) fn clear(&self) {
        self.progress.borrow_mut().clear();
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        if self.failed_count.get() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

impl Observer for Walks {
    fn advanced(&self, count: u64) {
        self.done_count.set(self.done_count.get().saturating_add(count));
        let verb = if self.purpose == Purpose::Remove { "removed" } else { "counted" };
        self.progress.borrow_mut().show(|_| format!("{verb} {} files and directories", self.done_count.get()));
    }

    fn removed(&self, path: &dyn Fn() -> PathBuf, is_directory: bool) {
        if self.is_verbose {
            self.clear();
            let path = path();
            let role = Role::of(path.as_os_str().as_encoded_bytes(), is_directory);
            if let Some((name, _)) = objects::shown(&role, &path) {
                println!("removed {}'{}'", if is_directory { "directory " } else { "" }, show_path(name));
            }
        }
    }

    fn failed(&self, path: &Path, error: &io::Error) {
        self.failed_count.set(self.failed_count.get() + 1);
        self.clear();
        let verb = if self.purpose == Purpose::Remove { "remove" } else { "read" };
        // A directory is only tried once all its listed entries are gone.
        let hint = match error.kind() {
            io::ErrorKind::DirectoryNotEmpty => "; it has snapshots, a snapshot schedule or new entries",
            _ => "",
        };
        eprintln!("holdfast: cannot {verb} '{}': {error}{hint}", show_path(path));
    }
}
