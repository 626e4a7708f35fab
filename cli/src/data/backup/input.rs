//! The archives that a command reads.

use std::io::{IsTerminal as _, stdin};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use holdfast_backup::{Archives, Catalog, Progress, Selection, concatenate};
use holdfast_proto::bucket::Role;

use super::report::{warn_of_own_key, watch};

#[derive(clap::Args, Debug)]
pub(crate) struct InputArgs {
    /// Archives or their parts, in order [default: standard input]
    #[arg(value_name = "ARCHIVE")]
    archives: Vec<PathBuf>,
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
    pub(super) async fn open(&self, selection: Option<Selection>, done: &Progress) -> Result<Archives> {
        if self.archives.iter().all(|path| path == Path::new("-")) {
            ensure!(!stdin().is_terminal(), "name the archives, or pipe them to this command");
            return Ok(Archives::open(Box::new(stdin()), selection, done).await?);
        }
        for path in &self.archives {
            let found = path.metadata().with_context(|| format!("cannot read {}", path.display()))?;
            // It would vanish among the others.
            ensure!(!found.is_file() || found.len() > 0, "the archive is truncated: {} is empty", path.display());
        }
        Ok(Archives::open(concatenate(self.archives.clone()), selection, done).await?)
    }

    pub(super) async fn catalog(&self, json: bool) -> Result<Catalog> {
        let done = Progress::default();
        Ok(watch(&done, json, Box::pin(self.open(None, &done).await?.into_catalog())).await?)
    }

    pub(super) async fn select(&self, path: &Path, has_versions: bool, json: bool) -> Result<Selection> {
        let is_stream = |it: &PathBuf| it == Path::new("-") || it.metadata().is_ok_and(|it| !it.is_file());
        let are_files = !self.archives.is_empty() && !self.archives.iter().any(is_stream);
        ensure!(are_files, "--path reads the archives twice, so they must be regular files");
        let catalog = self.catalog(json).await?;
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
