//! The archives that a command reads.

use std::io::{IsTerminal as _, stdin};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use holdfast_backup::{Archives, Catalog, Progress, Selection, concatenate};
use holdfast_proto::bucket::Role;
use holdfast_proto::control::Volume;

use super::report::{warn_of_own_key, watch};
use super::stored::{Stored, StoredArgs};
use crate::common::admin::AdminArgs;
use crate::common::place::Place;

#[derive(clap::Args, Debug)]
pub(crate) struct InputArgs {
    /// Archives or their parts, in order [default: standard input]
    #[arg(value_name = "ARCHIVE")]
    archives: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) stored: StoredArgs,
}

/// Archives that can be read more than once, unless they come from a pipe.
pub(super) enum Input {
    Files(Vec<PathBuf>),
    Stored(Stored),
}

/// An S3 key that the backup has, or else a path as archives name it: without `.`, and without a slash at either end.
pub(super) fn archived(catalog: &Catalog, path: &Path) -> Bytes {
    let key = Bytes::copy_from_slice(path.as_os_str().as_bytes());
    let names = path.components().filter(|it| !matches!(it, Component::RootDir | Component::CurDir));
    let normal = Bytes::copy_from_slice(PathBuf::from_iter(names).as_os_str().as_bytes());
    let Some(found) = catalog.list(&key).ok().filter(|_| !normal.is_empty() && !key.ends_with(b"/")) else {
        return normal;
    };
    let is_exact = found.iter().any(|(path, _)| Role::of(path, false).name(path) == key);
    if is_exact || catalog.list(&normal).is_err() { key } else { normal }
}

impl InputArgs {
    pub(super) fn is_stored(&self) -> bool {
        self.stored.from.is_some() || self.stored.backup.is_some()
    }

    /// For a restore. Without archives, it takes the scheduled backups of the target's volume.
    pub(super) async fn find_for(&self, place: &Place) -> Result<Input> {
        let admin = AdminArgs { volmgr: Some(place.volmgr.clone()), json: false };
        self.find(&admin, Some(&admin.connect().await?.volume(&place.volume).await?)).await
    }

    /// With a target, scheduled backups are the default.
    pub(super) async fn find(&self, admin: &AdminArgs, target: Option<&Volume>) -> Result<Input> {
        if self.is_stored() || (target.is_some() && self.archives.is_empty()) {
            return Ok(Input::Stored(Box::pin(self.stored.find(admin, target)).await?));
        }
        Ok(Input::Files(self.archives.clone()))
    }
}

impl Input {
    pub(super) async fn open(&self, selection: Option<Selection>, done: &Progress) -> Result<Archives> {
        let paths = match self {
            Self::Stored(stored) => return Ok(Archives::open(stored.open()?, selection, done).await?),
            Self::Files(paths) => paths,
        };
        if paths.iter().all(|path| path == Path::new("-")) {
            ensure!(!stdin().is_terminal(), "name the archives, pipe them to this command, or give --from");
            return Ok(Archives::open(Box::new(stdin()), selection, done).await?);
        }
        for path in paths {
            let found = path.metadata().with_context(|| format!("cannot read {}", path.display()))?;
            // It would vanish among the others.
            ensure!(!found.is_file() || found.len() > 0, "the archive is truncated: {} is empty", path.display());
        }
        Ok(Archives::open(concatenate(paths.clone()), selection, done).await?)
    }

    pub(super) async fn catalog(&self, json: bool) -> Result<Catalog> {
        let done = Progress::default();
        Ok(watch(&done, json, Box::pin(self.open(None, &done).await?.into_catalog())).await?)
    }

    /// The catalog, for an option that then reads the archives again.
    pub(super) async fn catalog_for(&self, option: &str, json: bool) -> Result<Catalog> {
        let is_stream = |it: &PathBuf| it == Path::new("-") || it.metadata().is_ok_and(|it| !it.is_file());
        let is_piped = matches!(self, Self::Files(paths) if paths.is_empty() || paths.iter().any(is_stream));
        ensure!(!is_piped, "{option} reads the archives twice, so they must be regular files");
        self.catalog(json).await
    }

    pub(super) async fn select(&self, path: &Path, has_versions: bool, json: bool) -> Result<Selection> {
        let catalog = self.catalog_for("--path", json).await?;
        let name = archived(&catalog, path);
        if !has_versions
            && catalog.list(&name)?.iter().any(|(path, _)| matches!(Role::of(path, false), Role::Version(_)))
        {
            eprintln!(
                "holdfast: warning: older S3 versions are left out, because the target is not in a versioned bucket"
            );
        }
        let selection = Selection::of(&catalog, &name, has_versions)?;
        selection.own_keys().for_each(warn_of_own_key);
        Ok(selection)
    }
}
