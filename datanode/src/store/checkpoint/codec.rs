//! The bytes of a checkpoint and of its shard log; see `docs/internals/formats/shard-store.md`. Decoders return `None` for anything
//! that no store writes.

use holdfast_common::{ChunkId, DiskId, Epoch, GroupId, Nonce};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BufMut as _;
use holdfast_erasure::geometry::is_extended;

use super::stream::{Prefix, Sink, Source};
use super::{Head, ShardLog};
use crate::store::fields::{Fields as _, put_volume};
use crate::store::index::{Entry, Index, LEAF_ENTRIES_MAX, Location, Phase, SegmentState, ShardsByVolume};
use crate::store::record::SEQUENCE_MAX;
use crate::store::segment::{DATA_START, SEGMENT_NUMBER_MAX, SegmentKind};
use crate::store::types::{Grave, ShardKey, Stripe, Target};
use crate::store::units::{saturating_u32, to_usize};

const CHECKPOINT_MAGIC: [u8; 4] = *b"HFck";
/// Version of a single file. An unknown version is dropped like a damaged file: the scan gives the same index.
const VERSION_SINGLE: u16 = 2;
/// Version whose shards are in a log.
const VERSION_WITH_LOG: u16 = 3;
/// Flag: some shard exceeds the limits of older builds. They drop such a checkpoint, and their scan then refuses the disk.
const HAS_EXTENDED: u16 = 1;

pub(super) fn encode(sink: &mut Sink<'_>, index: &Index, head: &Head, log: Option<&ShardLog>) {
    let out = sink.item();
    out.extend_from_slice(&CHECKPOINT_MAGIC);
    out.put_u16_le(if log.is_some() { VERSION_WITH_LOG } else { VERSION_SINGLE });
    out.put_u16_le(if log.is_none() && has_extended(index) { HAS_EXTENDED } else { 0 });
    out.put_u64_le(head.disk.0);
    out.put_u64_le(head.durable_sequence);
    out.put_u64_le(head.next_sequence);
    out.put_u32_le(head.next_segment);
    if let Some(log) = log {
        out.put_u64_le(log.number);
        out.put_u64_le(log.prefix.length_bytes);
        out.put_u32_le(log.prefix.checksum);
    }
    encode_segments(sink, index);
    if log.is_none() {
        encode_shards(sink, &index.volumes);
    }
    encode_tombstones(sink, index);
    sink.item().put_u64_le(index.stale.len() as u64);
    for (key, copies) in &index.stale {
        let out = sink.item();
        put_key(out, key);
        out.put_u32_le(saturating_u32(copies.len()));
        copies.iter().for_each(|copy| put_location(out, copy));
    }
    sink.item().put_u64_le(index.punches.len() as u64);
    for punch in &index.punches {
        let out = sink.item();
        put_location(out, &punch.at);
        out.push(u8::from(punch.grave.is_some()));
        if let Some(grave) = &punch.grave {
            put_grave(out, grave);
        }
    }
    sink.seal();
}

/// Returns the number of entries.
pub(super) fn encode_batch(sink: &mut Sink<'_>, removed: &[ShardKey], present: &ShardsByVolume) -> u64 {
    sink.item().put_u64_le(removed.len() as u64);
    removed.iter().for_each(|key| put_key(sink.item(), key));
    encode_shards(sink, present);
    (removed.len() + present.values().map(|shards| shards.len()).sum::<usize>()) as u64
}

fn has_extended(index: &Index) -> bool {
    let mut entries = index.volumes.values().flat_map(|shards| shards.values());
    entries.any(|entry| is_extended(entry.stripe.slots.len(), entry.chunk_length_bytes, entry.shard_length_bytes))
}

fn encode_segments(sink: &mut Sink<'_>, index: &Index) {
    sink.item().put_u64_le(index.segments.len() as u64);
    for (number, segment) in &index.segments {
        let out = sink.item();
        out.put_u32_le(*number);
        let phase = match segment.phase {
            Phase::Spare => 0,
            Phase::Open => 1,
            Phase::Sealed => 2,
            Phase::Drained => 3,
        };
        out.extend_from_slice(&[u8::from(segment.kind == SegmentKind::Bulk), phase]);
        out.put_u64_le(segment.generation);
        out.put_u64_le(segment.size_bytes);
        out.put_u64_le(segment.append);
        out.put_u64_le(segment.damaged_bytes);
        out.put_u64_le(segment.pinned.len() as u64);
        segment.pinned.iter().for_each(|grave| put_grave(out, grave));
    }
}

fn encode_shards(sink: &mut Sink<'_>, volumes: &ShardsByVolume) {
    // Stripes are interned, so their addresses tell them apart.
    let (mut numbers, mut stripes) = (BTreeMap::new(), Vec::new());
    for entry in volumes.values().flat_map(|shards| shards.values()) {
        numbers.entry(Arc::as_ptr(&entry.stripe)).or_insert_with(|| {
            stripes.push(entry.stripe);
            stripes.len() - 1
        });
    }
    sink.item().put_u64_le(stripes.len() as u64);
    for stripe in stripes {
        let out = sink.item();
        out.put_u64_le(stripe.group.0);
        out.put_u64_le(stripe.epoch.0);
        let slots_count = u8::try_from(stripe.slots.len()).expect("SHARDS_MAX fits a byte");
        out.extend_from_slice(&[stripe.data_shards, stripe.parity_shards, slots_count]);
        out.extend_from_slice(&stripe.slots);
    }
    sink.item().put_u64_le(volumes.len() as u64);
    for (volume, shards) in volumes {
        put_volume(sink.item(), volume);
        sink.item().put_u64_le(shards.len() as u64);
        for ((chunk, shard), entry) in shards.iter() {
            let out = sink.item();
            out.put_u64_le(chunk.0);
            out.push(shard);
            put_location(out, &entry.at);
            out.put_u64_le(entry.version);
            out.put_u64_le(entry.nonce.0);
            out.put_u32_le(entry.shard_length_bytes);
            out.put_u32_le(entry.chunk_length_bytes);
            out.put_u32_le(saturating_u32(numbers[&Arc::as_ptr(&entry.stripe)]));
        }
    }
}

fn encode_tombstones(sink: &mut Sink<'_>, index: &Index) {
    sink.item().put_u64_le(index.tombstone_records.len() as u64);
    for (version, record) in &index.tombstone_records {
        let out = sink.item();
        out.put_u64_le(*version);
        put_location(out, &record.at);
        put_volume(out, &record.volume);
        out.put_u32_le(saturating_u32(record.targets.len()));
        record.targets.iter().for_each(|target| put_target(out, target));
    }
}

fn put_grave(out: &mut Vec<u8>, grave: &Grave) {
    put_volume(out, &grave.volume);
    put_target(out, &grave.target);
}

fn put_target(out: &mut Vec<u8>, target: &Target) {
    out.put_u64_le(target.chunk.0);
    out.extend_from_slice(&[u8::from(target.shard.is_some()), target.shard.unwrap_or(0)]);
}

fn put_key(out: &mut Vec<u8>, key: &ShardKey) {
    put_volume(out, &key.chunk.volume);
    out.put_u64_le(key.chunk.chunk.0);
    out.push(key.shard);
}

fn put_location(out: &mut Vec<u8>, at: &Location) {
    out.put_u32_le(at.segment);
    out.put_u64_le(at.offset);
    out.put_u64_le(at.bytes);
}

pub(super) fn decode_head(fields: &mut Source<'_>, disk: DiskId) -> Option<(Head, Option<ShardLog>)> {
    let (has_magic, version) = (fields.take(4)? == CHECKPOINT_MAGIC, fields.u16()?);
    if !has_magic || fields.u16()? & !HAS_EXTENDED != 0 || fields.u64()? != disk.0 {
        return None;
    }
    let (durable_sequence, next_sequence, next_segment) = (fields.u64()?, fields.u64()?, fields.u32()?);
    if durable_sequence.max(next_sequence) > SEQUENCE_MAX || next_segment > SEGMENT_NUMBER_MAX {
        return None;
    }
    let log = match version {
        VERSION_SINGLE => None,
        VERSION_WITH_LOG => {
            let number = fields.u64().filter(|number| *number < next_sequence)?;
            let prefix = Prefix { length_bytes: fields.u64()?, checksum: fields.u32()? };
            Some(ShardLog { number, prefix, ..ShardLog::default() })
        }
        _ => return None,
    };
    Some((Head { disk, durable_sequence, next_sequence, next_segment }, log))
}

/// Applies a batch of a log, and returns the number of its entries. They may be in segments that are gone since.
pub(super) fn decode_batch(fields: &mut Source<'_>, index: &mut Index) -> Option<u64> {
    let removed_count = fields.u64()?;
    for _ in 0..removed_count {
        let key = key(fields)?;
        if let Some(shards) = index.volumes.get_mut(&key.chunk.volume) {
            shards.remove(key.in_volume());
        }
    }
    Some(removed_count + decode_shards(fields, index)?)
}

/// Reads the lists that follow the head. With `has_log`, the index has its shards already.
pub(super) fn decode_body(fields: &mut Source<'_>, index: &mut Index, has_log: bool) -> Option<()> {
    let pinned = decode_segments(fields, index)?;
    if !has_log {
        decode_shards(fields, index)?;
    }
    index.account_loaded_shards()?;
    decode_tombstones(fields, index)?;
    // Dead records come after the tombstones that they pin.
    for (segment, grave) in pinned {
        index.bury(Location { segment, offset: 0, bytes: 0 }, Some(grave));
    }
    decode_stale(fields, index)?;
    for _ in 0..fields.u64()? {
        let at = location(fields, index)?;
        let grave = if fields.u8()? == 1 { Some(grave(fields)?) } else { None };
        if index.segments[&at.segment].kind != SegmentKind::Bulk {
            return None;
        }
        index.bury(at, grave);
    }
    // A drained segment is used again, whatever is said to live in it.
    let mut drained = index.segments.values().filter(|segment| segment.phase == Phase::Drained);
    let is_possible = drained.all(|segment| segment.kind == SegmentKind::Small && segment.live_bytes == 0);
    is_possible.then_some(())
}

fn decode_segments(fields: &mut Source<'_>, index: &mut Index) -> Option<Vec<(u32, Grave)>> {
    let mut pinned = Vec::new();
    for _ in 0..fields.u64()? {
        let number = fields.u32()?;
        let kind = if fields.u8()? == 0 { SegmentKind::Small } else { SegmentKind::Bulk };
        let phase = match fields.u8()? {
            0 => Phase::Spare,
            1 => Phase::Open,
            2 => Phase::Sealed,
            3 => Phase::Drained,
            _ => return None,
        };
        let (generation, size_bytes, append) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let damaged_bytes = fields.u64()?;
        // The sums below stay small, and the next append has a place.
        let is_possible = kind.allows(size_bytes)
            && (DATA_START..=size_bytes).contains(&append)
            && append.is_multiple_of(kind.alignment_bytes())
            && damaged_bytes <= size_bytes;
        if !is_possible {
            return None;
        }
        for _ in 0..fields.u64()? {
            pinned.push((number, grave(fields)?));
        }
        let state = SegmentState {
            kind,
            generation,
            size_bytes,
            append,
            live_bytes: 0,
            phase,
            damaged_bytes,
            punches_count: 0,
            pinned: Arc::default(),
        };
        index.segments.insert(number, state);
    }
    pinned.iter().all(|(number, _)| index.segments[number].kind == SegmentKind::Small).then_some(pinned)
}

fn decode_shards(fields: &mut Source<'_>, index: &mut Index) -> Option<u64> {
    let mut stripes: Vec<Arc<Stripe>> = Vec::new();
    for _ in 0..fields.u64()? {
        let (group, epoch) = (GroupId(fields.u64()?), Epoch(fields.u64()?));
        let (data_shards, parity_shards) = (fields.u8()?, fields.u8()?);
        let slots_count = fields.u8()?;
        let slots = fields.take(slots_count.into())?.into();
        stripes.push(index.intern(&Stripe { group, epoch, data_shards, parity_shards, slots }));
    }
    let mut count = 0;
    for _ in 0..fields.u64()? {
        let (shards, mut run) = (index.volumes.entry(fields.volume()?).or_default(), Vec::new());
        for _ in 0..fields.u64()? {
            let key = (ChunkId(fields.u64()?), fields.u8()?);
            let at = Location { segment: fields.u32()?, offset: fields.u64()?, bytes: fields.u64()? };
            let (version, nonce) = (fields.u64()?, Nonce(fields.u64()?));
            let (shard_length_bytes, chunk_length_bytes) = (fields.u32()?, fields.u32()?);
            let stripe = stripes.get(to_usize(fields.u32()?.into()))?.clone();
            run.push((key, Entry { at, version, nonce, shard_length_bytes, chunk_length_bytes, stripe }));
            count += 1;
            if run.len() == LEAF_ENTRIES_MAX {
                shards.insert_all(std::mem::replace(&mut run, Vec::with_capacity(LEAF_ENTRIES_MAX)));
            }
        }
        shards.insert_all(run);
    }
    Some(count)
}

fn decode_tombstones(fields: &mut Source<'_>, index: &mut Index) -> Option<()> {
    for _ in 0..fields.u64()? {
        let version = fields.u64()?;
        // Its bytes are what keeps its segment, and only a small one is kept so.
        let is_possible = |at: &Location| at.bytes > 0 && index.segments[&at.segment].kind == SegmentKind::Small;
        let at = location(fields, index).filter(is_possible)?;
        let volume = fields.volume()?;
        let targets: Option<Vec<Target>> = (0..fields.u32()?).map(|_| target(fields)).collect();
        index.apply_tombstone(volume, &targets?, version, at);
    }
    Some(())
}

fn decode_stale(fields: &mut Source<'_>, index: &mut Index) -> Option<()> {
    for _ in 0..fields.u64()? {
        let key = key(fields)?;
        let copies: Option<Vec<Location>> = (0..fields.u32()?).map(|_| location(fields, index)).collect();
        index.stale.insert(key, copies?);
    }
    Some(())
}

fn key(fields: &mut Source<'_>) -> Option<ShardKey> {
    Some(ShardKey { chunk: fields.chunk()?, shard: fields.u8()? })
}

fn grave(fields: &mut Source<'_>) -> Option<Grave> {
    Some(Grave { volume: fields.volume()?, target: target(fields)? })
}

fn target(fields: &mut Source<'_>) -> Option<Target> {
    let (chunk, names_one, shard) = (ChunkId(fields.u64()?), fields.u8()?, fields.u8()?);
    Some(Target { chunk, shard: (names_one == 1).then_some(shard) })
}

/// A location inside a segment the checkpoint knows.
fn location(fields: &mut Source<'_>, index: &Index) -> Option<Location> {
    let at = Location { segment: fields.u32()?, offset: fields.u64()?, bytes: fields.u64()? };
    let segment = index.segments.get(&at.segment)?;
    (at.offset.checked_add(at.bytes)? <= segment.append).then_some(at)
}
