//! Classes of a table's operations that several crates match on.

/// A pattern for the operations that only a table's leader proposes. Unlike a predicate, it keeps a `match` exhaustive.
/// [`Op`](crate::meta::mutation::Op) must be in scope.
#[macro_export]
macro_rules! leader_only {
    () => {
        Op::ExpireSessions(_)
            | Op::MarkSessions(_)
            | Op::ReapOrphans(_)
            | Op::AddGroups(_)
            | Op::VacateSlot(_)
            | Op::SetGroupState(_)
            | Op::ForgetChunks(_)
            | Op::RaiseFloor(_)
            | Op::Configure(_)
            | Op::RaiseFeatureLevel(_)
            | Op::FreeDead(_)
            | Op::Swept(_)
            | Op::AssignSlot(_)
            | Op::FillSlot(_)
            | Op::MoveDisk(_)
            | Op::TakeChunks(_)
            | Op::ExpireHolds(_)
            | Op::BindSession(_)
            | Op::Maintain(_)
            | Op::Repack(_)
    };
}

/// A pattern for the operations that a client may send, and that name no inode.
#[macro_export]
macro_rules! bookkeeping {
    () => {
        Op::OpenSession(_)
            | Op::CloseSession(_)
            | Op::ReserveChunks(_)
            | Op::ReserveInodes(_)
            | Op::ReserveQuota(_)
            | Op::Refuse(_)
            | Op::Import(_)
            | Op::ChangeHold(_)
    };
}

impl crate::volume::Purge {
    /// The most entries of the trash that one request may name.
    pub const IDS_MAX: usize = 1024;
}

impl crate::volume::WriteOff {
    /// The most chunks that one request may name.
    pub const CHUNKS_MAX: usize = 1024;
}

impl crate::volume::Trashed {
    /// A name with a longer path is not kept.
    pub const PATH_BYTES_MAX: usize = 4096;
}
