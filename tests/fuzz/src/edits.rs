//! Changes of a file that the real code wrote: random bytes alone would seldom come past the first checksum.

use crate::input::Input;

/// A sector: a disk writes it whole or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// Changes a file until the input is used up: bytes are overwritten, sectors zeroed or replaced by others, the end is cut off.
pub(crate) fn edit(file: &mut Vec<u8>, input: &mut Input<'_>) {
    while !input.is_empty() {
        let end = file.len();
        let at = input.place() % (end + 1);
        match input.byte() {
            0..16 => file.truncate(at),
            16..32 => {
                let sector = at / SECTOR_BYTES * SECTOR_BYTES..end.min((at / SECTOR_BYTES + 1) * SECTOR_BYTES);
                file[sector].fill(0);
            }
            32..48 => copy_sector(file, input.place() % (end + 1), at),
            length => {
                let bytes = input.take(usize::from(length % 8) + 1);
                let end = file.len().min(at + bytes.len());
                file[at..end].copy_from_slice(&bytes[..end - at]);
            }
        }
    }
}

fn copy_sector(file: &mut [u8], from: usize, to: usize) {
    let (from, to) = (from / SECTOR_BYTES * SECTOR_BYTES, to / SECTOR_BYTES * SECTOR_BYTES);
    let length = SECTOR_BYTES.min(file.len() - from.max(to));
    file.copy_within(from..from + length, to);
}
