//! Speed at which the disk alone could rebuild: for each byte that is written, one is read from each of as many other datanodes as a
//! rebuild needs. All at the same time, in large blocks, past the page cache, from the files that hold the shards.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

use super::MIB;
use super::loss::DATA_SHARDS;
use crate::interrupt;
use crate::systems::holdfast::Holdfast;
use crate::workloads::sequential::BLOCK_BYTES;
use crate::workloads::{Aligned, at_once};

/// Written megabytes per second.
pub(super) fn measure(holdfast: &Holdfast, amount_mib: u64) -> anyhow::Result<f64> {
    let written = holdfast.datanode_directory(0).with_file_name("ceiling");
    let began = Instant::now();
    let moved = at_once(usize::try_from(DATA_SHARDS)? + 1, |job| match job {
        0 => write(&written, amount_mib),
        source => read(&holdfast.datanode_directory(source as u64).join("disk"), amount_mib),
    });
    let elapsed = began.elapsed();
    fs::remove_file(&written)?;
    moved?;
    Ok((amount_mib * MIB) as f64 / 1e6 / elapsed.as_secs_f64())
}

fn write(path: &Path, amount_mib: u64) -> anyhow::Result<()> {
    let file = File::options().write(true).create_new(true).custom_flags(libc::O_DIRECT).open(path)?;
    let block = Aligned::new(BLOCK_BYTES);
    for number in 0..amount_mib {
        interrupt::check()?;
        file.write_all_at(block.bytes(), number * MIB)?;
    }
    Ok(file.sync_data()?)
}

/// Reads as much of a datanode's files; what they have less is read twice.
fn read(directory: &Path, amount_mib: u64) -> anyhow::Result<()> {
    let mut blocks = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_file() {
            let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path)?;
            blocks.push((blocks_of(&file)?, file));
        }
    }
    let all = || blocks.iter().flat_map(|(offsets, file)| offsets.iter().map(move |offset| (file, *offset)));
    all().next().with_context(|| format!("{} holds no data", directory.display()))?;
    let mut block = Aligned::new(BLOCK_BYTES);
    for (file, offset) in std::iter::repeat_with(all).flatten().take(usize::try_from(amount_mib)?) {
        interrupt::check()?;
        file.read_exact_at(block.bytes_mut(), offset)?;
    }
    Ok(())
}

/// Offsets of blocks without holes: reading a hole asks nothing of the disk.
fn blocks_of(file: &File) -> anyhow::Result<Vec<u64>> {
    let (mut offsets, mut end) = (Vec::new(), 0);
    loop {
        let start = match lseek(file.as_fd(), end, Whence::SeekData) {
            Err(Errno::ENXIO) => return Ok(offsets),
            start => start?,
        };
        end = lseek(file.as_fd(), start, Whence::SeekHole)?;
        let (start, end) = (u64::try_from(start)?, u64::try_from(end)?);
        offsets.extend((start..end).step_by(BLOCK_BYTES).filter(|offset| offset + MIB <= end));
    }
}
