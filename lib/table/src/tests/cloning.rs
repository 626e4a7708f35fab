//! Batched copies out of a snapshot. The model in `snapshots.rs` compares their contents.

use super::*;
use holdfast_common::{AclKind, InodeFlags};
use holdfast_proto::RECORD_XATTR;
use holdfast_proto::meta::{Link, Protect, SetAcl, SetAttr, SetXattr};
use holdfast_proto::object::{Lock, Record};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::{Account, ChangeKind, NameCopies, Quota};

struct Rig {
    fixture: Fixture,
    source: u64,
    target: u64,
}

impl Rig {
    fn new() -> Self {
        let mut fixture = Fixture::new();
        let [source, target] = [b"s", b"t"].map(|name| fixture.create(ROOT, name, Kind::Directory));
        Self { fixture, source, target }
    }

    fn file(&mut self, name: &'static [u8]) -> u64 {
        let (inode, id) = (self.fixture.create(self.source, name, Kind::File), self.fixture.reserve_chunk());
        assert_eq!(self.fixture.commit_one(chunk(id, 100), file_commit(inode, 5000, 100, id)), Code::Ok);
        inode
    }

    fn object(&mut self, name: &'static [u8], record: &Record) {
        let inode = self.file(name);
        let value = [&self.fixture.attr(inode).data_version.to_le_bytes()[..], &record.to_bytes()].concat().into();
        self.fixture.ok(Op::SetXattr(SetXattr { inode, name: RECORD_XATTR.into(), value, ..SetXattr::default() }));
    }

    fn copies(&mut self, names: &[&'static str], copies_records: bool) -> Op {
        let from = tagged(self.fixture.take_snapshot(self.source), self.source.into()).0;
        let names = names.iter().map(|name| (*name).into()).collect();
        Op::Manage(Change::CopyNames(NameCopies { from, to: self.target, names, copies_records }).into())
    }

    fn refusals(&mut self, names: &[&'static str], copies_records: bool) -> Vec<(u32, Code)> {
        let op = self.copies(names, copies_records);
        self.fixture.ok(op).refusals.iter().map(|it| (it.index, it.code())).collect()
    }

    fn copy_of(&self, name: &[u8]) -> Attr {
        self.fixture.table.lookup(self.target.into(), name).unwrap()
    }
}

#[test]
fn a_copy_has_the_attributes_of_its_original_and_inherits_none() {
    let mut rig = Rig::new();
    let (inode, target) = (rig.file(b"a"), rig.target);
    // Read permission for the owner, user 7, the group, the mask and others.
    let entries = [(1_u16, u32::MAX), (2, 7), (4, u32::MAX), (16, u32::MAX), (32, u32::MAX)];
    let entries = entries.map(|(tag, id)| [&tag.to_le_bytes()[..], &[4, 0], &id.to_le_bytes()].concat());
    let value = [&[2, 0, 0, 0][..], &entries.concat()].concat().into();
    let (mode, uid, gid, mtime_ns) = (Some(0o4751), Some(3), Some(4), Some(77));
    for op in [
        Op::SetAcl(SetAcl { inode: target, value, is_default: true, ..SetAcl::default() }),
        Op::SetAttr(SetAttr { inode: target, mode: Some(0o2777), gid: Some(9), ..SetAttr::default() }),
        Op::SetAttr(SetAttr { inode, mode, uid, gid, mtime_ns, ..SetAttr::default() }),
        Op::Protect(Protect { inode, flags: InodeFlags::IMMUTABLE.bits() }),
    ] {
        rig.fixture.ok(op);
    }
    rig.fixture.set_policy(Policy { has_feed: true, ..Policy::default() });
    assert_eq!(rig.refusals(&["a"], true), []);
    let copy = rig.copy_of(b"a");
    let shown = |it: Attr| (it.mode, it.uid, it.gid, it.mtime_ns, it.size_bytes, it.mapped_bytes, it.flags);
    assert_eq!(shown(copy), shown(rig.fixture.attr(inode)));
    assert_eq!(rig.fixture.table.get_xattr(copy.inode.into(), AclKind::Access.xattr()), Err(Code::NoData));
    let changes = rig.fixture.table.events_after(0).filter_map(|it| it.change).map(|it| (it.kind(), it.inode));
    assert_eq!(Vec::from_iter(changes), [(ChangeKind::Create, copy.inode), (ChangeKind::Write, copy.inode)]);
}

#[test]
fn directories_links_locks_and_taken_names_are_left_to_the_sender() {
    let mut rig = Rig::new();
    let (inode, parent) = (rig.file(b"linked"), rig.source);
    rig.fixture.ok(Op::Link(Link { inode, parent, name: "other".into() }));
    rig.fixture.create(parent, b"directory", Kind::Directory);
    rig.object(b"locked", &Record { lock: Some(Lock { until_ms: 1, ..Lock::default() }), ..Record::default() });
    rig.object(b"object", &Record { etag: "e".into(), ..Record::default() });
    assert_eq!(rig.refusals(&["object"], false), [(0, Code::NotSupported)]);
    let refusals = rig.refusals(&["linked", "directory", "locked", "object", "object", "absent"], true);
    let unsupported = [0, 1, 2].map(|index| (index, Code::NotSupported));
    assert_eq!(refusals, [&unsupported[..], &[(4, Code::Exists), (5, Code::NotFound)]].concat());
    let copy = rig.fixture.table.view().key_entry(rig.copy_of(b"object").inode.into()).unwrap();
    assert_eq!((Record::read(copy.record).etag.as_str(), copy.is_modified), ("e", false));
}

#[test]
fn a_batch_that_exceeds_a_quota_or_its_bound_changes_nothing() {
    let mut rig = Rig::new();
    for name in [b"a", b"b"] {
        rig.file(name);
    }
    let account = Some(Account { kind: 0, id: rig.target });
    rig.fixture.manage(Change::SetQuota(Quota { account, limit_bytes: 4096, ..Quota::default() }));
    let (both, many) = (rig.copies(&["a", "b"], true), rig.copies(&["a"; NameCopies::NAMES_MAX + 1], true));
    rig.fixture.refused(both, Code::Quota);
    rig.fixture.refused(many, Code::Invalid);
    assert_eq!(rig.refusals(&["a"], true), []);
}
