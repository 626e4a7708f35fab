//! Volumes: made, found ready, deleted, forgotten.

use std::collections::BTreeSet;

use holdfast_common::{DiskId, Epoch, GroupId, Incarnation, NodeId, ReplicaId, VolumeId};

use holdfast_erasure::CodeMode;
use holdfast_proto::cluster::{
    ActivateVolume, ClusterReply, ConfirmDrops, CreateVolume, DeleteVolume, RestoreVolume, SetVolume,
};
use holdfast_proto::control::{Role, VolumeState};
use holdfast_proto::{VOLUME_NAME_BYTES_MAX, is_name_character, pattern_covers};

use super::storage::{domain_of, storage_of};
use super::{ClusterState, FIRST_VOLUME, Groups, Refusal, Replicas, VolumeInfo};

/// The first block group of every volume.
pub(super) const FIRST_GROUP: GroupId = GroupId(1);

/// Checks a name that a volume is to get: `[a-z0-9][a-z0-9._-]{0,62}`.
///
/// # Errors
/// `Refusal::BadName`.
pub fn check_volume_name(name: &str) -> Result<(), Refusal> {
    let is_plain = name.len() <= VOLUME_NAME_BYTES_MAX && !name.starts_with('_') && name.chars().all(is_name_character);
    if is_plain { check_logged_name(name) } else { Err(Refusal::BadName(name.to_owned())) }
}

/// Checks the name in an entry. Logs of former builds have names with capitals, a leading `_` or one byte more, and must apply as they did.
pub(super) fn check_logged_name(name: &str) -> Result<(), Refusal> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let fits = (1..=VOLUME_NAME_BYTES_MAX + 1).contains(&name.len())
        && name.bytes().all(allowed)
        && !name.starts_with(['-', '.']);
    if fits { Ok(()) } else { Err(Refusal::BadName(name.to_owned())) }
}

/// The handle of a CSI volume has its second name.
const FIRST_NAMES_MAX: usize = 4;

/// Keeps the first former names of a volume, and one for each pattern of these services that it has left.
pub(crate) fn add_former_name<'a>(
    names: &mut Vec<String>,
    name: &str,
    former: String,
    mut services: impl Iterator<Item = (u64, &'a str)>,
) {
    let is_needed = |(_, pattern)| {
        let covers = |name: &str| pattern_covers(pattern, name);
        covers(&former) && !covers(name) && !names.iter().any(|it| covers(it))
    };
    if former != name && !names.contains(&former) && (names.len() < FIRST_NAMES_MAX || services.any(is_needed)) {
        names.push(former);
    }
}

impl ClusterState {
    pub(super) fn create_volume(&mut self, command: CreateVolume, time_ns: i64) -> Result<ClusterReply, Refusal> {
        check_logged_name(&command.name)?;
        if let Some((volume, info)) = self.volume_named(&command.name) {
            if command.request != 0 && info.request == command.request {
                return Ok(ClusterReply { volume: volume.0, ..ClusterReply::default() });
            }
            return Err(Refusal::NameTaken(command.name));
        }
        let code = CodeMode::new(command.data_shards, command.parity_shards)?;
        let failed: BTreeSet<DiskId> = command.failed_disks.iter().copied().map(DiskId).collect();
        self.check_width(code, &failed)?;
        let replicas = self.check_replicas(&command.replicas)?;
        let storage = storage_of(command.storage, code)?;
        let volume = self.next_volume_id();
        self.security.volume_keys.add(volume, command.key)?;
        if storage.version > 0 {
            self.require_storage_level();
        }
        (self.next_volume, self.history.record.volume_gap) = (volume.0 + 1, 0);
        self.volumes.insert(
            volume,
            VolumeInfo {
                incarnation: Incarnation::FIRST,
                name: command.name,
                state: VolumeState::Creating,
                code,
                is_code_chosen: command.is_code_chosen,
                quota_bytes: command.quota_bytes,
                async_dirs: command.async_dirs,
                has_locks: false,
                first_names: Vec::new(),
                failure_domains: vec![domain_of(command.failure_domain); storage.layouts.len()],
                storage: storage.into(),
                replicas: Replicas::founded(replicas).into(),
                next_group: FIRST_GROUP,
                groups: Groups::default(),
                retired_groups: Groups::default(),
                created_ns: time_ns,
                changed_ns: 0,
                request: command.request,
                drop_pending: BTreeSet::new(),
            },
        );
        Ok(ClusterReply { volume: volume.0, ..ClusterReply::default() })
    }

    /// Whether there are disks for every shard of a stripe, the failed ones not counted.
    ///
    /// # Errors
    /// [`Refusal::TooFewDisks`].
    fn check_width(&self, code: CodeMode, failed: &BTreeSet<DiskId>) -> Result<(), Refusal> {
        let have =
            self.nodes_of(Role::Datanode).flat_map(|(_, n)| n.disks.keys()).filter(|d| !failed.contains(d)).count();
        if have < code.width() { Err(Refusal::TooFewDisks { code, have }) } else { Ok(()) }
    }

    pub(super) fn check_replicas(&self, proposed: &[u64]) -> Result<BTreeSet<NodeId>, Refusal> {
        if self.nodes_of(Role::Metanode).next().is_none() {
            return Err(Refusal::NoMetanodes);
        }
        let replicas: BTreeSet<NodeId> = proposed.iter().copied().map(NodeId).collect();
        let known = |node: &NodeId| self.nodes.get(node).is_some_and(|n| n.role == Role::Metanode);
        if replicas.len() != proposed.len() || replicas.len().is_multiple_of(2) || !replicas.iter().all(known) {
            return Err(Refusal::BadReplicas);
        }
        Ok(replicas)
    }

    /// Begins a volume's next incarnation (R3, decision 6).
    pub(super) fn restore_volume(&mut self, command: &RestoreVolume) -> Result<ClusterReply, Refusal> {
        let (volume, present) = (VolumeId(command.volume), Incarnation(command.incarnation));
        let reply = ClusterReply { volume: volume.0, ..ClusterReply::default() };
        if self.volumes.get(&volume).is_some_and(|info| command.request != 0 && info.request == command.request) {
            return Ok(reply);
        }
        let founders = self.check_replicas(&command.replicas)?;
        // A lost branch may have used the next incarnations.
        let used = if self.is_unconfirmed(volume) { self.history.record.last_incarnation } else { 0 };
        let info = self.living_volume(volume, present)?;
        info.incarnation = Incarnation(present.0.max(used) + 1);
        (info.state, info.request) = (VolumeState::Creating, command.request);
        info.replicas = info.replicas.refounded(founders).into();
        // The restored table may predate a retirement, and its epochs may be lower.
        let revived = info.retired_groups.take_if(|_, _| true);
        info.groups.extend(revived.clone());
        info.groups.values_mut().for_each(|group| group.replaced = Epoch(0));
        self.count_in(&revived);
        self.history.unconfirmed.remove(&volume);
        Ok(reply)
    }

    /// Renames a volume, or changes what holds for it. Its table follows.
    pub(super) fn set_volume(&mut self, command: SetVolume) -> Result<ClusterReply, Refusal> {
        let volume = VolumeId(command.volume);
        if let Some(name) = &command.name {
            check_logged_name(name)?;
            if self.volume_named(name).is_some_and(|(other, _)| other != volume) {
                return Err(Refusal::NameTaken(name.clone()));
            }
        }
        let info = self.living_volume(volume, Incarnation(command.incarnation))?;
        info.quota_bytes = command.quota_bytes.unwrap_or(info.quota_bytes);
        info.async_dirs = command.async_dirs.unwrap_or(info.async_dirs);
        if let Some(domain) = command.failure_domain {
            let standard = info.standard_layout() as usize;
            info.failure_domains[standard] = domain_of(domain);
        }
        if let Some(name) = command.name {
            // Members below protocol level 5 keep no former names.
            self.rename(volume, name, self.history.is_kept());
        }
        Ok(ClusterReply { volume: volume.0, ..ClusterReply::default() })
    }

    pub(super) fn rename(&mut self, volume: VolumeId, name: String, remembers: bool) {
        let Some(info) = self.volumes.get_mut(&volume) else { return };
        let former = std::mem::replace(&mut info.name, name);
        if remembers {
            self.remember_name(volume, former);
        }
    }

    /// Below protocol level 8, it keeps only the first names.
    pub(super) fn remember_name(&mut self, volume: VolumeId, former: String) {
        let Some(info) = self.volumes.get_mut(&volume) else { return };
        let services = self.security.services().filter(|_| self.history.has_level_8());
        add_former_name(&mut info.first_names, &info.name, former, services);
    }

    /// A volume that is being deleted, or was, stays so: the report that it is ready may be older, and is no fault of the node that
    /// sent it.
    pub(super) fn activate_volume(&mut self, command: &ActivateVolume) -> ClusterReply {
        let volume = VolumeId(command.volume);
        if let Ok(info) = self.living_volume(volume, Incarnation(command.incarnation)) {
            info.state = VolumeState::Active;
            info.has_locks = command.has_locks.unwrap_or(info.has_locks);
        }
        ClusterReply { volume: volume.0, ..ClusterReply::default() }
    }

    /// The volume that is not being deleted, of exactly this incarnation.
    pub(super) fn living_volume(
        &mut self,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> Result<&mut VolumeInfo, Refusal> {
        self.volumes
            .get_mut(&volume)
            .filter(|info| info.incarnation == incarnation && info.state != VolumeState::Deleting)
            .ok_or(Refusal::NoSuchVolumeId(volume))
    }

    /// Frees the name at once; the volume stays listed until every node that may hold of it has confirmed.
    /// Deleting it again, or what was deleted and forgotten, is no error: the proposal may be a repetition.
    pub(super) fn delete_volume(&mut self, command: &DeleteVolume) -> Result<ClusterReply, Refusal> {
        let volume = VolumeId(command.volume);
        let mut pending: BTreeSet<NodeId> = self.nodes_of(Role::Datanode).map(|(node, _)| node).collect();
        pending.extend(self.volumes.get(&volume).into_iter().flat_map(|info| self.stores_of(info)));
        let was_made = (FIRST_VOLUME..self.next_volume).contains(&volume.0);
        match self.volumes.get_mut(&volume) {
            Some(info) if info.incarnation.0 != command.incarnation => return Err(Refusal::NoSuchVolumeId(volume)),
            Some(info) if info.state != VolumeState::Deleting => {
                pending.extend(&info.replicas.hosts() | info.replicas.dropping());
                info.state = VolumeState::Deleting;
                info.request = command.request;
                info.drop_pending = pending;
                self.security.volume_keys.remove(volume);
                self.history.unconfirmed.remove(&volume);
            }
            None if !was_made => return Err(Refusal::NoSuchVolumeId(volume)),
            Some(_) | None => {}
        }
        Ok(ClusterReply { volume: volume.0, ..ClusterReply::default() })
    }

    pub(super) fn confirm_drops(&mut self, command: &ConfirmDrops) -> ClusterReply {
        for key in &command.volumes {
            let volume = VolumeId(key.volume);
            let Some(info) = self.volumes.get_mut(&volume) else { continue };
            if key.replica != 0 && info.incarnation.0 == key.incarnation {
                info.replicas.dropped(NodeId(command.node), ReplicaId(key.replica));
            }
            if key.replica == 0 && info.state == VolumeState::Deleting && key.incarnation == Incarnation::FIRST.0 {
                info.drop_pending.remove(&NodeId(command.node));
                if info.drop_pending.is_empty() {
                    info.groups.values().for_each(|group| self.disk_sets.count(group, -1));
                    self.volumes.remove(&volume);
                }
            }
        }
        ClusterReply::default()
    }
}
