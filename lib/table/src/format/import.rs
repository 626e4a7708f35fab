//! A table that is restored from a copy ([decision 6](../../../../docs/internals/decisions/0006-metadata-restore.md)). The importer makes the copy fit for
//! the next incarnation and cuts it into entries; the empty table of that incarnation takes them one by one, and serves from the last one on.

mod settings;

use crate::level::{LIMITS_LEVEL, PAGES_LEVEL};
use crate::state::Inventory;
use crate::{Broken, RestoreError, Table};
use bytes::{Buf, Bytes};
use holdfast_common::{ChunkId, Incarnation};
use holdfast_proto::Wire;
use holdfast_proto::control::Group;
use holdfast_proto::meta::{Code, Import};
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshot::{Governance, Header, SnapshotRecord};
use std::collections::BTreeMap;

/// Bytes after which a piece ends. With the longest record on top it fits a frame's header, and is applied in some milliseconds.
const PIECE_BYTES: usize = 256 << 10;

impl Table {
    /// Makes a copy the beginning of a later incarnation. Shards may have moved since the copy was made: `groups` are the block groups as the
    /// volume manager knows them, and `inventory` is what the disks hold.
    ///
    /// # Errors
    /// The copy is of no earlier incarnation, or contradicts itself.
    pub fn reincarnate(
        &mut self,
        incarnation: Incarnation,
        groups: &[Group],
        inventory: &Inventory,
    ) -> Result<(), Broken> {
        self.volume.reincarnate(incarnation)?;
        self.sessions().into_iter().try_for_each(|session| self.end_session(session))?;
        self.chunks.close_holds();

        // A retained chunk that is gone would keep its slots from healing, and has no file that could be removed.
        // A store does not heal, and its listing proves nothing.
        let is_gone = |chunk: &_| {
            !self.chunks.is_found(*chunk, inventory) && !self.chunk_record(*chunk).is_some_and(|it| it.is_in_store())
        };
        let gone: Vec<_> = self.chunks.holds().retained_chunks().filter(is_gone).collect();
        gone.into_iter().try_for_each(|chunk| self.stop_retaining(chunk, self.last_time_ns()))?;
        self.chunks.restart_at(incarnation.first_id());
        // A group that the copy does not know is asked for by the leader later.
        let told: BTreeMap<u64, _> = groups.iter().map(|group| (group.group, &group.members[..])).collect();
        for (id, _) in self.chunks.groups().index().clone().iter() {
            self.chunks.settle_members(
                *id,
                told.get(&id.0).copied().unwrap_or_default(),
                inventory,
                self.volume.feature_level(),
            )?;
        }
        Ok(())
    }

    /// Entries that make an empty table this one, in their order.
    pub fn pieces(&self) -> impl Iterator<Item = Result<Import, RestoreError>> {
        // Counters come first, because records are read by the feature level; the configuration last, because it makes the table serve.
        let (first, last) = (Header { configured: false, ..self.header() }, self.header());
        let groups = self.group_records().filter(move |_| self.imports_fills());
        let rest = self.records().filter(move |record| !(self.imports_fills() && matches!(record, Record::Group(_))));
        let rest = rest.flat_map(|record| self.split(record));
        let mut records = [Record::Header(first)].into_iter().chain(groups).chain(rest).chain([Record::Header(last)]);
        let mut so_far = Self::new();
        std::iter::from_fn(move || {
            let mut piece = Vec::new();
            while piece.len() < PIECE_BYTES
                && let Some(record) = records.next()
            {
                SnapshotRecord { record: Some(record) }.encode_length_delimited(&mut piece);
            }
            let (records, digest_before) =
                (Some(Bytes::from(piece)).filter(|piece| !piece.is_empty())?, so_far.digest());
            let taken = so_far.take_records(records.clone());
            Some(taken.map(|()| Import { records, digest_before, digest_after: so_far.digest() }))
        })
    }

    /// The settings of a replica's source can be longer than an entry, so each of their parts gets a record.
    fn split(&self, mut record: Record) -> impl Iterator<Item = Record> + use<> {
        let parts = match &mut record {
            Record::Governance(it) if self.feature_level() >= LIMITS_LEVEL => std::mem::take(&mut it.source_settings),
            _ => Vec::new(),
        };
        let of_part = |part| Record::Governance(Governance { source_settings: vec![part], ..Governance::default() });
        std::iter::once(record).chain(parts.into_iter().map(of_part))
    }

    /// Compare-and-swap on the digest: a piece that comes twice, late or altered changes nothing.
    pub(crate) fn import(&mut self, piece: &Import) -> Result<(), Code> {
        match self.digest() {
            _ if self.configuration().is_some() => return Err(Code::Exists),
            digest if digest == piece.digest_after => return Ok(()),
            digest if digest != piece.digest_before => return Err(Code::Changed),
            _ => {}
        }
        let mut next = self.clone();
        if next.take_records(piece.records.clone()).is_err() || next.digest() != piece.digest_after {
            return Err(Code::Invalid);
        }
        *self = next;
        Ok(())
    }

    fn imports_fills(&self) -> bool {
        self.feature_level() >= PAGES_LEVEL
    }

    fn take_records(&mut self, mut records: Bytes) -> Result<(), RestoreError> {
        while records.has_remaining() {
            match SnapshotRecord::decode_length_delimited(&mut records)?.record {
                Some(Record::Header(header)) => {
                    let counted_by = self.storage().clone();
                    self.restore_header(&header)?;
                    if *self.storage() != counted_by {
                        self.chunks.count_fills();
                    }
                }
                Some(Record::Chunk(state)) => {
                    let id = ChunkId(state.chunk.as_ref().map_or(0, |it| it.chunk));
                    self.restore_record(Record::Chunk(state))?;
                    if let Some(chunk) = self.chunks.get(&id) {
                        self.chunks.count_fill(id, &chunk, 0);
                    }
                }
                Some(Record::Retained(retained)) => {
                    let id = ChunkId(retained.chunk);
                    self.chunks.restore_retained(retained, self.volume.feature_level())?;
                    self.chunks.count_retained(id, true);
                }
                Some(record) => self.restore_record(record)?,
                None => return Err(RestoreError::Malformed("unknown record")),
            }
        }
        Ok(())
    }
}
