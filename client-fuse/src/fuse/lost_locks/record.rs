//! A file that lists the inodes that a mount has locked. It outlives the mount, so that the next one can find the holders.
//!
//! Its name is `locks-DEVICE-PLACE-RANDOM`. Its writer has an exclusive flock(2) on it, from before the first write. Other releases
//! read it. It consists of slots of two little-endian 64-bit numbers:
//!
//! | Slot | First number | Second number |
//! |---|---|---|
//! | 0 | the end of the session's lease in nanoseconds of `CLOCK_BOOTTIME`, or 0 | the count of slots with a lost lock |
//! | others | an inode, or 0 if the slot is free | 1 if a lock on it was lost, else 0 |

use crate::mountinfo::Device;
use holdfast_common::{ClusterId, VolumeId};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const SLOT_BYTES: usize = 2 * size_of::<u64>();

/// The state of a lock, as its mount records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockState {
    Held,
    Lost,
}

/// The state of a lock, as a reader judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Held,
    /// Its mount's lease has run out, so another client may have it. The writer may be stopped.
    Doubted,
    Lost,
}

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

    /// The records of this place, each with its path.
    fn here(&self) -> impl Iterator<Item = (PathBuf, Follower)> {
        self.all().filter(|(.., is_here)| *is_here).filter_map(|(path, device, _)| {
            let file = File::open(&path).ok()?;
            // An empty one may not be locked yet.
            file.metadata().ok().filter(|it| it.len() > 0)?;
            Some((path, Follower { device, file }))
        })
    }

    /// Those that no process writes any more, each with its device and its inodes.
    pub(super) fn abandoned(&self) -> impl Iterator<Item = (PathBuf, Device, BTreeSet<u64>)> {
        self.here().filter(|(_, record)| !record.has_writer()).filter_map(|(path, record)| {
            Some((path, record.device, record.slots().ok()?.into_iter().map(|(inode, _)| inode).collect()))
        })
    }

    /// Those of the mounts that are alive.
    pub(super) fn written(&self) -> impl Iterator<Item = Follower> {
        self.here().map(|(_, record)| record).filter(Follower::has_writer)
    }

    /// Begins a mount's record. Others of its device are obsolete: they are of its previous process, or of a file system that is gone.
    pub(super) fn begin(
        &self,
        device: Device,
        lease_end_ns: u64,
        locked: impl Iterator<Item = (u64, LockState)>,
    ) -> Record {
        let obsolete = Vec::from_iter(self.all().filter(|(_, of, _)| *of == device));
        let (directory, prefix) = (self.directory.clone(), format!("locks-{device}-{}-", self.place));
        let (file, slots, free_slots, lost, has_warned) = Default::default();
        let mut record = Record { directory, prefix, file, lease_end_ns, slots, free_slots, lost, has_warned };
        locked.for_each(|(inode, state)| record.set(inode, Some(state)));
        obsolete.into_iter().for_each(|(path, ..)| _ = fs::remove_file(path));
        record
    }
}

fn decode(slot: &[u8; SLOT_BYTES]) -> (u64, u64) {
    let numbers = slot.as_chunks().0;
    (u64::from_le_bytes(numbers[0]), u64::from_le_bytes(numbers[1]))
}

/// The reader's side.
pub(super) struct Follower {
    pub(super) device: Device,
    file: File,
}

impl Follower {
    pub(super) fn has_writer(&self) -> bool {
        self.file.try_lock_shared().is_err()
    }

    fn slots(&self) -> io::Result<Vec<(u64, u64)>> {
        let mut bytes = vec![0; self.file.metadata()?.len().try_into().map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes.as_chunks().0.iter().skip(1).map(decode).filter(|(inode, _)| *inode != 0).collect())
    }

    /// The inodes whose locks are lost or in doubt. While there are none, it reads only the first slot.
    pub(super) fn not_held(&self, now_ns: u64) -> Vec<(u64, Standing)> {
        let mut first = [0; SLOT_BYTES];
        let (lease_end_ns, lost_count) = self.file.read_exact_at(&mut first, 0).map_or((0, 0), |()| decode(&first));
        let has_lease = now_ns < lease_end_ns;
        if has_lease && lost_count == 0 {
            return Vec::new();
        }
        let judge = |(inode, is_lost)| match is_lost {
            0 => (!has_lease).then_some((inode, Standing::Doubted)),
            _ => Some((inode, Standing::Lost)),
        };
        self.slots().unwrap_or_default().into_iter().filter_map(judge).collect()
    }
}

/// The writer's side. Dropped, it leaves its file only if that lists an inode.
pub(super) struct Record {
    directory: PathBuf,
    prefix: String,
    /// Created for the first lock.
    file: Option<(File, PathBuf)>,
    lease_end_ns: u64,
    slots: HashMap<u64, usize>,
    free_slots: Vec<usize>,
    lost: BTreeSet<u64>,
    has_warned: bool,
}

impl Record {
    pub(super) fn lists(&self, inode: u64) -> bool {
        self.slots.contains_key(&inode)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// `None`: the inode is not locked.
    pub(super) fn set(&mut self, inode: u64, state: Option<LockState>) {
        let (is_lost, is_new) = (state == Some(LockState::Lost), self.file.is_none());
        let alters_losses = if is_lost { self.lost.insert(inode) } else { self.lost.remove(&inode) };
        match (self.slots.get(&inode).copied(), state) {
            (None, Some(_)) => {
                let slot = self.free_slots.pop().unwrap_or(self.slots.len() + 1);
                self.slots.insert(inode, slot);
                self.write(slot, [inode, is_lost.into()]);
            }
            (Some(slot), Some(_)) if alters_losses => self.write(slot, [inode, is_lost.into()]),
            (Some(slot), None) => {
                self.slots.remove(&inode);
                self.free_slots.push(slot);
                self.write(slot, [0, 0]);
            }
            _ => return,
        }
        if alters_losses || is_new {
            self.renew(self.lease_end_ns);
        }
    }

    pub(super) fn renew(&mut self, lease_end_ns: u64) {
        self.lease_end_ns = lease_end_ns;
        if self.file.is_some() {
            self.write(0, [lease_end_ns, self.lost.len() as u64]);
        }
    }

    /// A failure is logged: locks work without the record.
    fn write(&mut self, slot: usize, numbers: [u64; 2]) {
        let bytes = numbers.map(u64::to_le_bytes);
        if let Err(error) =
            self.file().and_then(|file| file.write_all_at(bytes.as_flattened(), (slot * SLOT_BYTES) as u64))
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let directory = self.directory.display();
            tracing::warn!(%error, "cannot record locks in {directory}; if they are lost, the next mount will not stop their holders");
        }
    }

    fn file(&mut self) -> io::Result<&File> {
        let created = match self.file.take() {
            Some(created) => created,
            None => {
                fs::create_dir_all(&self.directory)?;
                let file = tempfile::Builder::new().prefix(&self.prefix).tempfile_in(&self.directory)?;
                file.as_file().try_lock()?;
                file.keep()?
            }
        };
        Ok(&self.file.insert(created).0)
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

    /// Its lease ends at 100 ns.
    fn begin(records: &Records, held: &[u64]) -> Record {
        records.begin(DEVICE, 100, held.iter().map(|inode| (*inode, LockState::Held)))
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
        let mut record = begin(&here, &[5, 6, 7]);
        for (inode, is_locked) in [(5, false), (6, false), (8, true), (7, true), (9, false)] {
            record.set(inode, is_locked.then_some(LockState::Held));
        }
        assert_eq!(abandoned(&here), []);
        abandon(record);
        assert_eq!(abandoned(&here), [(DEVICE, vec![7, 8])]);
        assert_eq!(abandoned(&records(&directory, 2, "/a")), []);
        assert_eq!(abandoned(&records(&directory, 1, "/b")), []);
    }

    #[test]
    fn the_locks_of_a_living_mount_hold_during_its_lease_unless_it_has_lost_them() {
        use Standing::{Doubted, Lost};
        let directory = tempfile::tempdir().unwrap();
        let here = records(&directory, 1, "/a");
        let mut record = begin(&here, &[5, 6]);
        let follower = here.written().next().unwrap();
        assert_eq!([99, 100].map(|now| follower.not_held(now)), [vec![], vec![(5, Doubted), (6, Doubted)]]);
        record.set(5, Some(LockState::Lost));
        assert_eq!([99, 100].map(|now| follower.not_held(now)), [vec![(5, Lost)], vec![(5, Lost), (6, Doubted)]]);
        record.renew(200);
        assert_eq!(follower.not_held(100), [(5, Lost)]);
        // The next job has locked it, and the former one has closed it.
        record.set(5, Some(LockState::Held));
        assert_eq!(follower.not_held(100), []);
        record.set(6, Some(LockState::Lost));
        record.set(6, None);
        assert_eq!([100, 200].map(|now| follower.not_held(now)), [vec![], vec![(5, Doubted)]]);
        assert!(follower.has_writer() && records(&directory, 1, "/b").written().next().is_none());
        abandon(record);
        assert!(!follower.has_writer() && here.written().next().is_none());
    }

    #[test]
    fn a_record_ends_with_its_last_lock_or_with_the_reuse_of_its_device() {
        let directory = tempfile::tempdir().unwrap();
        let count = || fs::read_dir(directory.path()).unwrap().count();
        abandon(begin(&records(&directory, 1, "/a"), &[5]));
        assert_eq!(count(), 1);
        let mut next = begin(&records(&directory, 2, "/b"), &[6]);
        assert_eq!(count(), 1);
        next.set(6, None);
        drop(next);
        assert_eq!(count(), 0);
    }
}
