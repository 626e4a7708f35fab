//! The inodes and names that entries in the log are about to change.

use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::ByteRange;
use holdfast_table::Need;
use std::collections::BTreeMap;

/// An inode, and a stamp that no other claim has.
pub(crate) type ClaimKey = (InodeId, u64);

#[derive(Debug)]
struct Claimed {
    session: SessionId,
    need: Need,
    /// Its entry writes mapped pages back.
    is_write_back: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Claims(BTreeMap<ClaimKey, Claimed>);

impl Claims {
    pub(crate) fn insert(&mut self, key: ClaimKey, session: SessionId, need: Need, is_write_back: bool) {
        self.0.insert(key, Claimed { session, need, is_write_back });
    }

    pub(crate) fn remove(&mut self, key: ClaimKey) {
        self.0.remove(&key);
    }

    pub(crate) fn claimants(&self, inode: InodeId) -> impl Iterator<Item = SessionId> {
        self.on(inode).map(|it| it.session)
    }

    pub(crate) fn has_name(&self, directory: InodeId, name: &[u8]) -> bool {
        self.on(directory).any(|it| matches!(&it.need, Need::Name(claimed) if claimed == name))
    }

    /// The bytes that other sessions are changing.
    pub(crate) fn bytes_of_others(&self, asker: SessionId, inode: InodeId) -> impl Iterator<Item = ByteRange> {
        self.on(inode).filter(move |it| it.session != asker).map(|it| it.need.bytes())
    }

    /// Whether another session writes mapped pages back to any of these bytes.
    pub(crate) fn has_write_back(&self, asker: SessionId, inode: InodeId, bytes: ByteRange) -> bool {
        self.on(inode).any(|it| it.is_write_back && it.session != asker && it.need.bytes().overlaps(bytes))
    }

    fn on(&self, inode: InodeId) -> impl Iterator<Item = &Claimed> {
        self.0.range((inode, 0)..=(inode, u64::MAX)).map(|(_, claimed)| claimed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_covers_its_name_or_bytes_until_it_is_removed() {
        let (mut claims, [a, b], [directory, file]) = (Claims::default(), [1, 2].map(SessionId), [1, 2].map(InodeId));
        let [low, high] = [0, 10].map(|offset| ByteRange::span(offset, 10));
        claims.insert((directory, 1), a, Need::Name("x".into()), false);
        claims.insert((file, 2), a, Need::Write(low), true);
        claims.insert((file, 3), a, Need::Write(high), false);
        assert!(claims.has_name(directory, b"x") && !claims.has_name(directory, b"y"));
        let asked = [(b, low), (b, high), (a, low)];
        assert_eq!(asked.map(|it| claims.has_write_back(it.0, file, it.1)), [true, false, false]);
        claims.remove((file, 2));
        assert_eq!([a, b].map(|it| Vec::from_iter(claims.bytes_of_others(it, file))), [vec![], vec![high]]);
    }
}
