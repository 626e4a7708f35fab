//! Detects that the state was restored, and reconciles it with the nodes before their requests are answered (decision 7).
//!
//! Any start may be that of a directory that was copied back, so nothing here depends on `holdfast volmgr restore` having run.

mod fencing;
mod homes;
mod object_lock;
mod seals;
mod survey;

use holdfast_common::{NodeId, Random, VolumeId};
use holdfast_proto::SecurityRequest;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::reconcile::Step;
use holdfast_proto::cluster::{AdoptVolume, BeginBranch, Home, MergeRoster, Reconcile, Roster, SkipIds};
use holdfast_proto::control::Role;
use holdfast_proto::recovery::{AdoptRequest, Backup, Findings, Witness};
use holdfast_proto::security::{Claims, Mode};
use holdfast_security::{Denied, Peer};
use prost::Message;

use super::facts::Facts;
use super::levels::abridged;
use super::{Denial, Now, VolmgrRequest};
use crate::state::{ClusterState, Refusal, add_former_name, check_volume_name};

/// Why a volume manager of a replaced group stops.
pub(crate) const FENCED: &str = "this volume manager was fenced, because the cluster state was restored or recovered elsewhere. If that was a test copy, or is lost, stop it and run 'holdfast volmgr recover' here. If it now serves the cluster, delete this one's directory, and run 'holdfast format --join' and 'holdfast volmgr add'";
/// The least gap before a leader's first volume id, and the range of its random part.
const VOLUME_GAP: (u64, u64) = (1 << 20, 1 << 34);
/// The same for node and disk ids, which people type.
const NODE_GAP: (u64, u64) = (10_000, 1_000_000);

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The branch of this term, once it is drawn.
    branch: Option<u64>,
    /// No node has an id that the state does not know. This outlasts a term, because a restore ends the process.
    pub(crate) are_ids_current: bool,
    /// The later epoch that a node has reported.
    pub(crate) fenced_by: Option<u64>,
    /// The epoch in the superblock. It is ahead of the state's while an epoch from the future is being passed.
    pub(crate) epoch: u64,
    /// Earlier epochs of this process, which its own heartbeats may still carry.
    pub(crate) former_epochs: Vec<u64>,
    /// This volume manager's directory; `None` in simulations.
    pub(crate) home: Option<Home>,
    pub(crate) seals: seals::Seals,
    pub(super) survey: survey::Survey,
}

impl Recovery {
    pub(super) fn for_next_term(self) -> Self {
        Self { branch: None, survey: survey::Survey::default(), ..self }
    }

    /// The next step that must be in the log before a request is planned. To be called after a read barrier, until it returns `None`.
    /// `repeat_assignments` is called when a survey begins, for which all metanodes must report their tables again.
    pub(super) fn prerequisite(
        &mut self,
        facts: Facts<'_>,
        request: &mut VolmgrRequest,
        peer: &Peer,
        random: u64,
        repeat_assignments: impl FnOnce(),
    ) -> Result<Option<Step>, Denial> {
        let state = facts.state;
        if self.epoch > state.history().position().epoch {
            return Ok(Some(Step::Epoch(self.epoch)));
        }
        let lost = self.check_witness(facts, request, peer)?;
        // A history begins with the leader's first heartbeat.
        let may_begin = || {
            state
                .nodes()
                .get(&facts.me.node)
                .is_some_and(|node| facts.reports.builds.build_of(facts.me.node, node).is_some())
        };
        if !state.history().is_kept() && lost.is_none() && !may_begin() {
            return Ok(None);
        }
        let branch = *self.branch.get_or_insert(random.max(1));
        if !state.history().has_branch(branch) {
            // The first term of a log cannot be repeated.
            let volume_gap = if facts.me.term.0 > 1 { gap(VOLUME_GAP, branch) } else { 0 };
            return Ok(Some(Step::Begin(BeginBranch { branch, volume_gap })));
        }
        if let Some(home) = self.own_home(facts, branch) {
            if home.store_owner.is_some() && state.stores().next().is_some() {
                tracing::warn!("the cluster state was copied or moved; stores are read-only until they are taken over");
            }
            return Ok(Some(Step::Home(home)));
        }
        if let Some(lost) = lost {
            tracing::warn!("a node has seen a later cluster state; recovering the changes that a restore has lost");
            self.are_ids_current = false;
            return Ok(Some(Step::Roster(lost)));
        }
        if self.survey.follow(state) {
            repeat_assignments();
        }
        check_confirmed(state, request)?;
        self.check_unknown(facts, request)?;
        self.check_disclosure(facts, request, peer)?;
        if let Some(skip) = self.due_skip(facts, request, branch)? {
            return Ok(Some(Step::Skip(skip)));
        }
        Ok(match request {
            VolmgrRequest::Heartbeat(it) => {
                self.check_generation(facts, NodeId(it.node), it.generation)?;
                let home = homes::reported_home(facts, it).map(Step::Home);
                home.or_else(|| self.survey.take_copies(state, it).map(Step::Volumes))
            }
            _ => peer.claims().filter(|claims| is_unrecorded(state, claims)).cloned().map(Step::Credential),
        })
    }

    /// Fences by epoch, and returns the node's roster if it is from a lost branch.
    fn check_witness(
        &mut self,
        facts: Facts<'_>,
        request: &VolmgrRequest,
        peer: &Peer,
    ) -> Result<Option<MergeRoster>, Denial> {
        let state = facts.state;
        let Some((cluster, node, witness)) = witness_in(request) else { return Ok(None) };
        facts.me.check_cluster(cluster, false)?;
        let (position, epoch) =
            (witness.and_then(|it| it.position).unwrap_or_default(), state.history().position().epoch);
        // A volume manager sets its own epoch, and could make any seal.
        let is_volmgr = peer.claims().and_then(Claims::node).is_some_and(|grant| grant.role() == Role::Volmgr);
        let has_news = position.epoch > epoch || state.history().lacks(&position);
        let witness = match witness {
            Some(it) if has_news && !is_volmgr && !self.seals.accepts(state, it)? => {
                tracing::warn!(%node, "ignoring a copy of the cluster state that no current CA key has sealed");
                None
            }
            other => other,
        };
        if witness.is_some() && position.epoch > epoch {
            self.fenced_by = self.fenced_by.max(Some(position.epoch));
            return Err(Denial::busy("this volume manager was replaced by a restore"));
        }
        let known = state.nodes().get(&node);
        let is_own = node == facts.me.node && self.former_epochs.contains(&position.epoch);
        if position.epoch < epoch && !is_own && known.is_some_and(|known| known.role == Role::Volmgr) {
            return Err(Denial::forbidden(FENCED));
        }
        if let (VolmgrRequest::Register(it), Some(known)) = (request, known)
            && !state.history().includes(&position)
            && ![0, known.format_nonce.0].contains(&it.format_nonce)
        {
            return Err(Denial::forbidden(format!("another node has ID {node} since the volume manager was restored")));
        }
        match witness.filter(|_| state.history().lacks(&position)) {
            None => Ok(None),
            Some(witness) if witness.roster.is_empty() => Err(Denial {
                kind: super::DenialKind::RosterWanted,
                detail: "the volume manager was restored, and needs this node's copy of the cluster state".to_owned(),
            }),
            Some(witness) => {
                let roster = Roster::decode(witness.roster.clone()).ok().filter(ClusterState::accepts);
                Ok(Some(MergeRoster { position: Some(position), roster }))
            }
        }
    }

    /// Node and disk ids are consecutive only if every node has confirmed since the start that the state is current.
    fn due_skip(&mut self, facts: Facts<'_>, request: &VolmgrRequest, branch: u64) -> Result<Option<SkipIds>, Denial> {
        let witnesses = facts.state.nodes().iter().filter(|(_, node)| !node.removed && node.role != Role::Volmgr);
        let registering = witness_in(request).map(|(_, node, _)| node);
        let mut silent = witnesses.map(|(id, _)| *id).filter(|id| !facts.was_heard(*id) && Some(*id) != registering);
        let is_settled = self.are_ids_current || facts.state.history().record.skipped_in == branch;
        let Some(silent) = (if is_settled { None } else { silent.next() }) else {
            self.are_ids_current = true;
            return Ok(None);
        };
        let needs_id = match request {
            VolmgrRequest::Register(it) => it.node == 0 || it.disks.iter().any(|disk| disk.disk == 0),
            other => matches!(other, VolmgrRequest::Security(SecurityRequest::Enroll(_))),
        };
        // A node repeats its registration by itself.
        if needs_id && matches!(request, VolmgrRequest::Register(_)) && facts.is_alive(silent) {
            return Err(Denial::busy("the volume manager has just started, and is waiting for the other nodes"));
        }
        Ok(needs_id.then(|| SkipIds { branch, gap: u32::try_from(gap(NODE_GAP, branch)).unwrap_or(u32::MAX) }))
    }

    /// The entry that adopts or discards an unknown volume.
    pub(super) fn plan_adoption(&mut self, facts: Facts<'_>, request: AdoptRequest, random: u64) -> Result<Op, Denial> {
        let state = facts.state;
        let id = VolumeId(request.volume);
        let mut saved = match state.volumes().get(&id) {
            Some(info) if info.request == random => state.saved_volume(id, info),
            Some(info) => return Err(Denial::forbidden(format!("volume {id} is already known, as '{}'", info.name))),
            None => self.survey.latest_record(id)?,
        };
        let record = saved.record.as_mut().ok_or(Refusal::NoSavedRecord)?;
        if request.discard && !state.volumes().contains_key(&id) {
            self.check_unknown_unlocked(facts, record)?;
        }
        record.request = random;
        if !request.name.is_empty() {
            check_volume_name(&request.name)?;
            let former = std::mem::replace(&mut record.name, request.name);
            add_former_name(&mut record.first_names, &record.name, former, state.security().services());
        }
        Ok(entry(Step::Adopt(AdoptVolume {
            saved: Some(saved),
            discard: request.discard,
            volume_gap: gap(VOLUME_GAP, random),
        })))
    }

    /// Whether disks may hold data of block groups that the state does not know.
    pub(super) fn has_unknown_data(&self, state: &ClusterState) -> bool {
        !state.history().unconfirmed.is_empty() || !self.survey.unknown(state).is_empty()
    }

    /// Refuses requests that would harm a volume of which the state knows too little.
    fn check_unknown(&self, facts: Facts<'_>, request: &VolmgrRequest) -> Result<(), Denial> {
        let holder = match request {
            VolmgrRequest::Renew(it) if !it.force => return self.check_renewable(facts, NodeId(it.node)),
            VolmgrRequest::ReplaceMetanode(it) if it.volume.is_empty() => Some(it.node),
            VolmgrRequest::LabelNode(it) if it.leaving == Some(true) => Some(it.node),
            VolmgrRequest::RemoveNode(it) => Some(it.node),
            VolmgrRequest::Security(SecurityRequest::Rewrap(_)) => None,
            _ => return Ok(()),
        };
        let unknown = self.survey.unknown(facts.state);
        match unknown.iter().find(|it| holder.is_none_or(|node| it.metanodes.contains(&node))) {
            None => Ok(()),
            Some(it) => Err(Denial::forbidden(format!(
                "this could harm volume {0}, which the cluster state does not know; first run 'holdfast volume adopt {0}' or 'holdfast volume discard {0}'",
                it.volume
            ))),
        }
    }

    /// A lost log may have held replicas that the state does not know. Their tables may have no quorum without it.
    fn check_renewable(&self, facts: Facts<'_>, node: NodeId) -> Result<(), Denial> {
        let state = facts.state;
        let awaits_reports = state.history().record.restored_ns != 0
            && !self.are_ids_current
            && state.nodes_of(Role::Metanode).any(|(id, it)| id != node && !it.removed && !facts.was_heard(id));
        if awaits_reports || self.has_unknown_data(state) {
            return Err(Denial::busy(
                "the cluster state was restored, and may lack volumes of this log: start the other metanodes, and run 'holdfast volume adopt' or 'delete' as 'holdfast status' says",
            ));
        }
        Ok(())
    }

    pub(super) fn findings(&self, facts: Facts<'_>) -> Findings {
        let state = facts.state;
        let history = state.history();
        let restored_ns = Some(history.record.restored_ns).filter(|time| *time != 0);
        let is_missing = |name: &&String| state.security().keys.values().all(|key| key.name != **name);
        let is_online_member = |node| state.volmgrs().wanted().contains(&node) && facts.is_heard(node);
        let stragglers = facts.reports.stragglers.list(facts.me.node);
        Findings {
            unknown: self.survey.unknown(state),
            unconfirmed: history
                .unconfirmed
                .iter()
                .filter_map(|id| Some(state.volumes().get(id)?.name.clone()))
                .collect(),
            stragglers: stragglers.filter(|it| is_online_member(NodeId(it.node))).collect(),
            former_volmgrs_count: Some(history.record.volmgrs_count)
                .filter(|count| *count > state.volmgrs().wanted().len() as u64)
                .unwrap_or(0),
            restored_ms_ago: restored_ns.map(|time| facts.now.wall_ns.abs_diff(time) / 1_000_000),
            lost_definitions: abridged(state.security().definitions.lost().map(str::to_owned).collect()),
            lost_keys: history.record.lost_keys.iter().filter(is_missing).cloned().collect(),
        }
    }

    /// After a restore, a revoked credential works until a node brings its revocation back. What it issues meanwhile is then revoked
    /// too, but a secret cannot be taken back.
    fn check_disclosure(&self, facts: Facts<'_>, request: &VolmgrRequest, peer: &Peer) -> Result<(), Denial> {
        let discloses = match request {
            VolmgrRequest::Backup(_) => true,
            // A volume manager may fetch the CA keys.
            VolmgrRequest::Security(SecurityRequest::CreateToken(it)) => it.roles.contains(&Role::Volmgr.into()),
            VolmgrRequest::Security(it) => {
                matches!(
                    it,
                    SecurityRequest::ListKeys(_) | SecurityRequest::GetVolumeKey(_) | SecurityRequest::GetStore(_)
                )
            }
            _ => false,
        };
        // Only a holder of the CA key can have a certificate with an invalid name.
        let may_be_revoked = |claims: &Claims| check_volume_name(&claims.name).is_ok();
        let has_reported =
            || facts.state.nodes().iter().any(|(id, node)| node.role != Role::Volmgr && facts.was_heard(*id));
        if discloses
            && !facts.state.history().unconfirmed.is_empty()
            && peer.claims().is_some_and(may_be_revoked)
            && !has_reported()
        {
            return Err(Denial::busy(
                "the cluster state was restored, and may lack revocations; start a metanode or datanode first",
            ));
        }
        Ok(())
    }
}

pub(super) fn entry(step: Step) -> Op {
    Op::Reconcile(Box::new(Reconcile { step: Some(step) }))
}

fn gap((least, range): (u64, u64), seed: u64) -> u64 {
    least + Random::new(seed).bits() % range
}

/// The sender of a node's request, and its copy of the state.
fn witness_in(request: &VolmgrRequest) -> Option<(&str, NodeId, Option<&Witness>)> {
    match request {
        VolmgrRequest::Register(it) if it.node != 0 => Some((&it.cluster, NodeId(it.node), it.witness.as_deref())),
        VolmgrRequest::Heartbeat(it) => Some((&it.cluster, NodeId(it.node), it.witness.as_deref())),
        _ => None,
    }
}

/// A backup, to which the server adds the state and the CA keys.
pub(super) fn backup(state: &ClusterState, now: Now, peer: &Peer) -> Result<Backup, Denial> {
    if *peer == Peer::Open && state.security().mode() != Mode::Open {
        return Err(Denied::missing().into());
    }
    Ok(Backup { time_ns: now.wall_ns, ..Backup::default() })
}

/// Refuses changes that would compete with the later ones that a volume's metanodes may still report.
fn check_confirmed(state: &ClusterState, request: &VolmgrRequest) -> Result<(), Refusal> {
    let named = |name: &str| state.volume_named(name).map(|(id, _)| id);
    let volume = match request {
        VolmgrRequest::SetVolume(it) => named(&it.name),
        VolmgrRequest::ChangeStorage(it) => named(&it.name),
        VolmgrRequest::SetReplicas(it) => named(&it.name),
        VolmgrRequest::AllocateGroups(it) => Some(VolumeId(it.volume)),
        VolmgrRequest::ReplaceMember(it) => Some(VolumeId(it.volume)),
        VolmgrRequest::Security(SecurityRequest::Rewrap(_)) => state.history().unconfirmed.first().copied(),
        _ => None,
    };
    let unconfirmed = volume.filter(|id| state.is_unconfirmed(*id)).and_then(|id| state.volumes().get(&id));
    unconfirmed.map_or(Ok(()), |info| Err(Refusal::Unconfirmed(info.name.clone())))
}

/// Nodes are recorded when they renew. The name of a certificate that was signed locally with the CA key is not a valid one.
fn is_unrecorded(state: &ClusterState, claims: &Claims) -> bool {
    state.security().claims(claims.id).is_none()
        && state.security().mode() != Mode::Open
        && claims.node().is_none()
        && check_volume_name(&claims.name).is_ok()
}
