//! Rules that a simulation may break on purpose, one at a time, to show that its checks would find the mistake.

holdfast_common::injected_bugs! {
    /// A rule that is broken. Real processes break none.
    pub enum Sabotage {
        /// All rules are kept.
        None,
        /// A repeated request is applied again (R8).
        RepliesForgotten,
        /// The table's time follows the leader's clock backwards (R20).
        TimeGoesBack,
        /// A commit from before a truncation lands behind it (R9).
        TruncatedCommitsTaken,
        /// Commits below the floor are taken (R4).
        CommitsBelowFloorTaken,
        /// Shards of chunks that are freed and not yet forgotten count as orphans (R5).
        FreedChunksOrphaned,
        /// Chunks are forgotten without members, and nobody remembers what these owe.
        OwedNotWritten,
        /// A disk that was compared owes nothing any more, whatever it was compared below.
        SweptClearsAll,
        /// Several sessions get the same chunk ids (R3).
        ChunkIdsGivenTwice,
        /// A chunk that was freed may be named again (R1).
        FreedChunksTakenAgain,
        /// Slots that were vacated since may be named (R12).
        VacatedSlotsTaken,
        /// Shards of a slot without a member count as orphans.
        OpenSlotsOrphaned,
        /// Extents pass to a repacked chunk although they lead elsewhere by now (R10).
        RepackedUnseen,
        /// A chunk is freed with the first of its references (R11).
        SharedChunksFreed,
        /// Commits are taken beyond the quota (R29).
        QuotaIgnored,
        /// A snapshot keeps a hole in place of data that is overwritten.
        PastExtentsDropped,
    }
}
