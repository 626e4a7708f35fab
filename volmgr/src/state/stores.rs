//! Object stores, and the volumes that depend on them (decision 41).

use holdfast_common::{Incarnation, NodeId};
use holdfast_proto::cluster::{ConfirmDrops, VolumeKey};
use holdfast_proto::control::VolumeState;
use holdfast_proto::security::Definition;
use holdfast_proto::storage::Layout;
use holdfast_proto::store::Store;
use holdfast_proto::stores::{self, is_store};

use super::refusal::SecurityRefusal;
use super::{ClusterState, GroupInfo, Member, VolumeInfo};

impl Member {
    pub(crate) fn of_store(store: u64) -> Self {
        let (node, disk) = stores::member(store);
        Self { disk, node }
    }
}

impl GroupInfo {
    /// Whether it is on the cluster's own disks.
    pub(crate) fn is_local(&self) -> bool {
        !self.members.iter().any(|member| is_store(member.disk.0))
    }
}

impl VolumeInfo {
    /// Its block groups on the cluster's own disks.
    pub(crate) fn local_groups(&self) -> impl Iterator<Item = &GroupInfo> {
        self.groups.values().filter(|group| group.is_local())
    }

    fn depends_on(&self, store: u64) -> bool {
        self.storage.current_layouts().any(|(_, layout)| layout.store == store)
            || self.groups.values().any(|group| self.layout(group.layout).store == store)
    }
}

impl ClusterState {
    /// Each store with its definition, except those that a restore has lost.
    pub(crate) fn stores(&self) -> impl Iterator<Item = (&Definition, &Store)> {
        self.security.definitions.of_stores().filter(|it| !it.is_lost).filter_map(|it| Some((it, it.store.as_deref()?)))
    }

    /// The stores that may have objects of a volume, as the nodes that must confirm its deletion.
    pub(super) fn stores_of(&self, info: &VolumeInfo) -> Vec<NodeId> {
        let is_meant = |layout: &&Layout| self.security.definitions.of_stores().any(|it| defines(it, layout));
        info.storage.layouts.iter().filter(is_meant).map(|layout| NodeId(layout.store)).collect()
    }

    /// Prepares the deletion of a definition. Deleted volumes no longer wait for its store.
    pub(super) fn release_store(&mut self, path: &str) -> Result<(), SecurityRefusal> {
        let Some(definition) = self.security.definitions.get(path).filter(|it| it.store_name().is_some()) else {
            return Ok(());
        };
        let mut drops = Vec::new();
        for (id, info) in self.volumes.iter() {
            for layout in info.storage.layouts.iter().filter(|it| defines(definition, it)) {
                if info.state == VolumeState::Deleting {
                    let volumes = vec![VolumeKey { volume: id.0, incarnation: Incarnation::FIRST.0, replica: 0 }];
                    drops.push(ConfirmDrops { node: layout.store, volumes });
                } else if info.depends_on(layout.store) {
                    return Err(SecurityRefusal::StoreInUse(info.name.clone()));
                }
            }
        }
        for confirmation in &drops {
            self.confirm_drops(confirmation);
        }
        Ok(())
    }
}

/// A definition that is known only from a roster has nothing but its name.
fn defines(definition: &Definition, layout: &Layout) -> bool {
    let has_name = !layout.is_local() && definition.store_name() == Some(&layout.label);
    has_name && definition.store.as_ref().is_none_or(|it| it.id == layout.store)
}
