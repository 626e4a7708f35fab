//! The chain of checksums. Each covers the previous member's data and checksum, and its own member's headers.

use blake3::Hasher;

/// A BLAKE3 hash in hexadecimal.
pub(super) type Checksum = [u8; 64];
/// Stands for the checksum in the headers that it covers, and precedes an archive's first one.
pub(super) const BLANK: Checksum = [b'0'; 64];

/// A point in an archive, with the state that a writer needs to continue from it.
#[derive(Clone, Default)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    data: Box<Hasher>,
    previous: Option<Checksum>,
}

impl Position {
    pub(super) fn add_data(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.data.update(bytes);
    }

    /// The checksum in the headers must be [`BLANK`]. Returns the right one.
    pub(super) fn add_headers(&mut self, headers: &[u8]) -> Checksum {
        self.offset += headers.len() as u64;
        let hash = self.data.update(&self.previous.unwrap_or(BLANK)).update(headers).finalize();
        self.data.reset();
        let mut checksum = BLANK;
        checksum.copy_from_slice(hash.to_hex().as_bytes());
        *self.previous.insert(checksum)
    }

    /// A position whose checksums so far are unknown.
    pub(crate) fn at(offset: u64) -> Self {
        Self { offset, ..Self::default() }
    }

    /// Replaces the result of the last [`Self::add_headers`].
    pub(super) fn assume(&mut self, checksum: Checksum) -> Checksum {
        *self.previous.insert(checksum)
    }

    /// Passes zeros between archives.
    pub(super) fn add_trailer(&mut self, bytes: u64) {
        self.offset += bytes;
        self.previous = None;
    }
}
