//! Export holds, and the check of an export before it is imported.

use super::repack::{repack, step, take, written};
use super::{Fixture, ROOT, Table, chunk, file_commit};
use crate::state::chunks::holds::{HOLDS_MAX, OPEN_NS_MAX};
use crate::{ImportLoss, Inventory};
use holdfast_common::{ChunkId, DiskId, Incarnation, InodeId, NodeId};
use holdfast_proto::data::ShardSummary;
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ChangeHold, Code, ExpireHolds, SetAttr, Unlink};

const DAY_MS: u64 = 86_400_000;
const DAY_NS: i64 = 86_400_000_000_000;
/// Shards of a chunk of 100 bytes.
const CHUNK_BYTES: u64 = 3 * 4096;

fn change(fixture: &mut Fixture, hold: u64, change: Change) -> Code {
    fixture.lead(Op::ChangeHold(ChangeHold { hold, change: Some(change) })).code()
}

/// Makes an export with a hold of one day.
fn export(fixture: &mut Fixture, hold: u64) -> Table {
    assert_eq!(change(fixture, hold, Change::OpenMs(DAY_MS)), Code::Ok);
    let copy = fixture.table.clone();
    assert_eq!(change(fixture, hold, Change::CloseBelow(copy.next_chunk().0)), Code::Ok);
    copy
}

/// Repacks a file of [`written`], and returns its new chunk.
fn move_file(fixture: &mut Fixture, inode: u64, from: u64) -> u64 {
    let new = take(fixture);
    assert_eq!(repack(fixture, chunk(new, 100), vec![step(inode, 10, 100, from)]), (Code::Ok, 100));
    new
}

/// Proposes to free these chunks, and returns those that are still live.
fn survivors(fixture: &mut Fixture, chunks: &[u64]) -> Vec<u64> {
    assert_eq!(fixture.lead(Op::ExpireHolds(ExpireHolds { chunks: chunks.to_vec() })).code(), Code::Ok);
    chunks.iter().copied().filter(|chunk| fixture.table.chunks.is_live(ChunkId(*chunk))).collect()
}

/// Listings of disks, each with the shards (chunk, number) that it has. The node of disk 1 is 101.
pub(super) fn inventory(disks: impl IntoIterator<Item = (u64, Vec<(u64, u32)>)>) -> Inventory {
    let summary = |(id, shard)| ShardSummary { chunk: id, nonce: chunk(id, 1).nonce, shard, ..Default::default() };
    let (mut inventory, mut all) = (Inventory::default(), Vec::new());
    for (disk, shards) in disks {
        all.extend(shards.into_iter().map(|shard| (DiskId(disk), summary(shard))));
        inventory.complete((NodeId(100 + disk), DiskId(disk)));
    }
    inventory.add(all);
    inventory
}

/// All six disks, with all shards of these chunks.
fn disks_with(chunks: &[u64]) -> Inventory {
    let shard_on = |disk| [1, 4, 6].iter().zip(0..).find(|(of, _)| **of == disk).map(|(_, shard)| shard);
    inventory((1..=6).map(|disk| (disk, chunks.iter().filter_map(|chunk| Some((*chunk, shard_on(disk)?))).collect())))
}

#[test]
fn a_repacked_chunk_of_an_export_stays_live_until_its_hold_expires() {
    let mut fixture = Fixture::new();
    let (inode, old, _) = written(&mut fixture, b"f");
    export(&mut fixture, 1);
    let new = move_file(&mut fixture, inode, old);
    assert_eq!(survivors(&mut fixture, &[old]), [old]);
    assert_eq!(fixture.table.chunks.placed_on(DiskId(1)).count(), 2, "it is healed as any other");
    let (list, whole) = (fixture.table.chunks.hold_list(80), fixture.table.whole_fill());
    assert_eq!((list.holds.len(), list.retained_bytes, list.unreclaimed_bytes), (1, CHUNK_BYTES, 0));
    assert_eq!((whole.stored_bytes, whole.live_bytes), (CHUNK_BYTES, 100), "repacking does not count it");
    assert!(fixture.table.chunks.fills(ChunkId(0)).map(|(chunk, _)| chunk.0).eq([new]));

    let mut snapshot = Vec::new();
    fixture.table.save(&mut snapshot).unwrap();
    fixture.table.assert_paged_reloads();
    let restored = Table::restore(&mut &snapshot[..]).unwrap();
    assert!(restored == fixture.table && restored.digest() == fixture.table.digest());

    fixture.time_ns += DAY_NS;
    assert_eq!(survivors(&mut fixture, &[old, new]), [new]);
    assert_eq!((fixture.table.chunks.holds_count(), fixture.table.retained_bytes()), (0, 0));
}

#[test]
fn a_hold_keeps_neither_deleted_data_nor_chunks_written_after_its_export() {
    let mut fixture = Fixture::new();
    let (deleted, of_deleted, _) = written(&mut fixture, b"deleted");
    export(&mut fixture, 1);
    let (later, of_later, _) = written(&mut fixture, b"later");
    move_file(&mut fixture, later, of_later);
    fixture.ok(Op::SetAttr(SetAttr { inode: deleted, size_bytes: Some(0), ..SetAttr::default() }));
    assert!([of_deleted, of_later].iter().all(|chunk| !fixture.table.chunks.is_live(ChunkId(*chunk))));
}

#[test]
fn a_chunk_is_retained_only_for_exports_that_were_made_before_it_was_repacked() {
    let mut fixture = Fixture::new();
    let (inode, first, _) = written(&mut fixture, b"f");
    export(&mut fixture, 1);
    let second = move_file(&mut fixture, inode, first);
    export(&mut fixture, 2);
    export(&mut fixture, 3);
    move_file(&mut fixture, inode, second);
    let left = [1, 3, 2].map(|hold| {
        assert_eq!(change(&mut fixture, hold, Change::Release(true)), Code::Ok);
        survivors(&mut fixture, &[first, second])
    });
    assert_eq!(left, [vec![second], vec![second], vec![]]);
}

/// Interleaving: a file is repacked between the opening of a hold and the export, and again before the hold is closed.
#[test]
fn an_open_hold_covers_all_chunks_and_a_late_request_does_not_reopen_it() {
    let mut fixture = Fixture::new();
    let (inode, first, _) = written(&mut fixture, b"f");
    assert_eq!(change(&mut fixture, 1, Change::OpenMs(DAY_MS)), Code::Ok);
    let exported = move_file(&mut fixture, inode, first);
    let below = fixture.table.next_chunk();
    let later = move_file(&mut fixture, inode, exported);
    move_file(&mut fixture, inode, later);
    assert_eq!(change(&mut fixture, 1, Change::CloseBelow(below.0)), Code::Ok);
    assert_eq!(change(&mut fixture, 1, Change::OpenMs(DAY_MS)), Code::Ok);
    assert_eq!(
        (fixture.table.chunks.held_below(), survivors(&mut fixture, &[exported, later])),
        (below, vec![exported])
    );
}

#[test]
fn a_hold_that_is_never_closed_ends_after_two_hours() {
    let mut fixture = Fixture::new();
    assert_eq!(change(&mut fixture, 1, Change::OpenMs(u64::MAX)), Code::Ok);
    fixture.time_ns += OPEN_NS_MAX;
    survivors(&mut fixture, &[]);
    assert_eq!(change(&mut fixture, 1, Change::CloseBelow(5)), Code::NotFound);
}

#[test]
fn holds_are_refused_below_their_level_and_beyond_their_limit() {
    let open = |hold| Op::ChangeHold(ChangeHold { hold, change: Some(Change::OpenMs(DAY_MS)) });
    let mut old = Fixture::at_level(12, 0);
    assert_eq!(old.table.check_level(&open(1)), Err(Code::NotSupported));
    assert_eq!(old.lead(open(1)).code(), Code::NotSupported);
    let mut table = Fixture::new().table;
    let mut opens = |hold: &u64| table.apply(&super::command(open(*hold), 5, 0, 0)).unwrap().code() == Code::Ok;
    assert_eq!((1..).take_while(&mut opens).count(), HOLDS_MAX);
}

#[test]
fn an_imported_export_keeps_its_hold_and_those_retained_chunks_that_still_exist() {
    let mut fixture = Fixture::new();
    let [(a, kept, _), (b, gone, _)] = [&b"a"[..], &b"b"[..]].map(|name| written(&mut fixture, name));
    export(&mut fixture, 1);
    let new = [move_file(&mut fixture, a, kept), move_file(&mut fixture, b, gone)];
    let mut copy = export(&mut fixture, 2);
    let below = copy.next_chunk();
    copy.reincarnate(Incarnation(2), &[], &disks_with(&[kept, new[0], new[1]])).unwrap();
    copy.check().unwrap();
    assert_eq!([kept, gone].map(|chunk| copy.chunks.is_live(ChunkId(chunk))), [true, false]);
    assert_eq!(
        (copy.chunks.held_below(), copy.chunks.expired_holds(copy.volume(), (DAY_NS / 2).into()).count()),
        (below, 0)
    );
}

#[test]
fn the_check_tells_unchanged_readable_files_from_those_that_were_changed_or_are_lost_anyway() {
    let mut fixture = Fixture::new();
    let names: [&'static [u8]; 5] = [b"intact", b"repacked", b"removed", b"overwritten", b"unreadable"];
    let [intact, repacked, removed, overwritten, unreadable] = names.map(|name| written(&mut fixture, name));
    let copy = fixture.table.clone();
    let new = move_file(&mut fixture, repacked.0, repacked.1);
    fixture.ok(Op::SetAttr(SetAttr { inode: repacked.0, mode: Some(0o600), ..SetAttr::default() }));
    fixture.ok(Op::Unlink(Unlink { parent: ROOT, name: names[2].into(), directory: false, remover: None }));
    let other = fixture.reserve_chunk();
    assert_eq!(fixture.commit_one(chunk(other, 100), file_commit(overwritten.0, 10, 100, other)), Code::Ok);

    // The repacked file's old chunk is freed, and not deleted yet.
    let disks = disks_with(&[intact.1, repacked.1, new, other]);
    let files = [repacked.0, removed.0, overwritten.0, unreadable.0].map(InodeId).to_vec();
    let expected = ImportLoss { files: files.clone(), destroyed: vec![InodeId(repacked.0)] };
    assert_eq!(copy.import_loss(&disks, Some(&fixture.table)), expected);
    assert_eq!(copy.import_loss(&disks, None), ImportLoss { files: files[1..].to_vec(), destroyed: vec![] });
    assert_eq!(copy.paths(&files[..2]), ["/repacked", "/removed"]);
}
