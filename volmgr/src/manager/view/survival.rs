//! What a volume survives now: its block groups and metadata replicas, with the domains and devices that they are in.

use holdfast_common::{DiskId, NodeId, OrderedMap, VolumeId};
use holdfast_proto::control::{Disk, Role, Survival, TableReport, VolumeState};
use holdfast_proto::node::DiskLocation;

use super::{View, place_of};
use crate::state::{Member, VolumeInfo};
use crate::survival::{Domains, Weakest, spare_shards};

/// The disk of a metanode's log.
const LOG_DISK: DiskId = DiskId(0);

/// The best known identity of a disk's device on its host.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Device {
    Serial(String),
    Name(String),
    FileSystem(u64),
    Unknown(Member),
}

impl Device {
    fn of(member: Member, location: DiskLocation, file_system: u64) -> Self {
        match location {
            DiskLocation { serial, .. } if !serial.is_empty() => Self::Serial(serial),
            // Subvolumes of one block device differ in st_dev, whereas file systems without one may have equal names.
            DiskLocation { device, .. } if device.starts_with("/dev/") => Self::Name(device),
            _ if file_system != 0 => Self::FileSystem(file_system),
            DiskLocation { device, .. } if !device.is_empty() => Self::Name(device),
            _ => Self::Unknown(member),
        }
    }
}

fn number_of<K: Ord>(numbers: &mut OrderedMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl View<'_> {
    /// The domains of the data and log disks in service.
    fn serving_domains(&self) -> OrderedMap<(NodeId, DiskId), Domains> {
        let (mut places, mut devices, mut domains) = (OrderedMap::new(), OrderedMap::new(), OrderedMap::new());
        for (id, node) in self.state.nodes().iter().filter(|(id, node)| !node.removed && self.is_alive(**id)) {
            let (place, details) = (place_of(node), self.manager.disk_details.shown(self.now_ms, *id, node));
            let [zone, rack, host] = [("", ""), (place.rack, ""), (place.rack, place.host)]
                .map(|within| number_of(&mut places, (place.zone, within)));
            let log =
                (node.role == Role::Metanode).then(|| Disk { disk: LOG_DISK.0, healthy: true, ..Disk::default() });
            for disk in self.disks_of(*id, node).into_iter().chain(log).filter(|disk| disk.healthy) {
                let member = Member { disk: DiskId(disk.disk), node: *id };
                let location = details.iter().find(|it| it.disk() == disk.disk).and_then(|it| it.location.clone());
                let device = Device::of(member, location.unwrap_or_default(), disk.file_system);
                domains.insert((*id, member.disk), [zone, rack, host, number_of(&mut devices, (place.host, device))]);
            }
        }
        domains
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
        })
    }

    /// The domains of those disks that are in service.
    fn serving(&self, disks: impl Iterator<Item = (NodeId, DiskId)>) -> Vec<Domains> {
        let domains = self.domains.get_or_init(|| self.serving_domains());
        disks.filter_map(|disk| domains.get(&disk).copied()).collect()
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
            for group in info.local_groups().filter(|group| is_used && group.layout == number) {
                let serving = self.serving(group.members.iter().map(|member| (member.node, member.disk)));
                weakest.add(&serving, spare_of(serving.len(), layout.data_shards as usize).min(by_chunks));
            }
        }
        weakest
    }

    /// A replica that has stopped or fallen behind counts for no majority. While replicas move, the former ones still do.
    fn weakest_metadata(&self, id: VolumeId, info: &VolumeInfo) -> Weakest {
        let (all, lagging) = (info.replicas.hosts(), self.manager.lags.of(id, info, |node| self.is_alive(node)));
        let current = all.iter().filter(|node| lagging.iter().all(|it| it.node != node.0));
        let serving = self.serving(current.map(|node| (*node, LOG_DISK)));
        let minority = info.replicas.wanted().len().saturating_sub(1) / 2;
        let spare_count = spare_of(serving.len(), all.len() - minority);
        let mut weakest = Weakest::default();
        // During a move, only a leader shows that the present voters have a majority.
        let has_majority = info.replicas.is_moving() && self.manager.leader_of(self.now_ms, id, info).is_some();
        weakest.add(&serving, spare_count.or(has_majority.then_some(0)));
        weakest
    }
}

fn spare_of(serving_count: usize, needed_count: usize) -> Option<u32> {
    u32::try_from(serving_count.checked_sub(needed_count)?).ok()
}
