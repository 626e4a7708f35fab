//! The file in which a datanode remembers its disks, so that it can name one that is missing.

use std::path::{Path, PathBuf};

use holdfast_node::locate;
use holdfast_node::superblock::{self, Kind, SuperblockError};
use holdfast_proto::node::{DiskLocation, KnownDisk, KnownDisks};

const KIND: Kind = Kind::file("disks", *b"HFDISKS\n", 1 << 20, "a datanode directory");

fn read(directory: &Path) -> KnownDisks {
    match superblock::read(directory, KIND) {
        Ok(known) => known,
        Err(SuperblockError::NotFormatted { .. }) => KnownDisks::default(),
        Err(error) => {
            tracing::error!(%error, "cannot read the list of this node's known disks; starting with an empty list");
            KnownDisks::default()
        }
    }
}

/// The disk last seen at each path. Blocks.
pub(crate) fn recall(directory: &Path, paths: &[PathBuf]) -> Vec<DiskLocation> {
    let known = read(directory).disks;
    let at = |path: &PathBuf| {
        let found = known.iter().find(|disk| Path::new(&disk.path) == path);
        let KnownDisk { disk, device, serial, .. } = found.cloned().unwrap_or_default();
        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        DiskLocation { disk, path: path.display().to_string(), device, serial, ..DiskLocation::default() }
    };
    paths.iter().map(at).collect()
}

/// The disk that a datanode last had at `path`, if that had a device of its own and the path is now on the system's. Blocks.
#[must_use]
pub fn unmounted_disk(directory: &Path, path: &Path) -> Option<DiskLocation> {
    let last = recall(directory, &[path.to_owned()]).pop()?;
    let device = locate(path.ancestors().find(|path| path.exists())?).device;
    let is_on_system = [directory, Path::new("/")].iter().any(|system| locate(system).device == device);
    (is_on_system && !last.device.is_empty() && last.device != device).then_some(last)
}

/// Stores what is at each configured path, durably. Blocks.
pub(crate) fn remember(directory: &Path, disks: Vec<(PathBuf, DiskLocation)>) -> Result<(), SuperblockError> {
    let record = |(path, DiskLocation { disk, device, serial, .. }): (PathBuf, _)| {
        (disk != 0).then(|| KnownDisk { disk, path: path.display().to_string(), device, serial })
    };
    let now = KnownDisks { disks: disks.into_iter().filter_map(record).collect() };
    if now == read(directory) { Ok(()) } else { superblock::write(directory, KIND, &now) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bare_mount_point_of_a_known_disk_is_recognized() {
        let home = tempfile::tempdir().unwrap();
        let [drive, plain, new] = ["drive", "plain", "new"].map(|name| home.path().join(name));
        let on_drive = DiskLocation { disk: 7, device: "/dev/unplugged".to_owned(), ..DiskLocation::default() };
        let on_system = DiskLocation { disk: 8, ..locate(home.path()) };
        remember(home.path(), vec![(drive.clone(), on_drive), (plain.clone(), on_system)]).unwrap();
        let found = [drive.join(""), plain, new].map(|path| unmounted_disk(home.path(), &path).map(|it| it.disk));
        assert_eq!(found, [Some(7), None, None]);
    }
}
