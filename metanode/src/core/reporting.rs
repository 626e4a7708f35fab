//! The node's conversation with the volume manager: what is reported, and what an answer asks for.

use super::known::Known;
use crate::machine::{TableMachine, incarnation_of, volume_of};
use holdfast_common::limits::{HEARTBEAT_TABLES_MAX, PROTOCOL_LEVEL};
use holdfast_common::proof::{Claim, ClusterSecret};
use holdfast_common::{
    ClusterId, DiskId, Incarnation, LogIndex, NodeId, Pager, RaftGroupId, ReplicaId, Term, VolumeId,
};
use holdfast_consensus::{Founding, GroupStatus, Plan, Role, StopReason};
use holdfast_proto::control::{
    ChunkCount, DroppedVolume, FileScrub, HeartbeatRequest, HeartbeatResponse, LeavingDisk, TableAssignment,
    TableReport, VolumeDrop,
};
use holdfast_proto::storage::Conversion;
use holdfast_table::{Census, Table, Wanting};
use std::collections::{BTreeMap, BTreeSet};

/// The node that reports, as of this start.
#[derive(Clone, Copy, Debug)]
pub struct Reporter {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its id.
    pub node: NodeId,
    /// Number of this start.
    pub generation: u64,
    /// Highest one that it lets its tables take up (R26).
    pub feature_level: u32,
}

/// With many awake tables, a round of reports lasts this long for each, up to the maximum.
const REPORT_PAUSE_MS: u64 = 2;
const ROUND_MS_MAX: u64 = 2000;
/// With more vacant slots, a table's report lists only the first ones.
const VACANCIES_MAX: usize = 1024;

/// Contents of a report besides the tables.
#[derive(Debug, Default)]
pub struct Reporting {
    dropped: BTreeSet<(VolumeId, Incarnation, ReplicaId)>,
    /// Number of the last answer that was heard; 0: everything is to be said.
    heard: u64,
    /// Tables that sleep, as they were when the volume manager was told.
    told: BTreeMap<VolumeId, Standing>,
    /// Those that the request under way tells of.
    telling: BTreeMap<VolumeId, Standing>,
    /// All tables of requests that were not answered.
    unanswered: BTreeSet<VolumeId>,
    /// Tables that are looked at again in the next round, and when the last one was.
    watched: BTreeSet<VolumeId>,
    last_round_ms: u64,
    /// Tables that are due, and did not fit the last request.
    backlog: BTreeSet<VolumeId>,
    pager: Pager<VolumeId>,
    /// Volumes of which the volume manager has asked for a copy.
    pub(crate) wanted_copies: Vec<VolumeId>,
}

/// A replica's standing in its Raft group, and the news that it has heard: while it sleeps nothing else of its report can change.
type Standing = (Role, Term, LogIndex, (u64, u64));

impl Reporting {
    pub(crate) fn request(
        &self,
        reporter: Reporter,
        files: Option<FileScrub>,
        tables: Vec<TableReport>,
        wait_ms: u32,
    ) -> HeartbeatRequest {
        HeartbeatRequest {
            cluster: reporter.cluster.to_string(),
            node: reporter.node.0,
            generation: reporter.generation,
            tables,
            dropped: self
                .dropped
                .iter()
                .map(|(v, i, replica)| DroppedVolume { volume: v.0, incarnation: i.0, replica: replica.0 })
                .collect(),
            feature_level: reporter.feature_level,
            protocol_level: PROTOCOL_LEVEL,
            files,
            heard: self.heard,
            // Somebody waits to hear of a drop, or another page follows.
            wait_ms: if self.is_urgent() || !self.backlog.is_empty() { 0 } else { wait_ms },
            ..HeartbeatRequest::default()
        }
    }

    /// Tables that the next request has to look at: a page of those that are due, `stirred` among them. Those that are merely awake have
    /// their turn once in `round_ms`, however often something is urgent. `all` lists the node's tables.
    pub(crate) fn due(
        &mut self,
        stirred: BTreeSet<VolumeId>,
        now_ms: u64,
        round_ms: u64,
        all: impl FnOnce() -> Vec<VolumeId>,
    ) -> Vec<VolumeId> {
        // Left by a request without an answer. Its tables may be in a later page than this one.
        self.telling.clear();
        // No round begins before the last one has ended, or the node would never pause.
        let is_between_rounds = self.backlog.is_empty();
        let pause_ms = (self.watched.len() as u64 * REPORT_PAUSE_MS).min(ROUND_MS_MAX);
        let is_pausing = pause_ms > round_ms && now_ms < self.last_round_ms + pause_ms;
        if is_between_rounds && !is_pausing && now_ms >= self.last_round_ms + round_ms {
            self.last_round_ms = now_ms;
            self.backlog.append(&mut self.watched);
        }
        if self.heard == 0 || (is_between_rounds && !is_pausing && self.told.is_empty()) {
            self.backlog.extend(all());
        }
        self.backlog.extend(stirred);
        self.backlog.append(&mut self.unanswered);
        self.pager.take(&mut self.backlog, HEARTBEAT_TABLES_MAX)
    }

    /// Whether the next request has to say something of a table: it is awake, or has been since it was told of.
    pub(crate) fn tells(&mut self, volume: VolumeId, status: &GroupStatus, known: &Known) -> bool {
        let standing = (status.role, status.term, status.applied, known.news_of(volume));
        let is_known = self.heard != 0 && status.is_asleep && self.told.get(&volume) == Some(&standing);
        if !is_known {
            self.told.remove(&volume);
            self.telling.remove(&volume);
            self.unanswered.insert(volume);
        }
        if status.is_asleep && !is_known {
            self.telling.insert(volume, standing);
        }
        !is_known
    }

    /// Forgets what the last request said: it was answered.
    pub(crate) fn answered(&mut self, response: &HeartbeatResponse) {
        self.dropped.clear();
        self.watched.append(&mut self.unanswered);
        let telling = std::mem::take(&mut self.telling);
        self.heard = response.number;
        if response.follows {
            self.told.extend(telling);
        } else {
            self.told.clear();
            self.backlog.clear();
            // The next request begins to report all tables, without a pause.
            self.watched.clear();
        }
        // It could not use their last reports.
        self.wanted_copies = response.wanted_copies.iter().copied().map(VolumeId).collect();
        for volume in self.wanted_copies.iter().filter(|_| response.follows) {
            self.told.remove(volume);
            self.unanswered.insert(*volume);
        }
    }

    /// An order of the last answer was not carried out: the next one is to say everything again.
    pub(crate) fn ask_again(&mut self) {
        self.heard = 0;
    }

    /// Nothing of the table is here any more.
    pub(crate) fn dropped(&mut self, order: &VolumeDrop) {
        self.told.remove(&VolumeId(order.volume));
        self.dropped.insert((VolumeId(order.volume), Incarnation(order.incarnation), ReplicaId(order.replica)));
    }

    /// Whether the next heartbeat goes at once: the volume's deletion waits for it.
    pub fn is_urgent(&self) -> bool {
        !self.dropped.is_empty()
    }
}

/// Report of one replica.
pub(crate) fn table_report(
    group: RaftGroupId,
    status: &GroupStatus,
    machine: &TableMachine,
    known: &Known,
    wanting: &Wanting,
) -> TableReport {
    let (volume, table) = (volume_of(group), machine.table());
    let stat = table.stat_fs();
    let capacity = table.capacity();
    let health = |member| known.health(member);
    let lacks = table.chunks().groups().lacks(|slot, member| known.health_in(volume, slot, member));
    let leads = status.role == Role::Leader;
    let census =
        if leads { table.chunks().census(|member| health(member).serves(), wanting) } else { Census::default() };
    let listed = leads.then(|| table.chunks().groups().vacancies(|member| health(member).serves()));
    let vacancies = Vec::from_iter(listed.into_iter().flatten().take(VACANCIES_MAX + 1));
    let counted = |(((wanted_shards, parity_shards), present_shards), chunks_count)| ChunkCount {
        parity_shards,
        wanted_shards,
        present_shards,
        chunks_count,
    };
    let leaving = |disk: DiskId| {
        let (places_count, bytes) = table.chunks().groups().needs(disk, health);
        LeavingDisk { disk: disk.0, places_count, bytes }
    };
    TableReport {
        volume: volume.0,
        incarnation: incarnation_of(group).0,
        leader: leads,
        term: status.term.0,
        applied: status.applied.0,
        used_bytes: stat.used_bytes,
        inodes_count: stat.inodes,
        holds_count: table.chunks().holds_count(),
        retained_bytes: table.retained_bytes(),
        trash_count: table.trash().count(),
        trash_bytes: table.trash().size_bytes(),
        locked_count: table.reported_locked_count(),
        snapshots_count: table.snapshots().count(),
        stop_reason: match &status.stopped {
            None | Some(StopReason::Dropped | StopReason::ShutDown | StopReason::ShutDownWaiting) => String::new(),
            Some(reason) => reason.to_string(),
        },
        is_damaged: matches!(status.stopped, Some(StopReason::Damaged(_))),
        is_cramped: status.is_cramped,
        replications: table.policy().replication_reports(),
        raises_events: table.policy().raises_events(),
        shortest_purge_s: table.purge_rules().map(|it| it.unused_s).min().unwrap_or(0),
        backups: table.policy().backups.as_ref().map(|it| Box::new(it.reported())),
        fullest_quotas: if leads { table.fullest_quotas() } else { Vec::new() },
        dedupe: table.dedupe_state().map(Box::new),
        storage_version: table.storage().version,
        usage: table.chunks().usage(),
        retired_below: table.chunks().groups().retired_below(),
        groups_count: capacity.groups_count,
        ready: table.configuration().is_some() && capacity.open_bytes > 0,
        feature_level: table.feature_level(),
        open_slots: lacks.open_slots,
        bare_groups: lacks.bare_groups,
        unreadable_groups: lacks.unreadable_groups,
        leaving: known.leaving().map(leaving).collect(),
        open_bytes: lacks.open_bytes,
        has_more_vacancies: vacancies.len() > VACANCIES_MAX,
        vacancies,
        chunks: census.chunks.into_iter().map(counted).collect(),
        damaged: census.damaged.into_iter().map(counted).collect(),
        asleep: status.is_asleep,
        // One that has not started since a restart may yet break on its log, so it must not count for a majority.
        replica: if status.is_asleep && status.leader.is_none() && status.stopped.is_none() {
            0
        } else {
            status.replica.0
        },
        sits_out: status.role == Role::Stopped || !status.members.voters.contains(&status.replica),
        broken_at: status.stopped.as_ref().and_then(StopReason::failed_entry).map_or(0, |index| index.0),
        // A stopped one may be half changed.
        digests: if status.role == Role::Stopped { Vec::new() } else { machine.digests() },
        plan: known
            .assignment(volume)
            .as_ref()
            .and_then(plan_of)
            .filter(|plan| status.members.fulfil(plan))
            .map_or(0, |p| p.number),
        // The heartbeat adds what the attendance and the workers know.
        ..TableReport::default()
    }
}

/// The progress of conversion in a volume with storage settings. An empty table forgets its survey when it sleeps, and needs none.
pub(crate) fn conversion(table: &Table, surveyed: &Conversion) -> Option<Conversion> {
    let version = Some(table.storage().version).filter(|version| *version > 0)?;
    // A replica's files have the classes of its source, whose recall may be running.
    let stranded_bytes = if table.policy().incoming().is_some() { 0 } else { surveyed.stranded_bytes };
    let surveyed = Conversion { stranded_bytes, ..surveyed.clone() };
    Some(if table.live_count() == 0 { Conversion { version, ..Conversion::default() } } else { surveyed })
}

/// A replica that a node has. Later ones of a table on that node are greater.
pub(crate) type Here = (Incarnation, ReplicaId);

/// Meaning of an assignment for a node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    Nothing,
    /// Its replica is to work towards these voters.
    Follow(Plan),
    Create(Founding),
    /// Its replica gives way to a later one.
    Replace(Founding),
}

pub(crate) fn duty(assignment: &TableAssignment, node: NodeId, here: Option<Here>, secret: &ClusterSecret) -> Duty {
    let (incarnation, plan) = (Incarnation(assignment.incarnation), plan_of(assignment));
    let wanted = match &plan {
        // A founder is a voter before it has heard of the table.
        _ if assignment.former != 0 => Some(ReplicaId(assignment.former)),
        Some(plan) => plan.voters.iter().copied().find(|voter| voter.node() == node),
        None => assignment.replicas.contains(&node.0).then(|| ReplicaId::new(node, 0)),
    };
    let founding = |own: ReplicaId| {
        let founders = if assignment.founders.is_empty() { &assignment.replicas } else { &assignment.founders };
        Founding { founders: founders.iter().copied().map(NodeId).collect(), earlier_count: own.earlier_count() }
    };
    let is_proven =
        |own| secret.verify(VolumeId(assignment.volume), incarnation, Claim::Supersede(own), &assignment.mac);
    match (here, wanted, plan) {
        (None, Some(own), _) => Duty::Create(founding(own)),
        (Some(here), Some(own), _) if here < (incarnation, own) && is_proven(own) => Duty::Replace(founding(own)),
        (Some(here), _, Some(plan)) if here.0 == incarnation => Duty::Follow(plan),
        _ => Duty::Nothing,
    }
}

/// Voters that a table's Raft group shall have; `None` if they are those that it was made with.
pub(super) fn plan_of(assignment: &TableAssignment) -> Option<Plan> {
    let voters: Vec<ReplicaId> = assignment.voters.iter().copied().map(ReplicaId).collect();
    (assignment.plan > 0 && !voters.is_empty()).then(|| Plan::new(assignment.plan, &voters))
}

/// Whether an order to drop a table is obeyed: it carries a proof (R30), and means the whole volume, or no earlier replica than the one here.
pub(crate) fn may_drop(order: &VolumeDrop, secret: &ClusterSecret, here: Option<Here>) -> bool {
    let (volume, incarnation) = (VolumeId(order.volume), Incarnation(order.incarnation));
    let replica = Some(ReplicaId(order.replica)).filter(|replica| replica.0 != 0);
    if !secret.verify(volume, incarnation, replica.map_or(Claim::DropVolume, Claim::DropReplica), &order.mac) {
        tracing::error!(%volume, "ignored a request to drop a metadata table without a valid proof");
        return false;
    }
    replica.is_none_or(|replica| here <= Some((incarnation, replica)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: ClusterSecret = ClusterSecret([5; 32]);
    const VOLUME: VolumeId = VolumeId(9);

    fn assignment(replicas: &[u64]) -> TableAssignment {
        TableAssignment { volume: 9, incarnation: 3, replicas: replicas.to_vec(), ..TableAssignment::default() }
    }

    fn order(incarnation: u64) -> VolumeDrop {
        let mac = SECRET.prove(VOLUME, Incarnation(incarnation), Claim::DropVolume).to_vec().into();
        VolumeDrop { volume: 9, incarnation, mac, replica: 0 }
    }

    #[test]
    fn a_replica_is_made_where_it_is_assigned_and_gives_way_only_to_a_later_one_that_is_proven() {
        let founding = || Founding::of(&[NodeId(1), NodeId(2)]);
        let mac = SECRET.prove(VOLUME, Incarnation(3), Claim::Supersede(ReplicaId(2))).to_vec().into();
        let proven = TableAssignment { mac, ..assignment(&[1, 2]) };
        let with = |assignment, here| duty(assignment, NodeId(2), Some((Incarnation(here), ReplicaId(2))), &SECRET);
        assert_eq!(duty(&proven, NodeId(2), None, &SECRET), Duty::Create(founding()));
        assert_eq!(duty(&proven, NodeId(3), None, &SECRET), Duty::Nothing);
        assert_eq!(
            [2, 3, 4].map(|here| with(&proven, here)),
            [Duty::Replace(founding()), Duty::Nothing, Duty::Nothing]
        );
        assert_eq!(with(&assignment(&[1, 2]), 2), Duty::Nothing, "no proof");
    }

    #[test]
    fn a_table_that_woke_and_sleeps_as_before_is_told_of_again() {
        let mut reporting = Reporting::default();
        let told = [true, true, false, true, true].map(|is_asleep| {
            let tells =
                reporting.tells(VOLUME, &GroupStatus { is_asleep, ..GroupStatus::default() }, &Known::default());
            reporting.answered(&HeartbeatResponse { number: 1, follows: true, ..HeartbeatResponse::default() });
            tells
        });
        assert_eq!(told, [true, false, true, true, false]);
    }

    #[test]
    fn a_table_is_looked_at_until_it_is_known_to_sleep() {
        let (mut reporting, awake) = (Reporting::default(), VolumeId(10));
        let mut look = |stirred: &[VolumeId], now_ms, follows: Option<bool>| {
            let due = reporting.due(stirred.iter().copied().collect(), now_ms, 250, || vec![VOLUME, awake]);
            for volume in &due {
                reporting.tells(
                    *volume,
                    &GroupStatus { is_asleep: *volume != awake, ..GroupStatus::default() },
                    &Known::default(),
                );
            }
            follows.inspect(|follows| {
                reporting.answered(&HeartbeatResponse { number: 1, follows: *follows, ..HeartbeatResponse::default() })
            });
            due
        };
        assert_eq!([0, 500].map(|now_ms| look(&[], now_ms, Some(true))), [[VOLUME, awake]; 2]);
        assert_eq!(look(&[], 1_000, None), [awake]);
        assert_eq!(look(&[], 1_001, Some(true)), [awake], "it was not answered");
        assert_eq!(look(&[VOLUME], 1_002, Some(false)), [VOLUME]);
        assert_eq!(look(&[], 1_003, Some(true)), [VOLUME, awake], "another volume manager has answered");
    }

    /// Sends heartbeats until one may wait, and returns the tables that were heard. The request numbered `lost` gets no answer.
    fn round(reporting: &mut Reporting, now_ms: u64, is_asleep: bool, lost: Option<usize>) -> BTreeSet<VolumeId> {
        let reporter = Reporter { cluster: ClusterId([7; 16]), node: NodeId(1), generation: 2, feature_level: 1 };
        let mut heard = BTreeSet::new();
        for number in 0..20 {
            let mut page = reporting.due(BTreeSet::new(), now_ms, 250, || (1..=2_500).map(VolumeId).collect());
            page.retain(|volume| {
                reporting.tells(*volume, &GroupStatus { is_asleep, ..GroupStatus::default() }, &Known::default())
            });
            assert!(page.len() <= HEARTBEAT_TABLES_MAX);
            let request = reporting.request(reporter, None, vec![], 500);
            if lost != Some(number) {
                heard.extend(page);
                reporting.answered(&HeartbeatResponse {
                    number: 1,
                    follows: request.heard != 0,
                    ..HeartbeatResponse::default()
                });
                if request.wait_ms > 0 {
                    return heard;
                }
            }
        }
        panic!("the node never pauses");
    }

    #[test]
    fn many_tables_are_reported_in_pages_and_none_is_left_out_when_a_page_is_lost() {
        for lost in [None, Some(0), Some(1), Some(2), Some(3)] {
            let (mut asleep, mut awake) = (Reporting::default(), Reporting::default());
            let counts = [1_000, 3_000].map(|now_ms| round(&mut asleep, now_ms, true, lost).len());
            assert_eq!(counts, [2_500, 0], "{lost:?}");
            let counts = [1_000, 3_000, 4_000, 5_000].map(|now_ms| round(&mut awake, now_ms, false, lost).len());
            assert_eq!(counts, [2_500, 2_500, 0, 2_500], "{lost:?}");
        }
    }

    #[test]
    fn a_deleted_volume_takes_every_incarnation_along_by_a_proof() {
        let here = Some((Incarnation(3), ReplicaId(2)));
        assert!(may_drop(&order(1), &SECRET, here));
        assert!(may_drop(&order(1), &SECRET, None), "nothing is here: it is confirmed");
        assert!(!may_drop(&order(1), &ClusterSecret([6; 32]), here), "no proof");
        assert!(!may_drop(&VolumeDrop { volume: 4, ..order(1) }, &SECRET, None), "a proof for another");
    }

    #[test]
    fn what_was_dropped_is_said_until_it_was_heard() {
        let reporter = Reporter { cluster: ClusterId([7; 16]), node: NodeId(1), generation: 2, feature_level: 1 };
        let mut reporting = Reporting::default();
        assert!(!reporting.is_urgent());
        reporting.dropped(&order(3));
        assert!(reporting.is_urgent());
        let said = reporting.request(reporter, None, vec![], 500);
        assert_eq!((said.node, said.generation, said.dropped.len()), (1, 2, 1));
        reporting.answered(&HeartbeatResponse::default());
        assert!(!reporting.is_urgent() && reporting.request(reporter, None, vec![], 500).dropped.is_empty());
    }

    #[test]
    fn one_replica_is_dropped_by_its_own_name_or_a_later_one() {
        let named = |replica| {
            let claim = Claim::DropReplica(ReplicaId(replica));
            VolumeDrop { mac: SECRET.prove(VOLUME, Incarnation(3), claim).to_vec().into(), replica, ..order(3) }
        };
        let drops = |order: VolumeDrop, own| may_drop(&order, &SECRET, Some((Incarnation(3), ReplicaId(own))));
        let of_life = |life| may_drop(&named(2), &SECRET, Some((Incarnation(life), ReplicaId(2))));
        assert!(of_life(2) && !of_life(4));
        assert!(drops(named(2), 2) && !drops(named(2), ReplicaId::new(NodeId(2), 1).0));
        assert!(!drops(VolumeDrop { replica: 2, ..order(3) }, 2), "a proof for the volume is none for a replica");
        assert!(!drops(VolumeDrop { replica: 0, ..named(2) }, 2), "nor the other way round");
    }

    #[test]
    fn a_founder_that_is_to_leave_before_it_began_makes_its_replica_all_the_same() {
        let moved = TableAssignment {
            founders: vec![2, 3, 4],
            plan: 1,
            voters: vec![2, 4, 5],
            former: 3,
            ..assignment(&[2, 4, 5])
        };
        assert_eq!(duty(&moved, NodeId(3), None, &SECRET), Duty::Create(Founding::of(&[2, 3, 4].map(NodeId))));
    }

    #[test]
    fn a_later_replica_begins_as_the_founders_did() {
        let node = NodeId(4);
        let voters = [2, 3, ReplicaId::new(node, 1).0].to_vec();
        let assignment = TableAssignment { founders: vec![2, 3, 9], plan: 5, voters, ..assignment(&[2, 3, 4]) };
        let founders = [2, 3, 9].map(NodeId).to_vec();
        assert_eq!(duty(&assignment, node, None, &SECRET), Duty::Create(Founding { founders, earlier_count: 1 }));
        assert_eq!(duty(&assignment, NodeId(9), None, &SECRET), Duty::Nothing);
        assert_eq!(plan_of(&assignment).unwrap().number, 5);
    }
}
