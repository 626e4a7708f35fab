//! Layouts, compression and encryption of written data.

use crate::core::budget::Budget;
use crate::core::tests::bench::{BOTH, Bench, commit_of, grants, name, settings};
use crate::core::{Call, Input, Settings};
use crate::{Error, FileHandle};
use holdfast_proto::classes::Preference;
use holdfast_proto::data::Status;
use holdfast_proto::meta::{BlockGroup, Code, GroupSlot, GroupState, ReadResponse};
use holdfast_proto::storage::{Class, Compression, Layout, Storage};

/// The disks of the second layout, which is 1+2.
const COLD_DISKS: [u64; 3] = [21, 22, 23];

/// The second class has the second layout, which has no group yet.
fn with_classes() -> Bench {
    let (mut bench, mut storage) = (Bench::mounted(), Storage::plain(2, 1));
    storage.layouts.push(Layout { data_shards: 1, parity_shards: 2, ..Layout::default() });
    storage.classes.push(Class { name: "cold".into(), layout: 1, ..Class::default() });
    bench.storage = Some(Box::new(storage));
    bench.step(Input::DoubtGroups);
    bench
}

fn add_cold_group(bench: &mut Bench) {
    let slots = COLD_DISKS.map(|disk| GroupSlot { disk, node: disk - 10, ..GroupSlot::default() }).into();
    bench.groups.push(BlockGroup { group: 2, layout: 1, slots, ..BlockGroup::default() });
    bench.step(Input::DoubtGroups);
}

fn change_code(bench: &mut Bench) {
    bench.storage.as_mut().unwrap().classes[0].layout = 1;
    bench.step(Input::DoubtGroups);
}

fn open(bench: &mut Bench, inode: u64, class: u32, compression: Compression) -> FileHandle {
    bench.attributes(inode).flags = Preference { class, compression }.flags().bits();
    bench.open(inode, BOTH)
}

fn pack_all(bench: &mut Bench) {
    for pack in std::mem::take(&mut bench.packs) {
        let packed = holdfast_chunk::pack(&pack.pieces, pack.compression, None);
        bench.step(Input::Packed { write: pack.write, packed });
    }
}

/// Syncs everything, and returns the group and the parity of each chunk.
fn flushed(bench: &mut Bench) -> Vec<(u64, u32)> {
    let sync = bench.begin(Call::Sync);
    let shapes = bench.puts.iter().map(|put| (put.record.group, put.record.parity_shards)).collect();
    bench.settle();
    assert_eq!(bench.done(sync), Some(Ok(())));
    shapes
}

#[test]
fn files_of_different_targets_share_no_chunk_and_those_of_one_layout_share_a_commit() {
    let mut bench = with_classes();
    add_cold_group(&mut bench);
    let targets = [(0, Compression::Inherit), (1, Compression::None), (0, Compression::Lz4)];
    for (inode, (class, compression)) in (5..).zip(targets.repeat(2)) {
        let handle = open(&mut bench, inode, class, compression);
        bench.written(handle, 0, 3000);
    }
    bench.begin(Call::Sync);
    assert_eq!((bench.puts.len(), bench.packs.len()), (2, 1));
    pack_all(&mut bench);
    bench.store_all();
    let mut sends = Vec::from_iter(bench.sends.extract_if(.., |send| name(&send.request) == "Commit"));
    assert_eq!(sends.len(), 2);
    sends.sort_by_key(|send| commit_of(send).files[0].inode);
    let files = sends.iter().map(commit_of).flat_map(|commit| commit.files.iter().map(move |file| (commit, file)));
    let places = files.map(|(commit, file)| {
        let chunk = commit.chunks.iter().find(|chunk| chunk.chunk == file.extents[0].chunk).unwrap();
        (chunk.group, chunk.encoding.is_some(), file.extents[0].chunk_offset)
    });
    let wanted = [(1, false, 0), (1, true, 0), (1, false, 4096), (1, true, 3000), (2, false, 0), (2, false, 4096)];
    assert_eq!(Vec::from_iter(places), wanted);
}

#[test]
fn a_chunk_is_packed_once_for_all_attempts_and_dropped_with_its_session() {
    let mut bench = with_classes();
    let handle = open(&mut bench, 5, 0, Compression::Zstd);
    bench.written(handle, 0, 3000);
    bench.fsync(handle);
    pack_all(&mut bench);
    let first = bench.take_put();
    bench.store_but_first(&first, Status::DiskFailed);
    let second = bench.take_put();
    assert_eq!((second.pieces, second.record.encoding, bench.packs.len()), (first.pieces, first.record.encoding, 0));
    bench.written(handle, 0, 3000);
    bench.fsync(handle);
    bench.expire();
    assert_eq!(bench.packs.len(), 1);
    pack_all(&mut bench);
    assert!(bench.puts.is_empty());
    bench.assert_empty();
}

#[test]
fn a_write_waits_for_the_groups_of_its_own_layout() {
    let mut bench = with_classes();
    let handle = bench.open(5, BOTH);
    change_code(&mut bench);
    bench.written(handle, 0, 10);
    let sync = bench.fsync(handle);
    bench.settle();
    assert_eq!(bench.done(sync), None);
    add_cold_group(&mut bench);
    bench.later(std::time::Duration::from_secs(1));
    assert_eq!(flushed(&mut bench), [(2, 2)]);
    assert_eq!(bench.done(sync), Some(Ok(())));
}

#[test]
fn a_write_to_a_class_that_the_mount_does_not_know_yet_gets_its_layout() {
    let mut bench = with_classes();
    add_cold_group(&mut bench);
    bench.storage.as_mut().unwrap().classes.push(Class { name: "new".into(), layout: 1, ..Class::default() });
    // The table has no class 3, so that data belongs to "standard".
    for (inode, class, shape) in [(5, 2, (2, 2)), (6, 3, (1, 1))] {
        let handle = open(&mut bench, inode, class, Compression::Inherit);
        bench.written(handle, 0, 10);
        assert_eq!(flushed(&mut bench), [shape]);
    }
}

#[test]
fn accepted_data_leaves_a_layout_whose_groups_were_retired() {
    let mut bench = with_classes();
    let handle = bench.open(5, BOTH);
    bench.written(handle, 0, 10);
    bench.groups[0] = BlockGroup { group: 1, state: GroupState::GroupRetired.into(), ..BlockGroup::default() };
    add_cold_group(&mut bench);
    change_code(&mut bench);
    assert_eq!(flushed(&mut bench), [(2, 2)]);
}

#[test]
fn accepted_data_that_finds_its_former_layout_full_follows_its_own_class() {
    let mut bench = with_classes();
    let handle = bench.open(5, BOTH);
    bench.written(handle, 0, 10);
    let storage = bench.storage.as_mut().unwrap();
    storage.layouts.push(storage.layouts[1].clone());
    storage.classes[1].layout = 2;
    add_cold_group(&mut bench);
    bench.groups.push(BlockGroup { group: 3, layout: 2, ..bench.groups[1].clone() });
    change_code(&mut bench);
    let sync = bench.fsync(handle);
    while let Some(put) = bench.puts.pop_if(|put| put.record.group == 1) {
        (0..2).for_each(|shard| bench.put_says(&put, shard, Status::NoSpace));
    }
    assert_eq!(flushed(&mut bench), [(2, 2)]);
    assert_eq!(bench.done(sync), Some(Ok(())));
}

#[test]
fn a_full_class_refuses_its_own_writes_and_no_others() {
    let mut bench = with_classes();
    add_cold_group(&mut bench);
    bench.free_bytes = None;
    let (hot, cold) = (bench.open(5, BOTH), open(&mut bench, 6, 1, Compression::Inherit));
    for (handle, length, fits) in [(hot, 9000, true), (cold, 9000, false), (cold, 10, true)].repeat(3) {
        let write = bench.write(handle, 0, length);
        while let Some(reserve) = bench.reserves.pop() {
            let mut granted = grants(&reserve, 1 << 40);
            let cold = granted.iter_mut().filter(|(_, grant)| COLD_DISKS.contains(&grant.disk));
            cold.for_each(|(_, grant)| grant.granted_bytes = 5000);
            bench.step(Input::Granted(granted));
            bench.settle();
        }
        assert_eq!(bench.done(write), Some(if fits { Ok(()) } else { Err(Error::NoSpace) }));
    }
}

#[test]
fn an_unreachable_class_that_has_used_up_its_memory_stalls_no_other() {
    const MIB: usize = 1 << 20;
    let mut bench = with_classes();
    add_cold_group(&mut bench);
    bench.core.resize(Budget::of(32 * MIB));
    let (hot, cold) = (bench.open(5, BOTH), open(&mut bench, 6, 1, Compression::Inherit));
    (0..12).for_each(|at| bench.written(cold, at << 20, MIB));
    let waiting = bench.write(cold, 12 << 20, MIB);
    while let Some(put) = bench.puts.pop() {
        (0..3).for_each(|shard| bench.put_says(&put, shard, Status::DiskFailed));
    }
    for at in 0..20 {
        bench.written(hot, at << 20, MIB);
        let sync = bench.fsync(hot);
        bench.settle();
        assert_eq!([sync, waiting].map(|op| bench.done(op)), [Some(Ok(())), None]);
    }
    bench.later(std::time::Duration::from_secs(6));
    assert_eq!(bench.puts.len(), 1, "one chunk probes the disks");
    bench.settle();
    bench.later(std::time::Duration::from_secs(1));
    flushed(&mut bench);
    assert_eq!(bench.done(waiting), Some(Ok(())));
}

#[test]
fn classes_that_are_synced_in_turn_share_one_reservation() {
    let mut bench = with_classes();
    add_cold_group(&mut bench);
    let handles = [bench.open(5, BOTH), open(&mut bench, 6, 1, Compression::Inherit)];
    for free_bytes in [bench.free_bytes, None, None] {
        bench.free_bytes = free_bytes;
        for handle in handles {
            bench.written(handle, 0, 10);
            flushed(&mut bench);
        }
    }
}

#[test]
fn no_plaintext_is_sent_if_either_the_mount_or_the_table_knows_of_encryption() {
    let mut bench = Bench::with(Settings { encrypts: true, ..settings() });
    bench.core.cluster.learn_storage(Storage::plain(2, 1));
    bench.core.learn_features(&ReadResponse { takes_inline: true, ..ReadResponse::default() });
    let handle = bench.open(5, BOTH);
    bench.written(handle, 0, 10);
    bench.fsync(handle);
    assert_eq!((bench.packs.len(), bench.puts.len(), bench.core.writeback.inlining.is_on), (1, 0, false));

    let mut keyless = Bench::mounted();
    let handle = keyless.open(5, BOTH);
    for is_encrypted in [true, false] {
        keyless.core.cluster.learn_storage(Storage { is_encrypted, ..Storage::plain(2, 1) });
        let write = keyless.write(handle, 0, 10);
        assert!(matches!(keyless.done(write), Some(Err(Error::Refused { code: Code::NotPermitted, .. }))));
    }
}
