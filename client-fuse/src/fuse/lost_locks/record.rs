//! A file that lists the inodes that a mount has locked. It outlives the mount, so that the next one can find the holders.
//!
//! Its name is `locks-DEVICE-PLACE-RANDOM`. It consists of little-endian 64-bit inode numbers, of which 0 is a free slot.
//! Its writer has an exclusive flock(2) on it, from before the first write. Other releases read it.

use crate::mountinfo::Device;
use holdfast_common::{ClusterId, VolumeId};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const SLOT_BYTES: usize = size_of::<u64>();

/// The records of the successive mounts of one volume at one mount point.
#[derive(Clone)]
pub(super) struct Records {
    directory: PathBuf,
    place: String,
}

impl Records {
    pub(super) fn new(directory: PathBuf, (cluster, volume): (ClusterId, VolumeId), point: &Path) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(&[&cluster.0[..], &volume.0.to_le_bytes(), point.as_os_str().as_bytes()].concat());
        Self { directory, place: format!("{:x}", hasher.finish()) }
    }

    /// The records of all places, each with its device and whether it is of this place.
    fn all(&self) -> impl Iterator<Item = (PathBuf, Device, bool)> {
        fs::read_dir(&self.directory).into_iter().flatten().flatten().filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let mut parts = name.strip_prefix("locks-")?.split('-');
            let (major, minor) = parts.next()?.split_once(':')?;
            let device = Device { major: major.parse().ok()?, minor: minor.parse().ok()? };
            Some((entry.path(), device, parts.next()? == self.place))
        })
    }

    /// Those that no process writes any more, each with its device and its inodes.
    pub(super) fn abandoned(&self) -> impl Iterator<Item = (PathBuf, Device, BTreeSet<u64>)> {
        self.all().filter(|(.., is_here)| *is_here).filter_map(|(path, device, _)| {
            let (mut file, mut bytes) = (File::open(&path).ok()?, Vec::new());
            // An empty one may not be locked yet.
            file.metadata().ok().filter(|it| it.len() > 0)?;
            file.try_lock_shared().ok()?;
            file.read_to_end(&mut bytes).ok()?;
            let slots = bytes.as_chunks::<SLOT_BYTES>().0.iter().copied().map(u64::from_le_bytes);
            Some((path, device, slots.filter(|inode| *inode != 0).collect()))
        })
    }

    /// Begins a mount's record. Others of its device are obsolete: they are of its previous process, or of a file system that is gone.
    pub(super) fn begin(&self, device: Device, locked: impl Iterator<Item = u64>) -> Record {
        let obsolete = Vec::from_iter(self.all().filter(|(_, of, _)| *of == device));
        let (directory, prefix) = (self.directory.clone(), format!("locks-{device}-{}-", self.place));
        let (file, slots, free_slots, has_warned) = Default::default();
        let mut record = Record { directory, prefix, file, slots, free_slots, has_warned };
        locked.for_each(|inode| record.set(inode, true));
        obsolete.into_iter().for_each(|(path, ..)| _ = fs::remove_file(path));
        record
    }
}

/// The writer's side. Dropped, it leaves its file only if that lists an inode.
pub(super) struct Record {
    directory: PathBuf,
    prefix: String,
    /// Created for the first lock.
    file: Option<(File, PathBuf)>,
    slots: HashMap<u64, usize>,
    free_slots: Vec<usize>,
    has_warned: bool,
}

impl Record {
    pub(super) fn lists(&self, inode: u64) -> bool {
        self.slots.contains_key(&inode)
    }

    /// A failure is logged: locks work without the record.
    pub(super) fn set(&mut self, inode: u64, is_locked: bool) {
        let written = match (self.slots.get(&inode).copied(), is_locked) {
            (None, true) => {
                let slot = self.free_slots.pop().unwrap_or(self.slots.len());
                self.slots.insert(inode, slot);
                self.write(slot, inode)
            }
            (Some(slot), false) => {
                self.slots.remove(&inode);
                self.free_slots.push(slot);
                self.write(slot, 0)
            }
            _ => return,
        };
        if let Err(error) = written
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let directory = self.directory.display();
            tracing::warn!(%error, "cannot record locks in {directory}; if this mount dies, the next one will not stop their holders");
        }
    }

    fn write(&mut self, slot: usize, inode: u64) -> io::Result<()> {
        let (file, _) = match &self.file {
            Some(created) => created,
            None => {
                fs::create_dir_all(&self.directory)?;
                let file = tempfile::Builder::new().prefix(&self.prefix).tempfile_in(&self.directory)?;
                file.as_file().try_lock()?;
                self.file.insert(file.keep()?)
            }
        };
        file.write_all_at(&inode.to_le_bytes(), (slot * SLOT_BYTES) as u64)
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if let Some((_, path)) = self.file.as_ref().filter(|_| self.slots.is_empty()) {
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICE: Device = Device { major: 0, minor: 52 };

    fn records(directory: &tempfile::TempDir, volume: u64, point: &str) -> Records {
        Records::new(directory.path().to_owned(), (ClusterId([1; 16]), VolumeId(volume)), point.as_ref())
    }

    /// Unlocks it first, because a process that another test forks would keep the lock for a moment.
    fn abandon(record: Record) {
        record.file.as_ref().unwrap().0.unlock().unwrap();
    }

    fn abandoned(records: &Records) -> Vec<(Device, Vec<u64>)> {
        records.abandoned().map(|(_, device, inodes)| (device, Vec::from_iter(inodes))).collect()
    }

    #[test]
    fn the_next_mount_of_the_same_volume_and_place_reads_what_was_locked_at_the_end() {
        let directory = tempfile::tempdir().unwrap();
        let here = records(&directory, 1, "/a");
        let mut record = here.begin(DEVICE, [5, 6, 7].into_iter());
        for (inode, is_locked) in [(5, false), (6, false), (8, true), (7, true), (9, false)] {
            record.set(inode, is_locked);
        }
        assert_eq!(abandoned(&here), []);
        abandon(record);
        assert_eq!(abandoned(&here), [(DEVICE, vec![7, 8])]);
        assert_eq!(abandoned(&records(&directory, 2, "/a")), []);
        assert_eq!(abandoned(&records(&directory, 1, "/b")), []);
    }

    #[test]
    fn a_record_ends_with_its_last_lock_or_with_the_reuse_of_its_device() {
        let directory = tempfile::tempdir().unwrap();
        let count = || fs::read_dir(directory.path()).unwrap().count();
        abandon(records(&directory, 1, "/a").begin(DEVICE, [5].into_iter()));
        assert_eq!(count(), 1);
        let mut next = records(&directory, 2, "/b").begin(DEVICE, [6].into_iter());
        assert_eq!(count(), 1);
        next.set(6, false);
        drop(next);
        assert_eq!(count(), 0);
    }
}
