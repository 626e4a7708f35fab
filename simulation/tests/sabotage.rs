//! The simulation proves that it can find things: each of these rules, broken, is found by the seed that found it first. The
//! table in `docs/TESTING.md` says the same.

use std::collections::BTreeSet;

use holdfast_simulation::{Options, Sabotage, run};

/// Names of rules, the seed that finds each, and a part of what it says.
const FOUND: &[(&str, u64, &str)] = &[
    ("consensus-AnswersBeforeSync", 9, "out of range"),
    ("consensus-AppliedAgain", 4, "contents after entry"),
    ("consensus-CarryCountedInParts", 202, "the log contradicts itself"),
    ("consensus-ChecksumsIgnored", 15, "is damaged"),
    ("consensus-FailedSyncRetried", 31, "of the log is damaged"),
    ("consensus-FreeingRefused", 0, "what frees is refused"),
    ("consensus-InstalledEntriesKept", 210, "contradicts its snapshot"),
    ("consensus-LeaseOutlivesPatience", 413, "never had the names"),
    ("consensus-LoneLeaseKept", 47, "all replicas agree"),
    ("consensus-MissingLogMade", 1, "serves without the log that it had"),
    ("consensus-NeededSegmentsRecycled", 0, "the log contradicts itself"),
    ("consensus-ReadsWithoutQuorum", 27, "never had the names"),
    ("consensus-SnapshotUnsynced", 3, "the snapshot is damaged"),
    ("consensus-TailNotRewritten", 0, "the log contradicts itself"),
    ("consensus-VotesUnwritten", 41, "two leaders in term"),
    ("metanode-ChunkIdsGivenTwice", 0, "contents after entry"),
    ("metanode-CommitsBelowFloorTaken", 0, "contents after entry"),
    ("metanode-EndingSessionsRenewed", 21, "was expired"),
    ("metanode-FilledUnfinished", 41, "fills a slot, and"),
    ("metanode-VacatedUnprobed", 0, "has failed no probe"),
    ("metanode-StaleChoicesTaken", 18_299, "are on one host"),
    ("metanode-FormersUncounted", 322, "are on one host"),
    ("metanode-FloorAtPresentId", 0, "after chunk 1 was given out"),
    ("metanode-FreedChunksDeletedAtOnce", 0, "after it was freed"),
    ("metanode-FreedChunksOrphaned", 0, "after it was freed"),
    ("metanode-FreedChunksTakenAgain", 0, "contents after entry"),
    ("metanode-LookedUpBeforePage", 0, "which is live"),
    ("metanode-OldStartsHeard", 36, "two leaders in term"),
    ("metanode-OpenFilesReaped", 0, "was reaped while client"),
    ("metanode-OpenSlotsOrphaned", 9, "which is live"),
    ("metanode-OwedNotWritten", 0, "contents after entry"),
    ("metanode-QuotaIgnored", 1, "contents after entry"),
    ("metanode-ReadsWithoutBarrier", 178, "never had the names"),
    ("metanode-ReapedBeforeAttached", 5, "was reaped while client"),
    ("metanode-RefusedServesOn", 77, "was refused for good, and goes on"),
    ("metanode-RepackedUnseen", 8, "contents after entry"),
    ("metanode-RepliesForgotten", 0, "contents after entry"),
    ("metanode-SessionsExpiredEarly", 0, "was expired"),
    ("metanode-SharedChunksFreed", 0, "contents after entry"),
    ("metanode-SilenceConfirms", 0, "is forgotten, and disk"),
    ("metanode-SweptClearsAll", 40, "contents after entry"),
    ("metanode-TimeGoesBack", 0, "contents after entry"),
    ("metanode-TruncatedCommitsTaken", 7, "contents after entry"),
    ("metanode-UnconfirmedChunksForgotten", 0, "is forgotten, and disk"),
    ("metanode-VacatedSlotsTaken", 12, "contents after entry"),
    ("metanode-RecallsNotAwaited", 5, "stale attributes"),
    ("metanode-RecallsLapseEarly", 2, "stale attributes"),
    ("metanode-ClaimedGranted", 19, "stale attributes"),
    ("metanode-PagesKeptOverTerms", 147, "stale page"),
    ("metanode-NamesNotRecalled", 3, "a stale name"),
    ("metanode-MovedNamesForgotten", 3, "a stale name"),
    ("metanode-HeldDataNotFetched", 3, "stale page"),
    ("metanode-PagesNotAwaited", 8, "stale page"),
    ("metanode-LateReleasesTaken", 161, "stale page"),
    ("metanode-FormerLeasesIgnored", 189, "a stale name"),
    ("metanode-AbsentNotAwaited", 119, "were appended"),
    ("metanode-LocksNotReclaimed", 19, "hold the same lock"),
    ("metanode-LocksExecutedAgain", 424, "all programs end"),
    ("datanode-AcceptTorn", 1, "is damaged on a disk that damages nothing"),
    ("datanode-AnswerDeleteBeforeSync", 8, "was deleted or never put"),
    ("datanode-AnswerPutBeforeSync", 0, "was durable and is gone"),
    ("datanode-DeleteAnyNonce", 20, "was durable and is not found"),
    ("datanode-ForgetFailure", 18, "its disk failed, and serves again"),
    ("datanode-IgnoreFloor", 0, "and it is below the floor"),
    ("datanode-IgnoreReservations", 3, "with what others have reserved"),
    ("datanode-NoRoomFails", 17, "takes its disk for failed"),
    ("datanode-NothingScrubbed", 123, "all shards are whole"),
    ("datanode-OverwriteOtherShard", 0, "is taken, and attempt"),
    ("datanode-ProofsIgnored", 0, "is done without a proof"),
    ("datanode-PutAfterDrop", 0, "and its volume was dropped"),
    ("datanode-RetryFailedSync", 18, "is damaged on a disk that damages nothing"),
    ("datanode-ServeAnyNonce", 0, "and was never put here or deleted"),
    ("datanode-ServeUnverified", 40, "with other bytes than were put"),
    ("volmgr-ActivateUnready", 4, "its table was never ready"),
    ("volmgr-AnswerBeforeTable", 2, "its table was never ready"),
    ("volmgr-ConfirmUnreported", 2, "replicas of deleted volumes"),
    ("volmgr-DrainEndedEarly", 12, "is called empty"),
    ("volmgr-NothingBalanced", 1, "the newcomer has its part"),
    ("volmgr-GraceSkipped", 1, "is lost within the grace period"),
    ("volmgr-DomainsIgnored", 9, "are on one host"),
    ("volmgr-BrakeReleased", 0, "is lost for silence while"),
    ("volmgr-FormerDroppedAtOnce", 1, "all programs end"),
    ("volmgr-LostReplicasUsedAgain", 120, "is out of range"),
    ("volmgr-HeartbeatUnread", 1437, "is heard, and start"),
    ("volmgr-HearOlderGeneration", 3, "is heard, and start"),
    ("volmgr-ActivateBelowLevel", 16, "stale page"),
    ("client-BarriersOvertake", 0, "differs from what was written"),
    ("client-BurntChunkUsedAgain", 0, "chunk's id was used before"),
    ("client-CommitsBeforeDurable", 0, "is not durable"),
    ("client-FrozenWrittenUnderNext", 40, "came behind what its successor synced"),
    ("client-LeaseFromAnswer", 62, "which the table has ended"),
    ("client-LossUntold", 16, "a mount does not end well"),
    ("client-NewNumberOnRetry", 59, "were appended"),
    ("client-OlderMapsBelieved", 27, "differs from what was written"),
    ("client-MapKeptUnderInline", 3, "differs from what was written"),
    ("client-OlderBasesBelieved", 142, "differs from what was written"),
    ("client-ParityNarrowed", 8, "with 0 parity shards of 1"),
    ("client-RoomElsewhereIgnored", 227, "given up for want of space"),
    ("client-VoidGrantsTaken", 5, "stale attributes"),
    ("client-DigestionIgnored", 24, "stale attributes"),
    ("client-OwnChangesUnheeded", 9, "never had the names"),
    ("client-ValidityFromAnswer", 49, "stale attributes"),
    ("client-KernelNotAwaited", 89, "a stale name"),
    ("client-CommitNotAwaited", 33, "were appended"),
    ("client-UnleasedMapsBelieved", 1, "stale page"),
    ("client-UnleasedWritesHeld", 3, "stale page"),
];

/// Names of rules that no seed finds broken, each with the reason.
const NOT_FOUND: &[(&str, &str)] = &[
    ("consensus-HandedOverUnderLease", "a read would have to come in the second in which two have a lease"),
    ("consensus-LeaseKeptAsleep", "a table with sessions does not sleep, and nobody reads the others"),
    ("consensus-WokenVotesAtOnce", "a table with sessions does not sleep, and nobody reads the others"),
    ("consensus-RestartedVotesAtOnce", "a read would have to come in the second in which there are two leaders"),
    ("metanode-LostShardsLeft", "what is left of such chunks is packed into new ones, which are whole"),
    (
        "metanode-ReapedUnderCreates",
        "a name is claimed until its create is answered, and no program makes files without one",
    ),
    ("metanode-LookUpsUndated", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-AssignedForgotten", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-OldDeletesTaken", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-RecycleBeforeCheckpoint", "power would have to fail between the two, on a disk that loses names"),
    (
        "client-OlderAnswersBelieved",
        "an answer would have to come later than one that was asked for after it, about a file that grew",
    ),
    ("client-FormerGrantsTaken", "a former leader's answer would have to come after its mount has heard of the next"),
    ("client-BlockedDropsAwaited", "the patience ends that deadlock with a lost session, which any run may have"),
    ("datanode-PunchUnderReaders", "reads and holes do not overlap in one thread"),
];

#[test]
fn every_sabotage_stands_among_the_found_or_among_those_that_are_not() {
    let listed = FOUND.iter().map(|(name, ..)| *name).chain(NOT_FOUND.iter().map(|(name, _)| *name));
    let (listed, all): (Vec<&str>, Vec<String>) = (listed.collect(), Sabotage::names());
    let sets = |names: &[&str]| -> BTreeSet<String> { names.iter().map(|name| (*name).to_owned()).collect() };
    assert_eq!((sets(&listed), listed.len()), (all.iter().cloned().collect(), all.len()));
}

#[test]
fn each_broken_rule_is_found_by_its_seed() {
    for (name, seed, says) in FOUND {
        let sabotage = Sabotage::named(name).unwrap_or_else(|| panic!("there is no sabotage {name}"));
        let why = run(*seed, Options { sabotage, shown: false }).err();
        let why = why.unwrap_or_else(|| panic!("seed {seed} does not find {name}"));
        assert!(why.contains(says), "{name}, seed {seed}: {why}");
    }
}
