//! The disks, failure domains and free space that the cluster offers to a layout.

use std::collections::BTreeMap;

use holdfast_common::DiskId;

use holdfast_erasure::CodeMode;
use holdfast_proto::classes::DEFAULT_CODES;
use holdfast_proto::control::{FailureDomain, LayoutStatus, Role};
use holdfast_proto::storage::Layout;

use super::View;
use crate::capacity::{self, DiskSpace};
use crate::manager::Denial;
use crate::placement::{Apart, Hosts, Pool, Shortage, Spread};
use crate::state::{Member, VolumeInfo, code_of};

/// The space that a store is taken to have.
const STORE_BYTES: u64 = 1 << 50;

/// The offer to one layout, which all its volumes share.
#[derive(Clone)]
pub(super) struct Supply {
    pub(super) available_bytes: u64,
    shortage: Option<Shortage>,
    /// A code that would survive a host, if the layout's cannot.
    fitting_code: Option<CodeMode>,
}

impl View<'_> {
    /// The disks that were neither removed nor are being drained, online or not.
    pub(in crate::manager) fn staying(&self) -> impl Iterator<Item = Member> {
        let nodes = self.state.nodes_of(Role::Datanode).filter(|(_, known)| !known.removed);
        nodes.flat_map(|(node, known)| {
            let disks = known.disks.iter().filter(|(id, disk)| !disk.removed && !self.leaving.contains(id));
            disks.map(move |(disk, _)| Member { disk: *disk, node })
        })
    }

    /// With [`Apart::Disks`], hosts have no limit.
    pub(in crate::manager) fn pool<'p>(&'p self, layout: &'p Layout, apart: Apart) -> Pool<'p> {
        let host_limit = if apart == Apart::Disks { None } else { self.host_limit(layout) };
        Pool::new(layout, Spread { places: self.places(), apart, host_limit }, self.state.disk_labels(), self.staying())
    }

    /// The hosts of those disks that a layout may use.
    fn hosts(&self, layout: &Layout, disks: impl Iterator<Item = Member>) -> Hosts {
        let pool = self.pool(layout, Apart::Disks);
        Hosts::of(&pool.spread, disks.filter(|disk| pool.zone_of(*disk).is_some()))
    }

    fn host_limit(&self, layout: &Layout) -> Option<usize> {
        let mut known = self.cache.host_limits.borrow_mut();
        if let Some((_, limit)) = known.iter().find(|(other, _)| other == layout) {
            return *limit;
        }
        let limit = layout.is_local().then(|| self.hosts(layout, self.staying()).limit(code_of(layout))).flatten();
        known.push((layout.clone(), limit));
        limit
    }

    /// The first default code that survives any host of the disks with this layout's label, and fits the failure domain.
    pub(in crate::manager) fn fitting_code(&self, layout: &Layout, domain: FailureDomain) -> Option<CodeMode> {
        let disks = self.spaces.iter().filter(|disk| !self.leaving.contains(&disk.disk));
        let hosts = (layout.zones_count == 0).then(|| self.hosts(layout, disks.map(DiskSpace::member)))?;
        let mut layouts = DEFAULT_CODES.into_iter().map(|(data_shards, parity_shards)| Layout {
            data_shards,
            parity_shards,
            ..layout.clone()
        });
        layouts.find(|it| hosts.carry(code_of(it)) && self.failure_domain(domain, it).is_ok()).map(|it| code_of(&it))
    }

    /// A layout with no less parity that survives a host, if this one cannot. The smallest host limits its space, which other volumes
    /// share, so all that the cluster stores must fit into it.
    pub(in crate::manager) fn safe_successor(&self, layout: &Layout) -> Option<Layout> {
        let code = self.supply(layout).fitting_code.filter(|code| u32::from(code.m()) >= layout.parity_shards)?;
        let next = Layout { data_shards: code.k().into(), parity_shards: code.m().into(), ..layout.clone() };
        let used_bytes: u64 = self.spaces.iter().map(|disk| disk.used_bytes).sum();
        (self.supply(&next).available_bytes > used_bytes).then_some(next)
    }

    /// The reason why the disks in service would be too few for a layout if they had these labels.
    pub(in crate::manager) fn shortage(&self, layout: &Layout, labels: &BTreeMap<DiskId, String>) -> Option<Shortage> {
        let pool = Pool::new(layout, Spread::new(self.places(), Apart::Disks), labels, std::iter::empty());
        pool.zones_among(&self.spaces, |disk| disk.member()).err()
    }

    /// Refuses a layout that could get no block group.
    pub(in crate::manager) fn check_placeable(&self, layout: &Layout) -> Result<(), Denial> {
        let Some(shortage) = self.shortage(layout, self.state.disk_labels()) else { return Ok(()) };
        let hint = match (layout.label.as_str(), layout.zones_count) {
            ("", 0) => "",
            (_, 0) => "; see 'holdfast disk label'",
            ("", _) => "; see 'holdfast node label'",
            _ => "; see 'holdfast disk label' and 'holdfast node label'",
        };
        Err(Denial::forbidden(format!("{shortage}{hint}")))
    }

    pub(super) fn supply(&self, layout: &Layout) -> Supply {
        if !layout.is_local() {
            return Supply { available_bytes: STORE_BYTES, shortage: None, fitting_code: None };
        }
        let mut known = self.cache.supplies.borrow_mut();
        if let Some((_, supply)) = known.iter().find(|(other, _)| other == layout) {
            return supply.clone();
        }
        let (pool, own, code) = (self.pool(layout, Apart::Nodes), capacity::own_space(&self.spaces), code_of(layout));
        let zones = Vec::from_iter(pool.by_zone(&self.spaces, |disk| disk.member()).into_values());
        let on_hosts = pool.spread.host_limit.and_then(|limit| {
            let mut hosts: BTreeMap<_, Vec<u64>> = BTreeMap::new();
            for disk in zones.iter().flatten().filter(|disk| disk.takes_data) {
                hosts.entry(pool.spread.domain(Apart::Hosts, disk.member())).or_default().push(own[&disk.disk]);
            }
            capacity::storable_on_hosts(&Vec::from_iter(hosts.into_values()), code, limit)
        });
        let is_too_wide = pool.spread.host_limit.is_none();
        let supply = Supply {
            available_bytes: on_hosts.unwrap_or_else(|| capacity::storable_bytes(&zones, &own, code)),
            shortage: self.shortage(layout, self.state.disk_labels()),
            fitting_code: is_too_wide.then(|| self.fitting_code(layout, FailureDomain::Widest)).flatten(),
        };
        known.push((layout.clone(), supply.clone()));
        supply
    }

    pub(super) fn layout_status(&self, info: &VolumeInfo, number: u32) -> LayoutStatus {
        let (pool, supply) = (self.pool(info.layout(number), Apart::Nodes), self.supply(info.layout(number)));
        let groups = || info.groups.values().filter(|group| group.layout == number);
        LayoutStatus {
            failure_domain: info.domain(number).into(),
            available_bytes: supply.available_bytes,
            groups_count: groups().count() as u64,
            misplaced_slots: groups()
                .filter(|it| it.is_local())
                .map(|group| pool.misplaced(&group.members).len() as u64)
                .sum(),
            crowded_slots: groups().map(|group| pool.spread.crowded_slots(&group.members).len() as u64).sum(),
            fitting_code: supply.fitting_code.map(|code| code.to_string()).unwrap_or_default(),
            unplaceable: supply.shortage.map(|shortage| shortage.to_string()).unwrap_or_default(),
        }
    }

    /// The failure domain of a layout: the widest that fits, or the one asked for if there are enough.
    pub(in crate::manager) fn failure_domain(
        &self,
        asked: FailureDomain,
        layout: &Layout,
    ) -> Result<FailureDomain, Denial> {
        let (pool, code) = (self.pool(layout, Apart::of(asked)), code_of(layout));
        let disks: Vec<Member> = self.spaces.iter().map(DiskSpace::member).collect();
        if asked == FailureDomain::Widest {
            return Ok(pool.widest(&disks));
        }
        let (have, width, name) = (pool.domains_count(&disks), pool.lane_width(), asked.name());
        if have >= width || asked == FailureDomain::Disk {
            return Ok(asked);
        }
        let (parity, has_zones) = (usize::from(code.m()), layout.zones_count > 0);
        if has_zones && asked == FailureDomain::Zone {
            return Err(Denial::invalid(
                "with --zones, the failure domain applies within each zone: use disk, host or rack",
            ));
        }
        let fitting = match have.checked_sub(parity).filter(|data| *data > 0) {
            _ if has_zones => "a narrower code may fit".to_owned(),
            Some(data) => format!("{data}+{parity} would fit"),
            None => "a code with less parity may fit".to_owned(),
        };
        let what =
            if layout.label.is_empty() { "datanodes".to_owned() } else { format!("disks labelled '{}'", layout.label) };
        let (each, widest) =
            (if has_zones { " of each zone" } else { "" }, pool.widest(&disks).as_str_name().to_lowercase());
        Err(Denial::forbidden(format!(
            "code {code} needs {what} in {width} different {name}s{each}, the cluster has {have}: {fitting}, or use --failure-domain {widest}; set node locations with 'holdfast node label'"
        )))
    }
}
