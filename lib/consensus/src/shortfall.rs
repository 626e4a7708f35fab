//! A leader's snapshot for which a follower's disk has no room.

const MIB: u64 = 1 << 20;

/// The reason why a snapshot is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a replica cannot catch up: the leader's checkpoint needs {} MiB, and the disk has room for {} MiB",
    .needed_bytes.div_ceil(MIB), .room_bytes / MIB
)]
pub struct Shortfall {
    pub(crate) needed_bytes: u64,
    /// Including the reserve.
    pub(crate) room_bytes: u64,
    /// The length is known, and no other snapshot was being written, so another attempt will find the same.
    pub(crate) is_lasting: bool,
}
