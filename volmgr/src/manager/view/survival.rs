//! A volume's current fault tolerance: its block groups and metadata replicas, and the volume managers, with the domains and devices that they are in.

use std::collections::BTreeMap;

use holdfast_common::{DiskId, NodeId, VolumeId};
use holdfast_proto::control::{Disk, Role, Survival, TableReport, VolumeState};
use holdfast_proto::node::DiskLocation;

use super::{View, slots};
use crate::manager::queries::place_of;
use crate::state::{GroupInfo, VolumeInfo};
use crate::survival::{Domains, Weakest, device_numbers, spare_shards};

/// The disk of a Raft log.
const LOG_DISK: DiskId = DiskId(0);

/// The identity of a drive on its host.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Drive {
    Serial(String),
    Name(String),
    FileSystem(u64),
}

impl Drive {
    /// All that is known of the drives below a disk.
    fn below(DiskLocation { serial, device, drives, .. }: DiskLocation, file_system: u64) -> Vec<Self> {
        let serials = serial.split_terminator(',').map(|it| Self::Serial(it.to_owned()));
        // Subvolumes of one block device differ in `st_dev`, whereas file systems without one may have equal names.
        let device = (device.starts_with("/dev/") || (file_system == 0 && !device.is_empty())).then_some(device);
        let names = drives.into_iter().chain(device).map(Self::Name);
        serials.chain(names).chain((file_system != 0).then_some(Self::FileSystem(file_system))).collect()
    }
}

fn number_of<K: Ord>(numbers: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl View<'_> {
    /// The domains of the data and log disks in service.
    fn serving_domains(&self) -> BTreeMap<(NodeId, DiskId), Domains> {
        let (mut places, mut disks, mut drives) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (id, node) in self.state.nodes().iter().filter(|(id, node)| !node.removed && self.is_alive(**id)) {
            let (place, details) = (place_of(node), self.reports.disk_details.shown(self.now_ms, *id, node));
            let mut machines = details.iter().filter_map(|it| it.location.as_ref()).map(|it| it.machine.as_str());
            let machine = machines.find(|it| !it.is_empty()).unwrap_or(place.host);
            let [zone, rack, host] = [("", ""), (place.rack, ""), (place.rack, machine)]
                .map(|(rack, host)| number_of(&mut places, (place.zone, rack, host.to_owned())));
            let log =
                (node.role != Role::Datanode).then(|| Disk { disk: LOG_DISK.0, healthy: true, ..Disk::default() });
            for disk in self.disks_of(*id, node).into_iter().chain(log).filter(|disk| disk.healthy) {
                let location = details.iter().find(|it| it.disk() == disk.disk).and_then(|it| it.location.clone());
                let below = Drive::below(location.unwrap_or_default(), disk.file_system);
                drives.push(Vec::from_iter(below.into_iter().map(|drive| (machine.to_owned(), drive))));
                disks.push(((*id, DiskId(disk.disk)), [zone, rack, host]));
            }
        }
        let numbered = disks.into_iter().zip(device_numbers(drives));
        numbered.map(|((disk, [zone, rack, host]), device)| (disk, [zone, rack, host, device])).collect()
    }

    /// `None` unless the volume is active and has block groups.
    pub(super) fn survival(&self, id: VolumeId, info: &VolumeInfo, report: &TableReport) -> Option<Survival> {
        if info.state != VolumeState::Active {
            return None;
        }
        let (data, metadata) = (self.weakest_data(info, report), self.weakest_metadata(id, info));
        Some(Survival {
            data: Some(data.tolerance()?),
            metadata: metadata.tolerance(),
            is_exceeded: data.is_exceeded || metadata.is_exceeded,
            shares_devices: data.shares_devices || metadata.shares_devices,
            writes: self.weakest_writes(info).tolerance(),
            volmgrs: self.weakest_volmgrs().tolerance(),
        })
    }

    /// The domains of those disks that are in service.
    fn serving(&self, disks: impl Iterator<Item = (NodeId, DiskId)>) -> Vec<Domains> {
        let domains = self.cache.domains.get_or_init(|| self.serving_domains());
        disks.filter_map(|disk| domains.get(&disk).copied()).collect()
    }

    fn serving_members(&self, group: &GroupInfo) -> Vec<Domains> {
        self.serving(group.members.iter().map(|member| (member.node, member.disk)))
    }

    /// Of the layouts whose writes need more slots than their reads. Any one block group of each suffices.
    fn weakest_writes(&self, info: &VolumeInfo) -> Weakest {
        let mut weakest = Weakest::default();
        for (number, layout) in info.storage.current_layouts().filter(|(_, it)| it.least_parity() >= it.data_shards) {
            let groups = info.local_groups().filter(|group| group.layout == number);
            let sets = Vec::from_iter(groups.map(|group| self.serving_members(group)));
            if !sets.is_empty() {
                weakest.add_any(&sets, 1 + layout.least_parity() as usize);
            }
        }
        weakest
    }

    fn weakest_volmgrs(&self) -> Weakest {
        let members = self.state.volmgrs().wanted();
        let current = members.iter().filter(|node| !self.reports.stragglers.suspects(**node));
        let serving = self.serving(current.map(|node| (*node, LOG_DISK)));
        let mut weakest = Weakest::default();
        weakest.add(&serving, spare_of(serving.len(), members.len() / 2 + 1));
        weakest
    }

    /// Of the layouts that have data or receive it.
    fn weakest_data(&self, info: &VolumeInfo, report: &TableReport) -> Weakest {
        let is_exposed = report.conversion.as_ref().is_some_and(|it| it.exposed_bytes > 0);
        let is_reduced = |parity| is_exposed || info.storage.layouts.iter().all(|it| it.parity_shards != parity);
        // The table also knows the slots that are vacant although their former disks serve.
        let by_table = (report.unreadable_groups == 0).then_some(if report.bare_groups > 0 { 0 } else { u32::MAX });
        let mut weakest = Weakest::default();
        for (number, layout) in (0..).zip(&info.storage.layouts) {
            let is_used = info.storage.current_layouts().any(|(current, _)| current == number)
                || report.usage.iter().any(|usage| usage.layout == number && usage.chunks_count > 0);
            let by_chunks = spare_shards(layout, &report.chunks, is_reduced).min(by_table);
            for (_, slots) in slots::of_groups(info, report).filter(|(group, _)| is_used && group.layout == number) {
                let serving = self.serving(slots.filter_map(|slot| slot.holder).map(|it| (it.node, it.disk)));
                weakest.add(&serving, spare_of(serving.len(), layout.data_shards as usize).min(by_chunks));
            }
        }
        weakest
    }

    /// A replica that has stopped or fallen behind counts for no majority. While replicas move, the former ones still do.
    fn weakest_metadata(&self, id: VolumeId, info: &VolumeInfo) -> Weakest {
        let (all, lagging) = (info.replicas.hosts(), self.reports.lags.of(id, info, |node| self.is_alive(node)));
        let current = all.iter().filter(|node| lagging.iter().all(|it| it.node != node.0));
        let serving = self.serving(current.map(|node| (*node, LOG_DISK)));
        let minority = info.replicas.wanted().len().saturating_sub(1) / 2;
        let spare_count = spare_of(serving.len(), all.len() - minority);
        let mut weakest = Weakest::default();
        // During a move, only a leader shows that the present voters have a majority.
        let has_majority = info.replicas.is_moving() && self.reports.leader_of(self.now_ms, id, info).is_some();
        weakest.add(&serving, spare_count.or(has_majority.then_some(0)));
        weakest
    }
}

fn spare_of(serving_count: usize, needed_count: usize) -> Option<u32> {
    u32::try_from(serving_count.checked_sub(needed_count)?).ok()
}
