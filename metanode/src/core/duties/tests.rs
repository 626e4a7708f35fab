use super::*;
use crate::core::testing::{Rig, commit_of, create, unlink};
use crate::core::upkeep::tests::round;
use crate::core::upkeep::{Step, Upkeep};
use holdfast_proto::meta::{CreateNode, ForgetChunks, Kind, ReserveChunks};
use holdfast_proto::volume::{Account, Policy, Purge, Quota, Schedule, Snapshot, SnapshotHold};

fn problems(log: &DutyLog, now_ms: u64) -> Vec<String> {
    log.reports(now_ms).iter().filter_map(|it| Some(format!("{}: {}", it.duty, it.problem()?.error))).collect()
}

fn schedule(rig: &mut Rig, name: &str, keep_count: u32) -> Code {
    let schedule = Schedule { directory: 1, name: name.to_owned(), period_s: 1, keep_count };
    rig.apply_own(Op::Maintain(Change::SetSchedule(schedule).into())).code()
}

#[test]
fn schedules_that_could_not_rotate_together_are_refused() {
    let mut rig = Rig::configured();
    round(&mut Upkeep::default(), &mut rig);
    let codes = [("a", 16_288), ("b", 95), ("b", 94), ("a", 16_289), ("a", 16_286), ("c", 1)];
    let codes = codes.map(|(name, keep_count)| schedule(&mut rig, name, keep_count));
    assert_eq!(codes, [Code::Ok, Code::TooBig, Code::Ok, Code::TooBig, Code::Ok, Code::Ok]);
}

#[test]
fn a_schedule_at_the_snapshot_limit_fails_until_it_works_or_is_removed() {
    let (mut rig, mut upkeep) = (Rig::configured(), Upkeep::default());
    let mut after_a_while = |rig: &mut Rig| {
        for _ in 0..12 {
            rig.now_ms += 5_000;
            round(&mut upkeep, rig);
        }
        problems(&rig.duties.borrow(), rig.now_ms).concat()
    };
    assert_eq!(after_a_while(&mut rig), "");
    for number in 0..16_384 {
        let snapshot = Snapshot { directory: 1, name: number.to_string(), ..Snapshot::default() };
        assert_eq!(rig.apply_own(Op::Maintain(Change::TakeSnapshot(snapshot).into())).code(), Code::Ok);
    }
    schedule(&mut rig, "often", 2);
    assert!(after_a_while(&mut rig).ends_with("a volume can have 16,384 snapshots"));
    schedule(&mut rig, "often", 0);
    assert_eq!(after_a_while(&mut rig), "");
    schedule(&mut rig, "often", 2);
    assert!(after_a_while(&mut rig).starts_with("snapshot_schedule: cannot take 'often-"));
    rig.apply_own(Op::Maintain(Change::DeleteSnapshot(1).into()));
    assert_eq!(after_a_while(&mut rig), "");
}

#[test]
fn an_abandoned_rollback_is_a_problem_and_its_snapshot_outlives_the_schedule() {
    let (mut rig, mut upkeep) = (Rig::configured(), Upkeep::default());
    let mut after_a_while = |rig: &mut Rig| {
        for _ in 0..12 {
            rig.now_ms += 5_000;
            round(&mut upkeep, rig);
        }
        let kept = rig.view().table(|table| Vec::from_iter(table.snapshots().in_directory(1.into()).map(|it| it.id)));
        (kept, problems(&rig.duties.borrow(), rig.now_ms).concat())
    };
    after_a_while(&mut rig);
    for name in ["a", "b", "c"] {
        let snapshot =
            Snapshot { directory: 1, name: name.into(), origin: "schedule:often".into(), ..Snapshot::default() };
        rig.apply_own(Op::Maintain(Change::TakeSnapshot(snapshot).into()));
    }
    let hold = SnapshotHold {
        snapshot: 1,
        name: ROLLBACK_HOLD.into(),
        is_lasting: true,
        directory: 1,
        ..SnapshotHold::default()
    };
    let session = rig.open_session(b"command");
    assert_eq!(rig.mutate(session, Op::Manage(Change::HoldSnapshot(hold.clone()).into())).code(), Code::Ok);
    schedule(&mut rig, "often", 1);
    let (kept, problem) = after_a_while(&mut rig);
    assert!(kept.contains(&1) && !kept.contains(&2), "{kept:?}");
    assert_eq!(problem, "rollback: it stopped, and left '/' incomplete (snapshot 'a')");
    rig.apply_own(Op::Maintain(Change::ReleaseSnapshot(hold).into()));
    let (kept, problem) = after_a_while(&mut rig);
    assert!(!kept.contains(&1) && problem.is_empty(), "{kept:?} {problem}");
}

#[test]
fn an_entry_that_keeps_failing_is_a_problem_until_it_is_not_needed() {
    let (mut rig, mut entries) = (Rig::configured(), EntryDuties::default());
    entries.proposing(&Op::Maintain(Change::Purge(Purge::default()).into()));
    entries.answered(None);
    entries.end_round(&rig.view(), false);
    assert!(problems(&rig.duties.borrow(), TOLERANCE_MS)[0].starts_with("trash_purge"));
    entries.end_round(&rig.view(), false);
    assert!(problems(&rig.duties.borrow(), TOLERANCE_MS).is_empty());
}

#[test]
fn good_disks_do_not_hide_a_bad_one() {
    let mut duties = TermDuties::default();
    let request = |disk| DiskRequest { duty: DELETION, disk: DiskId(disk), action: "delete shards" };
    for now_ms in (0..=DISK_TOLERANCE_MS).step_by(60_000) {
        duties.note_request(Term(1), now_ms, request(1), Err("timed out".to_owned()));
        duties.note_request(Term(1), now_ms, request(2), Ok(()));
        duties.end_round(now_ms, DELETION, false);
    }
    assert_eq!(problems(&duties.log, DISK_TOLERANCE_MS), ["shard_deletion: cannot delete shards on disk 1: timed out"]);
    duties.end_round(DISK_TOLERANCE_MS + REPEATED_WITHIN_MS, DELETION, false);
    assert!(problems(&duties.log, u64::MAX).is_empty());
}

/// Writes and deletes a file, and lets a minute pass. Returns its chunk.
fn churn(rig: &mut Rig, upkeep: &mut Upkeep) -> u64 {
    let session = rig.open_session(b"mount");
    let inode = rig.mutate(session, create(b"f", false)).attr.unwrap().inode;
    let chunk = rig.mutate(session, Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
    assert_eq!(rig.mutate(session, Op::Commit(commit_of(inode, chunk, 0))).commits[0].code, 0);
    rig.mutate(session, unlink(b"f"));
    for _ in 0..3 {
        rig.now_ms += 20_000;
        round(upkeep, rig);
    }
    assert!(rig.table.freed_chunks((i64::MIN, ChunkId(0)), 9).iter().any(|it| it.record.chunk == chunk));
    chunk
}

fn forget(rig: &mut Rig, chunk: u64) {
    let op = ForgetChunks { chunks: vec![chunk], epochs: vec![1], ..ForgetChunks::default() };
    assert_eq!(rig.apply_own(Op::ForgetChunks(op)).code(), Code::Ok);
}

#[test]
fn deletion_completes_passes_under_churn_and_newer_chunks_do_not_hide_one_that_stays() {
    let (mut rig, mut upkeep) = (Rig::configured(), Upkeep::default());
    round(&mut upkeep, &mut rig);
    let mut oldest = churn(&mut rig, &mut upkeep);
    for _ in 0..70 {
        let next = churn(&mut rig, &mut upkeep);
        forget(&mut rig, std::mem::replace(&mut oldest, next));
    }
    for duty in ["shard_deletion", "file_deletion"] {
        assert!(matches!(rig.standing_of(duty), (Some(..=180_000), false)), "{duty}");
    }
    for _ in 0..70 {
        let next = churn(&mut rig, &mut upkeep);
        forget(&mut rig, next);
    }
    assert!(matches!(rig.standing_of("shard_deletion"), (Some(PASS_LIMIT_MS..), true)));
    forget(&mut rig, oldest);
    round(&mut upkeep, &mut rig);
    assert_eq!(rig.standing_of("shard_deletion"), (Some(0), false));
}

#[test]
fn a_purge_completes_a_pass_only_if_it_takes_all_that_is_due() {
    let (mut rig, mut entries) = (Rig::configured(), EntryDuties::default());
    round(&mut Upkeep::default(), &mut rig);
    rig.apply_own(Op::Maintain(Change::SetPolicy(Policy { trash_s: 1, ..Policy::default() }).into()));
    let session = rig.open_session(b"mount");
    let mut purge_after = |rig: &mut Rig, deleted_count: usize| {
        for _ in 0..deleted_count {
            rig.mutate(session, create(b"f", false));
            rig.mutate(session, unlink(b"f"));
        }
        (rig.now_ms, rig.ahead_ns) = (rig.now_ms + PASS_LIMIT_MS, rig.ahead_ns + 3_600_000_000_000);
        rig.apply_own(Op::Maintain(Change::Tick(true).into()));
        let now = clock::present(&rig.view());
        let op = Op::Maintain(rig.table.due_maintenance(now).next().unwrap().into());
        entries.proposing(&op);
        // Only the answer counts here, so the same entries stay due.
        entries.answered(Some(&MutateResponse::default()));
        entries.end_round(&rig.view(), false);
        rig.standing_of("trash_purge")
    };
    let standings = [PURGED_MAX - 1, 2, 0].map(|count| purge_after(&mut rig, count));
    assert_eq!(standings, [(Some(0), false), (Some(PASS_LIMIT_MS), false), (Some(2 * PASS_LIMIT_MS), true)]);
}

#[test]
fn snapshot_deletion_and_the_count_of_a_quota_complete_under_churn_and_across_new_leaders() {
    let (mut rig, mut upkeep) = (Rig::configured(), Upkeep::default());
    round(&mut upkeep, &mut rig);
    let (session, mut names) = (rig.open_session(b"mount"), 0..);
    let mut add_files = |rig: &mut Rig, count| {
        for name in names.by_ref().take(count).map(|number: u32| number.to_string().into()) {
            let op = CreateNode { parent: 1, name, kind: Kind::File.into(), ..CreateNode::default() };
            assert_eq!(rig.mutate(session, Op::Create(op)).code(), Code::Ok);
        }
    };
    let take = |name: &str| Change::TakeSnapshot(Snapshot { directory: 1, name: name.into(), ..Snapshot::default() });
    let maintain = |rig: &mut Rig, change: Change| rig.apply_own(Op::Maintain(change.into())).number;
    let old = maintain(&mut rig, take("old"));
    add_files(&mut rig, 10_000);
    maintain(&mut rig, take("new"));
    maintain(&mut rig, Change::DeleteSnapshot(old));
    let account = Some(Account { id: 1, ..Account::default() });
    maintain(&mut rig, Change::SetQuota(Quota { account, limit_inodes: 1 << 20, ..Quota::default() }));
    for steps_count in 1..100 {
        add_files(&mut rig, 20);
        if let Step::Propose(op) = upkeep.next(&mut rig.view()) {
            let answer = rig.apply_own(op);
            upkeep.proposed(Some(&answer), &mut rig.view());
        }
        if [1, 2].contains(&steps_count) {
            upkeep = Upkeep::default();
        }
    }
    for duty in ["snapshot_deletion", "quota_count"] {
        assert!(matches!(rig.standing_of(duty), (Some(_), false)), "{duty}");
    }
    assert_eq!(rig.table.due_maintenance(0.into()).count(), 0);
    rig.table.check().unwrap();
}

#[test]
fn a_volume_without_work_has_no_pass() {
    let (mut rig, mut upkeep) = (Rig::configured(), Upkeep::default());
    round(&mut upkeep, &mut rig);
    assert!(rig.duties.borrow().reports(u64::MAX).iter().all(|report| report.pass.is_none()));
}
