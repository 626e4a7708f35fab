//! The simulation proves that it can find things: each of these rules, broken, is found by the seed that found it first. The
//! table in `docs/TESTING.md` says the same.

use std::collections::BTreeSet;

use holdfast_simulation::{Options, Sabotage, run};

/// Names of rules, the seed that finds each, and a part of what it says.
const FOUND: &[(&str, u64, &str)] = &[
    ("consensus-AnswersBeforeSync", 45, "out of range"),
    ("consensus-AppliedAgain", 11, "contents after entry"),
    ("consensus-CarryCountedInParts", 64, "the log contradicts itself"),
    ("consensus-ChecksumsIgnored", 8, "is damaged"),
    ("consensus-FailedSyncRetried", 20, "of the log is damaged"),
    ("consensus-FreeingRefused", 0, "what frees is refused"),
    ("consensus-InstalledEntriesKept", 643, "contradicts its snapshot"),
    ("consensus-LeaseOutlivesPatience", 628, "never had the names"),
    ("consensus-LoneLeaseKept", 47, "all replicas agree"),
    ("consensus-MissingLogMade", 1, "serves without the log that it had"),
    ("consensus-NeededSegmentsRecycled", 0, "the log contradicts itself"),
    ("consensus-ReadsWithoutQuorum", 79, "never had the names"),
    ("consensus-SnapshotUnsynced", 1, "the snapshot is damaged"),
    ("consensus-TailNotRewritten", 0, "the log contradicts itself"),
    ("consensus-VotesUnwritten", 41, "two leaders in term"),
    ("metanode-ChunkIdsGivenTwice", 0, "contents after entry"),
    ("metanode-CommitsBelowFloorTaken", 5, "contents after entry"),
    ("metanode-EndingSessionsRenewed", 37, "was expired"),
    ("metanode-FilledUnfinished", 3, "fills a slot, and"),
    ("metanode-VacatedUnprobed", 0, "has failed no probe"),
    ("metanode-StaleChoicesTaken", 6242, "are on one host"),
    ("metanode-FormersUncounted", 1214, "are on one host"),
    ("metanode-FloorAtPresentId", 0, "after chunk 1 was given out"),
    ("metanode-FreedChunksDeletedAtOnce", 0, "after it was freed"),
    ("metanode-FreedChunksOrphaned", 0, "after it was freed"),
    ("metanode-FreedChunksTakenAgain", 0, "contents after entry"),
    ("metanode-LookedUpBeforePage", 0, "which is live"),
    ("metanode-OldStartsHeard", 36, "two leaders in term"),
    ("metanode-OpenFilesReaped", 0, "was reaped while client"),
    ("metanode-OpenSlotsOrphaned", 14, "which is live"),
    ("metanode-OwedNotWritten", 0, "contents after entry"),
    ("metanode-QuotaIgnored", 1, "contents after entry"),
    ("metanode-ReadsWithoutBarrier", 17, "never had the names"),
    ("metanode-ReapedBeforeAttached", 5, "was reaped while client"),
    ("metanode-RefusedServesOn", 77, "was refused for good, and goes on"),
    ("metanode-RepackedUnseen", 8, "contents after entry"),
    ("metanode-RepliesForgotten", 0, "contents after entry"),
    ("metanode-SessionsExpiredEarly", 0, "was expired"),
    ("metanode-SharedChunksFreed", 0, "contents after entry"),
    ("metanode-SilenceConfirms", 4, "is forgotten, and disk"),
    ("metanode-SweptClearsAll", 16, "contents after entry"),
    ("metanode-TimeGoesBack", 0, "contents after entry"),
    ("metanode-TruncatedCommitsTaken", 16, "contents after entry"),
    ("metanode-UnconfirmedChunksForgotten", 4, "is forgotten, and disk"),
    ("metanode-VacatedSlotsTaken", 10, "contents after entry"),
    ("metanode-RecallsNotAwaited", 4, "a stale name"),
    ("metanode-RecallsLapseEarly", 8, "a stale name"),
    ("metanode-ClaimedGranted", 11, "stale attributes"),
    ("metanode-NamesNotRecalled", 3, "a stale name"),
    ("metanode-MovedNamesForgotten", 3, "a stale name"),
    ("metanode-HeldDataNotFetched", 3, "stale page"),
    ("metanode-PagesNotAwaited", 8, "stale page"),
    ("metanode-LateReleasesTaken", 135, "a stale name"),
    ("metanode-FormerLeasesIgnored", 400, "a stale name"),
    ("metanode-AbsentNotAwaited", 14, "were appended"),
    ("metanode-LocksNotReclaimed", 86, "hold the same lock"),
    ("datanode-AcceptTorn", 0, "is damaged on a disk that damages nothing"),
    ("datanode-AnswerDeleteBeforeSync", 4, "was deleted or never put"),
    ("datanode-AnswerPutBeforeSync", 1, "was durable and is gone"),
    ("datanode-DeleteAnyNonce", 20, "was durable and is not found"),
    ("datanode-ForgetFailure", 3, "its disk failed, and serves again"),
    ("datanode-IgnoreFloor", 0, "and it is below the floor"),
    ("datanode-IgnoreReservations", 3, "with what others have reserved"),
    ("datanode-NoRoomFails", 20, "takes its disk for failed"),
    ("datanode-NothingScrubbed", 483, "all shards are whole"),
    ("datanode-OverwriteOtherShard", 0, "is taken, and attempt"),
    ("datanode-ProofsIgnored", 0, "is done without a proof"),
    ("datanode-PutAfterDrop", 1, "and its volume was dropped"),
    ("datanode-RetryFailedSync", 72, "was durable and is gone"),
    ("datanode-ServeAnyNonce", 0, "and was never put here or deleted"),
    ("datanode-ServeUnverified", 29, "with other bytes than were put"),
    ("volmgr-ActivateUnready", 5, "its table was never ready"),
    ("volmgr-AnswerBeforeTable", 2, "its table was never ready"),
    ("volmgr-ConfirmUnreported", 2, "replicas of deleted volumes"),
    ("volmgr-DrainEndedEarly", 12, "is called empty"),
    ("volmgr-NothingBalanced", 1, "the newcomer has its part"),
    ("volmgr-GraceSkipped", 1, "is lost within the grace period"),
    ("volmgr-DomainsIgnored", 9, "are on one host"),
    ("volmgr-BrakeReleased", 0, "is lost for silence while"),
    ("volmgr-FormerDroppedAtOnce", 1, "all programs end"),
    ("volmgr-LostReplicasUsedAgain", 120, "is out of range"),
    ("volmgr-HeartbeatUnread", 107, "is heard, and start"),
    ("volmgr-HearOlderGeneration", 5, "is heard, and start"),
    ("volmgr-ActivateBelowLevel", 8, "stale page"),
    ("client-BarriersOvertake", 3, "differs from what was written"),
    ("client-BurntChunkUsedAgain", 0, "chunk's id was used before"),
    ("client-CommitsBeforeDurable", 0, "is not durable"),
    ("client-FrozenWrittenUnderNext", 40, "came behind what its successor synced"),
    ("client-LeaseFromAnswer", 72, "which the table has ended"),
    ("client-LossUntold", 0, "a mount does not end well"),
    ("client-NewNumberOnRetry", 8, "were appended"),
    ("client-OlderMapsBelieved", 95, "differs from what was written"),
    ("client-ParityNarrowed", 4, "with 0 parity shards of 1"),
    ("client-RoomElsewhereIgnored", 26, "given up for want of space"),
    ("client-VoidGrantsTaken", 8, "never led to"),
    ("client-OwnChangesUnheeded", 9, "never had the names"),
    ("client-ValidityFromAnswer", 21, "stale attributes"),
    ("client-KernelNotAwaited", 3, "stale page"),
    ("client-CommitNotAwaited", 4, "were appended"),
    ("client-UnleasedMapsBelieved", 0, "stale page"),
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
    (
        "metanode-PagesKeptOverTerms",
        "a leader would have to die between a commit and its recall, of a page that is read soon",
    ),
    ("metanode-LookUpsUndated", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-AssignedForgotten", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-OldDeletesTaken", "a deletion would have to be under way while its disk is given the slot again"),
    ("datanode-RecycleBeforeCheckpoint", "power would have to fail between the two, on a disk that loses names"),
    (
        "client-OlderAnswersBelieved",
        "an answer would have to come later than one that was asked for after it, about a file that grew",
    ),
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
