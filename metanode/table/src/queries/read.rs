//! Readers. Each answers from the state as it is; the caller has passed a read barrier.

use crate::level::STRICT_LEVEL;
use crate::records::item::Part;
use crate::records::key::NameProbe;
use crate::records::{Body, Session};
use crate::state::snapshots::overlay::STEPS_MAX;
use crate::tree::PackedTree;
use crate::{Configuration, Table};
use bytes::Bytes;
use holdfast_common::limits::{PAGE_BYTES, WALK_NAMES_MAX};
use holdfast_common::{ChunkId, FileOffset, GroupId, InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::{
    Attr, BlockGroup, ChunkRecord, Code, DirectoryEntry, Extent, FileMap, FsStat, Kind, SessionInfo,
};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, tag_of, tagged};
use prost::Message;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Bound;

/// Most extents of one map.
const READ_MAP_EXTENTS_MAX: usize = 4096;
/// Bytes of inline data and chunk encodings at which a map ends: a frame's header holds 1 MiB.
const READ_MAP_INLINE_BYTES: usize = 256 << 10;
/// A map also ends once its chunk records take this much: those of wide or compressed chunks would overflow a frame's header.
const READ_MAP_RECORDS_BYTES: usize = 640 << 10;
/// Most entries of one page of a directory, and about how many bytes of them.
const READ_DIRECTORY_ENTRIES_MAX: usize = 4096;
const READ_DIRECTORY_BYTES_MAX: usize = 256 << 10;
/// About what an entry and its attributes take besides the name.
const ENTRY_BYTES: usize = 160;

/// Entries of a directory in cookie order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirectoryPage {
    /// In the order in which the names were made.
    pub entries: Vec<DirectoryEntry>,
    /// True if nothing follows.
    pub end: bool,
    /// Cookie of the next name that is made.
    pub next_cookie: u64,
}

/// Most block groups of one page, and about how many bytes of them: a frame's header holds 1 MiB.
const GROUPS_PAGE_MAX: usize = 1024;
const GROUPS_PAGE_BYTES_MAX: usize = 256 << 10;

/// Block groups in the order of their last changes, and where the next page begins.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupsPage {
    /// As they are now, those that changed longest ago first.
    pub groups: Vec<BlockGroup>,
    /// (last change, group) of the last one seen: the place of the next page.
    pub cursor: (u64, GroupId),
    /// True if another page follows.
    pub more: bool,
}

/// A chunk that no extent names any more.
#[derive(Clone, Debug, PartialEq)]
pub struct FreedChunk {
    /// Group and slots of its shards.
    pub record: ChunkRecord,
    /// The table's time at which it was freed.
    pub freed_ns: i64,
}

/// Freed chunks, by the time of the table at which they were.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Freed(PackedTree<(i64, ChunkId), ()>);

impl FromIterator<(i64, ChunkId)> for Freed {
    fn from_iter<I: IntoIterator<Item = (i64, ChunkId)>>(chunks: I) -> Self {
        let mut freed = Self::default();
        chunks.into_iter().for_each(|chunk| freed.0.insert(chunk, ()));
        freed
    }
}

impl Table {
    /// The volume manager's decisions; `None` before the first entry.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configuration.as_ref()
    }

    /// Attributes of an inode.
    ///
    /// # Errors
    /// `STALE` if there is no such inode.
    pub fn get_attr(&self, inode: InodeId) -> Result<Attr, Code> {
        Ok(self.inode(inode)?.attr(inode))
    }

    /// Whether an inode has neither a name nor a trash entry.
    pub fn is_orphan(&self, inode: InodeId) -> bool {
        self.orphans.contains(&inode)
    }

    /// Attributes of what a name leads to; `.` and `..` included.
    ///
    /// # Errors
    /// `STALE`, `NOT_DIRECTORY`, `NOT_FOUND`, `NAME_TOO_LONG`, `INVALID` for an empty name.
    pub fn lookup(&self, parent: InodeId, name: &[u8]) -> Result<Attr, Code> {
        NameProbe::new(parent, name)?;
        let directory = self.directory(parent)?;
        match (name, &directory.body) {
            (b".", _) => Ok(directory.attr(parent)),
            (b"..", Body::Directory { parent, .. }) => self.get_attr(*parent),
            _ => match self.dentry(parent, name) {
                Some(dentry) => self.get_attr(dentry.inode),
                None if name == DIRECTORY_NAME && directory.flags.contains(InodeFlags::SNAPSHOTS) => {
                    self.get_attr(tagged(INDEX_TAG, parent))
                }
                None => Err(Code::NotFound),
            },
        }
    }

    /// Attributes of the directories that names lead to, each looked up in the one before; ends before the first name that
    /// leads to none, and at [`WALK_NAMES_MAX`].
    pub fn walk(&self, start: InodeId, names: &[Bytes]) -> Vec<Attr> {
        let mut at = start;
        let next = |name: &Bytes| {
            let attr = self.lookup(at, name).ok().filter(|attr| attr.kind() == Kind::Directory)?;
            at = attr.inode.into();
            Some(attr)
        };
        names.iter().take(WALK_NAMES_MAX).map_while(next).collect()
    }

    /// Entries behind a cookie, at most `max_entries` and a bounded number of bytes, at least one if there is any.
    ///
    /// # Errors
    /// `STALE`, `NOT_DIRECTORY`.
    pub fn read_directory(
        &self,
        directory: InodeId,
        after_cookie: u64,
        max_entries: usize,
        with_attributes: bool,
    ) -> Result<DirectoryPage, Code> {
        let Body::Directory { next_cookie, .. } = self.inode(directory)?.body else { return Err(Code::NotDirectory) };
        let max_entries = max_entries.clamp(1, READ_DIRECTORY_ENTRIES_MAX);
        let from = (directory, after_cookie);
        let mut page = DirectoryPage { next_cookie, ..DirectoryPage::default() };
        let mut bytes = 0;
        let live = self.cookies.range(Bound::Excluded(&from), Bound::Unbounded);
        let live =
            live.map_while(|((parent, _), key)| (parent == directory).then(|| Bytes::copy_from_slice(key.name())));
        let past = (tag_of(directory) != 0).then(|| self.past().listing(directory, after_cookie, next_cookie));
        for name in live.chain(past.into_iter().flatten()) {
            if page.entries.len() >= max_entries || bytes >= READ_DIRECTORY_BYTES_MAX {
                return Ok(page);
            }
            let dentry = self.dentry(directory, &name).ok_or(Code::TableStopped)?;
            let attr = if with_attributes { Some(self.get_attr(dentry.inode)?) } else { None };
            bytes += name.len() + ENTRY_BYTES;
            page.entries.push(DirectoryEntry {
                name,
                inode: dentry.inode.0,
                kind: dentry.kind.into(),
                cookie: dentry.cookie,
                attr,
            });
        }
        page.end = true;
        Ok(page)
    }

    /// The extents that have bytes in the range, whole, with the records of their chunks; at most `max_extents`
    /// (0: as many as there may be), `covered_bytes` says how far they go. In a snapshot, a part may have only holes.
    ///
    /// # Errors
    /// `STALE`; `IS_DIRECTORY` or `INVALID` if it is no file.
    pub fn read_map(
        &self,
        inode: InodeId,
        from: FileOffset,
        length_bytes: u64,
        max_extents: usize,
    ) -> Result<(Attr, FileMap), Code> {
        let file = self.inode(inode)?;
        match file.kind {
            Kind::File => {}
            Kind::Directory => return Err(Code::IsDirectory),
            Kind::Unknown | Kind::Symlink | Kind::Fifo | Kind::Socket | Kind::CharDevice | Kind::BlockDevice => {
                return Err(Code::Invalid);
            }
        }
        let max_extents = if max_extents == 0 { READ_MAP_EXTENTS_MAX } else { max_extents.min(READ_MAP_EXTENTS_MAX) };
        let offset = from.0;
        let end = offset.saturating_add(length_bytes);
        let (runs, reached) = self.visible_runs(inode, (offset, end), max_extents, STEPS_MAX);
        let mut map = FileMap { offset, covered_bytes: reached - offset, ..FileMap::default() };
        let (mut chunks, mut inline_bytes, mut records_bytes) = (BTreeSet::new(), 0, 0);
        for (file_offset, run) in runs {
            if inline_bytes >= READ_MAP_INLINE_BYTES || records_bytes >= READ_MAP_RECORDS_BYTES {
                map.covered_bytes = file_offset.max(offset) - offset;
                break;
            }
            if chunks.insert(run.chunk) {
                let record = self.chunk_record(run.chunk).or_else(|| self.inline_record(run.chunk));
                let record = record.ok_or(Code::TableStopped)?;
                inline_bytes += record.inline.as_ref().map_or(0, |inline| inline.data.len());
                inline_bytes += record.encoding.as_ref().map_or(0, Message::encoded_len);
                records_bytes += record.encoded_len();
                map.chunks.push(record);
            }
            map.extents.push(Extent {
                file_offset,
                length_bytes: run.length_bytes.into(),
                chunk: run.chunk.0,
                chunk_offset: run.chunk_offset,
            });
        }
        Ok((file.attr(inode), map))
    }

    /// Group and slots of a chunk, freed or not.
    #[must_use]
    pub fn chunk_record(&self, chunk: ChunkId) -> Option<ChunkRecord> {
        Some(self.chunks.get(&chunk)?.record(chunk))
    }

    /// A symlink's target.
    ///
    /// # Errors
    /// `STALE`; `INVALID` if it is no symlink.
    pub fn read_link(&self, inode: InodeId) -> Result<Bytes, Code> {
        match &self.inode(inode)?.body {
            Body::Symlink(target) => Ok(Bytes::copy_from_slice(target)),
            Body::Plain | Body::Directory { .. } => Err(Code::Invalid),
        }
    }

    /// The value of an extended attribute.
    ///
    /// # Errors
    /// `STALE`, `NO_DATA`, `INVALID` and `NAME_TOO_LONG` for names that cannot be.
    pub fn get_xattr(&self, inode: InodeId, name: &[u8]) -> Result<Bytes, Code> {
        let probe = NameProbe::new(inode, name)?;
        self.inode(inode)?;
        self.xattrs.get(&probe).or_else(|| self.past().value(inode, Part::Xattr, name)).ok_or(Code::NoData)
    }

    /// Names of an inode's extended attributes, ascending.
    ///
    /// # Errors
    /// `STALE`.
    pub fn list_xattr(&self, inode: InodeId) -> Result<Vec<Bytes>, Code> {
        self.inode(inode)?;
        Ok(self.listed_xattrs(inode).map(|key| Bytes::copy_from_slice(key.name())).collect())
    }

    /// Counts of the volume. `available_bytes` is what the quota leaves (`u64::MAX` without one); the disks' part is
    /// not the table's to know.
    #[must_use]
    pub fn stat_fs(&self) -> FsStat {
        let used_bytes = self.charged_pages() * u64::from(PAGE_BYTES);
        let quota_bytes = self.quota_bytes();
        let available_bytes = match quota_bytes {
            0 => u64::MAX,
            quota => quota.saturating_sub(used_bytes),
        };
        FsStat { used_bytes, quota_bytes, available_bytes, inodes: self.inodes.len() as u64, ..FsStat::default() }
    }

    /// Changes when a block group's membership or state does.
    #[must_use]
    pub fn groups_version(&self) -> u64 {
        self.counters.groups_version
    }

    /// Record of a block group, as clients get it.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<BlockGroup> {
        Some(self.groups.get(&group)?.block_group(group))
    }

    /// Block groups that changed behind a cursor. At its end the cursor stands at the newest change, or at the start of
    /// all if changes are not recorded yet (feature level 0).
    #[must_use]
    pub fn groups_since(&self, cursor: (u64, GroupId)) -> GroupsPage {
        let mut page = GroupsPage { cursor, ..GroupsPage::default() };
        let mut bytes = 0;
        for (key, ()) in self.group_changes.range(Bound::Excluded(&cursor), Bound::Unbounded) {
            if page.groups.len() >= GROUPS_PAGE_MAX || bytes >= GROUPS_PAGE_BYTES_MAX {
                page.more = true;
                return page;
            }
            let Some(group) = self.group(key.1) else { continue };
            bytes += group.encoded_len();
            page.groups.push(group);
            page.cursor = key;
        }
        if self.feature_level() < STRICT_LEVEL {
            page.cursor = (0, GroupId(0));
        }
        page
    }

    /// Records of all block groups, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<BlockGroup> {
        self.groups.iter().map(|(id, group)| group.block_group(*id)).collect()
    }

    /// Whether the session is open.
    #[must_use]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    /// The open sessions.
    #[must_use]
    pub fn sessions(&self) -> Vec<SessionId> {
        self.sessions.iter().map(|(id, _)| *id).collect()
    }

    /// The open sessions, as people are shown them.
    #[must_use]
    pub fn session_infos(&self) -> Vec<SessionInfo> {
        let info = |(id, session): (&SessionId, &Session)| SessionInfo {
            session: id.0,
            client_key: session.client_key.clone(),
            description: session.description.to_string(),
            kind: session.kind,
            opened_ns: session.opened_ns,
            protocol_level: None,
            rates: self.assigned_rates(*id),
            credential: session.owner.as_ref().map(|owner| owner.name.clone()),
        };
        self.sessions.iter().map(info).collect()
    }

    /// Orphans above `after`, at most `max_count`.
    #[must_use]
    pub fn orphans(&self, after: InodeId, max_count: usize) -> Vec<InodeId> {
        self.orphans.range(Bound::Excluded(&after), Bound::Unbounded).map(|(id, ())| id).take(max_count).collect()
    }

    /// Freed chunks behind `after` in (time freed, id) order, oldest first.
    #[must_use]
    pub fn freed_chunks(&self, after: (i64, ChunkId), max_count: usize) -> Vec<FreedChunk> {
        self.still_freed(&self.freed(), after, max_count)
    }

    /// The freed chunks as they are now, at no cost.
    #[must_use]
    pub fn freed(&self) -> Freed {
        Freed(self.freed.clone())
    }

    /// Those of some freed chunks that are not forgotten yet, behind `after`, oldest first.
    #[must_use]
    pub fn still_freed(&self, of: &Freed, after: (i64, ChunkId), max_count: usize) -> Vec<FreedChunk> {
        let left = of.0.range(Bound::Excluded(&after), Bound::Unbounded).filter(|(key, ())| self.freed.contains(key));
        let freed =
            left.filter_map(|((freed_ns, id), ())| Some(FreedChunk { record: self.chunk_record(id)?, freed_ns }));
        freed.take(max_count).collect()
    }
}
