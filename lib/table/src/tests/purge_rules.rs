//! The table's check of the names that a purge removes.

use super::storage::assert_survives_a_checkpoint;
use super::*;
use holdfast_proto::clock::Reading;
use holdfast_proto::volume::{PurgeRule, Removal, RemovedName, Requester, Restore, Uses};

const DAY_S: u64 = 24 * 3600;
const DAY_NS: i64 = 24 * 3600 * 1_000_000_000;

/// A volume with a trash, a rule of 30 days for `scratch`, and the file `scratch/f`.
struct Scratch {
    fixture: Fixture,
    directory: u64,
    file: u64,
    running_days: u64,
}

impl Scratch {
    fn new() -> Self {
        let mut scratch = Self { fixture: Fixture::new(), directory: 0, file: 0, running_days: 0 };
        scratch.pass(1000, 0);
        scratch.fixture.set_policy(Policy { trash_s: 1000 * DAY_S, ..Policy::default() });
        scratch.directory = scratch.fixture.create(ROOT, b"scratch", Kind::Directory);
        scratch.file = scratch.fixture.create(scratch.directory, b"f", Kind::File);
        scratch.set_rule(scratch.directory, 30);
        scratch
    }

    fn set_rule(&mut self, directory: u64, days: u64) {
        self.fixture.manage(Change::SetPurgeRule(PurgeRule { directory, unused_s: days * DAY_S }));
    }

    fn pass(&mut self, wall_days: i64, running_days: u64) {
        self.fixture.time_ns += wall_days * DAY_NS;
        self.running_days += running_days;
        let reading = Reading { term: 1, monotonic_ms: self.running_days * DAY_S * 1000, ..Reading::default() };
        let tick = command(Op::Maintain(Change::Tick(true).into()), self.fixture.time_ns, 0, 0);
        self.fixture.table.apply(&TableCommand { reading: Some(reading), ..tick }).unwrap();
    }

    fn purge(&mut self, inodes_in_use: &[u64]) -> Code {
        let name = RemovedName { parent: self.directory, name: "f".into(), inode: self.file, is_directory: false };
        let removal = Removal {
            names: vec![name],
            requester: Some(Requester { top: ROOT, ..Requester::default() }),
            is_purge: true,
            inodes_in_use: inodes_in_use.into(),
            remover: None,
        };
        let response = self.fixture.ok(Op::Manage(Change::RemoveNames(removal).into()));
        response.refusals.first().map_or(Code::Ok, |it| it.code())
    }
}

#[test]
fn a_file_goes_after_its_time_without_use_and_a_restore_counts_as_one() {
    let mut it = Scratch::new();
    assert_survives_a_checkpoint(&it.fixture.table);
    it.pass(29, 29);
    assert_eq!(it.purge(&[]), Code::Changed);
    it.fixture.lead(Op::Maintain(Change::NoteUses(Uses { inodes: vec![it.file] }).into()));
    it.pass(29, 29);
    assert_eq!(it.purge(&[]), Code::Changed);
    it.pass(2, 2);
    assert_eq!(it.purge(&[it.file]), Code::Changed);
    assert_eq!(it.purge(&[]), Code::Ok);
    it.fixture.manage(Change::Restore(Restore { id: 1, parent: it.directory, name: "f".into(), requester: None }));
    assert_eq!(it.purge(&[]), Code::Changed);
}

#[test]
fn a_clock_that_jumps_ahead_purges_nothing() {
    let mut it = Scratch::new();
    it.pass(1, 1);
    it.pass(3650, 1);
    assert_eq!(it.purge(&[]), Code::Changed);
    it.pass(30, 30);
    assert_eq!(it.purge(&[]), Code::Ok);
}

#[test]
fn the_nearest_rule_applies_and_needs_the_trash() {
    let mut it = Scratch::new();
    it.set_rule(ROOT, 2);
    it.pass(10, 10);
    assert_eq!(it.purge(&[]), Code::Changed);
    it.set_rule(it.directory, 0);
    it.fixture.set_policy(Policy::default());
    assert_eq!(it.purge(&[]), Code::NoSpace);
    it.fixture.set_policy(Policy { trash_s: DAY_S, ..Policy::default() });
    assert_eq!(it.purge(&[]), Code::Ok);
}

#[test]
fn a_volume_takes_256_purge_rules() {
    let mut fixture = Fixture::new();
    fixture.set_policy(Policy { trash_s: DAY_S, ..Policy::default() });
    let rule = |directory| Change::SetPurgeRule(PurgeRule { directory, unused_s: DAY_S });
    let directories =
        Vec::from_iter((0..256).map(|it| fixture.create(ROOT, it.to_string().leak().as_bytes(), Kind::Directory)));
    directories.iter().for_each(|it| _ = fixture.manage(rule(*it)));
    fixture.refused(Op::Manage(rule(ROOT).into()), Code::TooBig);
    fixture.manage(rule(directories[0]));
}
