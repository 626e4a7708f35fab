//! The traffic for the extent maps of large files, in a session with the default memory. The files repeat a pattern by sharing its data.

use anyhow::{Result, ensure};
use holdfast_client::{FileHandle, FileSystem, MountConfig, OpenMode, Owner};
use holdfast_common::{InodeId, Random};

use super::report::{Context, Method, Row};
use crate::systems::holdfast::Holdfast;

const PAGE: u32 = 4096;
const CHUNK: u32 = 4 << 20;
/// More than one request fetches, so each of its extents has a chunk record of its own.
const PATTERN_CHUNKS: u8 = 20;

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let holdfast = Holdfast::start(&context.binary, &context.dir, &["--metanodes".to_owned(), "1".to_owned()])?;
    // Repacking would join the extents.
    holdfast.ask(&["pause-healing"])?;
    let rows = tokio::runtime::Runtime::new()?.block_on(Box::pin(async {
        let config = MountConfig { inline_bytes_max: 0, ..MountConfig::new(holdfast.volmgr(), "demo")? };
        let fs = Box::pin(FileSystem::mount(config)).await?;
        let (extents_count, reads_count) = context.size((70_000, 200), (2_000_000, 20_000));
        let rows = vec![
            Box::pin(fragmented(&fs, extents_count / 10, reads_count)).await?,
            Box::pin(fragmented(&fs, extents_count, reads_count)).await?,
            Box::pin(unfragmented(&fs, context.size(8, 260))).await?,
        ];
        fs.shutdown().await?;
        anyhow::Ok(rows)
    }))?;
    holdfast.stop()?;
    Ok(rows)
}

/// The payload of this process's open TCP connections, in both directions.
fn transferred_bytes() -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let fd: i32 = entry?.file_name().to_string_lossy().parse()?;
        // The start of `struct tcp_info`, through `tcpi_bytes_acked` and `tcpi_bytes_received`.
        let mut info = [0_u64; 17];
        let mut length = libc::socklen_t::try_from(size_of_val(&info))?;
        // SAFETY: the buffer has the stated length. The call fails for other descriptors.
        if unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &raw mut length) }
            == 0
        {
            bytes += info[15] + info[16];
        }
    }
    Ok(bytes)
}

async fn create(fs: &FileSystem) -> Result<FileHandle> {
    let mode = OpenMode { read: true, write: true, ..OpenMode::default() };
    Ok(fs.create_unnamed(InodeId::ROOT, 0o644_u32.into(), Owner { uid: 0, gid: 0 }, mode).await?.1)
}

/// A file whose extents repeat some chunks, each of which is filled with its number.
async fn repeated(fs: &FileSystem, chunks_count: u8, extent_bytes: u32, extents_count: u64) -> Result<FileHandle> {
    let (file, mut size_bytes) = (create(fs).await?, 0);
    for number in 1..=chunks_count {
        let piece = create(fs).await?;
        fs.write(piece, 0_u64, vec![number; extent_bytes as usize].into(), false).await?;
        fs.fsync(piece).await?;
        size_bytes += fs.copy_range((piece, 0), (file, size_bytes), extent_bytes.into(), false).await?;
        fs.release_unflushed(piece).await?;
    }
    let (pattern_bytes, end) = (size_bytes, extents_count * u64::from(extent_bytes));
    while size_bytes < end {
        let from = size_bytes % pattern_bytes;
        let copied =
            fs.copy_range((file, from), (file, size_bytes), (size_bytes - from).min(end - size_bytes), false).await?;
        ensure!(copied > 0, "the copy stops at byte {size_bytes}");
        size_bytes += copied;
    }
    Ok(file)
}

async fn fragmented(fs: &FileSystem, extents_count: u64, reads_count: u64) -> Result<Row> {
    let (file, mut random) = (repeated(fs, PATTERN_CHUNKS, PAGE, extents_count).await?, Random::new(1));
    let before = transferred_bytes()?;
    for _ in 0..reads_count {
        let page = random.below(extents_count);
        let number = u8::try_from(1 + page % u64::from(PATTERN_CHUNKS))?;
        let data = fs.read(file, page * u64::from(PAGE), PAGE).await?.concat();
        ensure!(data == [number; PAGE as usize], "page {page} is wrong");
    }
    let each = transferred_bytes()?.saturating_sub(before) / reads_count;
    ensure!(each >= u64::from(PAGE), "only {each} bytes were counted for each read");
    Ok(Row::new(
        format!("Random 4 KiB reads of {extents_count} extents, from an empty cache"),
        "under 8,192 bytes transferred for each",
        format!("{each} bytes"),
        Method::Measured,
        each < 2 * u64::from(PAGE),
    ))
}

async fn unfragmented(fs: &FileSystem, size_gib: u64) -> Result<Row> {
    let (file, mut passes) = (repeated(fs, 1, CHUNK, (size_gib << 30) / u64::from(CHUNK)).await?, [0_u64; 2]);
    for bytes in &mut passes {
        let before = transferred_bytes()?;
        for gib in 0..size_gib {
            ensure!(!fs.data_extents(file, gib << 30, 1 << 30).await?.is_empty(), "GiB {gib} is a hole");
        }
        *bytes = transferred_bytes()?.saturating_sub(before);
    }
    let [first, second] = passes;
    Ok(Row::new(
        format!("Two passes over the map of {size_gib} GiB in extents of 4 MiB"),
        "fetched once",
        format!("{first} bytes, then {second}"),
        Method::Measured,
        second < first / 4,
    ))
}
