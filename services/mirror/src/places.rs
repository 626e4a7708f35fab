//! The paths of directories and of their snapshots.

use crate::catalog::snapshots;
use holdfast_client::{Error, FileSystem};
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, live, tag_of};
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::query::Subject;
use holdfast_volume::as_path;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

/// The present or former path of a snapshot's directory.
pub async fn path_of_snapshot(fs: &FileSystem, snapshot: &Snapshot) -> Result<Option<PathBuf>, Error> {
    match snapshot.is_detached() {
        true => Ok(Some(as_path(&snapshot.former_path).to_owned())),
        false => path_of(fs, InodeId(snapshot.directory)).await,
    }
}

/// The path of a directory from the volume's root; `None` if it was removed.
pub async fn path_of(fs: &FileSystem, directory: InodeId) -> Result<Option<PathBuf>, Error> {
    let ask = async |inode: u64| match fs.query(Subject::Paths(inode), Default::default()).await {
        Err(Error::Refused { code: Code::Stale, .. }) => Ok(None),
        page => page.map(|page| page.paths.first().map(|path| as_path(path).to_owned())),
    };
    let index = as_path(DIRECTORY_NAME);
    match tag_of(directory) {
        0 => ask(directory.0).await,
        INDEX_TAG => Ok(ask(live(directory).0).await?.map(|path| path.join(index))),
        tag => {
            let Some(snapshot) = snapshots(fs).await?.into_iter().find(|it| tag_of(it.root()) == tag) else {
                return Ok(None);
            };
            let parts = ask(snapshot.directory).await?.zip(ask(directory.0).await?);
            Ok(parts.map(|(above, below)| above.join(index).join(snapshot.name).join(below)))
        }
    }
}

/// The snapshot of this name that is nearest above a path from the volume's root, and the same path from the snapshot's directory.
pub async fn nearest_snapshot(
    fs: &FileSystem,
    among: &[Snapshot],
    path: &[u8],
    name: &str,
) -> Result<Option<(Snapshot, PathBuf)>, Error> {
    let mut found = Vec::new();
    for snapshot in among.iter().filter(|it| it.name == name) {
        if let Some(top) = path_of_snapshot(fs, snapshot).await?
            && let Some(rest) = holdfast_proto::bucket::key_below(path, top.as_os_str().as_bytes())
        {
            found.push((snapshot, if top.as_os_str().is_empty() { rest } else { rest.get(1..).unwrap_or_default() }));
        }
    }
    let nearest = found.into_iter().rev().min_by_key(|(snapshot, rest)| (rest.len(), snapshot.is_detached()));
    Ok(nearest.map(|(snapshot, rest)| (snapshot.clone(), as_path(rest).into())))
}
