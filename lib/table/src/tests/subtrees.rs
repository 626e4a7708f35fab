//! Batched listings and removals stay below their top directory, and within their bounds.

use super::*;
use holdfast_proto::meta::Rename;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, RemovedName, Report, Requester, TreePosition};

fn root_below(top: u64) -> Option<Requester> {
    Some(Requester { top, ..Requester::default() })
}

/// Of files, each with its directory and its inode.
pub(super) fn removal(top: u64, files: &[(u64, &'static str, u64)]) -> Op {
    let names = files.iter().map(|&(parent, name, inode)| RemovedName {
        parent,
        name: name.into(),
        inode,
        is_directory: false,
    });
    Op::Manage(
        Change::RemoveNames(Removal { names: names.collect(), requester: root_below(top), ..Removal::default() })
            .into(),
    )
}

fn list(fixture: &Fixture, subject: Subject, top: u64, position: TreePosition) -> Report {
    let query =
        Query { subject: Some(subject), requester: root_below(top), positions: vec![position], ..Query::default() };
    fixture.table.query(&query).unwrap()
}

#[test]
fn a_removal_spares_moved_directories_and_replaced_files() {
    let mut fixture = Fixture::new();
    let top = fixture.create(ROOT, b"top", Kind::Directory);
    let moved = fixture.create(top, b"moved", Kind::Directory);
    let deep = fixture.create(moved, b"deep", Kind::Directory);
    let files = [(deep, "a"), (top, "b"), (top, "c"), (ROOT, "d")]
        .map(|(parent, name)| (parent, name, fixture.create(parent, name.as_bytes(), Kind::File)));
    let op = removal(top, &files[..3]);
    let needs = crate::needs_of(&op, &fixture.table);
    assert!(needs.contains(&(moved.into(), crate::Need::Look)), "a mount may have deferred a rename there");
    for (parent, name, new_parent, new_name) in [(top, "moved", ROOT, "out"), (ROOT, "d", top, "b")] {
        let (name, new_name) = (name.into(), new_name.into());
        fixture.ok(Op::Rename(Rename { parent, name, new_parent, new_name, ..Rename::default() }));
    }
    let refusals = Vec::from_iter(fixture.ok(op).refusals.iter().map(|it| (it.index, it.code())));
    assert_eq!(refusals, [(0, Code::Stale), (1, Code::NotFound)]);
    assert_eq!(files.map(|it| fixture.attr(it.2).nlink), [1, 0, 0, 1]);
    let position = TreePosition { directory: deep, ..TreePosition::default() };
    let listed = |top| list(&fixture, Subject::TreeNames(true), top, position.clone()).listings[0].entries.len();
    assert_eq!([top, ROOT].map(listed), [0, 1]);
}

#[test]
fn pages_fit_into_an_ioctl_and_have_each_entry_once() {
    let mut fixture = Fixture::new();
    for number in 0..140 {
        let (name, kind) = (format!("{number:x<255}").into(), [Kind::File, Kind::Directory][number % 2].into());
        fixture.ok(Op::Create(CreateNode { parent: ROOT, name, kind, ..CreateNode::default() }));
    }
    for (subject, expected) in [(Subject::TreeNames(true), (3, 140, 0)), (Subject::TreeUsage(true), (2, 70, 70))] {
        let (mut next, mut pages_count, mut listed_count, mut summed_count) = (Some(bytes::Bytes::new()), 0, 0, 0);
        while let Some(cursor) = next {
            let mut report =
                list(&fixture, subject, ROOT, TreePosition { directory: ROOT, cursor, ..TreePosition::default() });
            assert!(holdfast_proto::Wire::encoded_len(&report) < 16_000);
            let listing = report.listings.remove(0);
            pages_count += 1;
            listed_count += listing.entries.len();
            summed_count += listing.unlisted.unwrap_or_default().inodes_count;
            next = listing.next;
        }
        assert_eq!((pages_count, listed_count, summed_count), expected);
    }
}

#[test]
fn a_removal_needs_its_level_and_is_bounded() {
    assert_eq!(Fixture::at_level(18, 0).table.check_level(&removal(ROOT, &[])), Err(Code::NotSupported));
    Fixture::new().refused(removal(ROOT, &[(ROOT, "a", 2); Removal::NAMES_MAX + 1]), Code::Invalid);
}

#[test]
fn a_listing_waits_for_no_file_that_is_newer_than_its_walk() {
    let mut fixture = Fixture::new();
    let [old, first_new_inode] = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
    let positions = vec![TreePosition { directory: ROOT, ..TreePosition::default() }];
    let query = Query { requester: root_below(ROOT), positions, first_new_inode, ..Query::default() };
    let (report, awaited) = fixture.table.list_tree(holdfast_common::SessionId(0), &query).unwrap();
    assert_eq!(report.listings[0].entries.len(), 2);
    assert_eq!(awaited, [ROOT, old].map(holdfast_common::InodeId));
}

#[test]
fn an_invalid_name_is_neither_claimed_nor_removed() {
    let (mut fixture, op) = (Fixture::new(), removal(ROOT, &[(ROOT, "..", ROOT), (ROOT, "", ROOT)]));
    assert!(crate::needs_of(&op, &fixture.table).is_empty());
    assert_eq!(fixture.ok(op).refusals.len(), 2);
}
