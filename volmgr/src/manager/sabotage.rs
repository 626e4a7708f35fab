//! One rule of the volume manager broken at a time, so that a simulation can show that it would find the mistake.

use holdfast_proto::control::FailureDomain;

use super::VolmgrRequest;
use crate::placement::Apart;

holdfast_common::injected_bugs! {
    /// Rule that a volume manager breaks. Only the simulation sets another than none.
    pub enum Sabotage {
        /// None.
        None,
        /// Heartbeats of a node that a later start has fenced are heard (R28).
        HearOlderGeneration,
        /// A volume becomes active by any report of its table's leader, ready or not.
        ActivateUnready,
        /// A volume becomes active before its table has the feature level of its replicas.
        ActivateBelowLevel,
        /// The creation of a volume is answered before its table is ready.
        AnswerBeforeTable,
        /// A deleted volume is forgotten by the first heartbeats, though no node said that it dropped its shards (R7).
        ConfirmUnreported,
        /// A drain is done as soon as it began (decision 15).
        DrainEndedEarly,
        /// No slot moves to a disk that has less than its part (decision 15).
        NothingBalanced,
        /// The disks of a silent datanode are lost without a grace period (D10).
        GraceSkipped,
        /// Disks are lost for silence, however many datanodes are silent (D10).
        BrakeReleased,
        /// A slot gets any disk that is no member yet, whatever its failure domain (D9).
        DomainsIgnored,
        /// Replicas that are to go are dropped before the new ones vote (decision 2).
        FormerDroppedAtOnce,
        /// A metanode that lost its log gets its replicas again under the ids that they had (R23).
        LostReplicasUsedAgain,
        /// Heartbeats are answered by what this volume manager knows, though another one may lead (decision 7).
        HeartbeatUnread,
    }
}

impl Sabotage {
    /// How far apart a slot's next member is kept from the others.
    pub(super) fn apart(self, domain: FailureDomain) -> Apart {
        if self == Self::DomainsIgnored { Apart::Disks } else { Apart::of(domain) }
    }

    /// A volume manager that does not lead any more may know older orders than those that a node has obeyed already: it has to ask first whether it
    /// leads.
    pub(super) fn may_answer_unread(self, request: &VolmgrRequest) -> bool {
        self == Self::HeartbeatUnread && matches!(request, VolmgrRequest::Heartbeat(_))
    }
}
