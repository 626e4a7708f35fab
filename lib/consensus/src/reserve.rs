//! Room on the disk that is kept for a snapshot (R29), as a file: a full disk is emptied by a snapshot of less.
//!
//! On ZFS, fallocate(2) only makes a sparse file, and written zeros are compressed away. Where allocating takes no space, the file is filled with
//! incompressible bytes instead.

use std::io;
use std::path::Path;
use std::sync::Arc;

use holdfast_common::Random;
use holdfast_storage::{Directory, DiskFile, FileSystemSpace, RealDirectory, is_no_space, is_out_of_descriptors};
use parking_lot::Mutex;

use crate::checkpoint::pages::{PageFiles, fails_to_remove};
use crate::config::SNAPSHOT_DIRECTORY;
use crate::health::SharedHealth;
use crate::shortfall::Shortfall;

/// Name of the file that keeps room for a snapshot.
pub(crate) const RESERVE: &str = "reserve";
/// Most bytes written in one tick, for which the driver waits.
const WRITE_BYTES_MAX: u64 = 2 << 20;
/// The file system's own blocks take at most one part in this many of a snapshot.
const OVERHEAD_PARTS: u64 = 64;

/// A file that takes the room of a snapshot until one needs it.
pub(crate) struct Reserve {
    disk: Arc<dyn Directory>,
    state: Mutex<State>,
    pub(crate) health: SharedHealth,
    pub(crate) pages: PageFiles,
}

#[derive(Default)]
struct State {
    held_bytes: u64,
    /// Snapshots being written: what they were given is not taken back before they are done.
    writers: usize,
    /// Bytes that incoming snapshots have yet to write.
    claimed_bytes: u64,
    /// Allocating takes no space on this file system.
    must_write: bool,
    /// Obsolete files that could not be removed.
    obsolete: Vec<String>,
}

/// The space for a snapshot that is being received. The reserve does not grow until this is dropped.
pub struct SpaceClaim {
    reserve: Arc<Reserve>,
    bytes: u64,
}

impl SpaceClaim {
    /// Takes note of bytes that occupy the disk now.
    pub fn spend(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.reserve.state.lock().claimed_bytes -= bytes;
    }

    /// Removes the file of a failed transfer, or keeps trying if the disk is too full for that. Its name is never used again.
    pub fn abandon(self, name: String) {
        if fails_to_remove(&*self.reserve.disk, &name) {
            self.reserve.remove_later(vec![name]);
        }
    }
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        self.spend(self.bytes);
        self.reserve.state.lock().writers -= 1;
    }
}

impl Reserve {
    /// Opens the one of a directory of snapshots.
    pub(crate) fn open(disk: Arc<dyn Directory>) -> io::Result<Self> {
        let held_bytes = match disk.open(RESERVE) {
            Ok(file) => {
                // A file with holes is made anew.
                let length_bytes = file.length_bytes()?;
                if file.occupied_bytes()? >= length_bytes { length_bytes } else { 0 }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        let state = Mutex::new(State { held_bytes, ..State::default() });
        Ok(Self { disk, state, health: SharedHealth::default(), pages: PageFiles::default() })
    }

    pub(crate) fn space(&self) -> io::Result<FileSystemSpace> {
        self.disk.space()
    }

    pub(crate) fn missing_bytes(&self, wanted_bytes: u64) -> u64 {
        wanted_bytes.saturating_sub(self.state.lock().held_bytes)
    }

    /// Leaves files, whose names are never used again, to [`Self::retry_removals`].
    pub(crate) fn remove_later(&self, names: Vec<String>) {
        self.state.lock().obsolete.extend(names);
    }

    /// Once a tick.
    pub(crate) fn retry_removals(&self) {
        self.state.lock().obsolete.retain(|name| self.disk.discard(name).is_err());
    }

    /// Gives back what it holds beyond `wanted_bytes`, if that is more than `slack_bytes`.
    pub(crate) fn trim(&self, wanted_bytes: u64, slack_bytes: u64) {
        let mut state = self.state.lock();
        if state.held_bytes.saturating_sub(wanted_bytes) <= slack_bytes {
            return;
        }
        match self.disk.open(RESERVE).and_then(|file| file.set_length(wanted_bytes)) {
            Ok(()) => state.held_bytes = wanted_bytes,
            // Tried again with the next tick.
            Err(error) if is_out_of_descriptors(&error) => {}
            // It is made anew, in the size that is wanted.
            Err(_) => {
                drop(state);
                self.give_back();
            }
        }
    }

    /// Claims the space for an incoming snapshot, from the reserve if necessary. A length of 0 is unknown, and gets all there is.
    pub(crate) fn admit(self: &Arc<Self>, length_bytes: u64) -> Result<SpaceClaim, Shortfall> {
        let needed_bytes = length_bytes.saturating_add(length_bytes / OVERHEAD_PARTS);
        let mut state = self.state.lock();
        // If the disk does not say, the write will.
        let free_bytes =
            self.space().map_or(u64::MAX, |space| space.available_bytes).saturating_sub(state.claimed_bytes);
        let room_bytes = free_bytes.saturating_add(state.held_bytes);
        if needed_bytes > room_bytes {
            return Err(Shortfall { needed_bytes, room_bytes, is_lasting: state.writers == 0 });
        }
        let bytes = length_bytes.min(u64::MAX - state.claimed_bytes);
        state.claimed_bytes += bytes;
        state.writers += 1;
        drop(state);
        if length_bytes == 0 || needed_bytes > free_bytes {
            self.give_back();
        }
        Ok(SpaceClaim { reserve: Arc::clone(self), bytes })
    }

    /// Takes what is missing, or the next part of it, if that much is there.
    pub(crate) fn fill(&self, wanted_bytes: u64, available_bytes: u64) {
        let mut state = self.state.lock();
        let missing_bytes = wanted_bytes.saturating_sub(state.held_bytes);
        if state.writers > 0 || missing_bytes == 0 || available_bytes < missing_bytes {
            return;
        }
        match self.grow(&mut state, wanted_bytes) {
            Ok(()) => {}
            // Tried again with the next tick.
            Err(error) if is_no_space(&error) || is_out_of_descriptors(&error) => {}
            Err(error) => tracing::warn!(%error, "cannot reserve space for the next snapshot"),
        }
    }

    fn grow(&self, state: &mut State, wanted_bytes: u64) -> io::Result<()> {
        let held_bytes = state.held_bytes;
        let file = if held_bytes == 0 { self.disk.create_empty(RESERVE)? } else { self.disk.open(RESERVE)? };
        // What it got of too little is given back.
        let undo = |_: &io::Error| drop(file.set_length(held_bytes));
        if state.must_write {
            let bytes = incompressible(held_bytes, (wanted_bytes - held_bytes).min(WRITE_BYTES_MAX));
            file.write_at(held_bytes, &bytes).inspect_err(undo)?;
            state.held_bytes += bytes.len() as u64;
        } else if allocate(&*file, held_bytes, wanted_bytes).inspect_err(undo)? {
            state.held_bytes = wanted_bytes;
        } else {
            // From the start: where fallocate(2) is not supported, zeros were written over what the file had.
            (state.must_write, state.held_bytes) = (true, 0);
        }
        Ok(())
    }

    /// Writes something; once more with the reserve given back if there was no space. `remove` removes what there is of it.
    pub(crate) fn write<T>(&self, write: impl Fn() -> io::Result<T>, remove: impl FnOnce()) -> io::Result<T> {
        self.state.lock().writers += 1;
        let written = match write() {
            Err(error) if is_no_space(&error) => {
                remove();
                if self.give_back() { write() } else { Err(error) }
            }
            other => other,
        };
        self.state.lock().writers -= 1;
        written
    }

    /// Gives the room to whoever needs it. False if there is none.
    pub(crate) fn give_back(&self) -> bool {
        let mut state = self.state.lock();
        if state.held_bytes == 0 {
            return false;
        }
        let removed = self.disk.remove(RESERVE);
        if !removed.as_ref().is_err_and(is_no_space) {
            state.held_bytes = 0;
        }
        // Names are synced because the space is free only then.
        removed.and_then(|()| self.disk.sync_names()).is_ok()
    }
}

/// Removes the room that a stopped node keeps below `directory` for a snapshot, for what a start has to write on a full disk.
/// False if there is none. It is kept again once there is room.
#[must_use]
pub fn release_reserve(directory: &Path) -> bool {
    let snapshots = RealDirectory::new(&directory.join(SNAPSHOT_DIRECTORY));
    snapshots.remove(RESERVE).and_then(|()| snapshots.sync_names()).is_ok()
}

/// Allocates a file up to a length. False if the file system took no space for that.
fn allocate(file: &dyn DiskFile, held_bytes: u64, wanted_bytes: u64) -> io::Result<bool> {
    let before_bytes = file.occupied_bytes()?;
    file.allocate(wanted_bytes)?;
    // The count includes the file system's own blocks, so it is not exact.
    Ok(file.occupied_bytes()?.saturating_sub(before_bytes) >= (wanted_bytes - held_bytes).div_ceil(2))
}

/// Bytes that neither compress nor equal those at another offset.
fn incompressible(offset: u64, length_bytes: u64) -> Vec<u8> {
    let mut random = Random::new(offset);
    (0..length_bytes.div_ceil(8)).flat_map(|_| random.bits().to_le_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_storage::SimulatedDisk;

    #[test]
    fn the_reserve_takes_its_space_where_allocating_takes_none() {
        const WANTED_BYTES: u64 = WRITE_BYTES_MAX + 8192;
        let disk = SimulatedDisk::default();
        disk.make_thin();
        // As an earlier release left it.
        disk.create_empty(RESERVE).unwrap().allocate(WANTED_BYTES).unwrap();
        let reserve = Reserve::open(disk.root()).unwrap();
        let held = [(); 4].map(|()| {
            let before = (WANTED_BYTES - reserve.missing_bytes(WANTED_BYTES), disk.allocated_bytes());
            reserve.fill(WANTED_BYTES, u64::MAX);
            before
        });
        assert_eq!(held, [0, 0, WRITE_BYTES_MAX, WANTED_BYTES].map(|bytes| (bytes, bytes)));
        assert_eq!(Reserve::open(disk.root()).unwrap().missing_bytes(WANTED_BYTES), 0, "a start finds it");
        // Others fill the disk.
        disk.set_capacity(disk.allocated_bytes());
        let write = || disk.create_empty("snapshot")?.write_at(0, &[1; 4 * 4096]);
        reserve.write(write, || disk.remove("snapshot").unwrap()).unwrap();
    }

    #[test]
    fn an_incoming_snapshot_keeps_the_reserve_until_it_is_written_and_one_that_cannot_fit_is_refused() {
        const BLOCK: u64 = 4096;
        let disk = SimulatedDisk::default();
        disk.set_capacity(8 * BLOCK);
        disk.reserve_nothing();
        let reserve = Arc::new(Reserve::open(disk.root()).unwrap());
        let refilled = || {
            reserve.fill(6 * BLOCK, 8 * BLOCK);
            reserve.missing_bytes(6 * BLOCK) == 0
        };
        assert!(refilled());
        let refusal = reserve.admit(9 * BLOCK).err().unwrap();
        assert!(refusal.room_bytes == 8 * BLOCK && refusal.is_lasting && reserve.missing_bytes(6 * BLOCK) == 0);
        for length_bytes in [5 * BLOCK, 0] {
            let claim = reserve.admit(length_bytes).unwrap();
            assert!(!refilled(), "{length_bytes}");
            let second = reserve.admit(4 * BLOCK).err().map(|refusal| refusal.is_lasting);
            assert_eq!(second, (length_bytes > 0).then_some(false));
            drop(claim);
            assert!(refilled());
        }
    }

    #[test]
    fn a_checkpoint_whose_removal_met_an_io_error_is_removed_later() {
        let (disk, group) = (SimulatedDisk::default(), holdfast_common::RaftGroupId(2));
        let reserve = Reserve::open(disk.root()).unwrap();
        disk.root().create_empty(&crate::snapshot::name(group, 1)).unwrap();
        disk.fail_all(holdfast_storage::simulated::Fault::Remove(libc::EIO));
        crate::snapshot::remove(&*disk.root(), &reserve, group, 1);
        reserve.retry_removals();
        assert_eq!(disk.root().list().unwrap().len(), 1);
        disk.fail_no_more();
        reserve.retry_removals();
        assert!(disk.root().list().unwrap().is_empty());
    }

    #[test]
    fn removals_that_fail_for_lack_of_space_can_be_repeated() {
        let disk = SimulatedDisk::default();
        let reserve = Arc::new(Reserve::open(disk.root()).unwrap());
        reserve.fill(4096, u64::MAX);
        disk.root().create_empty("incoming").unwrap();
        disk.fail_all(holdfast_storage::simulated::Fault::Remove(libc::ENOSPC));
        reserve.admit(1).unwrap().abandon("incoming".to_owned());
        assert!(!reserve.give_back() && reserve.missing_bytes(4096) == 0);
        disk.fail_no_more();
        reserve.retry_removals();
        assert!(reserve.give_back() && disk.root().list().unwrap().is_empty());
    }

    #[test]
    fn the_reserve_is_given_to_who_needs_it_and_not_taken_back_before_he_is_done() {
        let disk = SimulatedDisk::default();
        disk.set_capacity(8 * 4096);
        let reserve = Reserve::open(disk.root()).unwrap();
        reserve.fill(6 * 4096, 8 * 4096);
        assert_eq!(Reserve::open(disk.root()).unwrap().missing_bytes(6 * 4096), 0, "a start finds it");
        let write = || disk.create_empty("big")?.write_at(0, &[1; 4 * 4096]);
        let remove = || {
            reserve.fill(6 * 4096, 8 * 4096);
            disk.remove("big").unwrap();
        };
        reserve.write(write, remove).unwrap();
        assert_eq!(reserve.missing_bytes(6 * 4096), 6 * 4096);
        reserve.fill(6 * 4096, 8 * 4096);
        assert_eq!(reserve.missing_bytes(6 * 4096), 6 * 4096, "there is not that much");
        disk.remove("big").unwrap();
        disk.sync_names().unwrap();
        reserve.fill(6 * 4096, 8 * 4096);
        assert_eq!(reserve.missing_bytes(6 * 4096), 0);
    }
}
