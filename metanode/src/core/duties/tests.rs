use super::*;
use crate::core::testing::Rig;
use crate::core::upkeep::Upkeep;
use crate::core::upkeep::tests::round;
use holdfast_proto::volume::{Purge, Schedule, Snapshot, SnapshotHold};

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
    let hold = SnapshotHold { snapshot: 1, name: ROLLBACK_HOLD.into(), is_lasting: true, directory: 1, session: 0 };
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
    entries.end_round(&rig.view());
    assert!(problems(&rig.duties.borrow(), TOLERANCE_MS)[0].starts_with("trash_purge"));
    entries.end_round(&rig.view());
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
