//! A leader whose clock jumps, and that restarts.

use crate::core::testing::{Rig, assignment, commit_of, create, unlink};
use crate::core::upkeep::{Step, Upkeep};
use holdfast_common::{InodeId, Term};
use holdfast_proto::control::{HeartbeatResponse, TableAssignment};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Attr, ChangeHold, RaiseFeatureLevel, ReserveChunks, SetAttr, change_hold};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Policy, Query, Schedule};
use holdfast_table::FEATURE_LEVEL;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;

struct World {
    rig: Rig,
    session: u64,
}

impl World {
    /// A volume that is 100 days old, with a trash of 100 s.
    fn at_level(level: u32) -> Self {
        let mut rig = Rig::configured();
        rig.ahead_ns = 100 * DAY_NS;
        rig.learn(TableAssignment { feature_level: level, ..assignment() });
        rig.apply_own(Op::RaiseFeatureLevel(RaiseFeatureLevel { level }));
        rig.apply_own(Op::Maintain(Change::SetPolicy(Policy { trash_s: 100, ..Policy::default() }).into()));
        Self { session: rig.open_session(b"mount"), rig }
    }

    fn jump(&mut self, days: i64) {
        self.rig.ahead_ns += days * DAY_NS;
    }

    fn restart(&mut self) {
        (self.rig.term, self.rig.now_ms) = (Term(self.rig.term.0 + 1), 0);
        self.rig.ahead_ns += 5 * SECOND_NS;
    }

    /// One round of upkeep a second. The session is kept.
    fn pass(&mut self, seconds: u64) {
        let (mut upkeep, rig) = (Upkeep::default(), &mut self.rig);
        for _ in 0..seconds {
            rig.now_ms += 1000;
            rig.ahead_ns += SECOND_NS;
            loop {
                match upkeep.next(&mut rig.view()) {
                    Step::Propose(Op::ExpireSessions(_)) | Step::AskGroups(_) | Step::Report => {}
                    Step::Propose(op) => upkeep.proposed(Some(&rig.apply_own(op)), &mut rig.view()),
                    Step::Rest => break,
                }
            }
        }
    }

    fn run(&mut self, op: Op) -> holdfast_proto::meta::MutateResponse {
        let sequence = self.rig.request(self.session, op.clone()).sequence;
        let place =
            crate::core::command::Place { session: self.session, sequence, acknowledged_below: sequence, uid: None };
        let command = crate::core::command::encode(&self.rig.view(), op, place);
        let response = self.rig.apply_encoded(&command);
        assert_eq!(response.code, 0);
        response
    }

    fn create(&mut self, name: &'static str) -> Attr {
        self.run(create(name.as_bytes(), false)).attr.unwrap()
    }

    /// Adds an entry to the trash, and an export hold of the same duration.
    fn retain(&mut self) {
        let hold = self.create("deleted").inode;
        self.run(unlink(b"deleted"));
        self.run(Op::ChangeHold(ChangeHold { hold, change: Some(change_hold::Change::OpenMs(100_000)) }));
    }

    fn retained_count(&self) -> u64 {
        let report = self.rig.table.query(&Query { subject: Some(Subject::Summary(true)), ..Query::default() });
        assert_eq!(report.unwrap().summary.unwrap().trash_count, self.rig.table.chunks().holds_count());
        self.rig.table.chunks().holds_count()
    }

    fn is_now(&self, time_ns: i64) -> bool {
        (time_ns - self.rig.ahead_ns).abs() < SECOND_NS
    }
}

#[test]
fn the_trash_and_holds_expire_on_time_before_during_and_after_a_wrong_clock() {
    for days in [30, 2200, -30, -200] {
        let mut world = World::at_level(FEATURE_LEVEL);
        for step in [days, -days, 0] {
            world.retain();
            world.jump(step);
            world.pass(20);
        }
        for (seconds, count) in [(39, 3), (2, 2), (18, 2), (2, 1), (18, 1), (2, 0)] {
            world.pass(seconds);
            assert_eq!(world.retained_count(), count, "{days} days");
        }
    }
}

#[test]
fn things_expire_although_the_leader_keeps_restarting_with_another_time() {
    let mut world = World::at_level(FEATURE_LEVEL);
    world.retain();
    // Each run records the 7 s from its first tick to its last.
    for run in 0..15 {
        assert!(run > 10 || world.retained_count() == 1);
        world.restart();
        world.jump(if run % 2 == 0 { 30 } else { -30 });
        world.pass(10);
    }
    assert_eq!(world.retained_count(), 0);
}

#[test]
fn an_upgrade_corrects_future_dates_and_deletes_nothing_under_a_wrong_clock() {
    for days in [30, -30] {
        let mut world = World::at_level(18);
        world.retain();
        world.jump(days);
        world.create("before");
        world.pass(1);
        world.rig.learn(assignment());
        world.pass(99);
        let file = world.create("after");
        assert!(world.is_now(file.mtime_ns) && world.retained_count() == 1);
        world.pass(3);
        assert_eq!(world.retained_count(), 0);
    }
}

#[test]
fn an_impossibly_early_clock_is_followed_only_if_it_lasts_or_a_majority_has_it() {
    for is_time_agreed in [false, true] {
        let mut world = World::at_level(FEATURE_LEVEL);
        world.rig.now_ms += 1_000_000;
        let first = world.create("first");
        world.jump(-100);
        world.rig.known.learn(&HeartbeatResponse { time_ns: 1, is_time_agreed, ..Default::default() }, 0);
        assert_eq!(world.create("second").mtime_ns < first.mtime_ns, is_time_agreed);
        world.pass(600);
        let third = world.create("third");
        assert!(world.is_now(third.mtime_ns));
    }
}

#[test]
fn a_future_ctime_goes_back_only_with_a_new_data_version() {
    let mut world = World::at_level(FEATURE_LEVEL);
    world.jump(30);
    let Attr { inode, ctime_ns, .. } = world.create("file");
    world.jump(-30);
    let changed = world.run(Op::SetAttr(SetAttr { inode, mode: Some(0o600), ..SetAttr::default() }));
    assert!(changed.attr.unwrap().ctime_ns > ctime_ns);
    let chunk = world.run(Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
    let written = world.run(Op::Commit(commit_of(inode, chunk, 0))).commits[0].attr.unwrap();
    assert!(world.is_now(written.mtime_ns) && world.is_now(written.ctime_ns));
}

#[test]
fn jumps_neither_stop_a_schedule_nor_displace_its_snapshots() {
    let mut world = World::at_level(FEATURE_LEVEL);
    let schedule = Schedule { directory: InodeId::ROOT.0, name: "often".into(), period_s: 200, keep_count: 2 };
    world.run(Op::Maintain(Change::SetSchedule(schedule).into()));
    let ids = |world: &World| Vec::from_iter(world.rig.table.snapshots().in_directory(InodeId::ROOT).map(|it| it.id));
    for days in [0, 30, -30, 30, -30] {
        world.jump(days);
        world.pass(35);
    }
    assert_eq!(ids(&world), [1, 2, 3, 4, 5]);
    world.pass(300);
    assert_eq!(ids(&world), [6, 7]);
}
