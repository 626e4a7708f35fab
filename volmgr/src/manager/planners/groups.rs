//! Block groups that tables ask for, and those that they have retired.

use holdfast_common::{Epoch, GroupId, Incarnation, VolumeId};
use holdfast_proto::cluster::{AllocateGroups, RetireGroups};
use holdfast_proto::control::{AllocateGroupsRequest, TableReport};

use crate::manager::Denial;
use crate::manager::facts::Facts;
use crate::manager::view::View;
use crate::placement::{Apart, Candidate, Counts};
use crate::state::{ClusterState, GroupInfo, Member, Refusal, group_record};

/// Members for the block groups asked for. Where a group exists already, apply answers it and ignores what is planned.
pub(crate) fn plan_groups(facts: Facts<'_>, request: &AllocateGroupsRequest) -> Result<AllocateGroups, Denial> {
    let AllocateGroupsRequest { volume, incarnation, count, first_group, layout: number, open_count } = *request;
    let info = facts.state.volume_of(VolumeId(volume), Incarnation(incarnation))?;
    let layout = info.storage.layout(number).ok_or(Refusal::NoSuchLayout(number))?;
    let view = View::new(facts);
    let pool = view.pool(layout, Apart::of(info.domain(number)));
    let mut zones = pool.zones_among(view.group_candidates(), Candidate::member);
    // Writes must go on however long a host or a zone is away. Its slots wait for it.
    if zones.is_err() {
        zones = pool.zones_among(view.all_candidates(), Candidate::member);
    }
    let ids = first_group..first_group.saturating_add(count.into());
    // Groups fill evenly, so the newest stand for the open ones.
    let mut open = Counts::new();
    let newest = info.groups.values().rev().filter(|group| group.layout == number).take(open_count as usize);
    newest.flat_map(|group| group.members.iter()).for_each(|member| *open.entry(member.disk).or_default() += 1);
    let placed: Vec<_> = match zones {
        _ if !layout.is_local() => ids.map(|id| (GroupId(id), vec![Member::of_store(layout.store)])).collect(),
        Ok(zones) => pool
            .place(&zones, ids, &Vec::from_iter(facts.state.disk_sets()), &open)
            .map_err(|violation| Denial::internal(format!("invalid placement of a block group: {violation}")))?,
        // A table that missed an answer, or was restored, must catch up before it can get groups of any layout.
        Err(_) if first_group < info.next_group.0 => {
            ids.map(GroupId).take_while(|id| *id < info.next_group).map(|id| (id, Vec::new())).collect()
        }
        Err(shortage) => return Err(Denial::busy(shortage.to_string())),
    };
    let record = |(group, members)| group_record(group, &GroupInfo { members, replaced: Epoch(0), layout: number });
    Ok(AllocateGroups { volume, incarnation, groups: placed.into_iter().map(record).collect() })
}

/// The entry for a report of retired groups that the state does not know yet.
pub(crate) fn retirement(state: &ClusterState, report: &TableReport) -> Option<RetireGroups> {
    let (volume, incarnation, below) = (report.volume, report.incarnation, &report.retired_below);
    // A table that is being imported lacks groups that are not retired.
    let end = below.iter().max().filter(|_| report.leader && report.ready)?;
    let info =
        state.volume_of(VolumeId(volume), Incarnation(incarnation)).ok().filter(|info| info.storage.version > 0)?;
    let is_news = info.groups.range(..GroupId(*end)).any(|(id, group)| group.is_below(*id, below));
    is_news.then(|| RetireGroups { volume, incarnation, below: below.clone() })
}
