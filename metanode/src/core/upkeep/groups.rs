//! The number of block groups that a volume keeps open (decision 8).

use crate::core::known::Known;
use crate::core::view::View;
use holdfast_common::limits::{GROUP_CAPACITY_BYTES, SPARE_GROUP_BYTES};
use holdfast_proto::control::AllocateGroupsRequest;
use holdfast_table::Table;

/// Data spreads evenly over the open groups, and is balanced in steps of a slot: on eight disks, 4+2 groups give each twelve.
pub(super) const OPEN_GROUPS_MIN: u64 = 16;
/// Every mount tracks the open groups.
const OPEN_GROUPS_MAX: u64 = 1024;
/// A volume earns one open group for this much data,
const BYTES_PER_OPEN_GROUP: u64 = 1 << 30;
/// until each disk is in this many on average.
const OPEN_GROUPS_PER_DISK: u64 = 4;
/// The volume manager's limit.
const GROUPS_PER_REQUEST_MAX: u64 = 64;

fn open_groups_target(used_bytes: u64, disks_count: u64, width: u32) -> u64 {
    let covering = (disks_count * OPEN_GROUPS_PER_DISK).div_ceil(width.max(1).into());
    (used_bytes / BYTES_PER_OPEN_GROUP).min(covering).clamp(OPEN_GROUPS_MIN, OPEN_GROUPS_MAX)
}

/// For each layout in use, the request for the groups that it lacks, including those of a lost answer, and whether the table has no group yet.
pub(super) fn groups_wanted(view: &impl View) -> Vec<(AllocateGroupsRequest, bool)> {
    let given = view.known(|known| known.assignment(view.volume()).map_or(0, |assignment| assignment.groups_count));
    let disks_count = view.known(Known::disks_count);
    let of_layout = |table: &Table, layout| {
        let capacity = table.chunks().groups().capacity_of(layout);
        let target =
            open_groups_target(table.stat_fs().used_bytes, disks_count, table.storage().layout(layout)?.width());
        let for_bytes = SPARE_GROUP_BYTES.saturating_sub(capacity.open_bytes).div_ceil(GROUP_CAPACITY_BYTES);
        let unheard = given.saturating_sub(capacity.groups_count);
        let count = for_bytes.max(target.saturating_sub(capacity.open_count)).max(unheard).min(GROUPS_PER_REQUEST_MAX);
        let request = AllocateGroupsRequest {
            volume: view.volume().0,
            incarnation: table.configuration()?.incarnation.0,
            count: u32::try_from(count).ok()?,
            first_group: capacity.next_group.0,
            layout,
            open_count: u32::try_from(capacity.open_count).unwrap_or(u32::MAX),
        };
        (count > 0).then_some((request, capacity.groups_count == 0))
    };
    view.table(|table| table.storage().current_layouts().filter_map(|(layout, _)| of_layout(table, layout)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_groups_grow_with_the_data_until_they_cover_the_disks() {
        let target = |(used_gib, disks_count): (u64, u64)| open_groups_target(used_gib << 30, disks_count, 6);
        let volumes = [(0, 240), (16, 240), (50, 240), (9000, 240), (9000, 24), (9000, 10_000)];
        assert_eq!(volumes.map(target), [16, 16, 50, 160, 16, 1024]);
    }
}
