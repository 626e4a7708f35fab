//! Cuts extents into blocks that are aligned within their files. Pure.

use holdfast_proto::dedupe::StoredExtent;
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// Sharing a shorter block saves too little for its requests.
const BLOCK_BYTES_MIN: u32 = 1024;

/// A range of a chunk's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Piece {
    pub(crate) chunk: u64,
    pub(crate) offset: u32,
    pub(crate) length_bytes: u32,
}

impl Piece {
    pub(crate) fn end(self) -> u32 {
        self.offset + self.length_bytes
    }
}

/// The stored place of a block. Chunks end anywhere in a file, so it may have a second piece.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Address([Piece; 2]);

impl Address {
    pub(crate) fn length_bytes(self) -> u32 {
        self.0[0].length_bytes + self.0[1].length_bytes
    }

    pub(crate) fn pieces(self) -> impl Iterator<Item = Piece> {
        self.0.into_iter().filter(|piece| piece.length_bytes > 0)
    }

    /// The rest of the piece that has this byte of the block.
    pub(crate) fn piece_from(self, at: u32) -> Piece {
        let Self([first, second]) = self;
        let (piece, skipped) = at.checked_sub(first.length_bytes).map_or((first, at), |skipped| (second, skipped));
        Piece { offset: piece.offset + skipped, length_bytes: piece.length_bytes - skipped, ..piece }
    }
}

/// A block of a file. References to the same stored data sort together, in the order of writing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Block {
    pub(crate) address: Address,
    /// The layout and the parity, which must be equal for blocks to be shared.
    pub(crate) protection: [u32; 2],
    pub(crate) inode: u64,
    pub(crate) file_offset: u64,
}

impl Block {
    /// Adds a block of one piece, if that continues this one and fits.
    fn append(&mut self, next: &Self) -> bool {
        let end = self.file_offset + u64::from(self.address.length_bytes());
        if (self.inode, end, self.protection) != (next.inode, next.file_offset, next.protection) {
            return false;
        }
        let (count, piece) = (self.address.pieces().count(), next.address.0[0]);
        match &mut self.address.0[count - 1..] {
            [last, ..] if (last.chunk, last.end()) == (piece.chunk, piece.offset) => {
                last.length_bytes += piece.length_bytes
            }
            [_, vacant] => *vacant = piece,
            _ => return false,
        }
        true
    }
}

/// Takes extents in the order of files.
pub(crate) struct Cutter {
    block_bytes: u32,
    /// The next extent may continue it.
    open: Option<Block>,
}

impl Cutter {
    pub(crate) fn new(block_bytes: u32) -> Self {
        Self { block_bytes, open: None }
    }

    /// Returns the blocks that are complete.
    pub(crate) fn cut(&mut self, extent: &StoredExtent) -> Vec<Block> {
        let (mut complete, mut at) = (Vec::new(), 0);
        while at < extent.length_bytes {
            let file_offset = extent.file_offset + u64::from(at);
            let skipped = u32::try_from(file_offset % u64::from(self.block_bytes)).expect("the divisor fits");
            let length_bytes = (self.block_bytes - skipped).min(extent.length_bytes - at);
            let piece = Piece { chunk: extent.chunk, offset: extent.chunk_offset + at, length_bytes };
            let (address, protection) = (Address([piece, Piece::default()]), [extent.layout, extent.parity_shards]);
            let block = Block { address, protection, inode: extent.inode, file_offset };
            if skipped == 0 || !self.open.as_mut().is_some_and(|open| open.append(&block)) {
                complete.extend(self.finish());
                self.open = Some(block);
            }
            at += length_bytes;
        }
        complete
    }

    /// Returns the last block.
    pub(crate) fn finish(&mut self) -> Option<Block> {
        self.open.take().filter(|block| block.address.length_bytes() >= BLOCK_BYTES_MIN)
    }
}
