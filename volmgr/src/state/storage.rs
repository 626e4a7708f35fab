//! Storage classes of volumes, and labels of disks (decision 17).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{DiskId, Incarnation, VolumeId};

use holdfast_erasure::CodeMode;
use holdfast_proto::classes::STORAGE_PROTOCOL_LEVEL;
use holdfast_proto::cluster::{ChangeStorage, ClusterReply, LabelDisks};
use holdfast_proto::control::FailureDomain;
use holdfast_proto::storage::{Layout, Storage};

use super::nodes::check_label;
use super::{ClusterState, GroupInfo, Refusal, VolumeInfo};

/// The code of a layout that was validated.
pub(crate) fn code_of(layout: &Layout) -> CodeMode {
    if !layout.is_local() {
        return CodeMode::SINGLE;
    }
    let code = CodeMode::new(layout.data_shards, layout.parity_shards);
    code.expect("the layout is valid").with_zones(layout.zones_count)
}

/// The settings of a volume that was created with `code`, from a record that may have none.
pub(super) fn storage_of(recorded: Option<Storage>, code: CodeMode) -> Result<Storage, Refusal> {
    match recorded {
        None => Ok(Storage::plain(code.k().into(), code.m().into())),
        Some(it) if it.version > 0 && it.is_valid() && code_of(&it.layouts[0]).with_zones(0) == code => Ok(it),
        Some(_) => Err(Refusal::BadStorage),
    }
}

/// A domain that this program does not know counts as none that was chosen.
pub(super) fn domain_of(number: u32) -> FailureDomain {
    i32::try_from(number).ok().and_then(|number| FailureDomain::try_from(number).ok()).unwrap_or_default()
}

/// A domain as records carry it.
pub(crate) fn domain_number(domain: FailureDomain) -> u32 {
    (domain as i32).unsigned_abs()
}

impl VolumeInfo {
    /// The settings as messages carry them: `None` for a volume that never had any.
    pub(crate) fn explicit_storage(&self) -> Option<Storage> {
        (self.storage.version > 0).then(|| Storage::clone(&self.storage))
    }

    /// The number of the layout of the class "standard".
    pub(crate) fn standard_layout(&self) -> u32 {
        self.storage.classes[0].layout
    }

    /// The layout of one of its classes or block groups.
    pub(crate) fn layout(&self, number: u32) -> &Layout {
        &self.storage.layouts[number as usize]
    }

    /// The failure domain of the layout of one of its classes or block groups.
    #[must_use]
    pub fn domain(&self, layout: u32) -> FailureDomain {
        self.failure_domains[layout as usize]
    }

    /// The failure domain of the class "standard".
    pub(crate) fn failure_domain(&self) -> FailureDomain {
        self.domain(self.standard_layout())
    }

    /// The failure domain that its table's replicas are spread over.
    pub(crate) fn table_domain(&self) -> FailureDomain {
        let has_zones = self.storage.current_layouts().any(|(_, layout)| layout.zones_count > 0);
        if has_zones { FailureDomain::Zone } else { self.failure_domain() }
    }

    /// Whether a block group of a layout has enough slots on these disks for new data, or the layout has none on any disk.
    pub(crate) fn is_writable(&self, layout: u32, disks: &BTreeSet<DiskId>) -> bool {
        let has_enough = |group: &GroupInfo| {
            let serving = (0..=u8::MAX).zip(&group.members).filter(|(_, member)| disks.contains(&member.disk));
            let slots = Vec::from_iter(serving.map(|(slot, _)| slot));
            slots.len() >= code_of(self.layout(layout)).least_slots(&slots)
        };
        let mut groups = self.local_groups().filter(|group| group.layout == layout).peekable();
        groups.peek().is_none() || groups.any(has_enough)
    }

    /// The number of block groups that its table was given, retired ones included.
    pub(crate) fn given_groups_count(&self) -> u64 {
        (self.groups.len() + self.retired_groups.len()) as u64
    }
}

impl ClusterState {
    /// Refuses older nodes from now on, which would ignore labels and layouts.
    pub(super) fn require_storage_level(&mut self) {
        self.minimum_levels.nodes = self.minimum_levels.nodes.max(STORAGE_PROTOCOL_LEVEL);
    }

    /// Compare-and-swap on the version. A repetition changes nothing.
    pub(super) fn change_storage(&mut self, command: ChangeStorage) -> Result<ClusterReply, Refusal> {
        let reply = ClusterReply { volume: command.volume, ..ClusterReply::default() };
        let stores = Vec::from_iter(self.stores().map(|(_, store)| store.id));
        let info = self.living_volume(VolumeId(command.volume), Incarnation(command.incarnation))?;
        let (present, next) = (&*info.storage, storage_of(command.storage, info.code)?);
        let domains: Vec<_> = command.failure_domains.into_iter().map(domain_of).collect();
        if (present, &info.failure_domains) == (&next, &domains) {
            return Ok(reply);
        }
        if present.version.checked_add(1) != Some(next.version) {
            return Err(Refusal::StorageChanged(info.name.clone()));
        }
        let is_successor = next.layouts.starts_with(&present.layouts) && next.is_encrypted == present.is_encrypted;
        // A store may have been removed since this was planned.
        let is_usable = |(number, layout): (u32, &Layout)| {
            layout.is_local() || stores.contains(&layout.store) || present.current_layouts().any(|it| it.0 == number)
        };
        if !is_successor || !next.current_layouts().all(is_usable) || domains.len() != next.layouts.len() {
            return Err(Refusal::BadStorage);
        }
        (info.storage, info.failure_domains) = (next.into(), domains);
        self.require_storage_level();
        Ok(reply)
    }

    pub(super) fn label_disks(&mut self, command: &LabelDisks) -> Result<ClusterReply, Refusal> {
        self.disk_labels = self.labels_after(command)?;
        self.require_storage_level();
        Ok(ClusterReply::default())
    }

    /// The labels that this command would leave.
    pub(crate) fn labels_after(&self, command: &LabelDisks) -> Result<BTreeMap<DiskId, String>, Refusal> {
        check_label(&command.label)?;
        let mut labels = self.disk_labels.clone();
        for disk in command.disks.iter().copied().map(DiskId) {
            self.node_of_disk(disk).ok_or(Refusal::NoSuchDisk(disk))?;
            labels.insert(disk, command.label.clone());
        }
        labels.retain(|_, label| !label.is_empty());
        Ok(labels)
    }

    /// The label of each disk that has one. It follows the disk to another node.
    #[must_use]
    pub fn disk_labels(&self) -> &BTreeMap<DiskId, String> {
        &self.disk_labels
    }
}
