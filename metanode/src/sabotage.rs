//! The metanode's injected bugs. Those of its tables are in `holdfast_table::Sabotage`.

holdfast_common::injected_bugs! {
    /// A rule that is broken. Real processes break none.
    pub enum Sabotage {
        /// All rules are kept.
        None,
        /// A leader answers reads without a barrier: it may lead no more, or not have applied what was acknowledged.
        ReadsWithoutBarrier,
        /// A follower relays no request to a leader that the client cannot reach.
        NothingRelayed,
        /// Sessions are expired before their lease ended (R20).
        SessionsExpiredEarly,
        /// A keep-alive is answered while the expiry of its session waits in the log (R20).
        EndingSessionsRenewed,
        /// Others get what a suspended session buffers, and it resumes all the same.
        SuspendedWritersIgnored,
        /// Others may buffer a file that a suspended session caches, and it is not told when it resumes.
        SuspendedCachesKept,
        /// A session that a new leader did not wait for takes back what others have used meanwhile.
        BypassedConfirmed,
        /// Orphans are reaped that somebody has open.
        OpenFilesReaped,
        /// Orphans are reaped to which a kernel refers.
        ReferencesIgnored,
        /// A new leader reaps orphans before every session has attached.
        ReapedBeforeAttached,
        /// An orphan is reaped while a create may be about to register it as open.
        ReapedUnderCreates,
        /// Shards of freed chunks are deleted at once, under their readers (R5).
        FreedChunksDeletedAtOnce,
        /// A chunk is forgotten once one member has deleted its shard.
        UnconfirmedChunksForgotten,
        /// A member that refused or did not answer counts as one that deleted.
        SilenceConfirms,
        /// The floor is raised to where chunk ids are now: chunks under way are refused (R4).
        FloorAtPresentId,
        /// Shards are looked up in the table as it was before its floor was raised (R4).
        LookedUpBeforePage,
        /// A disk that was compared owes nothing any more, whatever it was compared below.
        SweptClearsAll,
        /// The next disk of a slot is its member after one pass, whatever it could not get.
        FilledUnfinished,
        /// A member is taken away on the volume manager's word, without a probe (D10).
        VacatedUnprobed,
        /// A disk gets a slot although the group has changed since the disk was chosen (D9).
        StaleChoicesTaken,
        /// A disk is chosen without regard to the former members of other slots, which may come back (D9).
        FormersUncounted,
        /// Deletions of orphans do not say when these were looked up.
        LookUpsUndated,
        /// An object store is not compared with the table after uploads (decision 41).
        UploadsNotCompared,
        /// The leader takes new chunk ids only when the orders that wait for an object store have ended (decision 41).
        DisksWaitForStores,
        /// Shards that a member lacks, or has damaged, are left so (R15).
        LostShardsLeft,
        /// A change is proposed while others still believe what it changes (D5).
        RecallsNotAwaited,
        /// A silent session is waited for less long than its cache is valid (R19).
        RecallsLapseEarly,
        /// An inode is leased while another session's change of it is in the log.
        ClaimedGranted,
        /// A directory is recalled, and the kernel keeps its names.
        NamesNotRecalled,
        /// A name that a kernel has moved to another directory is not recalled there.
        MovedNamesForgotten,
        /// A question is answered while another session holds data back.
        HeldDataNotFetched,
        /// A write returns while others still have the former pages.
        PagesNotAwaited,
        /// A read or write passes data that another session buffers in a range.
        RangesNotRecalled,
        /// A range is leased although another session has read the file since its pages were dropped.
        CachedRangesLeased,
        /// A new leader does not take over the ranges that the former one leased.
        RangesNotReclaimed,
        /// An inode is served although another session may have deferred changes of it (R21).
        DeferredNotFetched,
        /// A new leader serves directories before the sessions that defer changes have attached (R21).
        DeferringNotAwaited,
        /// A new leader does not recall the pages of open files.
        PagesKeptOverTerms,
        /// A release takes away what was granted after it.
        LateReleasesTaken,
        /// A new leader changes names while the leases of the former one are valid (R19).
        FormerLeasesIgnored,
        /// A new leader serves files that sessions may hold which have not attached (R19).
        AbsentNotAwaited,
        /// A new leader does not take over the locks of the former one.
        LocksNotReclaimed,
        /// A request about locks is executed again when a late copy of it comes.
        LocksExecutedAgain,
        /// The locks that a session took locally are dropped when it returns the right.
        LocalLocksDropped,
        /// A session resumes although it held a lock under a right that was revoked.
        RevokedLocksConfirmed,
        /// Messages of an older start of a node are taken in (R28).
        OldStartsHeard,
        /// A node that the volume manager refused for good goes on (R28).
        RefusedServesOn,
        /// A barrier is passed before the mounts have flushed.
        BarrierNotAwaited,
    }
}
