//! Changes of a bucket through a mount: none touches `.s3`, and none loses a version.

mod ids;
mod permissions;
mod quotas;

use super::{Fixture, ROOT, chunk, create, file_commit};
use crate::FEATURE_LEVEL;
use crate::state::PiecesMax;
use holdfast_common::{FileOffset, InodeId, SessionId};
use holdfast_proto::bucket::{fingerprint, history_of};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{self, Code, Commit, Extent, FileCommit, Kind, Rename, SessionKind, SetAttr, step};
use holdfast_proto::object::{Record, Settings, Versioning};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, AccountKind, Policy, Quota, Restore};

/// A bucket with the object `d/k`, of the version `v`, and the object `other`. The fixture's own session acts as the gateway.
struct Bucket {
    fixture: Fixture,
    mount: u64,
    store: u64,
    directory: u64,
    file: u64,
    other: u64,
}

fn unlink(parent: u64, name: &'static str) -> Op {
    Op::Unlink(meta::Unlink { parent, name: name.into(), ..Default::default() })
}

fn moving(parent: u64, name: &'static str, new_parent: u64, new_name: &'static str) -> Rename {
    Rename { parent, name: name.into(), new_parent, new_name: new_name.into(), ..Rename::default() }
}

fn link(inode: u64, parent: u64, name: &'static str) -> Op {
    Op::Link(meta::Link { inode, parent, name: name.into() })
}

/// The same step as a gateway sends it.
fn by_gateway(change: step::Change) -> Op {
    let steps = vec![meta::Step { change: Some(change) }];
    Op::Transact(meta::Transact { steps, locking: Some(Box::default()), ..Default::default() })
}

fn truncate(inode: u64, size_bytes: u64) -> Op {
    Op::SetAttr(SetAttr { inode, size_bytes: Some(size_bytes), ..SetAttr::default() })
}

fn chmod(inode: u64, mode: u32) -> Op {
    Op::SetAttr(SetAttr { inode, mode: Some(mode), ..SetAttr::default() })
}

impl Bucket {
    fn new(level: u32, versioning: Versioning) -> Self {
        let mut fixture = Fixture::at_level(level, 0);
        let opening =
            meta::OpenSession { client_key: "m".into(), kind: SessionKind::Mount.into(), ..Default::default() };
        let mount = fixture.lead(Op::OpenSession(opening)).session;
        let [store, directory] = [b".s3".as_slice(), b"d"].map(|name| fixture.create(ROOT, name, Kind::Directory));
        let (file, other) = (fixture.create(directory, b"k", Kind::File), fixture.create(ROOT, b"other", Kind::File));
        fixture.ok(chmod(directory, 0o755));
        let mut bucket = Self { fixture, mount, store, directory, file, other };
        for (inode, version) in [(file, "v"), (other, "")] {
            bucket.write(inode, 0);
            bucket.record(inode, &Record { etag: "e".into(), version: version.into(), ..Record::default() });
        }
        let settings = Some(Settings { versioning: versioning.into(), ..Settings::default() });
        bucket.record(store, &Record { settings, ..Record::default() });
        bucket
    }

    fn versioned() -> Self {
        Self::new(FEATURE_LEVEL, Versioning::Enabled)
    }

    fn record(&mut self, inode: u64, record: &Record) {
        let change = Some(step::Change::Record(meta::SetRecord { inode, record: record.to_bytes() }));
        self.fixture.ok(Op::Transact(meta::Transact { steps: vec![meta::Step { change }], ..Default::default() }));
    }

    /// A command of the mount. No lease covers what it changes in `.s3`.
    fn run(&mut self, op: Op) -> meta::MutateResponse {
        let mut command = self.fixture.next_command(op);
        command.session = self.mount;
        let response = self.fixture.table.apply(&command).unwrap();
        self.fixture.table.check().unwrap();
        response
    }

    fn ok(&mut self, op: Op) {
        assert_eq!(self.run(op).code(), Code::Ok);
    }

    fn writing(&mut self, inode: u64, offset: u64) -> Op {
        let id = self.run(Op::ReserveChunks(meta::ReserveChunks { count: 1 })).first_chunk;
        let truncate_generation = self.fixture.attr(inode).truncate_generation;
        let file = FileCommit { truncate_generation, mtime_ns: i64::MAX, ..file_commit(inode, offset, 100, id) };
        Op::Commit(Commit { chunks: vec![chunk(id, 100)], files: vec![file], closed: Vec::new() })
    }

    fn write(&mut self, inode: u64, offset: u64) {
        let op = self.writing(inode, offset);
        assert_eq!(self.run(op).commits[0].code(), Code::Ok);
    }

    /// Gives `d/k` more extents than an entry may copy.
    fn fragment(&mut self) {
        let record = self.fixture.table.view().stored_record(InodeId(self.file));
        for index in 1..7 {
            let id = self.fixture.reserve_chunk();
            self.fixture.commit_one(chunk(id, 100), file_commit(self.file, index * 8192, 100, id));
        }
        self.record(self.file, &record);
        self.fixture.table.pieces_max = PiecesMax(2);
    }

    /// Repeats a command while it advances a copy.
    fn finish(&mut self, op: Op) {
        let code = (0..9).map(|_| self.run(op.clone()).code()).find(|code| *code != Code::Unavailable);
        assert_eq!(code, Some(Code::Ok));
    }

    /// Makes `d/k` an older version, as a gateway does. Returns the history, in which it is named `f`.
    fn supersede(&mut self) -> u64 {
        let versions = self.fixture.create(self.store, b"versions", Kind::Directory);
        let history = self.fixture.create(versions, b"642f6b-", Kind::Directory);
        self.fixture.ok(by_gateway(step::Change::Rename(moving(self.directory, "k", history, "f"))));
        history
    }

    fn enable_trash(&mut self) {
        self.fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
    }

    /// Restores the latest entry of the trash.
    fn restoring(&self, parent: u64) -> Op {
        let restore = Restore { id: self.fixture.table.last_trashed(), parent, name: "k".into(), requester: None };
        Op::Manage(Change::Restore(restore).into())
    }

    fn content(&self, inode: u64) -> (u64, Vec<Extent>) {
        let (attr, map) = self.fixture.table.read_map(InodeId(inode), FileOffset(0), u64::MAX, 0).unwrap();
        (attr.size_bytes, map.extents)
    }

    /// The older versions of a key, the newest first.
    fn history(&self, key: &str) -> Vec<(u64, Record)> {
        let (table, path) = (&self.fixture.table, history_of(key));
        let descend = |at, name: &str| table.lookup(InodeId(at), name.as_bytes()).ok().map(|it| it.inode);
        let Some(directory) = path.split_terminator('/').try_fold(ROOT, descend) else { return Vec::new() };
        let mut entries = table.read_directory(InodeId(directory), 0, 100, false).unwrap().entries;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        let read = |inode| {
            let entry = table.view().key_entry(InodeId(inode)).unwrap();
            assert!(!entry.is_modified);
            (inode, Record::read(entry.record))
        };
        entries.iter().map(|it| read(it.inode)).collect()
    }
}

type Harm = fn(&mut Bucket) -> Op;

/// Each with whether it leaves the key without a file.
const HARMS: [(Harm, bool); 12] = [
    (|it| it.writing(it.file, 0), false),
    (|it| it.writing(it.file, 100), false),
    (|it| truncate(it.file, 0), false),
    (|it| truncate(it.file, 100), false),
    (|it| Op::Fallocate(meta::Fallocate { inode: it.file, length_bytes: 9, mode: 1, ..Default::default() }), false),
    (|it| Op::Fallocate(meta::Fallocate { inode: it.file, length_bytes: 9000, ..Default::default() }), false),
    (
        |it| {
            Op::CopyRange(meta::CopyRange {
                inode: it.file,
                from_inode: it.other,
                length_bytes: 9,
                ..Default::default()
            })
        },
        false,
    ),
    (|it| Op::Rename(moving(ROOT, "other", it.directory, "k")), false),
    (|it| Op::Rename(Rename { exchange: true, ..moving(ROOT, "other", it.directory, "k") }), false),
    (|it| Op::Rename(moving(it.directory, "k", ROOT, "new")), true),
    (|_| Op::Rename(moving(ROOT, "d", ROOT, "new")), true),
    (|it| unlink(it.directory, "k"), true),
];

fn assert_kept(bucket: &mut Bucket, op: Op, has_marker: bool) {
    let (content, attr) = (bucket.content(bucket.file), bucket.fixture.attr(bucket.file));
    let store = bucket.fixture.attr(bucket.store);
    bucket.ok(op);
    bucket.fixture.settle();
    let mut history = bucket.history("d/k");
    let (kept, record) = history.pop().unwrap();
    assert_eq!((bucket.content(kept), &record.version[..], &record.etag[..]), (content, "v", "e"));
    let permissions = |it: meta::Attr| (it.uid, it.gid, it.mode, it.mtime_ns);
    assert_eq!(permissions(bucket.fixture.attr(kept)), permissions(attr));
    assert_eq!(Vec::from_iter(history.iter().map(|it| it.1.is_delete_marker)), [true][..usize::from(has_marker)]);
    assert_eq!(bucket.fixture.attr(bucket.store).ctime_ns, store.ctime_ns);
}

#[test]
fn every_change_of_an_object_keeps_its_version_whatever_else_the_volume_keeps() {
    for (harm, has_marker) in HARMS {
        for (versioning, is_protected) in [(Versioning::Enabled, false), (Versioning::Suspended, true)] {
            let mut bucket = Bucket::new(FEATURE_LEVEL, versioning);
            if is_protected {
                let account = Some(Account { kind: AccountKind::User.into(), id: 5 });
                bucket.fixture.manage(Change::SetQuota(Quota { account, limit_inodes: 1, ..Quota::default() }));
                bucket.fixture.set_policy(Policy { trash_s: 60, ..Policy::default() });
                bucket.fixture.take_snapshot(ROOT);
            }
            let op = harm(&mut bucket);
            assert_kept(&mut bucket, op, has_marker);
        }
    }
}

#[test]
fn nothing_is_kept_below_the_level_or_without_versioning() {
    for (harm, _) in HARMS {
        for (level, versioning) in [(24, Versioning::Enabled), (25, Versioning::Unversioned)] {
            let mut bucket = Bucket::new(level, versioning);
            let op = harm(&mut bucket);
            bucket.ok(op);
            assert!(bucket.fixture.table.view().is_empty_directory(InodeId(bucket.store)));
        }
    }
}

#[test]
fn deferred_changes_keep_versions_and_no_more_are_deferred() {
    for (harm, has_marker) in [2, 7, 9, 10, 11].map(|index| HARMS[index]) {
        let mut bucket = Bucket::versioned();
        bucket.ok(Op::ReserveInodes(meta::ReserveInodes { count: 3 }));
        let mutation = Some(meta::Mutation { op: Some(harm(&mut bucket)), uid: None });
        let changes = vec![meta::Deferred { mutation, time_ns: bucket.fixture.time_ns, new_inode: 0 }];
        assert_kept(&mut bucket, Op::Batch(meta::Batch { changes, ..Default::default() }), has_marker);
        assert!(!bucket.fixture.table.is_predictable(SessionId(bucket.mount), InodeId(bucket.directory)));
    }
}

/// The same change as the first overwrite after an open.
fn first(mut op: Op) -> Op {
    match &mut op {
        Op::Commit(it) => it.files[0].is_first_overwrite = true,
        Op::SetAttr(it) => it.is_first_overwrite = true,
        Op::Fallocate(it) => it.is_first_overwrite = true,
        Op::CopyRange(it) => it.is_first_overwrite = true,
        _ => {}
    }
    op
}

#[test]
fn a_file_gets_a_version_for_each_edit_and_not_for_each_write() {
    let in_place: [Harm; 4] =
        [HARMS[0].0, |it| truncate(it.file, it.fixture.attr(it.file).size_bytes - 1), HARMS[4].0, HARMS[6].0];
    let mut bucket = Bucket::versioned();
    let file = bucket.file;
    [0, 0, 100, 50].into_iter().for_each(|offset| bucket.write(file, offset));
    let append = first(bucket.writing(file, 200));
    bucket.ok(append);
    assert_eq!(bucket.history("d/k").len(), 1);
    for (count, harm) in (2..).zip(in_place.into_iter().chain([HARMS[2].0])) {
        let (shown, content) = (fingerprint(&bucket.fixture.attr(file)), bucket.content(file));
        let op = first(harm(&mut bucket));
        bucket.ok(op);
        bucket.write(file, 0);
        for harm in in_place {
            let op = harm(&mut bucket);
            bucket.ok(op);
        }
        let history = bucket.history("d/k");
        assert_eq!((history.len(), bucket.content(history[0].0)), (count, content));
        assert_eq!((&history[0].1.version, &history[0].1.etag), (&shown, &format!("{shown}-1")));
    }
}

#[test]
fn a_new_file_that_is_renamed_leaves_a_version_unless_it_is_empty() {
    let mut bucket = Bucket::versioned();
    let [file, _] = [b"a", b"e"].map(|name| bucket.fixture.create(ROOT, name, Kind::File));
    bucket.write(file, 0);
    bucket.ok(Op::Rename(moving(ROOT, "a", ROOT, "b")));
    bucket.ok(Op::Rename(moving(ROOT, "e", ROOT, "f")));
    let [(_, marker), (kept, _)] = &bucket.history("a")[..] else { panic!("not a marker and a version") };
    assert!(marker.is_delete_marker && bucket.history("e").is_empty());
    assert_eq!(bucket.content(*kept), bucket.content(file));
}

#[test]
fn a_change_keeps_a_version_for_every_name_or_is_refused() {
    let mut bucket = Bucket::versioned();
    let (file, content) = (bucket.file, bucket.content(bucket.file));
    for name in 0..1024 {
        let link = Op::Link(meta::Link { inode: file, parent: ROOT, name: name.to_string().into() });
        let command = bucket.fixture.next_command(link);
        assert_eq!(bucket.fixture.table.apply(&command).unwrap().code(), Code::Ok);
    }
    let write = bucket.writing(file, 0);
    assert_eq!(bucket.run(write).commits[0].code(), Code::TooManyLinks);
    assert_eq!(bucket.run(truncate(file, 0)).code(), Code::TooManyLinks);
    assert_eq!(bucket.content(file), content);
    bucket.ok(unlink(bucket.directory, "k"));
    bucket.ok(truncate(file, 0));
    assert!((0..1024).all(|name| bucket.content(bucket.history(&name.to_string())[0].0) == content));
}

#[test]
fn a_mount_cannot_take_the_name_of_the_store_in_any_volume() {
    for (level, code) in [(24, Code::Ok), (25, Code::NotPermitted)] {
        let changes: [Harm; 3] = [
            |_| create(ROOT, b".s3", Kind::Directory),
            |_| Op::Rename(moving(ROOT, "other", ROOT, ".s3")),
            |it| Op::Link(meta::Link { inode: it.file, parent: ROOT, name: ".s3".into() }),
        ];
        for change in changes {
            let mut bucket = Bucket::new(level, Versioning::Unversioned);
            bucket.fixture.ok(Op::Rename(moving(ROOT, ".s3", ROOT, "former")));
            let op = change(&mut bucket);
            assert_eq!(bucket.run(op).code(), code);
            bucket.ok(create(bucket.directory, b".s3", Kind::Directory));
        }
    }
}

#[test]
fn a_refused_change_keeps_nothing() {
    let mut bucket = Bucket::versioned();
    let Op::Commit(mut commit) = bucket.writing(bucket.file, 0) else { unreachable!() };
    commit.files[0].truncate_generation += 1;
    assert_eq!(bucket.run(Op::Commit(commit)).commits[0].code(), Code::Truncated);
    assert_eq!(bucket.run(Op::Rename(moving(ROOT, "d", ROOT, "other"))).code(), Code::NotDirectory);
    assert!(bucket.fixture.table.view().is_empty_directory(InodeId(bucket.store)));
}

#[test]
fn a_large_directory_is_left_to_be_copied_only_if_no_object_has_headers() {
    let mut bucket = Bucket::versioned();
    for name in 0..1024 {
        let link = Op::Link(meta::Link { inode: bucket.file, parent: bucket.directory, name: name.to_string().into() });
        let command = bucket.fixture.next_command(link);
        assert_eq!(bucket.fixture.table.apply(&command).unwrap().code(), Code::Ok);
    }
    let rename = || Op::Rename(moving(ROOT, "d", ROOT, "e"));
    assert_eq!(bucket.run(rename()).code(), Code::NotSupported);
    bucket.record(bucket.file, &Record { headers: vec![Default::default()], ..Record::default() });
    assert_eq!(bucket.run(rename()).code(), Code::TooManyLinks);
}

#[test]
fn a_large_file_is_copied_in_steps_and_only_when_its_content_changes() {
    for is_removed in [false, true] {
        let mut bucket = Bucket::versioned();
        let file = bucket.fixture.create(ROOT, b"large", Kind::File);
        (0..7).for_each(|index| bucket.write(file, index * 8192));
        bucket.record(file, &Record { etag: "e".into(), version: "v".into(), ..Record::default() });
        bucket.fixture.table.pieces_max = PiecesMax(2);
        let content = bucket.content(file);
        if is_removed {
            bucket.ok(unlink(ROOT, "large"));
            assert_eq!(bucket.history("large")[1].0, file);
        }
        // A descriptor can still be open after the removal.
        let op = bucket.writing(file, 0);
        let codes = [(); 4].map(|()| bucket.run(op.clone()).code());
        assert_eq!(codes, [Code::Unavailable, Code::Unavailable, Code::Unavailable, Code::Ok]);
        assert_ne!(bucket.content(file), content);
        bucket.fixture.settle();
        let (kept, record) = bucket.history("large").pop().unwrap();
        assert_eq!((bucket.content(kept), &record.version[..]), (content, "v"));
        let parts = bucket.fixture.table.lookup(InodeId(bucket.store), b"parts").unwrap();
        assert!(bucket.fixture.table.view().is_empty_directory(InodeId(parts.inode)));
    }
}

#[test]
fn a_mount_neither_sees_nor_changes_the_store() {
    let mut bucket = Bucket::new(FEATURE_LEVEL, Versioning::Unversioned);
    let (store, mount) = (bucket.store, SessionId(bucket.mount));
    let task = bucket.fixture.create(store, b"sweep", Kind::File);
    for op in [
        unlink(store, "sweep"),
        create(store, b"new", Kind::File),
        create(ROOT, b".s3", Kind::Directory),
        Op::Rename(moving(ROOT, ".s3", ROOT, "new")),
        Op::Rename(moving(ROOT, "other", store, "sweep")),
        Op::Rename(moving(store, "sweep", ROOT, "new")),
        Op::Link(meta::Link { inode: task, parent: store, name: "new".into() }),
        Op::SetAttr(SetAttr { inode: store, mode: Some(0o777), ..SetAttr::default() }),
    ] {
        assert_eq!(bucket.run(op).code(), Code::NotPermitted);
    }
    bucket.write(task, 0);
    let snapshot = holdfast_proto::snapshots::tagged(bucket.fixture.take_snapshot(ROOT), InodeId::ROOT);
    let table = &bucket.fixture.table;
    assert_eq!(table.lookup(InodeId(store), b"sweep").unwrap().size_bytes, 0);
    for root in [InodeId::ROOT, snapshot] {
        let first = |session| table.read_directory_for(session, root, 0, 1, false).unwrap().entries[0].name.clone();
        assert_eq!([mount, SessionId(bucket.fixture.session)].map(first), ["d", ".s3"]);
        assert_eq!(table.lookup_for(mount, root, b".s3"), Err(Code::NotFound));
        assert_eq!(table.entry_for(mount, root, &".s3".into()).inode, 0);
    }
    assert_eq!([ROOT, bucket.directory].map(|it| table.is_predictable(mount, InodeId(it))), [false, true]);
}
