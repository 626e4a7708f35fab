//! The check finds each kind of damage without a second copy of the trees.

use super::{Fixture, ROOT, Table, chunk, file_commit};
use crate::{CheckProgress, Outline};
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::{Code, Kind};

const FILE: InodeId = InodeId(ROOT + 1);

/// Two files with a chunk each, and a directory.
fn table() -> Table {
    let mut fixture = Fixture::new();
    for name in [b"a", b"b"] {
        let (inode, id) = (fixture.create(ROOT, name, Kind::File), fixture.reserve_chunk());
        assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, 0, 100, id)), Code::Ok);
    }
    fixture.create(ROOT, b"d", Kind::Directory);
    fixture.table
}

fn complaint(damage: impl FnOnce(&mut Table)) -> String {
    let mut table = table();
    table.check().unwrap();
    damage(&mut table);
    table.check().unwrap_err().to_string()
}

#[test]
fn wrong_counts_are_found_even_if_their_total_is_right() {
    let moved_bytes = complaint(|table| {
        let ids: Vec<ChunkId> = table.chunks.all().iter().map(|(id, _)| id).collect();
        table.chunks.raw().chunks.get_mut(&ids[0]).unwrap().live_bytes -= 1;
        table.chunks.raw().chunks.get_mut(&ids[1]).unwrap().live_bytes += 1;
    });
    assert!(moved_bytes.ends_with("says 99, has 100"), "{moved_bytes}");
    let moved_pages = complaint(|table| {
        table.namespace.raw().inodes.get_mut(&FILE).unwrap().mapped_pages -= 1;
        table.namespace.raw().inodes.get_mut(&InodeId(FILE.0 + 1)).unwrap().mapped_pages += 1;
    });
    assert!(moved_pages.starts_with("mapped pages of"), "{moved_pages}");
    for (inode, wanted) in [(FILE, "nlink 2, has 1"), (InodeId::ROOT, "nlink 4, has 3")] {
        assert!(complaint(|table| table.namespace.raw().inodes.get_mut(&inode).unwrap().nlink += 1).ends_with(wanted));
    }
    assert!(complaint(|table| table.namespace.add_stray_link(FILE, (InodeId::ROOT, 99))).contains("index of parents"));
    assert!(complaint(|table| table.namespace.ancestry_mut().count_pin(FILE, 1)).contains("index of parents"));
}

#[test]
fn a_check_resumes_at_a_step_and_a_cancelled_one_passes_none() {
    let table = table();
    let [whole, resumed, cancelled] = [0, 4, 4].map(CheckProgress::from_step);
    cancelled.cancel();
    assert_eq!([&whole, &resumed, &cancelled].map(|it| table.check_with(it).is_ok()), [true, true, false]);
    assert!((1..whole.records_count()).contains(&resumed.records_count()));
    assert_eq!((resumed.steps().0, cancelled.steps().0), (whole.steps().1, 4));
}

#[test]
fn an_outline_is_given_only_for_an_intact_snapshot() {
    let (table, mut bytes) = (table(), Vec::new());
    table.save(&mut bytes).unwrap();
    assert_eq!(Outline::read(&mut &bytes[..]).unwrap(), Outline { next_chunk: table.next_chunk(), inodes_count: 4 });
    assert!(Outline::read(&mut &bytes[..bytes.len() - 1]).is_err());
    bytes[100] ^= 1;
    assert!(Outline::read(&mut &bytes[..]).is_err());
}
