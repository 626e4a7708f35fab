//! Paged checkpoints, with the pages in memory.

use super::persistence::{full_table, image};
use super::{ROOT, chunk, file_commit};
use crate::{Generator, PageIndex, RestoreError, Table, memory_source};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, FreeDead, Kind, Unlink};
use holdfast_proto::volume::Policy;

/// The latest of a series of checkpoints.
#[derive(Default)]
struct Series {
    stream: Vec<u8>,
    pages: Vec<Vec<u8>>,
    index: PageIndex,
}

impl Series {
    /// Returns the number of pages that it wrote.
    fn save(&mut self, table: &Table) -> usize {
        let before = self.pages.len();
        self.stream.clear();
        self.index = table.save_paged(&mut self.stream, &mut self.pages, &self.index).unwrap();
        assert!(self.load().unwrap().0 == *table, "a table differs from its paged checkpoint");
        self.pages.len() - before
    }

    fn load(&self) -> Result<(Table, PageIndex), RestoreError> {
        Table::restore_paged(&mut &self.stream[..], &memory_source(&self.pages))
    }
}

impl Table {
    pub(super) fn assert_paged_reloads(&self) {
        Series::default().save(self);
    }
}

#[test]
fn a_checkpoint_writes_the_path_to_a_change_also_after_loading() {
    let (mut generator, mut series) = (Generator::new(3000), Series::default());
    generator.table.check().unwrap();
    assert!(Table::restore(&mut image(&generator.table).as_slice()).unwrap() == generator.table);
    assert!(series.save(&generator.table) > 200);
    for file in [7, 2000] {
        assert_eq!(series.save(&generator.table), 0);
        generator.apply(generator.file(file).touch());
        assert_eq!(series.save(&generator.table), 3);
        (generator.table, series.index) = series.load().unwrap();
    }
}

#[test]
fn a_table_may_be_replaced_by_any_other_between_checkpoints() {
    let (mut generator, mut series) = (Generator::new(3000), Series::default());
    let earlier = generator.table.clone();
    generator.remove(10..2990);
    for table in [&generator.table, &earlier, &generator.table, &Generator::new(5).table, &earlier, &Table::new()] {
        series.save(table);
    }
    assert!(series.pages.concat().is_empty(), "every page is released");
}

#[test]
fn any_damaged_byte_is_detected() {
    let mut series = Series::default();
    series.save(&Generator::new(50).table);
    assert!(matches!(Table::restore(&mut &series.stream[..]), Err(RestoreError::Version)));
    for page in 0..series.pages.len() {
        for at in 0..series.pages[page].len() {
            series.pages[page][at] ^= 1;
            assert!(series.load().is_err(), "page {page}, byte {at}");
            series.pages[page][at] ^= 1;
        }
    }
    for at in 0..series.stream.len() {
        series.stream[at] ^= 1;
        assert!(series.load().is_err(), "byte {at}");
        series.stream[at] ^= 1;
    }
}

/// An export, and the stream and the pages of the same table, each behind its length.
fn new_golden() -> Vec<u8> {
    let (mut fixture, mut series) = (full_table(), Series::default());
    // A snapshot waits for dead intervals.
    while let Some(inode) = fixture.table.extents().inodes_with_dead(1).first() {
        fixture.lead(Op::FreeDead(FreeDead { inodes: vec![inode.0], max_extents: u32::MAX }));
    }
    fixture.set_policy(Policy { trash_s: 3600, ..Policy::default() });
    let inode = fixture.create(ROOT, b"deleted", Kind::File);
    for at in (0..70).chain([0]) {
        let id = fixture.reserve_chunk();
        assert_eq!(fixture.commit_one(chunk(id, 100), file_commit(inode, at * 200, 100, id)), Code::Ok);
        if at == 69 {
            fixture.take_snapshot(ROOT);
        }
    }
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: "deleted".into(), directory: false, remover: None }));
    series.save(&fixture.table);
    let parts = [image(&fixture.table), series.stream].into_iter().chain(series.pages);
    parts.flat_map(|part| [&u32::try_from(part.len()).unwrap().to_le_bytes()[..], &part[..]].concat()).collect()
}

/// It fails when the encoding of a record or the definition of a derived tree changes. That needs a new version of the format,
/// which still reads this file. `HOLDFAST_NEW_GOLDEN` names a file to write for it.
#[test]
fn the_golden_checkpoint_equals_its_export() {
    let new = new_golden();
    if let Some(path) = std::env::var_os("HOLDFAST_NEW_GOLDEN") {
        std::fs::write(path, new).unwrap();
    }
    let golden = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/golden/paged-3")).unwrap();
    let (mut rest, mut pages) = (&golden[..], Vec::new());
    while let Some((length, behind)) = rest.split_first_chunk() {
        let (part, behind) = behind.split_at(u32::from_le_bytes(*length) as usize);
        pages.push(part.to_vec());
        rest = behind;
    }
    let (export, stream) = (pages.remove(0), pages.remove(0));
    let (table, _) = Series { stream, pages, index: PageIndex::default() }.load().unwrap();
    table.check().unwrap();
    assert!(table == Table::restore(&mut &export[..]).unwrap());
}
