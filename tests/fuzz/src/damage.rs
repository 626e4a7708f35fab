//! A simulated disk of which one file is damaged, as the input says.

use std::io;

use holdfast_storage::{Directory, SimulatedDisk};

use crate::edits::{SECTOR_BYTES, edit};
use crate::input::Input;

/// A disk that the real code has written, and the files on it that are damaged.
pub(crate) struct Image {
    pub(crate) disk: SimulatedDisk,
    files: Vec<Written>,
}

struct Written {
    path: String,
    /// Without most of the zeros that a segment was filled with.
    bytes: Vec<u8>,
}

impl Image {
    /// Of a disk on which these files are to be damaged.
    pub(crate) fn new(disk: SimulatedDisk, paths: Vec<String>) -> Self {
        let written = |path: String| {
            let mut bytes = disk.bytes(&path);
            let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            bytes.truncate(used.next_multiple_of(SECTOR_BYTES) + SECTOR_BYTES);
            Written { path, bytes }
        };
        let files = paths.into_iter().map(written).collect();
        Self { disk, files }
    }

    /// A copy with one file damaged; whether its checksums were made right again, so that nothing is known of what it says. `mend` does
    /// that, by the file's path.
    pub(crate) fn damaged(&self, mut input: Input<'_>, mend: impl FnOnce(&str, &mut [u8])) -> (SimulatedDisk, bool) {
        let disk = self.disk.fork();
        let kind = input.byte() % 8;
        let Written { path, bytes } = &self.files[usize::from(input.byte()) % self.files.len()];
        match kind {
            0 => disk.lose_file(path),
            1 => disk.damage(path, input.rest()),
            _ => {
                let mut damaged = bytes.clone();
                edit(&mut damaged, &mut input);
                if kind >= 4 {
                    mend(path, &mut damaged);
                }
                rewrite(&disk, path, bytes, &damaged).expect("the disk has no fault");
            }
        }
        // The disk counts what is on it anew.
        disk.lose_process();
        (disk, kind >= 4)
    }
}

/// Writes the sectors that differ, and cuts off what is missing.
fn rewrite(disk: &SimulatedDisk, path: &str, before: &[u8], after: &[u8]) -> io::Result<()> {
    let (directory, name) = path.split_once('/').unwrap_or(("", path));
    let file = disk.directory(directory)?.open(name)?;
    if after.len() < before.len() {
        file.set_length(after.len() as u64)?;
    }
    for (offset, sector) in (0..).step_by(SECTOR_BYTES).zip(after.chunks(SECTOR_BYTES)) {
        if before.get(offset..offset + sector.len()) != Some(sector) {
            file.write_at(offset as u64, sector)?;
        }
    }
    file.sync_data()
}

/// The number of 4 bytes that stands there, or 0.
pub(crate) fn word(bytes: &[u8], at: usize) -> usize {
    let word = bytes.get(at..at + 4).and_then(|word| <[u8; 4]>::try_from(word).ok()).map_or(0, u32::from_le_bytes);
    usize::try_from(word).unwrap_or(usize::MAX)
}

/// Writes a checksum to its place, if the file has that.
pub(crate) fn put_checksum(bytes: &mut [u8], at: usize, checksum: u32) {
    if let Some(place) = bytes.get_mut(at..at + 4) {
        place.copy_from_slice(&checksum.to_le_bytes());
    }
}
