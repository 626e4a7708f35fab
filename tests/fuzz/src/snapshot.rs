//! Snapshots of both state machines, as another replica or a disk gives them: damaged, and forged.

use std::sync::LazyLock;

use holdfast_common::checksum::{crc32c, crc32c_append};
use holdfast_consensus::StateMachine;
use holdfast_metanode::TableMachine;
use holdfast_table::{Generator, Table};
use holdfast_volmgr::ClusterMachine;

use crate::damage::{put_checksum, word};
use crate::edits::edit;
use crate::input::Input;
use crate::table::{load_paged, save_paged};
use crate::{table, volmgr};

/// Bytes of a table's snapshot before its first block, and of a block before its payload.
const PREAMBLE_BYTES: usize = 12;
const BLOCK_HEADER_BYTES: usize = 8;

static TABLE: LazyLock<Vec<u8>> = LazyLock::new(|| table::snapshot(&table::new()));
static CLUSTER: LazyLock<Vec<u8>> = LazyLock::new(|| table::snapshot(&volmgr::new()));
static PAGED: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| save_paged(&Generator::new(60).table));

/// The first byte says whose snapshot it is, and whether the rest is a snapshot or edits of a valid one.
pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let kind = input.byte();
    if kind >= 0xC0 {
        return run_paged(&mut input);
    }
    let is_table = kind & 1 == 0;
    let mut image = if is_table { TABLE.clone() } else { CLUSTER.clone() };
    if kind & 2 == 0 {
        edit(&mut image, &mut input);
    } else {
        image = input.rest().to_vec();
    }
    if is_table {
        if kind & 4 == 0 {
            mend(&mut image);
        }
        check::<TableMachine>(&image);
        let has_outline = holdfast_table::Outline::read(&mut &image[..]).is_ok();
        assert!(has_outline || Table::restore(&mut &image[..]).is_err());
    } else {
        check::<ClusterMachine>(&image);
    }
}

/// Edits one part of a paged checkpoint, and corrects the lengths and checksums that lead to it.
fn run_paged(input: &mut Input<'_>) {
    let reference = |part: &[u8]| [u32::try_from(part.len()).unwrap_or(0), crc32c(part)].map(u32::to_le_bytes).concat();
    let mut parts = PAGED.clone();
    let edited = usize::from(input.byte()) % parts.len();
    edit(&mut parts[edited], input);
    for (index, original) in PAGED.iter().enumerate() {
        let (former, present) = (reference(original), reference(&parts[index]));
        for later in parts[index + 1..].iter_mut().filter(|_| former != present) {
            if let Some(at) = later.windows(former.len()).position(|bytes| bytes == former) {
                later[at..at + former.len()].copy_from_slice(&present);
            }
        }
    }
    mend(&mut parts[PAGED.len() - 1]);
    if let Some(table) = load_paged(&parts) {
        assert!(load_paged(&save_paged(&table)).is_some(), "an accepted checkpoint is read back");
    }
}

/// An accepted snapshot reads back equally after it was written again.
fn check<S: StateMachine + Default>(image: &[u8]) {
    match table::restored::<S>(&mut &image[..]) {
        Ok(machine) => {
            let written = table::snapshot(&machine);
            let again: S = table::restored(&mut &written[..]).expect("a snapshot is read back");
            assert_eq!(again.digest(), machine.digest());
            assert!(table::snapshot(&again) == written);
        }
        Err(error) => assert!(!error.to_string().is_empty(), "a person is told"),
    }
}

/// Makes the checksums of a table's snapshot right.
fn mend(image: &mut [u8]) {
    let mut at = PREAMBLE_BYTES;
    while let Some(payload) = image.get(at + BLOCK_HEADER_BYTES..) {
        let payload = &payload[..payload.len().min(word(image, at))];
        let (checksum, next) =
            (crc32c_append(crc32c(&image[at..at + 4]), payload), at + BLOCK_HEADER_BYTES + payload.len());
        put_checksum(image, at + 4, checksum);
        at = next;
    }
}
