//! Sessions that are limited to a directory, or have no root privileges.

use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::read_request::Op as Read;
use holdfast_proto::meta::{
    Access, CopyRange, Fallocate, GetAttr, GetXattr, Link, ListXattr, Lookup, NoteAccesses, Open, Protect,
    ReadDirectory, ReadLink, ReadMap, RemoveXattr, Rename, SessionOwner, SetAcl, SetAttr, SetXattr, Unlink,
};
use holdfast_proto::security::Limits;

use super::persistence::image;
use super::*;

/// A message with default values in the other fields.
macro_rules! op {
    ($kind:ident::$name:ident { $($fields:tt)+ }) => {
        $kind::$name($name { $($fields)+, ..Default::default() })
    };
}

impl Fixture {
    /// Switches to a new session with limits, and returns the former one.
    pub(super) fn limit(&mut self, directory: u64, root_squash: bool) -> u64 {
        let directory_btime_ns = if directory == 0 { 0 } else { self.attr(directory).btime_ns };
        let limits = Some(Limits { directory, directory_btime_ns, root_squash });
        let owner = Some(SessionOwner { credential: 1, name: "web".into(), limits, gets_excerpts: false });
        let session = self.lead(op!(Op::OpenSession { client_key: "limited".into(), owner })).session;
        std::mem::replace(&mut self.session, session)
    }

    pub(super) fn may_read(&self, op: &Read) -> Result<(), Code> {
        self.table.access_of(SessionId(self.session)).check_read(op).map_err(|denial| denial.code)
    }
}

fn rename(parent: u64, name: &'static str, new_parent: u64) -> Op {
    op!(Op::Rename { parent, name: name.into(), new_parent, new_name: name.into() })
}

fn unlink(parent: u64, name: &'static str, directory: bool) -> Op {
    Op::Unlink(Unlink { parent, name: name.into(), directory, remover: None })
}

/// Each kind of change to a file of which `own` may be the other party.
fn changes_of(inode: u64, own: u64) -> Vec<Op> {
    vec![
        op!(Op::SetAttr { inode, mode: Some(0o666) }),
        op!(Op::SetAttr { inode, size_bytes: Some(0) }),
        op!(Op::Fallocate { inode, length_bytes: 1 }),
        op!(Op::SetXattr { inode, name: "user.a".into() }),
        Op::RemoveXattr(RemoveXattr { inode, name: "user.a".into() }),
        op!(Op::SetAcl { inode }),
        op!(Op::Protect { inode }),
        op!(Op::CopyRange { inode, from_inode: own, length_bytes: 1 }),
        op!(Op::CopyRange { inode: own, from_inode: inode, length_bytes: 1 }),
        Op::NoteAccesses(NoteAccesses { accesses: vec![Access { inode, atime_ns: 1 << 40 }] }),
    ]
}

fn grow(fixture: &mut Fixture, inode: u64) -> Code {
    let files = vec![FileCommit { inode, size_at_least: 5, ..FileCommit::default() }];
    fixture.ok(op!(Op::Commit { files })).commits[0].code()
}

#[test]
fn no_request_reaches_an_inode_outside_the_directory() {
    let mut fixture = Fixture::new();
    let (top, inode) = (fixture.create(ROOT, b"top", Kind::Directory), fixture.create(ROOT, b"secret", Kind::File));
    fixture.limit(top, false);
    let own = fixture.create(top, b"own", Kind::File);
    let names = [
        create(ROOT, b"new", Kind::File),
        Op::Link(Link { inode, parent: top, name: "in".into() }),
        Op::Link(Link { inode: own, parent: ROOT, name: "out".into() }),
        unlink(ROOT, "secret", false),
        rename(ROOT, "secret", top),
        rename(top, "own", ROOT),
    ];
    changes_of(inode, own).into_iter().chain(names).for_each(|op| fixture.refused(op, Code::Stale));
    assert_eq!([inode, own].map(|inode| grow(&mut fixture, inode)), [Code::NotPermitted, Code::Ok]);
    let reads = |parent, inode| {
        [
            Read::Lookup(Lookup { parent, name: "secret".into() }),
            op!(Read::ReadDirectory { inode: parent }),
            Read::GetAttr(GetAttr { inode, is_stat: false }),
            op!(Read::Open { inode }),
            op!(Read::ReadMap { inode }),
            Read::ReadLink(ReadLink { inode }),
            op!(Read::GetXattr { inode }),
            Read::ListXattr(ListXattr { inode }),
        ]
    };
    assert_eq!(reads(ROOT, inode).map(|op| fixture.may_read(&op)), [Err(Code::Stale); 8]);
    assert_eq!(reads(top, own).map(|op| fixture.may_read(&op)), [Ok(()); 8]);
}

#[test]
fn reach_follows_renames_links_and_removals() {
    let mut fixture = Fixture::new();
    let top = fixture.create(ROOT, b"top", Kind::Directory);
    let sub = fixture.create(top, b"sub", Kind::Directory);
    let (inner, outer) = (fixture.create(sub, b"inner", Kind::File), fixture.create(ROOT, b"outer", Kind::File));
    let unlimited = fixture.limit(top, false);
    let limited = SessionId(std::mem::replace(&mut fixture.session, unlimited));
    let steps = [
        (rename(top, "sub", ROOT), [false, false]),
        (rename(ROOT, "sub", top), [true, false]),
        (Op::Link(Link { inode: outer, parent: sub, name: "link".into() }), [true, true]),
        (unlink(sub, "link", false), [true, false]),
        (unlink(ROOT, "outer", false), [true, false]),
        // A file that is still open stays usable.
        (unlink(sub, "inner", false), [true, false]),
        (unlink(top, "sub", true), [true, false]),
        (rename(ROOT, "top", ROOT), [true, false]),
    ];
    for (op, expected) in steps {
        fixture.ok(op.clone());
        assert_eq!(
            [inner, outer].map(|inode| fixture.table.access_of(limited).reaches(InodeId(inode))),
            expected,
            "{op:?}"
        );
        fixture.table.assert_paged_reloads();
        assert!(Table::restore(&mut image(&fixture.table).as_slice()).unwrap() == fixture.table);
    }
    let reused = Limits { directory: top, directory_btime_ns: 1, root_squash: false };
    assert!(!fixture.table.access(reused).reaches(InodeId(top)));
}

#[test]
fn a_squashed_session_neither_uses_nor_gains_the_rights_of_root() {
    let mut fixture = Fixture::new();
    let node = |name: &'static str, kind: Kind, mode, uid, gid| {
        Op::Create(CreateNode {
            parent: ROOT,
            name: name.into(),
            kind: kind.into(),
            mode,
            uid,
            gid,
            ..CreateNode::default()
        })
    };
    fixture.ok(op!(Op::SetAttr { inode: ROOT, mode: Some(0o1777) }));
    let [private, setuid, closed] =
        [("private", Kind::File, 0o660), ("setuid", Kind::File, 0o4777), ("closed", Kind::Directory, 0o755)]
            .map(|(name, kind, mode)| fixture.ok(node(name, kind, mode, 0, 0)).attr.unwrap().inode);
    fixture.limit(0, true);
    let own = fixture.create(ROOT, b"own", Kind::File);
    let others = [
        node("a", Kind::File, 0o644, 0, 6),
        node("a", Kind::File, 0o644, 5, 0),
        node("a", Kind::BlockDevice, 0o644, 5, 6),
        node("private", Kind::File, 0o644, 5, 6),
        create(closed, b"a", Kind::File),
        unlink(ROOT, "private", false),
        rename(ROOT, "own", closed),
        op!(Op::SetAttr { inode: own, uid: Some(0) }),
        op!(Op::SetAttr { inode: own, gid: Some(0) }),
        op!(Op::SetXattr { inode: own, name: "security.capability".into() }),
    ];
    changes_of(private, own).into_iter().chain(others).for_each(|op| fixture.refused(op, Code::NotPermitted));
    assert_eq!(
        [private, setuid, own].map(|inode| grow(&mut fixture, inode)),
        [Code::NotPermitted, Code::NotPermitted, Code::Ok]
    );
    assert_eq!(
        [private, setuid].map(|inode| fixture.may_read(&op!(Read::ReadMap { inode }))),
        [Err(Code::NotPermitted), Ok(())]
    );
    fixture.ok(op!(Op::SetAttr { inode: own, mode: Some(0o600) }));
    fixture.ok(unlink(ROOT, "own", false));
}

#[test]
fn a_limited_session_reads_only_the_snapshots_of_its_own_directories() {
    let mut fixture = Fixture::new();
    let (top, secret) = (fixture.create(ROOT, b"top", Kind::Directory), fixture.create(ROOT, b"secret", Kind::File));
    let own = fixture.create(top, b"own", Kind::File);
    let [whole, part] = [ROOT, top].map(|directory| fixture.take_snapshot(directory));
    // Its contents from while it was outside stay inaccessible.
    fixture.ok(rename(ROOT, "secret", top));
    fixture.limit(top, false);
    let access = fixture.table.access_of(SessionId(fixture.session));
    let reaches = |(id, inode): (u64, u64)| access.reaches(holdfast_proto::snapshots::tagged(id, inode.into()));
    assert_eq!([(part, top), (part, own)].map(reaches), [true; 2]);
    assert_eq!([(part, secret), (part, ROOT), (whole, ROOT), (whole, secret), (whole, own)].map(reaches), [false; 5]);
}

#[test]
fn kinds_and_reasons_enter_the_state_only_from_level_19_on() {
    use holdfast_proto::meta::{Reason, SessionKind};
    for (level, kind, reason) in
        [(18, SessionKind::Unspecified, Reason::Unspecified), (19, SessionKind::S3, Reason::Denied)]
    {
        let [mut fixture, older] = [SessionKind::S3, SessionKind::Unspecified].map(|kind| {
            let mut fixture = Fixture::at_level(level, 0);
            fixture.lead(op!(Op::OpenSession { client_key: "gateway".into(), kind: kind.into() }));
            fixture
        });
        assert_eq!(fixture.table.session_infos().last().unwrap().kind(), kind);
        assert_eq!(image(&fixture.table) == image(&older.table), level == 18);
        assert_eq!(fixture.table.digest() == older.table.digest(), level == 18);
        fixture.limit(0, true);
        let refusal = fixture.run(op!(Op::Protect { inode: InodeId::ROOT.0 }));
        assert_eq!(refusal.reason(), reason);
        assert_eq!(refusal.detail, "access denied: the credential has no root privileges");
    }
}
