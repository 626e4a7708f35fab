//! The state as a snapshot, and back. The record is versioned; a newer one is refused.

use std::io::{self, Write};

use bytes::Bytes;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ClusterId, DiskId, FormatNonce, GroupId, Incarnation, NodeId, VolumeId};
use holdfast_erasure::CodeMode;
use holdfast_proto::cluster::{ClusterSnapshot, DiskLabelRecord, GroupRecord, MinimumLevels, NodeRecord, VolumeRecord};
use holdfast_proto::control::{Role, VolumeState};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key};

use super::groups::{DiskSets, group_of, group_record};
use super::history::History;
use super::security::Security;
use super::storage::{domain_number, domain_of, storage_of};
use super::{ClusterState, HealingSettings, Labels, NodeState, Replicas, Tasks, Volmgrs, VolumeInfo, Volumes};

/// The version that is written. Earlier ones only lack fields, so all of them are read.
const SNAPSHOT_VERSION: u32 = 8;

/// A snapshot that cannot be read back.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// Not a snapshot.
    #[error("the snapshot cannot be decoded")]
    Undecodable,
    /// Written by a newer program.
    #[error("unsupported snapshot version {0}")]
    UnknownVersion(u32),
    /// A field has a value it cannot have.
    #[error("the snapshot has an invalid {0}")]
    Malformed(&'static str),
}

impl ClusterState {
    /// The state as bytes; equal states give equal bytes.
    #[must_use]
    pub fn to_snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write_snapshot(&mut bytes).expect("writing to memory cannot fail");
        bytes
    }

    /// Writes one volume at a time: as records, they take several times the memory of the state. Concatenated messages are one message.
    pub(crate) fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
        // The fields stay in the order of their numbers.
        let head = ClusterSnapshot {
            version: SNAPSHOT_VERSION,
            cluster: self.cluster.map(|c| Bytes::copy_from_slice(&c.0)).unwrap_or_default(),
            secret: self.secret.as_ref().map(|s| Bytes::copy_from_slice(&s.0)).unwrap_or_default(),
            next_node: self.next_node,
            next_disk: self.next_disk,
            next_volume: self.next_volume,
            nodes: self.nodes.iter().map(|(id, node)| node_record(*id, node)).collect(),
            ..ClusterSnapshot::default()
        };
        to.write_all(&head.encode_to_vec())?;
        for (id, volume) in self.volumes.iter() {
            let part = ClusterSnapshot { volumes: vec![volume_record(*id, volume)], ..ClusterSnapshot::default() };
            to.write_all(&part.encode_to_vec())?;
        }
        to.write_all(&self.fields_after_volumes().encode_to_vec())
    }

    fn fields_after_volumes(&self) -> ClusterSnapshot {
        let label = |(disk, label): (&DiskId, &String)| DiskLabelRecord { disk: disk.0, label: label.clone() };
        let mut record = ClusterSnapshot {
            minimum_levels: Some(self.minimum_levels).filter(|levels| *levels != MinimumLevels::default()),
            security: self.security.to_snapshot(),
            disk_labels: self.disk_labels.iter().map(label).collect(),
            grace_ms: self.healing.grace_ms,
            host_grace_ms: self.healing.host_grace_ms,
            healing_paused: self.healing.paused,
            shutdown_nodes: self.shutdown_nodes.clone(),
            scrub_period_ms: self.healing.scrub_period_ms,
            tasks: self.tasks.records(),
            last_task: self.tasks.last(),
            history: self.history.to_snapshot(),
            share_percent: self.healing.share_percent,
            scrub_round: self.healing.scrub_round,
            balance_off: self.healing.balance_off,
            ..ClusterSnapshot::default()
        };
        self.volmgrs.write_to(&mut record);
        record
    }

    /// The state a snapshot holds.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (record, volumes) = decode(bytes)?;
        Ok(Self {
            cluster: optional(&record.cluster, "cluster id")?.map(ClusterId),
            secret: optional(&record.secret, "secret")?.map(ClusterSecret),
            next_node: record.next_node,
            next_disk: record.next_disk,
            next_volume: record.next_volume,
            nodes: record.nodes.iter().map(node_of).collect::<Result<_, _>>()?,
            disk_labels: record.disk_labels.iter().map(|it| (DiskId(it.disk), it.label.clone())).collect(),
            disk_sets: DiskSets::of(&volumes),
            revision: Default::default(),
            volumes,
            shutdown_nodes: record.shutdown_nodes.clone(),
            healing: HealingSettings {
                grace_ms: record.grace_ms,
                host_grace_ms: record.host_grace_ms,
                paused: record.healing_paused,
                scrub_period_ms: record.scrub_period_ms,
                share_percent: record.share_percent,
                scrub_round: record.scrub_round,
                balance_off: record.balance_off,
            },
            tasks: Tasks::recalled(record.last_task, &record.tasks).ok_or(RestoreError::Malformed("task"))?,
            volmgrs: Volmgrs::read_from(&record),
            history: History::from_snapshot(record.history.unwrap_or_default()),
            minimum_levels: record.minimum_levels.unwrap_or_default(),
            security: record
                .security
                .map_or_else(|| Some(Security::default()), Security::from_snapshot)
                .ok_or(RestoreError::Malformed("security state"))?,
        })
    }
}

/// Decodes field by field, so that only one volume's record is in memory at a time.
fn decode(mut bytes: &[u8]) -> Result<(ClusterSnapshot, Volumes), RestoreError> {
    let (mut record, mut volumes) = (ClusterSnapshot::default(), Volumes::default());
    while !bytes.is_empty() && record.version <= SNAPSHOT_VERSION {
        let (tag, wire_type) = decode_key(&mut bytes).map_err(|_| RestoreError::Undecodable)?;
        record
            .merge_field(tag, wire_type, &mut bytes, DecodeContext::default())
            .map_err(|_| RestoreError::Undecodable)?;
        if let Some(volume) = record.volumes.pop() {
            let (id, info) = volume_of(&volume)?;
            volumes.insert(id, info);
        }
    }
    if !(1..=SNAPSHOT_VERSION).contains(&record.version) {
        return Err(RestoreError::UnknownVersion(record.version));
    }
    Ok((record, volumes))
}

fn optional<const N: usize>(bytes: &[u8], field: &'static str) -> Result<Option<[u8; N]>, RestoreError> {
    if bytes.is_empty() { Ok(None) } else { bytes.try_into().map(Some).map_err(|_| RestoreError::Malformed(field)) }
}

fn node_record(id: NodeId, node: &NodeState) -> NodeRecord {
    NodeRecord {
        node: id.0,
        role: (node.role as i32).unsigned_abs(),
        address: node.address.clone(),
        generation: node.generation,
        disks: node.disks.values().copied().collect(),
        format_nonce: node.format_nonce.0,
        removed: node.removed,
        zone: node.labels.zone.clone(),
        rack: node.labels.rack.clone(),
        host: node.labels.host.clone(),
        leaving: node.leaving,
        maintenance: node.maintenance,
        disk_locations: node.disk_locations.values().cloned().collect(),
    }
}

fn node_of(record: &NodeRecord) -> Result<(NodeId, NodeState), RestoreError> {
    let role = i32::try_from(record.role).ok().and_then(|r| Role::try_from(r).ok());
    let disks = record.disks.iter().map(|it| (DiskId(it.disk), *it)).collect();
    let state = NodeState {
        role: role.ok_or(RestoreError::Malformed("role"))?,
        address: record.address.clone(),
        generation: record.generation,
        disks,
        format_nonce: FormatNonce(record.format_nonce),
        removed: record.removed,
        leaving: record.leaving,
        maintenance: record.maintenance,
        disk_locations: record.disk_locations.iter().map(|it| (DiskId(it.disk), it.clone())).collect(),
        labels: Labels { zone: record.zone.clone(), rack: record.rack.clone(), host: record.host.clone() },
    };
    Ok((NodeId(record.node), state))
}

fn volume_record(id: VolumeId, volume: &VolumeInfo) -> VolumeRecord {
    VolumeRecord {
        state: (volume.state as i32).unsigned_abs(),
        next_group: volume.next_group.0,
        groups: volume.groups.iter().map(|(group, info)| group_record(*group, info)).collect(),
        request: volume.request,
        drop_pending: volume.drop_pending.iter().map(|n| n.0).collect(),
        retired_groups: volume.retired_groups.iter().map(|(group, info)| group_record(*group, info)).collect(),
        ..settings_record(id, volume)
    }
}

/// The parts of a record that seldom change.
pub(super) fn settings_record(id: VolumeId, volume: &VolumeInfo) -> VolumeRecord {
    let mut record = VolumeRecord {
        volume: id.0,
        incarnation: volume.incarnation.0,
        name: volume.name.clone(),
        data_shards: volume.code.k().into(),
        parity_shards: volume.code.m().into(),
        quota_bytes: volume.quota_bytes,
        async_dirs: volume.async_dirs,
        is_code_chosen: volume.is_code_chosen,
        has_locks: volume.has_locks,
        first_names: volume.first_names.clone(),
        created_ns: volume.created_ns,
        changed_ns: volume.changed_ns,
        failure_domain: domain_number(volume.failure_domain()),
        storage: volume.explicit_storage(),
        ..VolumeRecord::default()
    };
    if record.storage.is_some() {
        record.failure_domains = volume.failure_domains.iter().copied().map(domain_number).collect();
    }
    volume.replicas.write_to(&mut record);
    record
}

pub(super) fn volume_of(record: &VolumeRecord) -> Result<(VolumeId, VolumeInfo), RestoreError> {
    let state = i32::try_from(record.state).ok().and_then(|s| VolumeState::try_from(s).ok());
    let code =
        CodeMode::new(record.data_shards, record.parity_shards).map_err(|_| RestoreError::Malformed("erasure code"))?;
    let storage = storage_of(record.storage.clone(), code).map_err(|_| RestoreError::Malformed("storage class"))?;
    let domains = if storage.version == 0 { &[record.failure_domain][..] } else { &record.failure_domains };
    let has_layout = |group: &GroupRecord| storage.layout(group.layout).is_some();
    if domains.len() != storage.layouts.len() || !record.groups.iter().chain(&record.retired_groups).all(has_layout) {
        return Err(RestoreError::Malformed("layout"));
    }
    let groups =
        |records: &[GroupRecord]| records.iter().map(|group| (GroupId(group.group), group_of(group))).collect();
    let info = VolumeInfo {
        incarnation: Incarnation(record.incarnation),
        name: record.name.clone(),
        state: state.ok_or(RestoreError::Malformed("volume state"))?,
        code,
        storage: storage.into(),
        quota_bytes: record.quota_bytes,
        async_dirs: record.async_dirs,
        is_code_chosen: record.is_code_chosen,
        has_locks: record.has_locks,
        first_names: record.first_names.clone(),
        failure_domains: domains.iter().copied().map(domain_of).collect(),
        replicas: Replicas::read_from(record).into(),
        next_group: GroupId(record.next_group),
        groups: groups(&record.groups),
        retired_groups: groups(&record.retired_groups),
        created_ns: record.created_ns,
        changed_ns: record.changed_ns,
        request: record.request,
        drop_pending: record.drop_pending.iter().copied().map(NodeId).collect(),
    };
    Ok((VolumeId(record.volume), info))
}
