//! Readers. Each answers from the state as it is; the caller has passed a read barrier.

use crate::Table;
use crate::records::{Body, Session};
use crate::state::{Configuration, DirectoryPage, STEPS_MAX};
use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{FileOffset, InodeId, SessionId};
use holdfast_proto::Wire;
use holdfast_proto::meta::{Attr, Code, Extent, FileMap, FsStat, Kind, SessionInfo, SessionOwner};
use std::collections::BTreeSet;
use std::ops::Bound;

/// Most extents of one map.
const READ_MAP_EXTENTS_MAX: usize = 4096;
/// Bytes of inline data and chunk encodings at which a map ends: a frame's header holds 1 MiB.
const READ_MAP_INLINE_BYTES: usize = 256 << 10;
/// A map also ends once its chunk records take this much: those of wide or compressed chunks would overflow a frame's header.
pub const READ_MAP_RECORDS_BYTES: usize = 640 << 10;

impl Table {
    /// The volume manager's decisions; `None` before the first entry.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        self.volume.configuration()
    }

    /// Attributes of an inode.
    ///
    /// # Errors
    /// `STALE` if there is no such inode.
    pub fn get_attr(&self, inode: InodeId) -> Result<Attr, Code> {
        self.view().get_attr(inode)
    }

    /// Whether an inode has neither a name nor a trash entry.
    pub fn is_orphan(&self, inode: InodeId) -> bool {
        self.namespace.orphans().contains(&inode)
    }

    /// Attributes of what a name leads to; `.` and `..` included.
    ///
    /// # Errors
    /// `STALE`, `NOT_DIRECTORY`, `NOT_FOUND`, `NAME_TOO_LONG`, `INVALID` for an empty name.
    pub fn lookup(&self, parent: InodeId, name: &[u8]) -> Result<Attr, Code> {
        self.view().lookup(parent, name)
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
        self.view().read_directory(directory, after_cookie, max_entries, with_attributes)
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
        let file = self.view().inode(inode)?;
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
                let record = self.chunk_record(run.chunk).or_else(|| self.chunks.inline_record(run.chunk));
                let record = record.ok_or(Code::TableStopped)?;
                inline_bytes += record.inline.as_ref().map_or(0, |inline| inline.data.len());
                inline_bytes += record.encoding.as_deref().map_or(0, Wire::encoded_len);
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

    /// A symlink's target.
    ///
    /// # Errors
    /// `STALE`; `INVALID` if it is no symlink.
    pub fn read_link(&self, inode: InodeId) -> Result<Bytes, Code> {
        match &self.view().inode(inode)?.body {
            Body::Symlink(target) => Ok(Bytes::copy_from_slice(target)),
            Body::Plain | Body::Directory { .. } => Err(Code::Invalid),
        }
    }

    /// The value of an extended attribute.
    ///
    /// # Errors
    /// `STALE`, `NO_DATA`, `INVALID` and `NAME_TOO_LONG` for names that cannot be.
    pub fn get_xattr(&self, inode: InodeId, name: &[u8]) -> Result<Bytes, Code> {
        self.view().get_xattr(inode, name)
    }

    /// Names of an inode's extended attributes, ascending.
    ///
    /// # Errors
    /// `STALE`.
    pub fn list_xattr(&self, inode: InodeId) -> Result<Vec<Bytes>, Code> {
        self.view().inode(inode)?;
        Ok(self.view().listed_xattrs(inode).map(|key| Bytes::copy_from_slice(key.name())).collect())
    }

    /// Counts of the volume. `available_bytes` is what the quota leaves (`u64::MAX` without one); the disks' part is
    /// not the table's to know.
    #[must_use]
    pub fn stat_fs(&self) -> FsStat {
        let used_bytes = self.charged_pages() * u64::from(PAGE_BYTES);
        let quota_bytes = self.volume.quota_bytes();
        let available_bytes = match quota_bytes {
            0 => u64::MAX,
            quota => quota.saturating_sub(used_bytes),
        };
        FsStat {
            used_bytes,
            quota_bytes,
            available_bytes,
            inodes: self.namespace.inodes().len() as u64,
            ..FsStat::default()
        }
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

    /// The kind of an open session.
    #[must_use]
    pub fn session_kind(&self, session: SessionId) -> Option<holdfast_proto::meta::SessionKind> {
        self.sessions.get(&session)?.kind.try_into().ok()
    }

    /// The sessions for whose tenure or snapshot hold this operation would be refused.
    #[must_use]
    pub fn sessions_against(&self, op: &holdfast_proto::meta::mutation::Op) -> Vec<SessionId> {
        use holdfast_proto::meta::{OpenSession, mutation::Op};
        use holdfast_proto::volume::{Manage, manage::Change};
        match op {
            Op::OpenSession(OpenSession { tenure: Some(new), .. }) if new.begins && new.token != self.volume.tenure => {
                self.volume.tenure_sessions(&self.sessions).collect()
            }
            Op::Manage(Manage { change: Some(Change::DeleteSnapshot(id)) }) => {
                let holds = self.volume.snapshot_holds.iter().filter(|it| it.snapshot == *id);
                holds.map(crate::state::hold_owner).collect::<Option<_>>().unwrap_or_default()
            }
            _ => Vec::new(),
        }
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
            needs_remount: false,
            cache: None,
            suspended_ms: None,
            rates: self.assigned_rates(*id),
            credential: session.owner.as_ref().map(|owner| owner.name.clone()),
        };
        self.sessions.iter().map(info).collect()
    }

    /// Orphans above `after`, at most `max_count`.
    #[must_use]
    pub fn orphans(&self, after: InodeId, max_count: usize) -> Vec<InodeId> {
        self.namespace
            .orphans()
            .range(Bound::Excluded(&after), Bound::Unbounded)
            .map(|(id, ())| id)
            .take(max_count)
            .collect()
    }

    /// The credential that a session is bound to.
    pub fn owner_of(&self, session: SessionId) -> Option<&SessionOwner> {
        self.sessions.get(&session)?.owner.as_deref()
    }

    /// The open session with this client key.
    pub fn session_of(&self, client_key: &Bytes) -> Option<SessionId> {
        self.sessions.by_key().get(client_key).copied()
    }
}
