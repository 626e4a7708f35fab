//! Files that one client writes and the other reads: many at once as an overload, or one by one while hosts fail. No call may fail.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::{Error, WriteAt};
use holdfast_common::{InodeId, Owner, Random};

use super::{Desk, for_all};

/// Bytes of one call, as a kernel sends them.
const CALL_BYTES: u32 = 128 << 10;
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// An exchanged file is read so many rounds after it was written, and so under another fault.
const LAG_ROUNDS: u64 = 3;
const ROUND_BYTES: u64 = 2 * CALL_BYTES as u64;
/// When the clients have written so much more, they have read files from before that time, and files from after it.
pub(crate) const EXCHANGE_BYTES: u64 = (LAG_ROUNDS + 3) * ROUND_BYTES;

/// Writes or reads one of the files.
pub(crate) async fn use_bulk_file(desk: Desk, file: u64) {
    let (count, size_bytes) = desk.truth().demands.bulk;
    let done = if desk.client == 0 {
        write(&desk, file, size_bytes).await
    } else {
        while desk.truth().bulk_bytes_written < count * size_bytes {
            desk.runtime.sleep(LOOK_PAUSE).await;
        }
        read(&desk, file, size_bytes).await
    };
    done.unwrap_or_else(|error| panic!("client {}: overload failed a call on file {file}: {error}", desk.client));
}

/// In each round, writes a file, and reads one of the other client's, which no cache of this one has.
pub(crate) async fn exchange_files(desk: Desk) {
    let (own, size_bytes) = (desk.client as u64, u64::from(CALL_BYTES));
    for round in (0..u64::MAX).take_while(|_| desk.goes_on()) {
        let mut done = write(&desk, 2 * round + own, size_bytes).await;
        if let Some(earlier) = round.checked_sub(LAG_ROUNDS) {
            done = done.and(read(&desk, 2 * earlier + 1 - own, size_bytes).await);
        }
        done.unwrap_or_else(|error| panic!("client {own}: a call of round {round} has failed: {error}"));
        desk.runtime.sleep(5 * LOOK_PAUSE).await;
        while desk.goes_on() && desk.truth().bulk_bytes_written < (round + 1) * ROUND_BYTES {
            desk.runtime.sleep(LOOK_PAUSE).await;
        }
    }
}

fn name(file: u64) -> Vec<u8> {
    format!("bulk{file}").into_bytes()
}

fn content(file: u64, offset: u64) -> Bytes {
    Random::stream(file, "content", &[offset]).bytes(CALL_BYTES as usize).into()
}

async fn write(desk: &Desk, file: u64, size_bytes: u64) -> Result<(), Error> {
    let (_, handle) = desk.fs.create(InodeId::ROOT, &name(file), 0o644, Owner::ROOT, true, for_all()).await?;
    for offset in (0..size_bytes).step_by(CALL_BYTES as usize) {
        desk.fs.write(handle, WriteAt::Offset(offset), content(file, offset), false).await?;
    }
    desk.fs.fsync(handle).await?;
    desk.fs.release(handle).await?;
    desk.truth().bulk_bytes_written += size_bytes;
    Ok(())
}

async fn read(desk: &Desk, file: u64, size_bytes: u64) -> Result<(), Error> {
    let inode = desk.fs.lookup(InodeId::ROOT, &name(file)).await?.inode;
    let handle = desk.fs.open(inode, for_all()).await?;
    for offset in (0..size_bytes).step_by(CALL_BYTES as usize) {
        let bytes = desk.fs.read(handle, offset, CALL_BYTES).await?.concat();
        assert!(bytes == content(file, offset), "file {file} differs from what was written at {offset}");
    }
    desk.fs.release(handle).await
}
