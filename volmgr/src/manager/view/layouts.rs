//! The disks, failure domains and free space that the cluster offers to a layout.

use holdfast_common::{DiskId, OrderedMap};

use holdfast_proto::control::{FailureDomain, LayoutStatus, Role};
use holdfast_proto::storage::Layout;

use super::View;
use crate::capacity::{self, DiskSpace};
use crate::manager::Denial;
use crate::placement::{Apart, Pool, Shortage, Spread};
use crate::state::{Member, VolumeInfo, code_of};

/// The space that a store is taken to have.
const STORE_BYTES: u64 = 1 << 50;

/// The offer to one layout, which all its volumes share.
#[derive(Clone)]
pub(super) struct Supply {
    pub(super) available_bytes: u64,
    shortage: Option<Shortage>,
}

impl View<'_> {
    pub(in crate::manager) fn pool<'p>(&'p self, layout: &'p Layout, apart: Apart) -> Pool<'p> {
        let nodes = self.state.nodes_of(Role::Datanode).filter(|(_, known)| !known.removed);
        let staying = nodes.flat_map(|(node, known)| {
            let disks = known.disks.iter().filter(|(id, disk)| !disk.removed && !self.leaving.contains(id));
            disks.map(move |(disk, _)| Member { disk: *disk, node })
        });
        Pool::new(layout, Spread { places: self.places(), apart }, self.state.disk_labels(), staying)
    }

    /// The reason why the disks in service would be too few for a layout if they had these labels.
    pub(in crate::manager) fn shortage(
        &self,
        layout: &Layout,
        labels: &OrderedMap<DiskId, String>,
    ) -> Option<Shortage> {
        let pool = Pool::new(layout, Spread { places: self.places(), apart: Apart::Disks }, labels, std::iter::empty());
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
            return Supply { available_bytes: STORE_BYTES, shortage: None };
        }
        let mut known = self.supplies.borrow_mut();
        if let Some((_, supply)) = known.iter().find(|(other, _)| other == layout) {
            return supply.clone();
        }
        let zones =
            Vec::from_iter(self.pool(layout, Apart::Disks).by_zone(&self.spaces, |disk| disk.member()).into_values());
        let available_bytes = capacity::storable_bytes(&zones, &capacity::own_space(&self.spaces), code_of(layout));
        let supply = Supply { available_bytes, shortage: self.shortage(layout, self.state.disk_labels()) };
        known.push((layout.clone(), supply.clone()));
        supply
    }

    pub(super) fn layout_status(&self, info: &VolumeInfo, number: u32) -> LayoutStatus {
        let (pool, supply) = (self.pool(info.layout(number), Apart::Disks), self.supply(info.layout(number)));
        let groups = || info.groups.values().filter(|group| group.layout == number);
        LayoutStatus {
            failure_domain: info.domain(number).into(),
            available_bytes: supply.available_bytes,
            groups_count: groups().count() as u64,
            misplaced_slots: groups()
                .filter(|it| it.is_local())
                .map(|group| pool.misplaced(&group.members).len() as u64)
                .sum(),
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
