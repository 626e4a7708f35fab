//! The record of the last use and write of files.

use super::storage::{assert_survives_a_checkpoint, configure_with, settings};
use super::*;
use crate::FileAge;
use crate::level::AGES_LEVEL;
use holdfast_common::InodeId;
use holdfast_proto::clock::Reading;
use holdfast_proto::meta::{Access, CopyRange, NoteAccesses, SessionKind, SetAttr};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::storage::Transition;
use holdfast_proto::volume::{Mode, Uses};

const SECOND_NS: i64 = 1_000_000_000;
const HOUR_NS: i64 = 3600 * SECOND_NS;
const DAY_NS: i64 = 24 * HOUR_NS;

impl Fixture {
    fn file_on(&mut self, day: i64, name: &'static [u8]) -> u64 {
        self.time_ns = self.time_ns.max(day * DAY_NS);
        let file = self.create(ROOT, name, Kind::File);
        self.write_to(file);
        file
    }

    fn write_to(&mut self, file: u64) {
        let id = self.reserve_chunk();
        assert_eq!(self.commit_one(chunk(id, 9), file_commit(file, 0, 9, id)), Code::Ok);
    }

    fn date(&mut self, inode: u64, day: i64) {
        let time_ns = Some(day * DAY_NS);
        self.ok(Op::SetAttr(SetAttr { inode, atime_ns: time_ns, mtime_ns: time_ns, ..SetAttr::default() }));
    }

    fn use_at(&mut self, time_ns: i64, inodes: &[u64]) {
        self.time_ns = time_ns;
        assert_eq!(self.lead(Op::Maintain(Change::NoteUses(Uses { inodes: inodes.into() }).into())).code(), Code::Ok);
    }

    fn move_after(&mut self, after_s: u64) {
        let mut storage = settings(self.table.storage().version + 1);
        storage.classes[0].transition = Some(Transition { class: 1, after_s });
        assert_eq!(self.lead(configure_with(storage)).code(), Code::Ok);
    }

    fn age(&self, file: u64) -> FileAge {
        self.table.ages().of(InodeId(file)).unwrap().1
    }

    /// Of the last use and the last write.
    fn days(&self, file: u64) -> [i64; 2] {
        [self.age(file).used_ns, self.age(file).unwritten_since_ns].map(|it| it / DAY_NS)
    }
}

#[test]
fn a_file_ages_from_its_arrival_use_or_write_whatever_times_it_is_given() {
    let mut fixture = Fixture::new();
    let file = fixture.file_on(100, b"f");
    fixture.time_ns = 101 * DAY_NS;
    for day in [10, 7000] {
        fixture.date(file, day);
        assert_eq!(fixture.days(file), [100, 100]);
    }
    fixture.use_at(102 * DAY_NS, &[file, ROOT, 999]);
    assert_eq!(fixture.days(file), [102, 100]);
    assert_survives_a_checkpoint(&fixture.table);
    fixture.time_ns = 103 * DAY_NS;
    fixture.ok(Op::NoteAccesses(NoteAccesses { accesses: vec![Access { inode: file, atime_ns: 0 }] }));
    assert_eq!(fixture.days(file), [103, 100], "a read on an older mount with a wrong clock");
    fixture.time_ns = 104 * DAY_NS;
    fixture.write_to(file);
    assert_eq!(fixture.days(file), [104, 104]);
    fixture.time_ns = 105 * DAY_NS;
    fixture.ok(Op::SetAttr(SetAttr { inode: file, size_bytes: Some(1), ..SetAttr::default() }));
    assert_eq!(fixture.days(file), [105, 105]);
}

#[test]
fn a_use_changes_no_attribute_history_or_feed_and_counts_in_a_read_only_volume() {
    let mut fixture = Fixture::new();
    let file = fixture.file_on(100, b"f");
    let past = tagged(fixture.take_snapshot(ROOT), InodeId(file)).0;
    fixture.set_policy(Policy { has_feed: true, mode: Mode::ReadOnly.into(), ..Policy::default() });
    let before = fixture.table.clone();
    fixture.use_at(102 * DAY_NS, &[past]);
    assert_eq!(fixture.days(file), [100, 100]);
    fixture.use_at(103 * DAY_NS, &[file]);
    assert_eq!(fixture.days(file), [103, 100]);
    assert_eq!(before.get_attr(file.into()), Ok(fixture.attr(file)));
    assert!(fixture.table.snapshots == before.snapshots && fixture.table.events == before.events);
}

#[test]
fn a_use_that_was_passed_over_still_delays_a_rule_that_is_set_later() {
    let mut fixture = Fixture::new();
    let [old, read] = [(90, b"o"), (100, b"r")].map(|(day, name)| fixture.file_on(day, name));
    fixture.use_at(100 * DAY_NS + 20 * HOUR_NS, &[read]);
    assert_eq!(fixture.age(read).used_ns, 100 * DAY_NS, "once a day without a transition");
    fixture.move_after(160);
    assert_eq!(fixture.age(read).unused_since_ns, fixture.time_ns);
    assert_eq!(fixture.age(old).unused_since_ns / DAY_NS, 91);
    let later_ns = 102 * DAY_NS;
    [0, 9].into_iter().for_each(|second| fixture.use_at(later_ns + second * SECOND_NS, &[read]));
    let FileAge { used_ns, unused_since_ns, .. } = fixture.age(read);
    assert_eq!((used_ns, unused_since_ns, fixture.table.ages().period_s()), (later_ns, later_ns + 20 * SECOND_NS, 10));
}

#[test]
fn an_older_file_ages_from_the_upgrade_unless_it_has_already_moved() {
    for has_rule in [false, true] {
        let mut fixture = Fixture::at_level(AGES_LEVEL - 1, 0);
        let [moved, young, future] = [b"m", b"y", b"f"].map(|name| fixture.file_on(95, name));
        [(moved, 10), (young, 80), (future, 7000)].into_iter().for_each(|(file, day)| fixture.date(file, day));
        if has_rule {
            fixture.move_after(30 * 86_400);
        }
        assert!(!fixture.table.ages().is_due(moved.into(), 99 * DAY_NS));
        fixture.time_ns = 100 * DAY_NS;
        fixture.lead(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: AGES_LEVEL }));
        let expected = [[if has_rule { 10 } else { 100 }, 10], [100, 80], [100, 100]];
        assert_eq!([moved, young, future].map(|file| fixture.days(file)), expected);
        fixture.time_ns = 110 * DAY_NS;
        [(moved, 110), (young, 1), (future, 1)].into_iter().for_each(|(file, day)| fixture.date(file, day));
        assert_eq!([moved, young, future].map(|file| fixture.days(file)), expected);
        assert_survives_a_checkpoint(&fixture.table);
    }
}

#[test]
fn a_clone_arrives_unwritten_and_the_copy_of_a_program_does_not() {
    for (kind, written_day) in [(SessionKind::Command, 0), (SessionKind::Mount, 100)] {
        let mut fixture = Fixture::new();
        let from_inode = fixture.file_on(10, b"f");
        let open = OpenSession { client_key: "other".into(), kind: kind.into(), ..OpenSession::default() };
        (fixture.session, fixture.time_ns) = (fixture.lead(Op::OpenSession(open)).session, 100 * DAY_NS);
        let inode = fixture.create(ROOT, b"copy", Kind::File);
        fixture.ok(Op::CopyRange(CopyRange { inode, from_inode, length_bytes: 9, ..CopyRange::default() }));
        assert_eq!([fixture.days(from_inode), fixture.days(inode)], [[10, 10], [100, written_day]]);
    }
}

#[test]
fn a_file_that_was_used_under_a_wrong_clock_ages_once_that_is_corrected() {
    let mut fixture = Fixture::new();
    let file = fixture.file_on(100, b"f");
    let uses = Change::NoteUses(Uses { inodes: vec![file] });
    for (change, day, running_days) in [(Change::Tick(true), 100, 0), (uses, 7000, 1), (Change::Tick(true), 103, 3)] {
        let reading = Some(Reading { term: 1, monotonic_ms: running_days * 86_400_000, is_agreed: true });
        let entry = TableCommand { reading, ..command(Op::Maintain(change.into()), day * DAY_NS, 0, 0) };
        fixture.table.apply(&entry).unwrap();
    }
    assert_eq!(fixture.days(file), [101, 100]);
    assert!(fixture.table.ages().is_due(file.into(), 103 * DAY_NS));
}
