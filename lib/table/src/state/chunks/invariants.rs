//! The invariants of chunks and block groups.

use super::census::Stripes;
use super::inline::{INLINE_ROOM_BYTES, weight};
use super::{Chunks, TAKEN_CHUNKS, Taken};
use crate::level::{HEALING_LEVEL, OWED_LEVEL};
use crate::records::Run;
use crate::state::check::{Check, CheckProgress, ensure};
use crate::state::sessions::Sessions;
use holdfast_common::{ChunkId, GroupId, InodeId};
use std::collections::BTreeMap;
use std::ops::Range;

impl Chunks {
    pub(crate) fn check_owed(&self, level: u32) -> Check {
        ensure(self.groups.departed().len() == 0 || level >= HEALING_LEVEL, || {
            "disks left slots at a level that does not remember them".into()
        })?;
        ensure(self.owed.len() == 0 || level >= OWED_LEVEL, || "disks owe at a level that knows no debts".into())?;
        ensure(self.floor <= self.next.0, || "the floor is above what was given".into())?;
        for (disk, owed) in self.owed.iter() {
            let was_given = (1..self.next.0).contains(&owed.chunk.0);
            ensure(was_given && disk.0 != 0 && owed.entries > 0, || format!("disk {disk} cannot owe {owed:?}"))?;
        }
        Ok(())
    }

    pub(crate) fn lies_in_chunk(&self, id: InodeId, offset: u64, run: Run) -> bool {
        let inline = self.inline.get(&run.chunk);
        let inline =
            inline.filter(|chunk| chunk.inode == id && chunk.span.start <= offset && run.end(offset) <= chunk.span.end);
        let chunk_bytes = self.all.get(&run.chunk).map(|chunk| chunk.plain_bytes() as usize);
        let chunk_bytes = chunk_bytes.or(inline.map(|chunk| chunk.inline.plain_bytes()));
        chunk_bytes.is_some_and(|bytes| run.chunk_offset as usize + run.length_bytes as usize <= bytes)
    }

    pub(crate) fn check_inline(&self) -> Check {
        for (id, chunk) in self.inline.iter() {
            ensure(chunk.live_bytes > 0, || format!("inline chunk {id} has no live bytes"))?;
            let is_own = id.0 < self.next.0 && !self.all.contains(id);
            ensure(is_own, || format!("inline chunk {id} was never given, or has shards too"))?;
            ensure(chunk.inline.verified().is_some(), || format!("inline chunk {id} is damaged"))?;
        }
        let bytes: u64 = self.inline.iter().map(|(_, chunk)| weight(&chunk.inline)).sum();
        // The versions that one entry keeps may duplicate what there is, and what it adds.
        ensure(bytes == self.inline_bytes && bytes <= 3 * INLINE_ROOM_BYTES, || {
            format!("inline chunks take {bytes} bytes")
        })
    }

    pub(crate) fn check_chunks(&self, progress: &CheckProgress) -> Check {
        let mut used: BTreeMap<GroupId, u64> = BTreeMap::new();
        let (mut freed, mut stripes) = (0, Stripes::default());
        for (id, chunk) in progress.scan(self.all.iter()) {
            let bytes = chunk.live_bytes;
            ensure(id.0 < self.next.0, || format!("chunk {id} was never given"))?;
            let on_list = self.freed.contains(&(chunk.freed_ns, id));
            ensure(on_list == (bytes == 0), || format!("chunk {id} with {bytes} live bytes, freed: {on_list}"))?;
            freed += usize::from(on_list);
            if bytes > 0 {
                stripes.count(&chunk, true);
            }
            let is_listed = self.by_group.contains(&(chunk.group, id));
            ensure(is_listed, || format!("chunk {id} is not listed in its group"))?;
            *used.entry(chunk.group).or_default() += u64::from(chunk.length_bytes);
        }
        ensure(self.fills_add_up(), || "the space of live chunks differs from a recount".into())?;
        ensure(stripes == self.stripes, || "live chunks are counted wrongly".into())?;
        ensure(freed == self.freed.len(), || "the freed list names chunks that are not there".into())?;
        ensure(self.by_group.len() == self.all.len(), || "groups list chunks that are not there".into())?;
        for (id, group) in self.groups.index().iter() {
            let bytes = used.remove(id).unwrap_or(0);
            ensure(group.used_bytes == bytes, || format!("group {id} says {}, has {bytes}", group.used_bytes))?;
            ensure(id.0 < self.groups.next_group(), || format!("group {id} is above the next"))?;
            ensure(self.groups.storage().layout(group.layout).is_some(), || {
                format!("group {id} has an unknown layout")
            })?;
            let is_listed = self.groups.changes().contains(&(group.changed, *id));
            ensure(is_listed && group.changed <= self.groups.version(), || {
                format!("group {id} is not under its last change {}", group.changed)
            })?;
        }
        ensure(self.groups.changes().len() == self.groups.index().len(), || {
            "groups and their changes differ in number".into()
        })?;
        ensure(used.is_empty(), || format!("chunks in unknown groups: {used:?}"))
    }

    /// Chunk ids that the leader took are nobody else's.
    pub(crate) fn check_taken(&self, sessions: &Sessions) -> Check {
        let taken = &self.taken;
        if *taken == Taken::default() {
            return Ok(());
        }
        let all = taken.first..taken.first.saturating_add(TAKEN_CHUNKS);
        ensure(all.end <= self.next.0, || "the leader took chunk ids that were never given".into())?;
        ensure(taken.kept.iter().all(|id| *id < taken.first), || {
            "the leader keeps chunk ids that it never had".into()
        })?;
        for id in all.clone().chain(taken.kept.iter().copied()).map(ChunkId).filter(|id| taken.has(*id)) {
            ensure(!self.all.contains(&id), || format!("chunk {id} is used, and the leader may use it still"))?;
        }
        let of_session = |range: &Range<u64>| range.start < all.end && all.start < range.end;
        let shared = sessions.iter().find(|(_, session)| session.chunk_ranges.iter().any(of_session));
        ensure(shared.is_none(), || format!("session {:?} has chunk ids of the leader", shared.map(|(id, _)| id)))
    }
}
