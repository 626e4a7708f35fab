//! Object Lock: no sequence of commands changes a retained file, and only time ends its retention.

use super::repack::{repack, step, take};
use super::{Fixture, ROOT, chunk, command, create, file_commit};
use crate::Table;
use bytes::Bytes;
use holdfast_common::test_size::short_or_long;
use holdfast_common::{FileOffset, InodeId, Random};
use holdfast_proto::clock::Reading;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{self, Attr, Code, Extent, Kind, Locking, Mutation, Reason, Step, Transact};
use holdfast_proto::object::{Lock, LockMode, LockSettings, Record, Settings};
use holdfast_proto::record::TableCommand;
use holdfast_proto::volume::{Mode, Policy, Purge, Replica, Restore, manage};
use holdfast_proto::{RECORD_XATTR, S3_GATEWAY};
use std::collections::BTreeSet;

const DAY_MS: i64 = 86_400_000;
/// The versions of the key `d/k`.
const HISTORY: &str = "642f6b-";

fn retention(mode: LockMode, days: i64) -> Lock {
    Lock { mode: mode.into(), until_ms: days * DAY_MS, is_held: None }
}

fn transact(change: Change, locking: Option<Locking>) -> Op {
    let steps = vec![Step { change: Some(change) }];
    Op::Transact(Transact { steps, locking: locking.map(Box::new), ..Transact::default() })
}

fn set_record(inode: u64, record: &Record) -> Change {
    Change::Record(meta::SetRecord { inode, record: record.to_bytes() })
}

fn set_lock(inode: u64, lock: Lock, time_ms: Option<i64>) -> Op {
    let locking = Locking { inodes: vec![inode], time_ms, bypasses_governance: false };
    transact(set_record(inode, &Record { lock: Some(lock), ..Record::default() }), Some(locking))
}

/// A bucket with the object `d/k`.
struct Bucket {
    fixture: Fixture,
    file: u64,
    /// The root, `d`, `.s3`, and the two below that.
    directories: [u64; 5],
}

impl Bucket {
    fn new() -> Self {
        let mut fixture = Fixture::new();
        let (parent, store) =
            (fixture.create(ROOT, b"d", Kind::Directory), fixture.create(ROOT, b".s3", Kind::Directory));
        fixture.ok(Op::SetAttr(meta::SetAttr { inode: parent, mode: Some(0o755), ..Default::default() }));
        let index = fixture.create(store, b"versions", Kind::Directory);
        let history = fixture.create(index, HISTORY.as_bytes(), Kind::Directory);
        let (file, id) = (fixture.create(parent, b"k", Kind::File), fixture.reserve_chunk());
        assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(file, 0, 100, id)), Code::Ok);
        let mut bucket = Self { fixture, file, directories: [ROOT, parent, store, index, history] };
        bucket.tick(0, 0);
        bucket
    }

    fn lock(&mut self, lock: Lock) {
        self.fixture.ok(set_lock(self.file, lock, None));
    }

    /// Sets the clock and the running time, in days. Returns whether the file is retained then.
    fn tick(&mut self, clock: i64, running: i64) -> bool {
        self.fixture.time_ns = (clock * DAY_MS + 1) * 1_000_000;
        let reading = Some(Reading { term: 1, monotonic_ms: (running * DAY_MS).unsigned_abs(), is_agreed: true });
        let tick = command(Op::Maintain(manage::Change::Tick(true).into()), self.fixture.time_ns, 0, 0);
        self.fixture.table.apply(&TableCommand { reading, ..tick }).unwrap();
        self.fixture.table.is_retained(InodeId(self.file))
    }

    fn state(&self) -> (Attr, Vec<Extent>, Record, usize) {
        let (table, id) = (&self.fixture.table, InodeId(self.file));
        let (attr, map) = table.read_map(id, FileOffset(0), u64::MAX, 0).unwrap();
        let entry = table.view().key_entry(id).unwrap();
        assert!(!entry.is_modified);
        let record = Record { lock: None, moved_ns: 0, ..Record::read(entry.record) };
        let flags = attr.flags & !holdfast_common::InodeFlags::OLDER_VERSION.bits();
        (Attr { ctime_ns: 0, flags, ..attr }, map.extents, record, table.namespace.xattrs_of(id).count())
    }

    fn random_place(&self, random: &mut Random) -> (u64, Bytes) {
        let places = [(0, "d"), (0, ".s3"), (0, "x"), (1, "k"), (1, "x"), (2, "versions"), (3, HISTORY), (4, "1")];
        let (directory, name) = places[random.index(places.len())];
        (self.directories[directory], name.into())
    }

    fn random_op(&mut self, random: &mut Random) -> Op {
        let ((parent, name), (new_parent, new_name)) = (self.random_place(random), self.random_place(random));
        let other = self.fixture.table.entry(InodeId(parent), &name).inode;
        let (inode, flag) = (if random.one_in(4) { other } else { self.file }, random.one_in(3));
        let xattr = Bytes::from(if flag { RECORD_XATTR } else { b"user.a".as_slice() });
        let id = random.below(self.fixture.table.last_trashed() + 1);
        match random.below(20) {
            0 => create(parent, b"x", if flag { Kind::Directory } else { Kind::File }),
            1 => Op::Link(meta::Link { inode, parent, name }),
            2 | 3 => Op::Unlink(meta::Unlink { parent, name, directory: flag, remover: None }),
            4 => {
                Op::SetAttr(meta::SetAttr { inode, size_bytes: flag.then_some(7), uid: Some(9), ..Default::default() })
            }
            5 => Op::Fallocate(meta::Fallocate {
                inode,
                length_bytes: 9000,
                mode: flag.into(),
                keep_size: flag,
                ..Default::default()
            }),
            6 => Op::CopyRange(meta::CopyRange {
                inode,
                from_inode: self.file,
                offset: 50,
                length_bytes: 9,
                ..Default::default()
            }),
            7 => Op::SetXattr(meta::SetXattr { inode, name: xattr, value: name, ..Default::default() }),
            8 => Op::RemoveXattr(meta::RemoveXattr { inode, name: xattr }),
            9 => Op::Protect(meta::Protect { inode, flags: flag.into() }),
            10 => {
                let id = self.fixture.reserve_chunk();
                let file = meta::FileCommit { appends: flag, ..file_commit(inode, 5, 10, id) };
                Op::Commit(meta::Commit { chunks: vec![chunk(id, 10)], files: vec![file], closed: Vec::new() })
            }
            11 => Op::Manage(manage::Change::Restore(Restore { id, parent, name, requester: None }).into()),
            12 => Op::Manage(manage::Change::Purge(Purge { ids: vec![id] }).into()),
            13 | 14 => {
                let mode = [LockMode::NoRetention, LockMode::Governance, LockMode::Compliance][random.index(3)];
                let lock =
                    Some(Lock { is_held: Some(random.one_in(4)), ..retention(mode, random.below(20).cast_signed()) });
                let record = Record { lock, is_delete_marker: flag, ..Record::default() };
                transact(set_record(inode, &record), self.random_locking(random))
            }
            _ => Op::Rename(meta::Rename { parent, name, new_parent, new_name, exchange: flag, ..Default::default() }),
        }
    }

    fn random_locking(&self, random: &mut Random) -> Option<Locking> {
        let inodes = Vec::from_iter(random.chance(70).then_some(self.file));
        let time_ms = random.one_in(2).then_some(99 * DAY_MS);
        random.chance(90).then(|| Locking { inodes, time_ms, bypasses_governance: random.one_in(2) })
    }

    /// Sends it by itself, as a step of a transaction, or as a deferred change.
    fn wrap(&self, op: Op, random: &mut Random) -> Op {
        match (random.below(4), op) {
            (0 | 1, Op::Rename(op)) => transact(Change::Rename(op), self.random_locking(random)),
            (0 | 1, Op::Unlink(op)) => transact(Change::Unlink(op), self.random_locking(random)),
            (0 | 1, Op::Link(op)) => transact(Change::Link(op), self.random_locking(random)),
            (2, op @ (Op::Rename(_) | Op::Unlink(_) | Op::SetAttr(_))) => {
                let (mutation, time_ns) = (Some(Mutation { op: Some(op), uid: None }), self.fixture.time_ns);
                let inodes = (1..self.fixture.table.next_inode().0).collect();
                Op::Batch(meta::Batch {
                    changes: vec![meta::Deferred { mutation, time_ns, new_inode: 0 }],
                    inodes,
                    ..meta::Batch::default()
                })
            }
            (_, op) => op,
        }
    }
}

#[test]
fn a_retained_version_is_as_private_as_its_directory_was() {
    let mut bucket = Bucket::new();
    let [_, parent, .., new_parent] = bucket.directories;
    bucket.lock(retention(LockMode::Compliance, 10));
    bucket.fixture.ok(Op::SetAttr(meta::SetAttr { inode: parent, mode: Some(0o700), ..Default::default() }));
    let op = meta::Rename { parent, name: "k".into(), new_parent, new_name: "1".into(), ..Default::default() };
    bucket.fixture.ok(transact(Change::Rename(op), Some(Locking::default())));
    assert_eq!((bucket.fixture.attr(bucket.file).mode, bucket.tick(1, 1)), (0o600, true));
}

#[test]
fn no_sequence_of_commands_changes_a_retained_file() {
    let (mut paths, mut refused_count, mut extended_count) = (BTreeSet::new(), 0, 0);
    for seed in 0..short_or_long(100, 10_000) {
        let (mut bucket, mut random, mut lock) =
            (Bucket::new(), Random::new(seed), retention(LockMode::Compliance, 10));
        bucket.fixture.set_policy(Policy { trash_s: 60 * (seed % 2), ..Policy::default() });
        bucket.fixture.ok(Op::ReserveInodes(meta::ReserveInodes { count: 1 }));
        bucket.lock(lock);
        let (state, id) = (bucket.state(), InodeId(bucket.file));
        for round in 0..100 {
            let op = bucket.random_op(&mut random);
            let op = bucket.wrap(op, &mut random);
            refused_count += u32::from(bucket.fixture.run(op.clone()).reason() == Reason::Retained);
            assert!(bucket.tick(random.below(30).cast_signed(), round / 10), "seed {seed}: {op:?}");
            bucket.fixture.settle();
            let (table, former) = (&bucket.fixture.table, lock);
            lock = table.view().declared_lock(id).unwrap_or_default();
            extended_count += u32::from(lock.until_ms > former.until_ms);
            let path = String::from_utf8(table.view().path_of(id).unwrap_or_default().to_vec()).unwrap();
            let is_found = path == "d/k" || path.starts_with(&format!(".s3/versions/{HISTORY}/"));
            assert!(is_found && lock.outlasts(&former) && bucket.state() == state, "seed {seed}: {op:?}");
            paths.insert(path);
        }
        let (table, mut saved) = (&bucket.fixture.table, Vec::new());
        table.save(&mut saved).unwrap();
        table.assert_paged_reloads();
        let restored = Table::restore(&mut &saved[..]).unwrap();
        assert!(
            restored.locks == table.locks && restored.namespace.ancestry() == table.namespace.ancestry(),
            "seed {seed}"
        );
        assert_eq!(restored.digest(), table.digest(), "seed {seed}");
    }
    assert!(
        paths.len() > 1 && refused_count > 1000 && extended_count > 10,
        "{paths:?} {refused_count} {extended_count}"
    );
}

#[test]
fn retention_ends_when_both_the_clock_and_the_running_time_have_passed_it() {
    let mut bucket = Bucket::new();
    bucket.lock(retention(LockMode::Compliance, 10));
    assert!(bucket.tick(100, 1));
    bucket.lock(retention(LockMode::Compliance, 101));
    assert!(bucket.tick(200, 9), "an extension under the wrong clock has shortened it");
    assert!(bucket.tick(100, 100));
    assert!(!bucket.tick(101, 101));
    assert!(bucket.directories.iter().all(|it| !bucket.fixture.table.namespace.ancestry().is_pinned(InodeId(*it))));
}

#[test]
fn a_leader_whose_clock_is_ahead_counts_from_the_time_of_the_gateway() {
    let mut bucket = Bucket::new();
    bucket.tick(100, 0);
    bucket.fixture.ok(set_lock(bucket.file, retention(LockMode::Compliance, 10), Some(0)));
    assert!(bucket.tick(109, 9) && !bucket.tick(110, 10));
}

#[test]
fn a_legal_hold_outlasts_the_retention_and_cannot_be_bypassed() {
    let (mut bucket, lock) = (Bucket::new(), retention(LockMode::Governance, 1));
    bucket.lock(Lock { is_held: Some(true), ..lock });
    let unlink = Change::Unlink(meta::Unlink { parent: bucket.directories[1], name: "k".into(), ..Default::default() });
    let unlink = transact(unlink, Some(Locking { bypasses_governance: true, ..Locking::default() }));
    bucket.fixture.refused(unlink.clone(), Code::NotPermitted);
    assert!(bucket.tick(2, 2));
    bucket.lock(lock);
    assert_eq!(bucket.fixture.table.locked_count(), Some(0));
    bucket.fixture.ok(unlink);
}

#[test]
fn a_retained_file_is_repacked() {
    let mut bucket = Bucket::new();
    bucket.lock(retention(LockMode::Compliance, 1));
    let (before, new) = (bucket.state(), take(&mut bucket.fixture));
    let moves = vec![step(bucket.file, 0, 100, before.1[0].chunk)];
    assert_eq!(repack(&mut bucket.fixture, chunk(new, 100), moves), (Code::Ok, 100));
    assert_eq!((bucket.state().0, bucket.state().1[0].chunk), (before.0, new));
}

#[test]
fn a_volume_becomes_a_replica_only_at_a_snapshot_that_has_its_locks() {
    let mut bucket = Bucket::new();
    bucket.lock(retention(LockMode::Compliance, 1));
    let shorter = bucket.fixture.take_snapshot(ROOT);
    bucket.lock(retention(LockMode::Compliance, 2));
    let same = bucket.fixture.take_snapshot(ROOT);
    for (shown, code) in [(shorter, Code::NotPermitted), (same, Code::Ok), (shorter, Code::NotPermitted)] {
        let replica = Some(Box::new(Replica { shown, ..Replica::default() }));
        let policy = Policy { mode: Mode::Replica.into(), replica, ..bucket.fixture.table.policy().clone() };
        assert_eq!(bucket.fixture.run(Op::Manage(manage::Change::SetPolicy(policy).into())).code(), code);
    }
}

#[test]
fn earlier_releases_cannot_drop_a_lock() {
    let lock = set_lock(ROOT, retention(LockMode::Compliance, 1), None);
    assert_eq!(Fixture::at_level(18, 0).table.check_level(&lock), Err(Code::NotSupported));

    let Bucket { mut fixture, directories: [_, _, store, ..], .. } = Bucket::new();
    let open = meta::OpenSession { client_key: "s3".into(), description: S3_GATEWAY.into(), ..Default::default() };
    fixture.session = fixture.lead(Op::OpenSession(open)).session;
    let settings = Some(Settings { object_lock: Some(LockSettings::default()), ..Settings::default() });
    let change = set_record(store, &Record { settings, ..Record::default() });
    fixture.ok(transact(change.clone(), None));
    fixture.refused(transact(change.clone(), None), Code::NotPermitted);
    fixture.ok(transact(change, Some(Locking::default())));
}

#[test]
fn a_receiver_obeys_compliance_retention_until_its_date() {
    let mut bucket = Bucket::new();
    bucket.lock(retention(LockMode::Compliance, 2));
    let (inode, shown) = (bucket.file, bucket.fixture.take_snapshot(ROOT));
    let replica = Some(Box::new(Replica { shown, receiver: bucket.fixture.session, ..Replica::default() }));
    bucket.fixture.set_policy(Policy { mode: Mode::Replica.into(), replica, ..Policy::default() });
    let changes = [
        Op::SetAttr(meta::SetAttr { inode, size_bytes: Some(0), ..Default::default() }),
        set_lock(inode, retention(LockMode::Compliance, 1), None),
        Op::Unlink(meta::Unlink { parent: bucket.directories[1], name: "k".into(), ..Default::default() }),
    ];
    for op in changes.clone() {
        assert_eq!(bucket.fixture.run(op).reason(), Reason::Retained);
    }
    assert!(bucket.tick(2, 1));
    // The table takes its time from changes, and every round begins with some.
    bucket.fixture.create(ROOT, b"new", Kind::File);
    for op in changes {
        bucket.fixture.ok(op);
    }
}

#[test]
fn a_bucket_is_reported_without_locks_only_while_it_accepts_none() {
    let Bucket { mut fixture, file, directories: [_, _, store, ..] } = Bucket::new();
    assert_eq!(fixture.table.reported_locked_count(), Some(0));
    let settings = Some(Settings { object_lock: Some(LockSettings::default()), ..Settings::default() });
    fixture.ok(transact(set_record(store, &Record { settings, ..Record::default() }), None));
    // Each session replaces the one before.
    let (fence, other) = (meta::SessionKind::LockFence, meta::SessionKind::Command);
    for (kind, count, code) in [(fence, 0, Code::NotPermitted), (other, 1, Code::Ok), (fence, 1, Code::Ok)] {
        let open = meta::OpenSession { client_key: "fence".into(), kind: kind.into(), ..Default::default() };
        fixture.lead(Op::OpenSession(open));
        assert_eq!(fixture.table.reported_locked_count(), Some(count));
        assert_eq!(fixture.run(set_lock(file, retention(LockMode::Compliance, 1), None)).code(), code);
    }
}

#[test]
fn only_an_older_copy_that_lacks_a_lock_is_outdated() {
    let mut bucket = Bucket::new();
    let [before, held, same, released] = [false, true, true, false].map(|is_held| {
        bucket.lock(Lock { is_held: Some(is_held), ..Lock::default() });
        bucket.fixture.table.clone()
    });
    assert_eq!([before, held, released].map(|copy| same.outdates_locks_of(&copy)), [true, false, false]);
}

#[test]
fn a_batch_of_removals_leaves_a_retained_file() {
    let mut bucket = Bucket::new();
    bucket.lock(retention(LockMode::Governance, 2));
    let removal = super::subtrees::removal(ROOT, &[(bucket.directories[1], "k", bucket.file)]);
    assert_eq!(bucket.fixture.ok(removal.clone()).refusals[0].reason(), Reason::Retained);
    assert!(!bucket.tick(3, 3));
    assert!(bucket.fixture.ok(removal).refusals.is_empty());
}
