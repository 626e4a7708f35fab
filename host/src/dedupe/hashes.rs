//! The directories in which this host keeps the hashes of volumes.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use holdfast_client::FileSystem;
use holdfast_dedupe::Settings;
use holdfast_storage::replace_file;

const PREFIX: &str = "holdfast-hashes-";
/// After this time without a run, the volume has probably been deleted.
const UNUSED_MAX: Duration = Duration::from_secs(180 * 86_400);

pub(super) fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from)
}

/// The directory of one volume. `home` is that of a scheduler's volume manager.
pub(super) fn directory_of(fs: &FileSystem, home: Option<&Path>) -> PathBuf {
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let default = home.map_or(cache.unwrap_or_else(|| "/var/cache".into()).join("holdfast"), Path::to_owned);
    let (cluster, volume) = fs.identity();
    variable("HOLDFAST_DEDUPE_DIR").unwrap_or(default.join("dedupe")).join(format!("{PREFIX}{cluster}-{volume}"))
}

/// Makes a run keep its hashes in the directory, which is locked while the returned file is open.
pub(super) fn attach(settings: &mut Settings, volume: &FileSystem, directory: &Path) -> Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let lock = File::open(directory)?;
    match lock.try_lock() {
        Err(fs::TryLockError::WouldBlock) => anyhow::bail!("another run is using them"),
        locked => locked?,
    }
    remove_unused_beside(directory);
    let path = directory.join("key");
    let stored = fs::read(&path).ok().and_then(|it| <[u8; 32]>::try_from(it).ok());
    if stored.is_none() {
        replace_file(&path, &settings.hash_key)?;
    }
    let space = nix::sys::statvfs::statvfs(directory)?;
    // A volume manager may need the same disk.
    settings.hashes_bytes_max = space.blocks_available() * space.fragment_size() / 2;
    settings.hash_key = volume.hash_key(stored.unwrap_or(settings.hash_key));
    settings.hashes = Some(directory.to_owned());
    Ok(lock)
}

fn remove_unused_beside(directory: &Path) {
    for entry in fs::read_dir(directory.with_file_name("")).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
        if age > Some(UNUSED_MAX)
            && entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.path() != directory
        {
            // The next run tries again.
            fs::remove_dir_all(entry.path()).ok();
        }
    }
}
