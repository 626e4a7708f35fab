//! Disks for slots that lost theirs, and what is told of healing.

use std::collections::BTreeMap;

use holdfast_common::{DiskId, GroupId, Incarnation, NodeId, VolumeId};
use holdfast_proto::cluster::{MemberRecord, RemoveNode, ReplaceMember};
use holdfast_proto::control::{GroupMember, Healing, Node, ReplaceMemberRequest, ReplaceMemberResponse, Role};

use super::{Denial, Manager, Now, SlotKey, View};
use crate::placement::{OpenSlot, Readiness, check_member, replace_member};
use crate::state::{ClusterState, GroupInfo, Member, Refusal, VolumeInfo};

/// Time after which a slot that no disk could take is not spoken of any more: its table asks at least once a minute.
const UNFILLED_MS_MAX: u64 = 120_000;

/// Time after which a disk that was chosen for a slot, and did not get it, does not count as loaded with it any more.
const CHOICE_MS_MAX: u64 = 3_600_000;

/// Disks that were chosen for slots, until they have got them: many slots may ask at once.
#[derive(Debug, Default)]
pub(super) struct Choices(BTreeMap<SlotKey, (DiskId, u64)>);

fn slot_of(request: &ReplaceMemberRequest) -> SlotKey {
    (VolumeId(request.volume), GroupId(request.group), request.slot)
}

impl Choices {
    /// The disk chosen for a slot last, and those chosen for others of its group.
    fn of(&self, (volume, group, slot): SlotKey) -> (Option<DiskId>, Vec<DiskId>) {
        let of_group = self.0.range((volume, group, 0)..=(volume, group, u32::MAX));
        let (own, others): (Vec<_>, Vec<_>) =
            of_group.map(|((.., of), (disk, _))| (*of, *disk)).partition(|(of, _)| *of == slot);
        (own.first().map(|(_, disk)| *disk), others.into_iter().map(|(_, disk)| disk).collect())
    }

    fn count_by_disk(&self) -> BTreeMap<DiskId, u64> {
        let mut counts = BTreeMap::new();
        self.0.values().for_each(|(disk, _)| *counts.entry(*disk).or_default() += 1);
        counts
    }
}

impl Manager {
    /// Chooses the disk that a slot is to get. If there is none, people are told of it for a while: the table asks again.
    pub(super) fn choose_replacement(
        &mut self,
        now: Now,
        state: &ClusterState,
        request: &ReplaceMemberRequest,
    ) -> Result<ReplaceMemberResponse, Denial> {
        let slot @ (volume, group, _) = slot_of(request);
        let info = state.volume_of(volume, Incarnation(request.incarnation))?;
        let known = info.groups.get(&group).ok_or(Refusal::NoSuchGroup(group))?;
        let member = self.replacement(now, state, (info, known), request)?.map_err(|reason| {
            self.unfilled.insert(slot, (reason.clone(), now.ms()));
            Denial::busy(reason)
        })?;
        self.unfilled.remove(&slot);
        self.choices.0.retain(|_, (_, at_ms)| now.ms().saturating_sub(*at_ms) <= CHOICE_MS_MAX);
        self.choices.0.insert(slot, (member.disk, now.ms()));
        Ok(ReplaceMemberResponse { member: Some(GroupMember { disk: member.disk.0, node: member.node.0 }) })
    }

    /// The outer error is a mistake of the placement; the inner one says which disk is needed.
    fn replacement(
        &self,
        now: Now,
        state: &ClusterState,
        (info, known): (&VolumeInfo, &GroupInfo),
        request: &ReplaceMemberRequest,
    ) -> Result<Result<Member, String>, Denial> {
        let view = View::new(self, state, now.ms());
        let member = |m: &GroupMember| Member { disk: DiskId(m.disk), node: NodeId(m.node) };
        let present: Vec<Member> = request.present.iter().map(member).collect();
        let slot = slot_of(request);
        let (chosen, chosen_for_others) = self.choices.of(slot);
        let chosen = self.moved_to(slot).or(chosen);
        let avoid: Vec<DiskId> = request.avoid.iter().copied().map(DiskId).collect();
        let mut candidates = view.slot_candidates();
        let to_come = self.choices.count_by_disk();
        candidates.iter_mut().for_each(|c| c.groups_count += to_come.get(&c.disk).copied().unwrap_or(0));
        let pool = view.pool(info.layout(known.layout), self.apart(info.domain(known.layout)));
        let (admits, index) = (pool.admission(&known.members), request.slot as usize);
        candidates.retain(|candidate| admits(index, candidate.member()));
        let open = OpenSlot {
            placed: &known.members,
            chosen,
            chosen_for_others: &chosen_for_others,
            present: &present,
            avoid: &avoid,
            spread: &pool.spread,
        };
        let found = replace_member(&candidates, &open).or_else(|unfilled| {
            if request.serves {
                return Err(unfilled);
            }
            // What was lost is worth more than a drain.
            candidates.iter_mut().for_each(|candidate| candidate.readiness = Readiness::Ready);
            replace_member(&candidates, &open)
        });
        let broken =
            |violation| Denial::internal(format!("invalid placement of block group {}: {violation}", request.group));
        found.map_or(Ok(()), |member| check_member(&open, member)).map_err(broken)?;
        Ok(found.map_err(|unfilled| format!("{unfilled}{}", pool.demand(&known.members, index))))
    }

    /// Takes note of the disk that a slot has got.
    pub(super) fn plan_replaced(&mut self, request: &ReplaceMemberRequest, taken: GroupMember) -> ReplaceMember {
        let slot = slot_of(request);
        self.unfilled.remove(&slot);
        self.choices.0.remove(&slot);
        ReplaceMember {
            volume: request.volume,
            incarnation: request.incarnation,
            group: request.group,
            epoch: request.epoch,
            slot: request.slot,
            member: Some(MemberRecord { disk: taken.disk, node: taken.node }),
        }
    }

    /// Reason why no disk takes some slot of a volume; empty if there is none.
    pub(super) fn unfilled_reason(&self, volume: VolumeId, now_ms: u64) -> String {
        let is_recent = |at_ms: &u64| now_ms.saturating_sub(*at_ms) <= UNFILLED_MS_MAX;
        let mut of_volume = self.unfilled.iter().filter(|((of, ..), (_, at_ms))| *of == volume && is_recent(at_ms));
        of_volume.next().map(|(_, (reason, _))| reason.clone()).unwrap_or_default()
    }

    /// Checks that a datanode, or a disk, may be declared gone: one that serves is not.
    pub(super) fn plan_removal(
        &self,
        now: Now,
        state: &ClusterState,
        node: NodeId,
        disk: DiskId,
    ) -> Result<RemoveNode, Denial> {
        if node.0 == 0 {
            let in_node = state.node_of_disk(disk).ok_or(Refusal::NoSuchDisk(disk))?;
            let shown = self.node(now, state, in_node.0);
            let serves = shown.alive && shown.disks.iter().any(|known| known.disk == disk.0 && known.healthy);
            return match serves {
                true => Err(Denial::forbidden(format!(
                    "disk {disk} of datanode {in_node} is in service; run 'holdfast disk drain {disk}', then restart the datanode without it"
                ))),
                false => Ok(RemoveNode { node: 0, disk: disk.0 }),
            };
        }
        match state.nodes().get(&node) {
            Some(known) if known.role == Role::Metanode && state.has_tables(node) => {
                Err(Refusal::HasTables(node).into())
            }
            Some(known) if self.liveness.is_alive(now.ms(), node) => {
                let (address, role) = (&known.address, known.role.title());
                let text = format!(
                    "{role} {node} at {address} is running, or was until a moment ago; stop it before removing it"
                );
                Err(Denial::forbidden(text))
            }
            _ => Ok(RemoveNode { node: node.0, disk: 0 }),
        }
    }

    pub(super) fn node(&self, now: Now, state: &ClusterState, node: u64) -> Node {
        View::new(self, state, now.ms()).node_of(NodeId(node)).unwrap_or_default()
    }

    pub(super) fn healing(&self, now: Now, state: &ClusterState) -> Healing {
        View::new(self, state, now.ms()).healing()
    }
}
