//! Storage settings, block groups of several layouts, and encoded chunks.

use super::*;
use crate::Health;
use holdfast_chunk::{VolumeKey, pack};
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::{GroupState, Inline, SetGroupState};
use holdfast_proto::storage::{Class, Compression, Layout, Secret, SetStorage, Storage, Usage};

const PLAIN_BYTES: u64 = 200_000;

/// Layout 1 is 2+4 over two zones, and has the class "cold".
pub(super) fn settings(version: u64) -> Storage {
    let mut storage = Storage { version, ..Storage::plain(4, 2) };
    storage.layouts.push(Layout { data_shards: 2, parity_shards: 4, zones_count: 2, ..Layout::default() });
    storage.classes.push(Class { name: "cold".into(), layout: 1, ..Class::default() });
    storage
}

pub(super) fn configure_with(storage: Storage) -> Op {
    let Op::Configure(plain) = configure(0) else { unreachable!() };
    Op::Configure(Configure { storage: Some(storage), ..plain })
}

pub(super) fn fixture(storage: Storage) -> Fixture {
    let mut fixture = Fixture { table: Table::new(), session: 0, sequence: 0, time_ns: 1_000 };
    fixture.lead(configure_with(storage));
    fixture.lead(Op::AddGroups(AddGroups { groups: vec![group(1), BlockGroup { layout: 1, ..group(2) }] }));
    fixture.session = fixture.open_session(b"client");
    fixture
}

fn compressed(is_encrypted: bool) -> ChunkRecord {
    let seal = is_encrypted.then(|| VolumeKey::new(Secret { key: vec![1; 32].into() }).unwrap().seal([2; 16]));
    let packed = pack(&[vec![7; 200_000].into()], Compression::Lz4, seal.as_ref());
    ChunkRecord { encoding: packed.encoding, ..chunk(0, packed.length_bytes) }
}

fn write(fixture: &mut Fixture, record: ChunkRecord, length_bytes: u64) -> Code {
    let file =
        fixture.table.lookup(ROOT.into(), b"f").map_or_else(|_| fixture.create(ROOT, b"f", Kind::File), |it| it.inode);
    let chunk = fixture.reserve_chunk();
    fixture.commit_one(ChunkRecord { chunk, ..record }, file_commit(file, 0, length_bytes, chunk))
}

pub(super) fn assert_survives_a_checkpoint(table: &Table) {
    let mut bytes = Vec::new();
    table.save(&mut bytes).unwrap();
    table.assert_paged_reloads();
    let restored = Table::restore(&mut &bytes[..]).unwrap();
    assert!(restored == *table && restored.digest() == table.digest());
}

#[test]
fn settings_only_advance_and_keep_their_layouts_and_encryption() {
    let mut fixture = Fixture::new();
    let groups_version = fixture.table.groups_version();
    for op in [configure_with(settings(2)), configure_with(settings(1)), configure(0)] {
        assert_eq!(fixture.lead(op).code(), Code::Ok);
    }
    for wrong in [Storage { is_encrypted: true, ..settings(3) }, Storage { version: 3, ..Storage::plain(4, 2) }] {
        assert_eq!(fixture.lead(configure_with(wrong)).code(), Code::Invalid);
    }
    assert_eq!((fixture.table.storage(), fixture.table.groups_version()), (&settings(2), groups_version + 1));
}

#[test]
fn new_inodes_inherit_the_settings_of_their_directory_and_no_time_changes() {
    let set = |class, compression| Op::SetStorage(SetStorage { inodes: vec![ROOT, 999], class, compression });
    Fixture::new().refused(set(Some(0), None), Code::NotSupported);
    let mut fixture = fixture(settings(1));
    let before = fixture.attr(ROOT);
    fixture.refused(set(Some(2), None), Code::Invalid);
    fixture.ok(set(Some(1), None));
    fixture.ok(set(None, Some(Compression::Zstd.into())));
    assert_eq!(Attr { flags: 0, ..fixture.attr(ROOT) }, before);
    let directory = fixture.create(ROOT, b"d", Kind::Directory);
    let file = fixture.create(directory, b"f", Kind::File);
    assert_eq!(Preference::of(fixture.attr(file).flags), Preference { class: 1, compression: Compression::Zstd });
}

#[test]
fn extents_refer_to_the_plain_data_of_an_encoded_chunk() {
    assert_eq!(write(&mut Fixture::new(), compressed(false), 1), Code::Invalid, "older clients could read it");
    let (mut fixture, record) = (fixture(settings(1)), compressed(false));
    let longer = ChunkRecord { length_bytes: record.length_bytes + 1, ..record.clone() };
    assert_eq!(write(&mut fixture, longer, 1), Code::Invalid);
    assert_eq!(write(&mut fixture, compressed(true), 1), Code::Invalid);
    assert_eq!(write(&mut fixture, record.clone(), PLAIN_BYTES + 1), Code::Invalid);
    assert_eq!(write(&mut fixture, record.clone(), PLAIN_BYTES), Code::Ok);
    let encoded_bytes = record.length_bytes.into();
    let usage = Usage { layout: 0, chunks_count: 1, plain_bytes: PLAIN_BYTES, encoded_bytes, stored_bytes: 3 * 4096 };
    assert_eq!(fixture.table.chunks.usage(), [usage]);
    assert_survives_a_checkpoint(&fixture.table);
}

#[test]
fn an_encrypted_volume_takes_no_plaintext() {
    let mut fixture = fixture(Storage { is_encrypted: true, ..settings(1) });
    let codes = [chunk(0, 10), compressed(false), compressed(true)].map(|record| write(&mut fixture, record, 1));
    assert_eq!(codes, [Code::Invalid, Code::Invalid, Code::Ok]);
    let file = fixture.create(ROOT, b"g", Kind::File);
    let files = vec![FileCommit { inline: Some(Inline::of("x".into())), ..file_commit(file, 0, 1, 0) }];
    assert_eq!(
        fixture.ok(Op::Commit(Commit { chunks: Vec::new(), files, closed: Vec::new() })).commits[0].code(),
        Code::Invalid
    );
    let sealed = Inline { is_sealed: true, ..Inline::of(vec![1; 1 + Inline::SEAL_BYTES].into()) };
    let files = vec![FileCommit { inline: Some(sealed), ..file_commit(file, 0, 1, 0) }];
    let op = Op::Commit(Commit { chunks: Vec::new(), files, closed: Vec::new() });
    assert_eq!(fixture.table.check_level(&op), Err(Code::NotSupported));
    fixture.lead(Op::RaiseFeatureLevel(RaiseFeatureLevel { level: crate::level::FIRST_SYNC_LEVEL }));
    assert_eq!(fixture.ok(op).commits[0].code(), Code::Ok);
    assert_survives_a_checkpoint(&fixture.table);
}

#[test]
fn only_a_layout_over_zones_takes_reduced_parity() {
    let mut fixture = fixture(settings(1));
    let reduced = |group| ChunkRecord { group, parity_shards: 1, slots: vec![0, 2].into(), ..chunk(0, 10) };
    assert_eq!([1, 2].map(|group| write(&mut fixture, reduced(group), 1)), [Code::Invalid, Code::Ok]);
}

#[test]
fn an_empty_group_of_a_former_layout_is_retired_unless_a_commit_comes_first() {
    let switch = |state: GroupState| Op::SetGroupState(SetGroupState { group: 1, state: state.into() });
    let [mut empty, mut used] = [(); 2].map(|()| {
        let (mut fixture, mut moved) = (fixture(settings(1)), settings(2));
        assert_eq!(fixture.table.chunks.groups().groups_to_switch(), []);
        moved.classes[0].layout = 1;
        fixture.lead(configure_with(moved));
        assert_eq!(fixture.table.chunks.groups().groups_to_switch(), [(1.into(), GroupState::GroupRetired)]);
        fixture
    });
    assert_eq!(write(&mut used, chunk(0, 10), 1), Code::Ok);
    assert_eq!(used.lead(switch(GroupState::GroupRetired)).code(), Code::Changed);
    assert_eq!(empty.lead(switch(GroupState::GroupRetired)).code(), Code::Ok);
    assert_eq!(empty.lead(switch(GroupState::GroupOpen)).code(), Code::Changed);
    assert_eq!(write(&mut empty, chunk(0, 10), 1), Code::RewriteChunk);
    assert_eq!(
        (used.table.chunks.groups().retired_below(), empty.table.chunks.groups().retired_below()),
        (vec![1, 2], vec![3, 2])
    );
    assert_eq!(empty.table.chunks.groups().slots_of(1.into()), [(2.into(), 0)]);
    assert_eq!(empty.table.chunks.groups().departed_disks().count(), 0, "all disks are still members");
    assert_survives_a_checkpoint(&empty.table);
}

#[test]
fn a_map_of_the_longest_chunk_records_fits_a_frame() {
    let mut storage = Storage { is_encrypted: true, ..settings(1) };
    storage.layouts.push(Layout { data_shards: 1, parity_shards: 63, ..Layout::default() });
    let mut fixture = fixture(storage);
    let slots = (1..=64).map(|disk| GroupSlot { disk, node: 100 + disk, ..GroupSlot::default() }).collect();
    fixture.lead(Op::AddGroups(AddGroups { groups: vec![BlockGroup { layout: 2, slots, ..group(3) }] }));
    let seal = VolumeKey::new(Secret { key: vec![1; 32].into() }).unwrap().seal([2; 16]);
    let packed = pack(&[vec![7; 4 << 20].into()], Compression::Lz4, Some(&seal));
    let (slots, encoding) = ((0..64).collect(), packed.encoding);
    let record = ChunkRecord { group: 3, parity_shards: 63, slots, encoding, ..chunk(0, packed.length_bytes) };
    let inode = fixture.create(ROOT, b"f", Kind::File);
    let chunks: Vec<_> = (0..4096).map(|_| ChunkRecord { chunk: fixture.reserve_chunk(), ..record.clone() }).collect();
    let extents = (0..).zip(&chunks).flat_map(|(at, it)| file_commit(inode, at, 1, it.chunk).extents).collect();
    let files = vec![FileCommit { extents, ..file_commit(inode, 0, 4096, 0) }];
    assert_eq!(fixture.ok(Op::Commit(Commit { chunks, files, closed: Vec::new() })).commits[0].code(), Code::Ok);
    let (_, map) = fixture.table.read_map(inode.into(), holdfast_common::FileOffset(0), 4096, 0).unwrap();
    assert!(holdfast_proto::Wire::encoded_len(&map) < holdfast_transport::HEADER_BYTES_MAX as usize);
    assert_eq!(map.covered_bytes, map.extents.len() as u64);
}

#[test]
fn the_group_with_the_fewest_spare_shards_heals_first() {
    // Group 1 loses one of its two parity shards, and group 2 two of its four.
    let wounds = fixture(settings(1))
        .table
        .chunks
        .groups()
        .wounds(|(group, slot), _| if u64::from(slot) < group.0 { Health::Lost } else { Health::Serving });
    assert_eq!(Vec::from_iter(wounds.iter().map(|wound| wound.slot.0.0)), [1, 2, 2]);
}

#[test]
fn no_group_is_retired_before_an_earlier_one_of_its_layout() {
    let (mut fixture, mut moved) = (fixture(settings(1)), settings(2));
    fixture.lead(Op::AddGroups(AddGroups { groups: vec![group(3)] }));
    assert_eq!(write(&mut fixture, chunk(0, 10), 1), Code::Ok);
    moved.classes[0].layout = 1;
    fixture.lead(configure_with(moved));
    assert_eq!(fixture.table.chunks.groups().groups_to_switch(), []);
    let retire = SetGroupState { group: 3, state: GroupState::GroupRetired.into() };
    assert_eq!(fixture.lead(Op::SetGroupState(retire)).code(), Code::Changed);
}
