//! All names of the files in chunks that have lost too many shards, and whether each can still be read.
//!
//! The surviving data shards of such a chunk are read directly, so only the files with bytes in the other parts are affected.

use super::{FILES_PAGE_BYTES_MAX, FILES_PAGE_MAX};
use crate::Table;
use crate::records::{Link, Run};
use crate::state::{Layer, STEPS_MAX, absolute};
use bytes::Bytes;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::chunk_file::Place;
use holdfast_proto::meta::{ChunkFile, ChunkPart, ChunkRecord, FindFiles, Readability};
use holdfast_proto::snapshots::{live, tagged};
use std::collections::BTreeMap;

/// A chunk, and the parts of it that cannot be read.
struct Damaged<'a> {
    record: ChunkRecord,
    parts: &'a [ChunkPart],
}

impl Damaged<'_> {
    /// A compressed or encrypted frame is read whole.
    fn readability(&self, run: Run) -> Readability {
        let stored = holdfast_chunk::stored_range(&self.record, run.chunk_offset..run.chunk_offset + run.length_bytes);
        let touched = self.parts.iter().filter(|part| part.start < stored.end && stored.start < part.end);
        touched.map(ChunkPart::readability).max().unwrap_or(Readability::Readable)
    }
}

impl Table {
    /// A page of the answer to a request with `parts`.
    #[must_use]
    pub fn names_in(&self, op: &FindFiles) -> Vec<ChunkFile> {
        let mut chunks = BTreeMap::<u64, Vec<ChunkPart>>::new();
        for part in op.parts.iter().filter(|part| part.chunk >= op.after_chunk) {
            chunks.entry(part.chunk).or_default().push(*part);
        }
        let (mut page, mut bytes, after) = (Vec::new(), 0, (op.after_chunk, op.after_inode));
        for (chunk, parts) in &chunks {
            let Some(record) = self.chunk_record(ChunkId(*chunk)) else { continue };
            let damaged = Damaged { record, parts };
            let users = self.users_of(ChunkId(*chunk));
            for (inode, ranges) in users.iter().filter(|(inode, _)| (*chunk, inode.0) >= after) {
                let known_count = if (*chunk, inode.0) == after { op.after_names_count as usize } else { 0 };
                for name in self.names_of(*inode, ranges, &damaged).skip(known_count) {
                    bytes += name.path.len() + name.snapshot.len();
                    page.push(ChunkFile { chunk: *chunk, inode: inode.0, ..name });
                    if page.len() >= FILES_PAGE_MAX || bytes >= FILES_PAGE_BYTES_MAX {
                        return page;
                    }
                }
            }
        }
        page
    }

    /// The files that refer to a chunk, or did so in a snapshot, each with the ranges where it does.
    fn users_of(&self, chunk: ChunkId) -> BTreeMap<InodeId, Vec<(u64, u64)>> {
        let mut users = BTreeMap::<InodeId, Vec<(u64, u64)>>::new();
        for runs in [self.extents.base(), self.extents.layer(Layer::Fresh), self.snapshots.past_extents().runs()] {
            for ((inode, offset), run) in runs.referring_to(chunk, (InodeId(0), 0)) {
                users.entry(live(inode)).or_default().push((offset, run.end(offset)));
            }
        }
        users
    }

    /// `None` if this version of a file has no bytes in the chunk.
    fn readability(&self, inode: InodeId, ranges: &[(u64, u64)], damaged: &Damaged<'_>) -> Option<Readability> {
        let size_bytes = self.view().get_attr(inode).ok()?.size_bytes;
        let mut worst = None;
        for &(mut from, to) in ranges {
            let to = to.min(size_bytes);
            while from < to {
                let (runs, reached) = self.visible_runs(inode, (from, to), FILES_PAGE_MAX, STEPS_MAX);
                for (offset, run) in runs.into_iter().filter(|(_, run)| run.chunk.0 == damaged.record.chunk) {
                    worst = worst.max(run.part(offset, from, to).ok().map(|(_, run)| damaged.readability(run)));
                }
                from = reached;
            }
        }
        worst
    }

    /// Its links, its entries in the trash, and then its links in each snapshot.
    fn names_of<'a>(
        &'a self,
        inode: InodeId,
        ranges: &'a [(u64, u64)],
        damaged: &'a Damaged<'a>,
    ) -> impl Iterator<Item = ChunkFile> + 'a {
        let present = self.readability(inode, ranges, damaged).into_iter().flat_map(move |readability| {
            let names = self.present_names(inode).into_iter();
            names.map(move |name| ChunkFile { readability: readability.into(), ..name })
        });
        let snapshots = self.snapshots.starting_at(0).filter(|it| !it.is_deleted && !it.is_temporary());
        let past = snapshots.filter_map(move |snapshot| {
            let version = tagged(snapshot.id, inode);
            let readability = self.readability(version, ranges, damaged)?;
            let top = absolute(self.view().path_of_snapshot(snapshot)?);
            Some(self.paths_of(version).map(move |path| ChunkFile {
                path: [&top[..], &path[..]].concat().into(),
                snapshot: top.clone(),
                ..name_at(Place::Snapshot, readability)
            }))
        });
        present.chain(past.flatten())
    }

    fn present_names(&self, inode: InodeId) -> Vec<ChunkFile> {
        let name = |place, path| ChunkFile { path, ..name_at(place, Readability::Unknown) };
        let mut names = Vec::from_iter(self.paths_of(inode).map(|path| name(Place::Tree, path)));
        let trashed = self.trash.ids_of(inode).filter_map(|id| self.trash.get(id));
        names.extend(trashed.map(|it| ChunkFile { trash_id: it.id, ..name(Place::Trash, absolute(it.path)) }));
        if names.is_empty() {
            names.push(name(Place::Unlinked, Bytes::new()));
        }
        names
    }

    fn paths_of(&self, inode: InodeId) -> impl Iterator<Item = Bytes> {
        let view = self.view();
        view.links_from(inode, Link::default()).filter_map(move |link| view.path_through(link)).map(absolute)
    }
}

fn name_at(place: Place, readability: Readability) -> ChunkFile {
    ChunkFile { place: place.into(), readability: readability.into(), ..ChunkFile::default() }
}
