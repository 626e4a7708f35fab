//! Unpacks a tar archive, plain or with gzip, into channels. It blocks, and ends when a channel is closed.

use std::cell::Cell;
use std::io::{self, BufRead as _, BufReader, Read};

use bytes::{Buf as _, Bytes};
use flate2::read::MultiGzDecoder;
use tar::EntryType;
use tokio::sync::mpsc;

pub(super) const PIECE_BYTES: u32 = 32 << 10;
/// The tar crate keeps all headers of an entry in memory.
const HEADERS_BYTES_MAX: usize = 64 << 10;

/// A file or directory.
pub(super) struct Member {
    /// That of a directory ends with a slash.
    pub(super) name: String,
    pub(super) size_bytes: u64,
    /// From the pax records of MinIO's clients.
    pub(super) headers: Vec<(String, String)>,
    pub(super) data: mpsc::Receiver<Bytes>,
}

struct Input(mpsc::Receiver<Bytes>, Bytes);

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0.blocking_recv().unwrap_or_default();
        }
        (&mut self.1).reader().read(buffer)
    }
}

/// Fails when the allowance is used up.
struct Limited<'a>(Box<dyn Read>, &'a Cell<usize>);

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1.set(self.1.get().checked_sub(length).ok_or_else(|| io::Error::other("headers larger than 64 KiB"))?);
        Ok(length)
    }
}

pub(super) fn unpack(input: mpsc::Receiver<Bytes>, members: &mpsc::Sender<Member>) -> io::Result<()> {
    let (mut input, allowance) = (BufReader::new(Input(input, Bytes::new())), Cell::new(HEADERS_BYTES_MAX));
    let is_gzip = input.fill_buf()?.starts_with(&[0x1f, 0x8b]);
    let plain: Box<dyn Read> = if is_gzip { Box::new(MultiGzDecoder::new(input)) } else { Box::new(input) };
    let mut archive = tar::Archive::new(Limited(plain, &allowance));
    for entry in archive.entries()? {
        let (mut entry, (sender, data)) = (entry?, mpsc::channel(1));
        if let Some(member) = describe(&mut entry, data)? {
            let _ = members.blocking_send(member);
        }
        loop {
            if members.is_closed() {
                return Ok(());
            }
            allowance.set(HEADERS_BYTES_MAX);
            let mut piece = Vec::new();
            if entry.by_ref().take(PIECE_BYTES.into()).read_to_end(&mut piece)? == 0 {
                break;
            }
            // The entry may have been skipped or refused.
            let _ = sender.blocking_send(piece.into());
        }
    }
    // The checksum of gzip comes last.
    io::copy(&mut archive.into_inner().0, &mut io::sink()).map(drop)
}

/// `None` for the root, and for links and special files, which cannot be objects.
fn describe(entry: &mut tar::Entry<'_, Limited<'_>>, data: mpsc::Receiver<Bytes>) -> io::Result<Option<Member>> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(io::Error::other);
    let suffix = match entry.header().entry_type() {
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => "",
        EntryType::Directory => "/",
        _ => return Ok(None),
    };
    let (path, mut headers) = (text(&entry.path_bytes())?, Vec::new());
    let segments: Vec<_> = path.split('/').filter(|it| !matches!(*it, "" | ".")).collect();
    if segments.contains(&"..") {
        return Err(io::Error::other(format!("the name {path} contains ..")));
    }
    for record in entry.pax_extensions()?.into_iter().flatten() {
        let record = record?;
        if record.key_bytes().starts_with(b"GNU.sparse.") {
            return Err(io::Error::other("sparse files in pax format are not supported"));
        }
        if let Some(name) = record.key_bytes().strip_prefix(b"minio.metadata.") {
            headers.push((text(name)?.to_ascii_lowercase(), text(record.value_bytes())?));
        }
    }
    Ok((!segments.is_empty()).then(|| Member {
        name: segments.join("/") + suffix,
        size_bytes: entry.size(),
        headers,
        data,
    }))
}
