//! Directories and files that several sessions use at once (decision 22).

use super::*;
use crate::core::leases::state::directories::STALL_MS;
use holdfast_common::limits::NAMES_WITHHELD_MS;
use holdfast_proto::meta::{Commit, Extent, FileCommit, Grant, MutateResponse, ReadMap};

const SIZE_BYTES: u64 = 10_000;

/// Creates a name, with the recalls that it takes.
fn change(rig: &mut Rig, [writer, reader]: [u64; 2], number: u64) {
    let op = create(number.to_string().leak().as_bytes(), false);
    if rig.try_mutate(writer, op.clone()).is_none() {
        obey(rig, reader);
        assert_eq!(look(rig, reader, 1), Some(false), "it is the writer's turn");
        rig.mutate(writer, op);
    }
}

#[test]
fn a_directory_is_leased_again_after_each_change_unless_changes_are_frequent() {
    for (pause_ms, leased_count) in [(100, 200), (1, 51)] {
        let (mut rig, sessions) = with_sessions::<2>();
        let leased = (0..200).filter(|number| {
            let is_leased = look(&mut rig, sessions[1], 1).unwrap();
            change(&mut rig, sessions, *number);
            rig.now_ms += pause_ms;
            is_leased
        });
        assert_eq!(leased.count(), leased_count);
    }
}

#[test]
fn after_a_stalled_recall_names_of_that_kind_are_withheld_while_the_changes_last() {
    let (mut rig, [writer, reader]) = with_sessions();
    let withheld = |rig: &mut Rig| {
        let grant =
            &ask(rig, reader, read_request::Op::GetAttr(GetAttr { inode: 1, is_stat: false })).unwrap().grants[0];
        [grant.withholds_files, grant.withholds_directories]
    };
    assert_eq!(withheld(&mut rig), [false, false]);
    assert!(rig.try_mutate(writer, create(b"0", false)).is_none());
    rig.now_ms += STALL_MS;
    for number in 0..3 {
        obey(&mut rig, if number == 0 { writer } else { reader });
        change(&mut rig, [writer, reader], number);
        rig.now_ms += NAMES_WITHHELD_MS - 1;
        assert_eq!(withheld(&mut rig), [true, false]);
    }
    rig.now_ms += 1;
    assert_eq!(withheld(&mut rig), [false, false]);
}

/// A file that both sessions have opened for writing.
pub(super) fn shared_file() -> (Rig, [u64; 2], u64) {
    let (mut rig, [first, second]) = with_sessions();
    let inode = rig.mutate(first, create(b"f", true)).attr.unwrap().inode;
    rig.mutate(first, mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(SIZE_BYTES), ..SetAttr::default() }));
    while ask(&mut rig, second, read_request::Op::Open(Open { inode, writes: true, executes: false })).is_none() {
        obey(&mut rig, first);
    }
    (rig, [first, second], inode)
}

/// The grant for a commit of ten bytes; nothing if it has to wait.
fn write(rig: &mut Rig, session: u64, inode: u64, file_offset: u64) -> Option<Grant> {
    let extents = vec![Extent { file_offset, length_bytes: 10, ..Extent::default() }];
    let files = vec![FileCommit { inode, extents, ..FileCommit::default() }];
    rig.view().leases(|leases| {
        let claim = leases.claim(
            SessionId(session),
            &mutation::Op::Commit(Commit { files, chunks: Vec::new(), closed: Vec::new() }),
        )?;
        leases.conclude(claim, Some(&MutateResponse::default()))?.grants.pop()
    })
}

fn held(grant: Option<Grant>) -> Option<(u64, u64)> {
    grant.unwrap().range.map(|range| (range.start, range.end))
}

#[test]
fn a_writer_buffers_from_when_a_readers_pages_are_dropped_until_it_reads_again() {
    let (mut rig, [writer, reader], inode) = shared_file();
    let read = read_request::Op::ReadMap(ReadMap { inode, length_bytes: 1, max_extents: 1, ..ReadMap::default() });
    for _ in 0..2 {
        for offset in [0, 10] {
            assert!(write(&mut rig, writer, inode, offset).is_some_and(|it| it.is_unsettled && it.range.is_none()));
        }
        assert_eq!(obey(&mut rig, reader), [RecallKind::Pages]);
        assert_eq!(held(write(&mut rig, writer, inode, 20)), Some((0, u64::MAX)));
        assert!(ask(&mut rig, reader, read.clone()).is_none());
        assert!(write(&mut rig, writer, inode, 30).is_some_and(|it| !it.is_unsettled && it.range.is_none()));
        assert_eq!(obey(&mut rig, writer), [RecallKind::Range]);
        assert!(ask(&mut rig, reader, read.clone()).is_some());
    }
}

#[test]
fn two_writers_get_a_range_each_and_wait_only_for_the_others() {
    let (mut rig, [low, high], inode) = shared_file();
    for (session, other, offset) in [(low, high, 0), (high, low, 5000)] {
        assert_eq!(held(write(&mut rig, session, inode, offset)), None);
        obey(&mut rig, other);
    }
    assert_eq!(held(write(&mut rig, low, inode, 10)), Some((0, 5000)));
    assert_eq!(held(write(&mut rig, high, inode, 5010)), Some((5000, u64::MAX)));
    assert!(write(&mut rig, low, inode, 4991).is_none() && write(&mut rig, high, inode, 4999).is_none());
    assert!(write(&mut rig, low, inode, 4990).is_some(), "its buffered data passes the other's recall");
    assert_eq!([low, high].map(|session| obey(&mut rig, session)), [[RecallKind::Range]; 2]);
    assert!(write(&mut rig, low, inode, 4991).unwrap().is_unsettled);
}

#[test]
fn a_range_below_another_writer_ends_within_the_file() {
    let (mut rig, [low, high], inode) = shared_file();
    for (session, other, offset) in [(low, high, 0), (high, low, 2 * SIZE_BYTES)] {
        write(&mut rig, session, inode, offset);
        obey(&mut rig, other);
    }
    assert_eq!(held(write(&mut rig, low, inode, 10)), Some((0, SIZE_BYTES)));
    rig.mutate(low, mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }));
    assert!(write(&mut rig, high, inode, 2 * SIZE_BYTES).is_none(), "the truncation has left the range outside");
}
