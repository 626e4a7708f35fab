//! The simulation proves that it can find things: each of these rules, broken, is found by the seed that found it first. The
//! table in `docs/TESTING.md` says the same.

use std::collections::BTreeSet;

use holdfast_simulation::{Options, Sabotage, run};

/// Names of rules, the seed that finds each, and a part of what it says.
const FOUND: &[(&str, u64, &str)] = &[
    ("consensus-AnswersBeforeSync", 42, "out of range"),
    ("consensus-AppliedAgain", 10, "contents after entry"),
    ("consensus-CarryCountedInParts", 243, "the log contradicts itself"),
    ("consensus-ChecksumsIgnored", 25, "is damaged"),
    ("consensus-FailedSyncRetried", 22, "of the log is damaged"),
    ("consensus-FreeingRefused", 0, "what frees is refused"),
    ("consensus-InstalledEntriesKept", 113, "contradicts its snapshot"),
    ("consensus-LeaseOutlivesPatience", 3, "never had the names"),
    ("consensus-MissingLogMade", 1, "serves without the log that it had"),
    ("consensus-NeededSegmentsRecycled", 3, "the log contradicts itself"),
    ("consensus-ReadsWithoutQuorum", 3, "never had the names"),
    ("consensus-SnapshotUnsynced", 3, "the snapshot is damaged"),
    ("consensus-TailNotRewritten", 0, "the log contradicts itself"),
    ("consensus-VotesUnwritten", 2, "two leaders in term"),
    ("metanode-ChunkIdsGivenTwice", 0, "contents after entry"),
    ("metanode-CommitsBelowFloorTaken", 5, "contents after entry"),
    ("metanode-EndingSessionsRenewed", 48, "was expired"),
    ("metanode-FilledUnfinished", 0, "fills a slot, and"),
    ("metanode-FloorAtPresentId", 0, "after chunk 1 was given out"),
    ("metanode-FreedChunksDeletedAtOnce", 0, "after it was freed"),
    ("metanode-FreedChunksOrphaned", 0, "after it was freed"),
    ("metanode-FreedChunksTakenAgain", 3, "contents after entry"),
    ("metanode-LookedUpBeforePage", 4, "which is live"),
    ("metanode-OldStartsHeard", 38, "two leaders in term"),
    ("metanode-OpenFilesReaped", 0, "was reaped while client"),
    ("metanode-OpenSlotsOrphaned", 0, "which is live"),
    ("metanode-OwedNotWritten", 6, "contents after entry"),
    ("metanode-QuotaIgnored", 1, "contents after entry"),
    ("metanode-ReadsWithoutBarrier", 18, "never had the names"),
    ("metanode-ReapedBeforeAttached", 3, "was reaped while client"),
    ("metanode-ReapedUnderCreates", 153, "being answered"),
    ("metanode-RefusedServesOn", 38, "was refused for good, and goes on"),
    ("metanode-RepackedUnseen", 9, "contents after entry"),
    ("metanode-RepliesForgotten", 0, "contents after entry"),
    ("metanode-SessionsExpiredEarly", 0, "was expired"),
    ("metanode-SharedChunksFreed", 0, "contents after entry"),
    ("metanode-SilenceConfirms", 0, "is forgotten, and disk"),
    ("metanode-SweptClearsAll", 6, "contents after entry"),
    ("metanode-TimeGoesBack", 1, "contents after entry"),
    ("metanode-TruncatedCommitsTaken", 3, "contents after entry"),
    ("metanode-UnconfirmedChunksForgotten", 5, "is forgotten, and disk"),
    ("metanode-VacatedSlotsTaken", 10, "contents after entry"),
    ("datanode-AcceptTorn", 3, "is damaged on a disk that damages nothing"),
    ("datanode-AnswerDeleteBeforeSync", 6, "was deleted or never put"),
    ("datanode-AnswerPutBeforeSync", 0, "was durable and is gone"),
    ("datanode-DeleteAnyNonce", 9, "was durable and is not found"),
    ("datanode-ForgetFailure", 18, "its disk failed, and serves again"),
    ("datanode-IgnoreFloor", 0, "and it is below the floor"),
    ("datanode-IgnoreReservations", 2, "with what others have reserved"),
    ("datanode-NoRoomFails", 20, "takes its disk for failed"),
    ("datanode-NothingScrubbed", 43, "all shards are whole"),
    ("datanode-OverwriteOtherShard", 0, "is taken, and attempt"),
    ("datanode-ProofsIgnored", 0, "is done without a proof"),
    ("datanode-PutAfterDrop", 0, "and its volume was dropped"),
    ("datanode-RetryFailedSync", 144, "was durable and is gone"),
    ("datanode-ServeAnyNonce", 0, "and was never put here or deleted"),
    ("datanode-ServeUnverified", 0, "with other bytes than were put"),
    ("volmgr-ActivateUnready", 5, "its table was never ready"),
    ("volmgr-AnswerBeforeTable", 2, "its table was never ready"),
    ("volmgr-ConfirmUnreported", 2, "replicas of deleted volumes"),
    ("volmgr-DrainEndedEarly", 6, "is called empty"),
    ("volmgr-FormerDroppedAtOnce", 1, "all programs end"),
    ("volmgr-LostReplicasUsedAgain", 347, "is out of range"),
    ("volmgr-HeartbeatUnread", 361, "is heard, and start"),
    ("volmgr-HearOlderGeneration", 6, "is heard, and start"),
    ("client-BarriersOvertake", 3, "differs from what was written"),
    ("client-BurntChunkUsedAgain", 2, "chunk's id was used before"),
    ("client-CommitsBeforeDurable", 0, "is not durable"),
    ("client-FrozenWrittenUnderNext", 45, "came behind what its successor synced"),
    ("client-LeaseFromAnswer", 40, "which the table has ended"),
    ("client-LossUntold", 6, "a mount does not end well"),
    ("client-NewNumberOnRetry", 346, "being answered"),
    ("client-OlderMapsBelieved", 159, "differs from what was written"),
    ("client-ParityNarrowed", 3, "with 0 parity shards of 1"),
    ("client-RoomElsewhereIgnored", 27, "given up for want of space"),
];

/// Names of rules that no seed finds broken, each with the reason.
const NOT_FOUND: &[(&str, &str)] = &[
    ("consensus-HandedOverUnderLease", "a read would have to come in the second in which two have a lease"),
    ("consensus-LoneLeaseKept", "no table has a lone voter"),
    ("consensus-LeaseKeptAsleep", "a table with sessions does not sleep, and nobody reads the others"),
    ("consensus-WokenVotesAtOnce", "a table with sessions does not sleep, and nobody reads the others"),
    ("consensus-RestartedVotesAtOnce", "a read would have to come in the second in which there are two leaders"),
    ("metanode-LostShardsLeft", "what is left of such chunks is packed into new ones, which are whole"),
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
