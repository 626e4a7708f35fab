//! Finds the keys that MinIO does not list. On its drives, an object is a directory with a file `xl.meta`, and listings do not
//! descend into it, so `a` hides `a/b`. Only names are read from the drive.

use holdfast_serving::task::spawn_blocking;
use std::io;
use std::path::{Path, PathBuf};

use tokio::sync::mpsc;
use walkdir::WalkDir;

use super::Run;
use super::client::Request;
use super::error::{Error, Result};
use super::listing::{Listing, NULL, Version};
use super::metadata::check_identity;
use super::pages::listed_history;
use crate::guard::header;

const METADATA_FILE: &str = "xl.meta";
/// Stands for the final slash of a key.
const FOLDER_SUFFIX: &str = "__XLDIR__";
const QUEUED_MAX: usize = 1024;

fn walk(bucket: &Path, keys: &mpsc::Sender<io::Result<String>>) -> io::Result<()> {
    let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    // The depth of the outermost object around the current directory.
    let mut outer_depth: Option<usize> = None;
    for entry in WalkDir::new(bucket).into_iter().take_while(|_| !keys.is_closed()) {
        let entry = match entry {
            Err(error) if error.depth() > 0 && error.io_error().is_some_and(is_gone) => continue,
            entry => entry?,
        };
        outer_depth = outer_depth.filter(|depth| *depth < entry.depth());
        if !entry.file_type().is_dir() || !entry.path().join(METADATA_FILE).is_file() {
            continue;
        }
        if *outer_depth.get_or_insert(entry.depth()) < entry.depth() {
            let path = entry.path().strip_prefix(bucket).expect("the walk begins there").to_string_lossy();
            let key = path.strip_suffix(FOLDER_SUFFIX).map_or_else(|| path.to_string(), |name| format!("{name}/"));
            drop(keys.blocking_send(Ok(key)));
        }
    }
    Ok(())
}

/// Searches the directory of a bucket in the background.
pub(super) fn search(bucket: PathBuf) -> mpsc::Receiver<io::Result<String>> {
    let (sender, receiver) = mpsc::channel(QUEUED_MAX);
    spawn_blocking(move || {
        if let Err(error) = walk(&bucket, &sender) {
            drop(sender.blocking_send(Err(error)));
        }
    });
    receiver
}

/// The whole history if the key's parent is not an object, and otherwise the current version.
pub(super) async fn versions(run: &Run, key: &str) -> Result<Vec<Version>> {
    if let Some(history) = listed_history(run, key).await? {
        return Ok(history);
    }
    // MinIO answers this by a lookup. Unlike HEAD, it gives the time in milliseconds.
    let lookup = [("list-type", "2"), ("encoding-type", "url"), ("max-keys", "1"), ("prefix", key)];
    let lookup = lookup.into_iter().fold(Request::get(&run.source), |request, (name, value)| request.with(name, value));
    let mut found = Listing::new(false).accept(&run.client.document(&lookup).await?)?;
    let current = found.remove(key).and_then(|mut it| it.pop()).ok_or(Error::Hidden)?;
    if !run.has_versions {
        return Ok(vec![current]);
    }
    let (headers, _) = run.client.fetch(&Request::get(&format!("{}/{key}", run.source)).head()).await?;
    check_identity(&current, &headers)?;
    run.report.problem(Some(key), None, "MinIO hides it behind another object; only its current version is imported");
    let id = header(&headers, "x-amz-version-id").unwrap_or(NULL).to_owned();
    Ok(vec![Version { id, hides_older: true, ..current }])
}
