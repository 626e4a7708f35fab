//! Batches of deferred changes.

use super::*;
use holdfast_proto::meta::{
    Batch, CloseSession, Commit, Deferred, FileCommit, Inline, Rename, ReserveChunks, ReserveInodes, SetAttr,
};

fn batch(changes: Vec<(Op, u64)>, time_ns: i64) -> Op {
    let inodes = changes.iter().map(|(_, inode)| *inode).chain([ROOT]).collect();
    let deferred =
        |(op, new_inode)| Deferred { mutation: Some(Mutation { op: Some(op), uid: None }), time_ns, new_inode };
    Op::Batch(Batch { changes: changes.into_iter().map(deferred).collect(), inodes, ..Batch::default() })
}

fn with_reservation() -> (Fixture, u64) {
    let mut fixture = Fixture::new();
    let first = fixture.ok(Op::ReserveInodes(ReserveInodes { count: 3 })).first_inode;
    (fixture, first)
}

#[test]
fn a_batch_brings_its_numbers_and_times_and_later_changes_get_higher_ones() {
    let (mut fixture, first) = with_reservation();
    let changes = vec![(create(ROOT, b"d", Kind::Directory), first), (create(first, b"f", Kind::File), first + 1)];
    fixture.ok(batch(changes, 5_000_000));
    let file = fixture.table.lookup(first.into(), b"f").unwrap();
    assert_eq!((file.inode, file.btime_ns), (first + 1, 5_000_000));
    let next = fixture.create(ROOT, b"g", Kind::File);
    assert_eq!((next, fixture.attr(next).btime_ns), (first + 3, 5_000_001));
}

#[test]
fn a_refused_change_undoes_its_batch() {
    let (mut fixture, first) = with_reservation();
    let changes = [b"a", b"a", b"b"].into_iter().map(|name| create(ROOT, name, Kind::File)).zip(first..).collect();
    fixture.refused(batch(changes, 2000), Code::Exists);
}

#[test]
fn numbers_that_are_used_or_not_reserved_and_other_operations_are_refused() {
    let (mut fixture, first) = with_reservation();
    fixture.ok(batch(vec![(create(ROOT, b"a", Kind::File), first)], 2000));
    for number in [0, ROOT, first, first + 3] {
        fixture.refused(batch(vec![(create(ROOT, b"b", Kind::File), number)], 2000), Code::Invalid);
    }
    for op in [Op::CloseSession(CloseSession::default()), batch(Vec::new(), 0), configure(1)] {
        fixture.refused(batch(vec![(op, 0)], 2000), Code::Invalid);
    }
}

#[test]
fn a_commit_in_a_batch_depends_on_the_changes_but_they_do_not_depend_on_it() {
    let (mut fixture, first) = with_reservation();
    let with_data = |name: &'static [u8], new_inode, inode, data: &'static str| {
        let Op::Batch(changes) = batch(vec![(create(ROOT, name, Kind::File), new_inode)], 2000) else { unreachable!() };
        let files = vec![FileCommit { inline: Some(Inline::of(data.into())), ..file_commit(inode, 0, 4, 0) }];
        Op::Batch(Batch { files, ..changes })
    };
    let op = with_data(b"a", first, first, "data");
    assert!(!crate::frees(&op));
    assert_eq!(Fixture::at_level(18, 0).table.check_level(&op), Err(Code::NotSupported));
    assert_eq!(fixture.ok(op).commits[0].code(), Code::Ok);
    assert_eq!(fixture.ok(with_data(b"b", first + 1, first + 1, "too long")).commits[0].code(), Code::Invalid);
    fixture.refused(with_data(b"a", first + 2, first + 1, "data"), Code::Exists);
    assert_eq!([first, first + 1].map(|inode| fixture.attr(inode).size_bytes), [4, 0]);
}

#[test]
fn a_write_in_a_batch_keeps_its_time_if_that_is_at_most_half_a_second_ahead() {
    for (mtime_ns, kept) in [(200_000_000, 200_000_000..200_000_001), (9_000_000_000, 500_000_000..501_000_000)] {
        let (mut fixture, first) = with_reservation();
        let Op::Batch(changes) = batch(vec![(create(ROOT, b"a", Kind::File), first)], 2000) else { unreachable!() };
        let inline = Some(Inline::of("data".into()));
        let files = vec![FileCommit { inline, mtime_ns, was_held_back: true, ..file_commit(first, 0, 4, 0) }];
        fixture.ok(Op::Batch(Batch { files, ..changes }));
        let attr = fixture.attr(first);
        assert!(kept.contains(&attr.mtime_ns) && attr.ctime_ns == attr.mtime_ns, "{attr:?}");
    }
}

#[test]
fn the_rename_of_a_batch_depends_on_its_commit_and_its_refusal_undoes_nothing() {
    for (data, target, size_bytes, has_renamed) in
        [("data", "old", 4, true), ("too long", "old", 0, false), ("data", "directory", 4, false)]
    {
        let (mut fixture, first) = with_reservation();
        let old = fixture.create(ROOT, b"old", Kind::File);
        fixture.create(ROOT, b"directory", Kind::Directory);
        let Op::Batch(changes) = batch(vec![(create(ROOT, b"new", Kind::File), first)], 2000) else { unreachable!() };
        let files = vec![FileCommit { inline: Some(Inline::of(data.into())), ..file_commit(first, 0, 4, 0) }];
        let rename =
            Rename { parent: ROOT, name: "new".into(), new_parent: ROOT, new_name: target.into(), ..Rename::default() };
        let op = Op::Batch(Batch { files, rename: Some(rename.into()), ..changes });
        assert_eq!(Fixture::at_level(21, 0).table.check_level(&op), Err(Code::NotSupported));
        assert_eq!((fixture.ok(op).has_renamed, fixture.attr(first).size_bytes), (has_renamed, size_bytes));
        assert_eq!(fixture.table.lookup(ROOT.into(), b"old").unwrap().inode, if has_renamed { first } else { old });
    }
}

#[test]
fn the_attributes_of_a_batch_are_set_after_its_commit_and_their_refusal_undoes_nothing() {
    let other_owner = Some(holdfast_proto::meta::OwnerIds { uid: 77, gid: 77 });
    for (data, if_owner, size_bytes, is_set) in
        [("data", None, 4, true), ("too long", None, 0, false), ("data", other_owner, 4, false)]
    {
        let (mut fixture, _) = with_reservation();
        let inode = fixture.create(ROOT, b"file", Kind::File);
        let inline = Some(Inline::of(data.into()));
        let files = vec![FileCommit { inline, mtime_ns: i64::MAX, ..file_commit(inode, 0, 4, 0) }];
        let set = SetAttr { inode, mtime_ns: Some(7), if_owner, ..SetAttr::default() };
        let op = Op::Batch(Batch { files, set_attr: Some(set.into()), ..Batch::default() });
        assert_eq!(Fixture::at_level(24, 0).table.check_level(&op), Err(Code::NotSupported));
        let (response, attr) = (fixture.ok(op), fixture.attr(inode));
        assert_eq!((response.has_set_attr, attr.mtime_ns == 7, attr.size_bytes), (is_set, is_set, size_bytes));
        assert_eq!((response.has_renamed, response.attr), (false, is_set.then_some(attr)));
    }
}

#[test]
fn a_deferred_truncation_frees_chunks_at_the_time_of_its_entry() {
    let (mut fixture, _) = with_reservation();
    let inode = fixture.create(ROOT, b"a", Kind::File);
    let id = fixture.ok(Op::ReserveChunks(ReserveChunks { count: 1 })).first_chunk;
    fixture.ok(Op::Commit(Commit {
        chunks: vec![chunk(id, 9)],
        files: vec![file_commit(inode, 0, 9, id)],
        closed: Vec::new(),
    }));
    let before_ns = fixture.table.last_time_ns();
    fixture.ok(batch(vec![(Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }), inode)], 1));
    let freed = fixture.table.freed_chunks(Default::default(), 9);
    assert_eq!(Vec::from_iter(freed.iter().map(|it| (it.record.chunk, it.freed_ns > before_ns))), [(id, true)]);
}
