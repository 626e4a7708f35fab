//! Checkpoints, which Raft calls snapshots: a frozen copy is O(1) and written by another thread; a restore rebuilds the trees and what follows from
//! them.
//!
//! The first record is the header, the last one the end with the number of records before it. How records become bytes is
//! next door (`blocks`).

mod blocks;
pub(crate) mod outline;
mod paged;

use crate::level::{HEALING_LEVEL, OWED_LEVEL, STRICT_LEVEL};
use crate::operations::repack::Taken;
use crate::operations::storage::storage_of;
use crate::records::convert::{inode_of, inode_record, session_record};
use crate::records::key::NameProbe;
use crate::records::{Chunk, Dentry, Group, Owed, Session, Slot};
use crate::state::chunks::inline::{InlineChunk, detached, stored_inline};
use crate::tree::Tree;
use crate::{Configuration, Counters, RestoreError, Table};
use blocks::{BlockReader, BlockWriter, VERSION_PAGED, VERSION_PLAIN, VERSION_WITH_LEVEL};
use bytes::{Buf, Bytes};
use holdfast_common::limits::FEATURE_LEVEL;
use holdfast_common::{ChunkId, DiskId, Epoch, GroupId, Incarnation, InodeId, NodeId, Nonce, SessionId, VolumeId};
use holdfast_proto::meta::GroupState;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshot::{
    ChunkState, DentryRecord, DepartedRecord, GroupRecord, Header, InlineRecord, InodeRecord, OwedRecord,
    SessionRecord, SnapshotRecord, XattrRecord,
};
use prost::Message;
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
        Ok(Self { fills: table.counted_fills(), ..table })
    }

    fn restore_records(&mut self, mut blocks: BlockReader<'_>) -> Result<(), RestoreError> {
        let mut records_count = 0;
        loop {
            let mut block = blocks.read_block()?;
            while block.has_remaining() {
                let record = SnapshotRecord::decode_length_delimited(&mut block)?;
                let record = record.record.ok_or(RestoreError::Malformed("unknown record"))?;
                match record {
                    Record::End(end) if end.records_count == records_count && records_count > 0 => {
                        return Ok(());
                    }
                    Record::End(_) => return Err(RestoreError::Malformed("records are missing")),
                    Record::Header(_) if records_count != 0 => {
                        return Err(RestoreError::Malformed("a second header"));
                    }
                    Record::Header(header) => self.restore_header(&header)?,
                    _ if records_count == 0 => return Err(RestoreError::Malformed("no header")),
                    other => self.restore_record(other)?,
                }
                records_count += 1;
            }
        }
    }

    pub(crate) fn restore_header(&mut self, header: &Header) -> Result<(), RestoreError> {
        if header.feature_level > FEATURE_LEVEL {
            return Err(RestoreError::FeatureLevel(header.feature_level));
        }
        self.counters = Counters {
            next_inode: header.next_inode,
            next_chunk: header.next_chunk,
            next_session: header.next_session,
            next_group: header.next_group,
            groups_version: header.groups_version,
            floor: header.floor,
            last_time_ns: header.last_time_ns,
            feature_level: header.feature_level,
            taken: Taken { first: header.taken_first, unused: header.taken_unused },
            // The mapped pages follow from the records.
            ..self.counters
        };
        if header.configured || (header.data_shards > 0 && self.imports_fills()) {
            let configuration = Configuration {
                volume: VolumeId(header.volume),
                incarnation: Incarnation(header.incarnation),
                data_shards: narrow_u8(header.data_shards)?,
                parity_shards: narrow_u8(header.parity_shards)?,
                quota_bytes: header.quota_bytes,
                name: header.name.clone(),
            };
            let storage = storage_of(&configuration, header.storage.as_ref());
            self.storage = storage.ok_or(RestoreError::Malformed("impossible storage settings"))?.into();
            self.configuration = header.configured.then_some(configuration);
        }
        Ok(())
    }

    pub(crate) fn restore_record(&mut self, record: Record) -> Result<(), RestoreError> {
        match record {
            Record::Header(_) | Record::End(_) => Err(RestoreError::Malformed("out of place")),
            Record::Inode(record) => self.restore_inode(record),
            Record::Dentry(record) => self.restore_dentry(&record),
            Record::Extent(_) | Record::FreshExtent(_) | Record::Dead(_) | Record::Allocation(_) => {
                self.extents.restore(&record).ok_or(RestoreError::Malformed("allocated pages overflow"))
            }
            Record::Chunk(record) => self.restore_chunk(record),
            Record::Inline(record) => self.restore_inline(record),
            Record::OrphanScope(record) => self.restore_orphan_scope(record),
            Record::Event(event) => self.restore_event(&event),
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
            Record::Hold(record) => self.restore_hold(&record),
            Record::Retained(record) => self.restore_retained(record),
            Record::Xattr(record) => {
                let probe = probe(record.inode, &record.name)?;
                self.xattrs.insert(probe.to_key(), Bytes::copy_from_slice(&record.value));
                Ok(())
            }
            Record::Session(record) => {
                self.restore_session(&record);
                Ok(())
            }
            Record::Group(record) => self.restore_group(record),
            Record::Owed(record) if self.feature_level() < OWED_LEVEL || self.owed.contains(&DiskId(record.disk)) => {
                Err(RestoreError::Malformed("what a disk owes, twice or before there were debts"))
            }
            Record::Owed(OwedRecord { disk, chunk, entries }) => {
                self.owed.insert(DiskId(disk), Owed { chunk: ChunkId(chunk), entries });
                Ok(())
            }
            Record::Departed(_) if self.feature_level() < HEALING_LEVEL => {
                Err(RestoreError::Malformed("a disk that left a slot, before these were remembered"))
            }
            Record::Departed(DepartedRecord { disk, node }) => {
                self.departed.insert(DiskId(disk), NodeId(node));
                Ok(())
            }
        }
    }

    fn restore_inode(&mut self, record: InodeRecord) -> Result<(), RestoreError> {
        let (id, inode) = inode_of(&record)?;
        self.counters.mapped_pages = self
            .counters
            .mapped_pages
            .checked_add(inode.mapped_pages)
            .ok_or(RestoreError::Malformed("mapped pages overflow"))?;
        self.counters.uncharged_pages += inode.uncharged_pages();
        if inode.nlink == 0 {
            self.orphans.insert(id, ());
        }
        self.inodes.insert(id, inode);
        Ok(())
    }

    /// Inodes come before dentries, so that the kind is known.
    fn restore_dentry(&mut self, record: &DentryRecord) -> Result<(), RestoreError> {
        let inode = InodeId(record.inode);
        let kind = self.inodes.get(&inode).ok_or(RestoreError::Malformed("a name of no inode"))?.kind;
        let key = probe(record.parent, &record.name)?.to_key();
        self.cookies.insert((InodeId(record.parent), record.cookie), key.clone());
        self.dentries.insert(key, Dentry { inode, kind, cookie: record.cookie });
        self.ancestry.add_link(inode, (InodeId(record.parent), record.cookie));
        Ok(())
    }

    fn restore_chunk(&mut self, state: ChunkState) -> Result<(), RestoreError> {
        let record = state.chunk.ok_or(RestoreError::Malformed("a chunk without a record"))?;
        let id = ChunkId(record.chunk);
        if state.live_bytes == 0 {
            self.freed.insert((state.freed_ns, id), ());
        }
        let chunk = Chunk {
            nonce: Nonce(record.nonce),
            group: GroupId(record.group),
            epoch: Epoch(record.epoch),
            length_bytes: record.length_bytes,
            shard_length_bytes: record.shard_length_bytes,
            data_shards: narrow_u8(record.data_shards)?,
            parity_shards: narrow_u8(record.parity_shards)?,
            slots: record.slots.as_ref().into(),
            encoding: record.encoding,
            live_bytes: state.live_bytes,
            freed_ns: state.freed_ns,
        };
        if chunk.live_bytes > 0 {
            self.stripes.count(&chunk, true);
        }
        self.chunks_by_group.insert((chunk.group, id), ());
        self.chunks.insert(id, chunk);
        Ok(())
    }

    fn restore_inline(&mut self, record: InlineRecord) -> Result<(), RestoreError> {
        let InlineRecord { chunk, inode, from, to, live_bytes, inline } = record;
        let is_possible = self.takes_inline() && !self.inline.contains(&ChunkId(chunk));
        let inline = inline.filter(|_| is_possible).ok_or(RestoreError::Malformed("an inline chunk that cannot be"))?;
        let restored = InlineChunk { inode: InodeId(inode), span: from..to, live_bytes, inline: detached(&inline) };
        self.insert_inline(ChunkId(chunk), restored);
        Ok(())
    }

    fn restore_session(&mut self, record: &SessionRecord) {
        let id = SessionId(record.session);
        let client_key = Bytes::copy_from_slice(&record.client_key);
        let mut replies = Tree::default();
        for reply in &record.replies {
            replies.insert(reply.sequence, Bytes::copy_from_slice(&reply.response));
        }
        self.reservations.restore_session(record.reserved_bytes);
        self.client_keys.insert(client_key.clone(), id);
        let session = Session {
            client_key,
            description: record.description.as_str().into(),
            kind: record.kind,
            opened_ns: record.opened_ns,
            acknowledged_below: record.acknowledged_below,
            replies,
            chunk_ranges: record.ranges.iter().map(|range| range.first..range.end).collect(),
            reserved_bytes: record.reserved_bytes,
            inodes: record.inodes_start..record.inodes_end,
            owner: self.adopt(record.owner.as_ref()),
        };
        self.sessions.insert(id, session);
    }

    fn restore_group(&mut self, record: GroupRecord) -> Result<(), RestoreError> {
        let group = record.group.ok_or(RestoreError::Malformed("a group record without a group"))?;
        if group.slots.len() != record.slot_epochs.len() {
            return Err(RestoreError::Malformed("slots and their epochs differ in number"));
        }
        let state = GroupState::try_from(group.state).map_err(|_| RestoreError::Malformed("unknown group state"))?;
        let slots = group.slots.iter().zip(record.slot_epochs.iter().copied().map(Epoch));
        let restored = Group {
            epoch: Epoch(group.epoch),
            slots: slots.map(|(slot, since_epoch)| Slot::of(slot, since_epoch)).collect(),
            state,
            used_bytes: group.used_bytes,
            capacity_bytes: group.capacity_bytes,
            changed: record.changed,
            layout: group.layout,
        };
        self.group_changes.insert((record.changed, GroupId(group.group)), ());
        self.groups.insert(GroupId(group.group), restored);
        Ok(())
    }

    fn snapshot_version(&self) -> u32 {
        if self.counters.feature_level < STRICT_LEVEL { VERSION_PLAIN } else { VERSION_WITH_LEVEL }
    }

    /// All records between header and end, in the order in which they can be restored.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let inodes = self.inodes.iter().map(|(id, inode)| Record::Inode(inode_record(id, &inode)));
        let dentries = self.dentries.iter().map(|(key, dentry)| {
            let (parent, name) = (key.inode().0, Bytes::copy_from_slice(key.name()));
            Record::Dentry(DentryRecord { parent, name, inode: dentry.inode.0, cookie: dentry.cookie })
        });
        let chunks = self.chunks.iter().map(|(id, chunk)| {
            let (live_bytes, freed_ns) = (chunk.live_bytes, chunk.freed_ns);
            Record::Chunk(ChunkState { chunk: Some(chunk.record(id)), live_bytes, freed_ns })
        });
        let inline = self.inline.iter().map(|(id, chunk)| Record::Inline(stored_inline(*id, chunk)));
        let xattrs = self.xattrs.iter().map(|(key, value)| {
            let name = Bytes::copy_from_slice(key.name());
            Record::Xattr(XattrRecord { inode: key.inode().0, name, value })
        });
        let sessions = self.sessions.iter().map(|(id, session)| Record::Session(session_record(*id, session)));
        let groups = self.group_records();
        let owed = self
            .owed
            .iter()
            .map(|(disk, owed)| Record::Owed(OwedRecord { disk: disk.0, chunk: owed.chunk.0, entries: owed.entries }));
        let departed =
            self.departed.iter().map(|(disk, node)| Record::Departed(DepartedRecord { disk: disk.0, node: node.0 }));
        let files = inodes
            .chain(dentries)
            .chain(self.extents.records())
            .chain(self.ancestry.records())
            .chain(self.events_after(0).map(Record::Event));
        let disks = groups.chain(owed).chain(departed);
        files
            .chain(chunks)
            .chain(inline)
            .chain(xattrs)
            .chain(sessions)
            .chain(disks)
            .chain(self.holds.records())
            .chain(self.managed_records())
    }

    pub(crate) fn group_records(&self) -> impl Iterator<Item = Record> {
        self.groups.iter().map(|(id, group)| {
            let slot_epochs = group.slots.iter().map(|slot| slot.since_epoch.0).collect();
            Record::Group(GroupRecord { group: Some(group.block_group(*id)), slot_epochs, changed: group.changed })
        })
    }

    pub(crate) fn header(&self) -> Header {
        let counters = &self.counters;
        let mut header = Header {
            configured: self.configuration.is_some(),
            next_inode: counters.next_inode,
            next_chunk: counters.next_chunk,
            next_session: counters.next_session,
            next_group: counters.next_group,
            groups_version: counters.groups_version,
            floor: counters.floor,
            last_time_ns: counters.last_time_ns,
            feature_level: counters.feature_level,
            taken_first: counters.taken.first,
            taken_unused: counters.taken.unused,
            storage: self.own_storage().cloned(),
            ..Header::default()
        };
        if let Some(configuration) = &self.configuration {
            header.volume = configuration.volume.0;
            header.incarnation = configuration.incarnation.0;
            header.data_shards = configuration.data_shards.into();
            header.parity_shards = configuration.parity_shards.into();
            header.quota_bytes = configuration.quota_bytes;
            header.name.clone_from(&configuration.name);
        } else if let Some(first) = self.storage.layout(0) {
            // An import is under way.
            (header.data_shards, header.parity_shards) = (first.data_shards, first.parity_shards);
        }
        header
    }
}

fn probe(inode: u64, name: &[u8]) -> Result<NameProbe, RestoreError> {
    NameProbe::new(InodeId(inode), name).map_err(|_| RestoreError::Malformed("a name that cannot be"))
}

fn narrow_u8(value: u32) -> Result<u8, RestoreError> {
    u8::try_from(value).map_err(|_| RestoreError::Malformed("too many shards"))
}
