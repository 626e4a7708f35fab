//! Checkpoints, which Raft calls snapshots: a frozen copy is O(1) and written by another thread; a restore rebuilds the trees and what follows from
//! them.
//!
//! The first record is the header, the last one the end with the number of records before it. How records become bytes is
//! next door (`blocks`).

mod blocks;
pub(crate) mod outline;
mod paged;

use crate::level::{LOCK_LEVEL, STRICT_LEVEL};
use crate::operations::storage::storage_of;
use crate::records::{inode_of, inode_record, session_record};
use crate::state::stored_inline;
use crate::{RestoreError, Table};
use blocks::{BlockReader, BlockWriter, VERSION_PAGED, VERSION_PLAIN, VERSION_WITH_LEVEL};
use bytes::Bytes;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshot::{
    ChunkState, DentryRecord, DepartedRecord, Governance, GroupRecord, Header, OwedRecord, XattrRecord,
};
use std::io::{self, Read, Write};

impl Table {
    /// Writes a snapshot.
    ///
    /// # Errors
    /// Any error of the writer.
    pub fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.save_records(BlockWriter::start(to, self.snapshot_version())?)
    }

    fn save_records(&self, mut blocks: BlockWriter<'_>) -> io::Result<()> {
        blocks.put(Record::Header(self.header()))?;
        self.records().try_for_each(|record| blocks.put(record))?;
        blocks.finish()
    }

    /// The table that a snapshot was made of.
    ///
    /// # Errors
    /// Every damage to the stream; never panics on any bytes.
    pub fn restore(from: &mut dyn Read) -> Result<Self, RestoreError> {
        let (blocks, version) = BlockReader::open(from)?;
        let mut table = Self::default();
        if version != VERSION_PAGED {
            table.restore_records(blocks)?;
        }
        if table.snapshot_version() != version {
            return Err(RestoreError::Version);
        }
        table.chunks.count_fills();
        Ok(table)
    }

    fn restore_records(&mut self, blocks: BlockReader<'_>) -> Result<(), RestoreError> {
        blocks.read_records(|record| match record {
            Record::Header(header) => self.restore_header(&header),
            other => self.restore_record(other),
        })
    }

    pub(crate) fn restore_header(&mut self, header: &Header) -> Result<(), RestoreError> {
        if let Some(configuration) = self.volume.restore_header(header)? {
            let storage = storage_of(&configuration, header.storage.as_ref());
            self.chunks
                .groups_mut()
                .set_storage(storage.ok_or(RestoreError::Malformed("impossible storage settings"))?);
        }
        self.namespace.restore_header(header);
        self.sessions.restore_header(header);
        self.chunks.restore_header(header);
        Ok(())
    }

    pub(crate) fn restore_record(&mut self, record: Record) -> Result<(), RestoreError> {
        let level = self.feature_level();
        match record {
            Record::Header(_) | Record::End(_) => Err(RestoreError::Malformed("out of place")),
            Record::Inode(record) => {
                let (id, inode) = inode_of(&record)?;
                self.namespace.insert_inode(id, inode).ok_or(RestoreError::Malformed("mapped pages overflow"))
            }
            Record::Dentry(record) => self.namespace.restore_dentry(&record),
            Record::Extent(_) | Record::FreshExtent(_) | Record::Dead(_) | Record::Allocation(_) => {
                self.extents.restore(&record).ok_or(RestoreError::Malformed("allocated pages overflow"))
            }
            Record::Chunk(record) => self.chunks.restore_chunk(record),
            Record::Inline(record) => self.chunks.restore_inline(record, level),
            Record::OrphanScope(record) => self.namespace.restore_orphan_scope(record, level),
            Record::Event(event) => self.events.restore_event(&event, level),
            Record::Governance(_)
            | Record::Quota(_)
            | Record::Reservation(_)
            | Record::Trashed(_)
            | Record::Lock(_)
            | Record::Snapshot(_)
            | Record::Schedule(_)
            | Record::Version(_)
            | Record::PastExtent(_) => self
                .restore_managed(record)
                .ok_or(RestoreError::Malformed("an impossible quota, trash entry, lock or snapshot")),
            Record::Hold(record) => self.chunks.restore_hold(&record, level),
            Record::Retained(record) => self.chunks.restore_retained(record, level),
            Record::Xattr(record) => self.namespace.restore_xattr(&record),
            Record::Session(record) => {
                let owner = self.adopt(record.owner.as_ref());
                self.sessions.insert(&record, owner);
                Ok(())
            }
            Record::Group(record) => self.chunks.groups_mut().restore_group(record),
            Record::Owed(record) => self.chunks.restore_owed(record, level),
            Record::Departed(record) => self.chunks.groups_mut().restore_departed(record, level),
        }
    }

    fn snapshot_version(&self) -> u32 {
        if self.feature_level() < STRICT_LEVEL { VERSION_PLAIN } else { VERSION_WITH_LEVEL }
    }

    /// All records between header and end, in the order in which they can be restored.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let inodes = self.namespace.inodes().iter().map(|(id, inode)| Record::Inode(inode_record(id, &inode)));
        let dentries = self.namespace.dentries().iter().map(|(key, dentry)| {
            let (parent, name) = (key.inode().0, Bytes::copy_from_slice(key.name()));
            Record::Dentry(DentryRecord { parent, name, inode: dentry.inode.0, cookie: dentry.cookie })
        });
        let chunks = self.chunks.all().iter().map(|(id, chunk)| {
            let (live_bytes, freed_ns) = (chunk.live_bytes, chunk.freed_ns);
            Record::Chunk(ChunkState { chunk: Some(chunk.record(id)), live_bytes, freed_ns })
        });
        let inline = self.chunks.inline().iter().map(|(id, chunk)| Record::Inline(stored_inline(*id, chunk)));
        let xattrs = self.namespace.xattrs().iter().map(|(key, value)| {
            let name = Bytes::copy_from_slice(key.name());
            Record::Xattr(XattrRecord { inode: key.inode().0, name, value })
        });
        let sessions = self.sessions.iter().map(|(id, session)| Record::Session(session_record(*id, session)));
        let groups = self.group_records();
        let owed =
            self.chunks.owed().iter().map(|(disk, owed)| {
                Record::Owed(OwedRecord { disk: disk.0, chunk: owed.chunk.0, entries: owed.entries })
            });
        let departed = self
            .chunks
            .groups()
            .departed()
            .iter()
            .map(|(disk, node)| Record::Departed(DepartedRecord { disk: disk.0, node: node.0 }));
        let files = inodes
            .chain(dentries)
            .chain(self.extents.records())
            .chain(self.namespace.ancestry().records())
            .chain(self.events_after(0).map(Record::Event));
        let disks = groups.chain(owed).chain(departed);
        files
            .chain(chunks)
            .chain(inline)
            .chain(xattrs)
            .chain(sessions)
            .chain(disks)
            .chain(self.chunks.holds().records())
            .chain(self.managed_records())
    }

    pub(super) fn group_records(&self) -> impl Iterator<Item = Record> {
        self.chunks.groups().index().iter().map(|(id, group)| {
            let slot_epochs = group.slots.iter().map(|slot| slot.since_epoch.0).collect();
            Record::Group(GroupRecord { group: Some(group.block_group(*id)), slot_epochs, changed: group.changed })
        })
    }

    pub(crate) fn header(&self) -> Header {
        let (groups, taken) = (self.chunks.groups(), self.chunks.taken());
        let mut header = Header {
            configured: self.configuration().is_some(),
            next_inode: self.next_inode().0,
            next_chunk: self.next_chunk().0,
            next_session: self.sessions.next_id(),
            next_group: groups.next_group(),
            groups_version: groups.version(),
            floor: self.floor().0,
            last_time_ns: self.last_time_ns(),
            feature_level: self.feature_level(),
            taken_first: taken.first,
            taken_unused: taken.unused,
            taken_kept: taken.kept.clone(),
            storage: self.own_storage().cloned(),
            ..Header::default()
        };
        if let Some(configuration) = self.configuration() {
            header.volume = configuration.volume.0;
            header.incarnation = configuration.incarnation.0;
            header.data_shards = configuration.data_shards.into();
            header.parity_shards = configuration.parity_shards.into();
            header.quota_bytes = configuration.quota_bytes;
            header.name.clone_from(&configuration.name);
        } else if let Some(first) = self.storage().layout(0) {
            // An import is under way.
            (header.data_shards, header.parity_shards) = (first.data_shards, first.parity_shards);
        }
        header
    }

    /// They follow the inodes and the sessions in a checkpoint.
    fn managed_records(&self) -> impl Iterator<Item = Record> {
        let governance = (*self.volume != Governance::default()).then(|| Record::Governance((*self.volume).clone()));
        (governance.into_iter())
            .chain(self.quotas.accounts_from(0).map(|(_, quota)| Record::Quota(quota)))
            .chain(self.sessions.reservations().records().map(Record::Reservation))
            .chain(self.trash.entries_from(0).map(Record::Trashed))
            .chain(self.locks.records().map(Record::Lock))
            .chain(self.snapshots.records())
    }

    /// `None` if the record is impossible.
    fn restore_managed(&mut self, record: Record) -> Option<()> {
        match record {
            _ if !self.has_rules() => None,
            Record::Governance(it) => self.volume.restore(it),
            Record::Quota(it) => self.add_quota(it),
            Record::Reservation(it) => self.sessions.restore_reservation(&it),
            Record::Lock(it) if self.feature_level() >= LOCK_LEVEL => self.locks.add(it, &mut self.namespace),
            Record::Trashed(it) => self.add_trashed(it),
            other => self.snapshots.restore(other),
        }
    }
}
