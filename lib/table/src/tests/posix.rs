//! Operations of feature levels 8 and 10, where no mount can show them. The room `posix` shows the rest, and holds on ext4 too.

use super::{Fixture, ROOT, chunk, file_commit};
use crate::state::PiecesMax;
use holdfast_common::limits::LINKS_MAX;
use holdfast_common::{AclKind, FileOffset, Random};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    Code, CopyRange, CreateNode, FileCommit, FreeDead, Kind, Link, OwnerIds, ReapOrphans, RemoveXattr, Rename, SetAcl,
    SetAttr, Unlink,
};

fn unnamed() -> Op {
    Op::Create(CreateNode { parent: ROOT, kind: Kind::File.into(), unnamed: true, ..CreateNode::default() })
}

fn write(fixture: &mut Fixture, inode: u64, offset: u64, length_bytes: u32) {
    let (id, truncate_generation) = (fixture.reserve_chunk(), fixture.attr(inode).truncate_generation);
    let file = FileCommit { truncate_generation, ..file_commit(inode, offset, length_bytes.into(), id) };
    assert_eq!(fixture.commit_one(chunk(id, length_bytes), file), Code::Ok);
}

fn copy((from_inode, from_offset): (u64, u64), (inode, offset): (u64, u64), length_bytes: u64) -> Op {
    Op::CopyRange(CopyRange { inode, offset, from_inode, from_offset, length_bytes, ..CopyRange::default() })
}

/// The place of every thousandth byte of a file's first 100,000.
fn places(fixture: &Fixture, inode: u64) -> Vec<Option<(u64, u64)>> {
    let place = |at| {
        let (_, map) = fixture.table.read_map(inode.into(), FileOffset(at), 1, 0).unwrap();
        map.extents.first().map(|extent| (extent.chunk, u64::from(extent.chunk_offset) + at - extent.file_offset))
    };
    (0..100_000).step_by(1000).map(place).collect()
}

#[test]
fn new_operations_stay_out_of_the_log_of_an_older_table() {
    let whiteout = Op::Rename(Rename { whiteout: Some(OwnerIds::default()), ..Rename::default() });
    for op in [unnamed(), whiteout, copy((2, 0), (3, 0), 1), Op::SetAcl(SetAcl::default())] {
        assert_eq!(
            [7, 8].map(|level| Fixture::at_level(level, 0).table.check_level(&op)),
            [Err(Code::NotSupported), Ok(())]
        );
    }
}

#[test]
fn a_change_for_one_owner_is_refused_for_another_and_holds_for_all_in_an_older_table() {
    let mut fixture = Fixture::new();
    let inode = fixture.ok(unnamed()).attr.unwrap().inode;
    let changes = |if_owner| {
        let mode = Op::SetAttr(SetAttr { inode, mode: Some(0o4777), if_owner, ..SetAttr::default() });
        [mode, Op::SetAcl(SetAcl { inode, if_owner, ..SetAcl::default() })]
    };
    let [same, of_user, of_group] = [(0, 0), (1, 0), (0, 1)].map(|(uid, gid)| Some(OwnerIds { uid, gid }));
    [of_user, of_group].into_iter().flat_map(changes).for_each(|op| fixture.refused(op, Code::Changed));
    changes(same).into_iter().for_each(|op| _ = fixture.ok(op));
    for (level, left) in [(9, None), (10, of_user)] {
        let mut fitted = changes(of_user);
        fitted.iter_mut().for_each(|op| Fixture::at_level(level, 0).table.fit_to_level(op));
        assert_eq!(fitted, changes(left));
    }
}

#[test]
fn a_commit_that_is_written_through_follows_a_truncation_unless_the_table_is_older() {
    for (level, code) in [(9, Code::Truncated), (10, Code::Ok)] {
        let mut fixture = Fixture::at_level(level, 0);
        let (inode, id) = (fixture.ok(unnamed()).attr.unwrap().inode, fixture.reserve_chunk());
        fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }));
        let file = FileCommit { is_written_through: true, ..file_commit(inode, 0, 10, id) };
        assert_eq!(fixture.commit_one(chunk(id, 10), file), code);
    }
}

#[test]
fn an_unnamed_file_gets_a_name_once_and_not_after_its_reaping_began() {
    let mut fixture = Fixture::new();
    let [kept, late] = [(); 2].map(|()| fixture.ok(unnamed()).attr.unwrap().inode);
    let link = |inode| Op::Link(Link { inode, parent: ROOT, name: "name".into() });
    [0, 100].into_iter().for_each(|offset| write(&mut fixture, late, offset, 10));
    fixture.ok(link(kept));
    fixture.lead(Op::ReapOrphans(ReapOrphans { inodes: vec![kept, late], max_extents: 1 }));
    assert_eq!(fixture.attr(kept).nlink, 1);
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "name".into(), directory: false, remover: None }));
    fixture.refused(link(kept), Code::NotFound);
    fixture.refused(link(late), Code::NotFound);
}

#[test]
fn a_file_takes_no_name_beyond_the_limit() {
    let mut fixture = Fixture::new();
    let inode = fixture.create(ROOT, b"file", Kind::File);
    // Without the million names, and so past the fixture's checks.
    fixture.table.known_mut(inode.into()).unwrap().nlink = LINKS_MAX - 1;
    let codes = ["last", "beyond"].map(|name| {
        let command = fixture.next_command(Op::Link(Link { inode, parent: ROOT, name: name.into() }));
        fixture.table.apply(&command).unwrap().code()
    });
    assert_eq!(codes, [Code::Ok, Code::TooManyLinks]);
}

#[test]
fn a_malformed_acl_is_refused_and_a_good_one_is_no_plain_attribute() {
    let acl = |tags: &[u8]| {
        let value = [2, 0, 0, 0].into_iter().chain(tags.iter().flat_map(|tag| [*tag, 0, 5, 0, 9, 0, 0, 0])).collect();
        Op::SetAcl(SetAcl { inode: ROOT, value, ..SetAcl::default() })
    };
    let mut fixture = Fixture::new();
    for tags in [&[][..], &[1, 32], &[4, 1, 32], &[1, 2, 4, 32], &[1, 3, 4, 16, 32], &[1, 4, 16, 16, 32]] {
        fixture.refused(acl(tags), Code::Invalid);
    }
    assert_eq!(fixture.ok(acl(&[1, 2, 4, 16, 32])).attr.unwrap().mode, 0o555);
    fixture.refused(Op::RemoveXattr(RemoveXattr { inode: ROOT, name: AclKind::Access.xattr().into() }), Code::Invalid);
}

#[test]
fn a_copy_counts_in_the_quota_and_keeps_its_chunk_when_the_source_goes() {
    let mut fixture = Fixture::with_quota(16 << 10);
    let [source, target] = [(); 2].map(|()| fixture.ok(unnamed()).attr.unwrap().inode);
    write(&mut fixture, source, 0, 8192);
    fixture.refused(copy((source, 0), (target, 1), u64::MAX), Code::Quota);
    fixture.refused(copy((source, 0), (source, 9), 10), Code::Invalid);
    assert_eq!(fixture.ok(copy((source, 0), (target, 0), u64::MAX)).covered_bytes, 8192);
    assert_eq!(fixture.table.whole_fill().live_bytes, 8192, "the disks need it once");
    for (inode, freed) in [(source, 0), (target, 1)] {
        fixture.lead(Op::ReapOrphans(ReapOrphans { inodes: vec![inode], max_extents: 9 }));
        assert_eq!(fixture.table.freed_chunks(Default::default(), 9).len(), freed);
    }
}

#[test]
fn a_copy_of_many_extents_says_how_far_it_came() {
    let mut fixture = Fixture::new();
    let file = fixture.create(ROOT, b"file", Kind::File);
    write(&mut fixture, file, 1, 1);
    for size_bytes in (1..=12).map(|power| 1 << power) {
        assert_eq!(fixture.ok(copy((file, 0), (file, size_bytes), size_bytes)).covered_bytes, size_bytes.min(2049));
    }
}

#[test]
fn random_copies_lead_where_their_sources_do_also_among_dead_intervals() {
    for seed in 0..30 {
        let (mut fixture, mut random) = (Fixture::new(), Random::new(seed));
        fixture.table.pieces_max = PiecesMax(4);
        let files = [b"a", b"b"].map(|name| fixture.create(ROOT, name, Kind::File));
        for _ in 0..60 {
            let ([source, target], [from, to, count]) =
                ([(); 2].map(|()| files[random.index(2)]), [(); 3].map(|()| random.index(50)));
            if fixture.table.extents.may_cut(source.into(), fixture.table.pieces_max.0).is_ok() {
                write(&mut fixture, source, random.below(90) * 1000, 3000);
            }
            let (before, mut wanted) = (places(&fixture, source), places(&fixture, target));
            let answer =
                fixture.run(copy((source, from as u64 * 1000), (target, to as u64 * 1000), count as u64 * 1000));
            let count = usize::try_from(answer.covered_bytes / 1000).unwrap();
            wanted[to..][..count].copy_from_slice(&before[from..][..count]);
            fixture.lead(Op::FreeDead(FreeDead { inodes: files.to_vec(), max_extents: 2 }));
            assert_eq!(places(&fixture, target), wanted, "seed {seed}");
        }
    }
}
