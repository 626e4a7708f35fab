//! Registration of nodes and disks (R28).

use std::collections::BTreeMap;

use holdfast_common::{DiskId, FormatNonce, NodeId};

use holdfast_proto::cluster::{ClusterReply, DiskRecord, LabelNode, RegisterNode};
use holdfast_proto::control::{Role, VolumeState};

use super::{ClusterState, Labels, NodeState, Refusal, VOLMGR_NODE};

/// Longest label of a node or a disk.
const LABEL_BYTES_MAX: usize = 64;

/// Checks a label of a node or a disk; an empty one stands for none.
pub(crate) fn check_label(text: &str) -> Result<(), Refusal> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    if text.len() <= LABEL_BYTES_MAX && text.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(Refusal::BadLabel(text.to_owned()))
    }
}

impl ClusterState {
    pub(super) fn register_node(&mut self, command: RegisterNode) -> Result<ClusterReply, Refusal> {
        let role = match Role::try_from(i32::try_from(command.role).unwrap_or(0)) {
            Ok(role @ (Role::Metanode | Role::Datanode | Role::Volmgr)) => role,
            Ok(Role::Unknown) | Err(_) => return Err(Refusal::NoRole),
        };
        if let Some(node) = self.node_of_registration(&command) {
            self.register_known(node, role, command)
        } else if command.node == 0 {
            // Enrollment has set an id aside.
            let is_reserved = (1..self.next_node).contains(&command.enrolled);
            self.register_new(NodeId(if is_reserved { command.enrolled } else { self.next_node }), role, command)
        } else if (command.node, role) == (VOLMGR_NODE.0, Role::Volmgr) {
            // It began the log, and no registration gave it its id.
            self.register_new(VOLMGR_NODE, role, command)
        } else {
            Err(Refusal::UnknownNode(NodeId(command.node)))
        }
    }

    /// Known node that a registration comes from: by its id, or by the nonce of an earlier registration whose answer
    /// was lost.
    fn node_of_registration(&self, command: &RegisterNode) -> Option<NodeId> {
        if let Some(id) = [command.node, command.enrolled].into_iter().find(|id| *id != 0) {
            return Some(NodeId(id)).filter(|node| self.nodes.contains_key(node));
        }
        let nonce = Some(FormatNonce(command.format_nonce)).filter(|nonce| *nonce != FormatNonce::NONE)?;
        self.nodes.iter().find(|(_, known)| known.format_nonce == nonce).map(|(node, _)| *node)
    }

    fn register_new(&mut self, node: NodeId, role: Role, command: RegisterNode) -> Result<ClusterReply, Refusal> {
        if let Some(disk) = command.disks.iter().find(|disk| disk.disk != 0) {
            return Err(Refusal::UnknownDisk { disk: DiskId(disk.disk), node });
        }
        self.next_node = self.next_node.max(node.0 + 1);
        let mut state = NodeState {
            role,
            address: command.address,
            generation: command.generation,
            disks: BTreeMap::new(),
            format_nonce: FormatNonce(command.format_nonce),
            removed: false,
            leaving: false,
            maintenance: None,
            labels: Labels::default(),
            disk_locations: BTreeMap::new(),
        };
        let disks = command.disks.iter().map(|record| self.put_disk(&mut state, record)).collect();
        self.nodes.insert(node, state);
        Ok(ClusterReply { node: node.0, disks, ..ClusterReply::default() })
    }

    fn register_known(&mut self, node: NodeId, role: Role, mut command: RegisterNode) -> Result<ClusterReply, Refusal> {
        let mut state = self.nodes.get(&node).cloned().ok_or(Refusal::UnknownNode(node))?;
        if state.role != role {
            return Err(Refusal::OtherRole(node));
        }
        if command.generation < state.generation {
            return Err(Refusal::OlderGeneration { node, known: state.generation, got: command.generation });
        }
        // An equal generation elsewhere is a copy that was started beside the original. A higher one while the original
        // is heard is one too; when the original falls silent it is its restart. Only the proposer hears heartbeats.
        let moved = state.address != command.address;
        if moved && (command.living_elsewhere || command.generation == state.generation) {
            return Err(Refusal::LivingElsewhere { node, address: state.address });
        }
        if command.node == 0 && command.disks.len() == state.disks.len() {
            for (record, known) in command.disks.iter_mut().zip(state.disks.keys()) {
                record.disk = known.0;
            }
        }
        if let Some(disk) = command.disks.iter().find(|d| d.disk != 0 && self.node_of_disk(DiskId(d.disk)).is_none()) {
            return Err(Refusal::UnknownDisk { disk: DiskId(disk.disk), node });
        }
        state.address = command.address;
        state.generation = command.generation;
        // Whoever starts it again after that wants it back.
        state.leaving &= !state.removed;
        state.removed = false;
        let note = |record: &DiskRecord| {
            if record.disk != 0 && !state.disks.contains_key(&DiskId(record.disk)) {
                // Without a size it is one that this node misses: it has moved to another.
                if record.total_bytes == 0 {
                    return record.disk;
                }
                self.move_disk(DiskId(record.disk), node);
            }
            self.put_disk(&mut state, record)
        };
        let disks = command.disks.iter().map(note).collect();
        self.nodes.insert(node, state);
        Ok(ClusterReply { node: node.0, disks, ..ClusterReply::default() })
    }

    /// Whether a metanode is needed for some table.
    #[must_use]
    pub fn has_tables(&self, id: NodeId) -> bool {
        self.volumes
            .by_shape(|volume| volume.state != VolumeState::Deleting && volume.replicas.has(id))
            .next()
            .is_some()
    }

    /// Declares a node gone for good, until it registers again.
    pub(super) fn remove_node(&mut self, id: NodeId) -> Result<ClusterReply, Refusal> {
        let has_tables = self.has_tables(id);
        let node = self.nodes.get_mut(&id).ok_or(Refusal::UnknownNode(id))?;
        if node.role == Role::Metanode && has_tables {
            return Err(Refusal::HasTables(id));
        }
        if self.volmgrs.has(id) {
            return Err(Refusal::IsVolmgr(id));
        }
        node.removed = true;
        Ok(ClusterReply { node: id.0, ..ClusterReply::default() })
    }

    /// Declares a disk gone for good, until its node finds it again.
    pub(super) fn remove_disk(&mut self, id: DiskId) -> Result<ClusterReply, Refusal> {
        let found = self.nodes.iter_mut().find_map(|(node, state)| Some((*node, state.disks.get_mut(&id)?)));
        let (node, disk) = found.ok_or(Refusal::NoSuchDisk(id))?;
        disk.removed = true;
        Ok(ClusterReply { node: node.0, ..ClusterReply::default() })
    }

    /// What is not named stays.
    pub(super) fn label_node(&mut self, command: LabelNode) -> Result<ClusterReply, Refusal> {
        let id = NodeId(command.node);
        let texts = [&command.zone, &command.rack, &command.host];
        texts.into_iter().flatten().try_for_each(|label| check_label(label))?;
        let node = self.nodes.get_mut(&id).ok_or(Refusal::UnknownNode(id))?;
        let may_leave = node.role == Role::Metanode || (node.role == Role::Volmgr && self.history.has_level_8());
        node.leaving = command.leaving.unwrap_or(node.leaving) && may_leave;
        node.maintenance = command.maintenance.or(node.maintenance).filter(|it| it.begun_ns < it.until_ns);
        node.disk_locations.extend(command.disk_locations.into_iter().map(|it| (DiskId(it.disk), it)));
        let labels = &mut node.labels;
        labels.zone = command.zone.unwrap_or_else(|| std::mem::take(&mut labels.zone));
        labels.rack = command.rack.unwrap_or_else(|| std::mem::take(&mut labels.rack));
        labels.host = command.host.unwrap_or_else(|| std::mem::take(&mut labels.host));
        Ok(ClusterReply { node: id.0, ..ClusterReply::default() })
    }

    /// Notes a disk under its id, or under a new one. A disk that is not mentioned stays known (R7). If the answer to a known node is lost, its
    /// new disk gets another id, and the first one is a disk that is away until people remove it.
    fn put_disk(&mut self, node: &mut NodeState, record: &DiskRecord) -> u64 {
        let disk = if record.disk == 0 {
            self.next_disk += 1;
            self.next_disk - 1
        } else {
            record.disk
        };
        let was_removed = node.disks.get(&DiskId(disk)).is_some_and(|known| known.removed);
        let state = DiskRecord { disk, removed: was_removed && record.total_bytes == 0, ..*record };
        node.disks.insert(DiskId(disk), state);
        disk
    }

    /// Node that a disk is in.
    #[must_use]
    pub fn node_of_disk(&self, disk: DiskId) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.disks.contains_key(&disk)).map(|(id, _)| *id)
    }
}
