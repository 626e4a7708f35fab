//! Settings of healing, which hold for the whole cluster.

use holdfast_common::limits::{HEALING_SHARE_PERCENT, SCRUB_PERIOD_MS};
use holdfast_proto::cluster::{ClusterReply, NodeStart, SetHealing};

use super::ClusterState;

/// Grace period unless told otherwise: a restart, or a new kernel, takes less.
const GRACE_MS_DEFAULT: u64 = 5 * 60 * 1000;

/// The scrub period of a new cluster: 8 MB/s on a full disk of 20 TB.
pub(crate) const SCRUB_PERIOD_MS_INITIAL: u64 = 30 * 24 * 60 * 60 * 1000;
/// The host grace period of a new cluster. Rebuilding a host moves far more data than rebuilding a disk.
pub(crate) const HOST_GRACE_MS_INITIAL: u64 = 60 * 60 * 1000;

/// What people have set; by default nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealingSettings {
    /// `None`: as by default.
    pub grace_ms: Option<u64>,
    /// 0: off. `None`: off, because an earlier release created the cluster.
    pub host_grace_ms: Option<u64>,
    /// No disk is replaced.
    pub paused: bool,
    /// `None`: as by default.
    pub scrub_period_ms: Option<u64>,
    /// `None`: as by default.
    pub share_percent: Option<u32>,
    /// Times that people had everything verified at once.
    pub scrub_round: u64,
    /// No slot moves for balance.
    pub balance_off: bool,
}

impl HealingSettings {
    /// Milliseconds after which a node or disk that is away is replaced.
    #[must_use]
    pub fn grace_ms(&self) -> u64 {
        self.grace_ms.unwrap_or(GRACE_MS_DEFAULT)
    }

    /// Milliseconds in which every shard is verified once; 0: none is.
    #[must_use]
    pub fn scrub_period_ms(&self) -> u64 {
        self.scrub_period_ms.unwrap_or(SCRUB_PERIOD_MS)
    }

    /// Part of a disk's time that healing takes while clients are busy there, in percent.
    #[must_use]
    pub fn share_percent(&self) -> u32 {
        self.share_percent.unwrap_or(HEALING_SHARE_PERCENT)
    }
}

impl ClusterState {
    /// What the command does not name stays.
    pub(super) fn set_healing(&mut self, command: &SetHealing) -> ClusterReply {
        self.healing.grace_ms = command.grace_ms.or(self.healing.grace_ms);
        self.healing.scrub_period_ms = command.scrub_period_ms.or(self.healing.scrub_period_ms);
        self.healing.host_grace_ms = command.host_grace_ms.or(self.healing.host_grace_ms);
        self.healing.paused = command.paused.unwrap_or(self.healing.paused);
        self.healing.share_percent = command.share_percent.or(self.healing.share_percent);
        self.healing.balance_off = command.balance_off.unwrap_or(self.healing.balance_off);
        self.healing.scrub_round += u64::from(command.scrub_now);
        if let Some(shutdown) = &command.shutdown {
            self.shutdown_nodes.clone_from(&shutdown.nodes);
        }
        ClusterReply::default()
    }

    /// The nodes at the time when the cluster was prepared for a shutdown.
    pub(crate) fn shutdown_nodes(&self) -> &[NodeStart] {
        &self.shutdown_nodes
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        !self.shutdown_nodes.is_empty()
    }

    /// By the setting, or for a shutdown.
    pub(crate) fn is_healing_paused(&self) -> bool {
        self.healing.paused || self.is_shutting_down()
    }

    /// The present settings.
    #[must_use]
    pub fn healing(&self) -> &HealingSettings {
        &self.healing
    }
}
