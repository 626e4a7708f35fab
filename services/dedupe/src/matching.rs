//! Chooses the copy that stays among blocks with equal hashes, and makes redirects for the others. Pure.

use holdfast_proto::dedupe::Redirect;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::blocks::{Address, Block};

/// References after which another copy stays. Repacking must hold all references to a chunk in memory, and a file of zeros would add millions.
pub(crate) const SHARERS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Hashed {
    pub(crate) hash: [u8; 8],
    pub(crate) block: Block,
}

/// A block that probably equals an older one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Candidate {
    /// Sorts the newest chunks first. A chunk is then shared before it loses its own duplicates, after which it may be repacked at any time.
    rank: u64,
    pub(crate) from: Address,
    pub(crate) to: Address,
    inode: u64,
    file_offset: u64,
    to_inode: u64,
}

impl Candidate {
    /// For the parts that are not shared yet. The two addresses may be split at different places.
    pub(crate) fn redirects(self) -> impl Iterator<Item = Redirect> {
        let mut at = 0;
        let all = std::iter::from_fn(move || {
            let (from, to, file_offset) =
                (self.from.piece_from(at), self.to.piece_from(at), self.file_offset + u64::from(at));
            let length_bytes = from.length_bytes.min(to.length_bytes);
            at += length_bytes;
            (length_bytes > 0).then_some(Redirect {
                inode: self.inode,
                file_offset,
                length_bytes,
                from_chunk: from.chunk,
                from_offset: from.offset,
                to_chunk: to.chunk,
                to_offset: to.offset,
                to_inode: self.to_inode,
            })
        });
        all.filter(|it| (it.from_chunk, it.from_offset) != (it.to_chunk, it.to_offset))
    }
}

/// Takes hashed blocks in ascending order.
#[derive(Default)]
pub(crate) struct Matcher {
    kept: Hashed,
    sharers_count: usize,
    previous: Address,
}

impl Matcher {
    pub(crate) fn candidate(&mut self, hashed: Hashed) -> Option<Candidate> {
        let Block { address: from, inode, file_offset, .. } = hashed.block;
        // All references to one address move together, or nothing is saved.
        let is_new = std::mem::replace(&mut self.previous, from) != from;
        if is_new && (hashed.hash != self.kept.hash || self.sharers_count >= SHARERS_MAX) {
            (self.kept, self.sharers_count) = (hashed, 0);
        }
        self.sharers_count += 1;
        let Block { address: to, inode: to_inode, .. } = self.kept.block;
        (from != to).then(|| Candidate { rank: !from.piece_from(0).chunk, from, to, inode, file_offset, to_inode })
    }
}

/// Joins redirects that are adjacent in their file and in both chunks, so that they make one extent.
pub(crate) fn joined(mut redirects: Vec<Redirect>) -> Vec<Redirect> {
    let at = |it: &Redirect, bytes: u32| {
        (
            it.inode,
            it.file_offset + u64::from(bytes),
            it.from_chunk,
            it.from_offset + bytes,
            it.to_chunk,
            it.to_offset + bytes,
        )
    };
    redirects.sort_by_key(|it| at(it, 0));
    redirects.dedup_by(|next, last| {
        let continues = at(last, last.length_bytes) == at(next, 0);
        if continues {
            last.length_bytes += next.length_bytes;
        }
        continues
    });
    redirects
}
