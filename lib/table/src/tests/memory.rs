//! The estimate of a table's memory, and what is proposed at the limit.

use super::persistence::{full_table, image};
use super::{Fixture, ROOT, chunk, configure, create, file_commit};
use crate::{Pressure, Table};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Kind, ReserveQuota};

#[test]
fn a_small_file_counts_for_less_than_200_bytes() {
    let mut fixture = Fixture::new();
    fixture.time_ns = 1_800_000_000_000_000_000;
    *fixture.table.namespace.raw().next_inode = 100_000_000;
    let (directory, id) = (fixture.create(ROOT, b"directory", Kind::Directory), fixture.reserve_chunk());
    let [first, second] = [b"a-name-of-20-bytes-1", b"a-name-of-20-bytes-2"].map(|name| {
        let file = fixture.create(directory, name, Kind::File);
        assert_eq!(fixture.commit_one(chunk(id, 4096), file_commit(file, 0, 4096, id)), Code::Ok);
        fixture.table.memory_bytes()
    });
    assert!((100..200).contains(&(second - first)), "{}", second - first);
}

#[test]
fn a_restored_table_counts_for_the_same_memory() {
    let table = full_table().table;
    assert_eq!(Table::restore(&mut image(&table).as_slice()).unwrap().memory_bytes(), table.memory_bytes());
}

#[test]
fn names_are_refused_before_data_and_deleting_never_is() {
    let admitted = |op: &Op| [Pressure::Normal, Pressure::Full, Pressure::Overrun].map(|pressure| pressure.admits(op));
    for op in [
        create(ROOT, b"a", Kind::File),
        Op::Link(Default::default()),
        Op::SetXattr(Default::default()),
        Op::ReserveInodes(Default::default()),
    ] {
        assert_eq!(admitted(&op), [true, false, false], "{op:?}");
    }
    for op in [Op::ReserveChunks(Default::default()), Op::ReserveQuota(ReserveQuota { bytes: 1, ..Default::default() })]
    {
        assert_eq!(admitted(&op), [true, true, false], "{op:?}");
    }
    for op in [
        Op::OpenSession(Default::default()),
        Op::Unlink(Default::default()),
        Op::ReapOrphans(Default::default()),
        Op::Commit(Default::default()),
        Op::Batch(Default::default()),
        Op::Refuse(Default::default()),
        Op::Import(Default::default()),
        configure(0),
    ] {
        assert_eq!(admitted(&op), [true; 3], "{op:?}");
    }
}
