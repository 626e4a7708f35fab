//! Cluster health: a snapshot of the cluster, and the problems found in it.

mod backups;
mod clients;
mod clocks;
mod dedupe;
mod devices;
mod disks;
mod duties;
mod encryption;
mod hosts;
mod maintenance;
mod network;
mod problem;
mod problems;
mod quotas;
mod replicas;
mod replication;
mod restore;
mod security;
mod setup;
mod space;
mod storage;
mod stores;

use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_control::poll_until;
use holdfast_proto::control::{Cluster, Role, Task, TaskState, Volume};

pub use self::devices::{DiskState, Health};
pub use self::duties::DutyStatus;
pub use self::encryption::key_problems;
pub use self::network::{BrokenLink, broken_links};
pub use self::problem::{Grade, Problem};
pub use self::stores::dead_end;
use crate::client::Admin;
use crate::cluster::nodes_of;
use crate::error::Result;
use crate::survey::survey;
use crate::text::counted;

/// Longest wait for a volume's leader to be elected, or to be reported to a volume manager that has just started.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// Longest wait for listed addresses that the cluster does not know.
const SURVEY_LIMIT: Duration = Duration::from_secs(1);

/// The health of a cluster at one moment.
#[derive(Debug)]
pub struct Status {
    /// Nodes and settings.
    pub cluster: Cluster,
    /// All volumes.
    pub volumes: Vec<Volume>,
    /// Running drains.
    pub tasks: Vec<Task>,
    /// Background duties.
    pub duties: Vec<DutyStatus>,
    /// The most severe first.
    pub problems: Vec<Problem>,
}

impl Status {
    /// Finds the problems. Pure.
    pub fn new(cluster: Cluster, volumes: Vec<Volume>, mut tasks: Vec<Task>) -> Self {
        tasks.retain(|task| task.state() == TaskState::Running);
        let problems = problems::of_cluster(&cluster, &volumes, &tasks);
        let of_setup = setup::of_cluster(&cluster)
            .chain(security::of_cluster(&cluster))
            .chain(clocks::of_cluster(&cluster))
            .chain(cluster.levels.iter().flat_map(clients::of_levels))
            .chain(hosts::of_cluster(&cluster))
            .chain(maintenance::of_cluster(&cluster))
            .chain(volumes.iter().flat_map(quotas::of_volume))
            .chain(network::of_cluster(&cluster))
            .chain(volumes.iter().filter_map(network::of_volume))
            .chain(restore::of_cluster(&cluster))
            .chain(stores::of_cluster(&cluster, &volumes))
            .collect();
        Self { cluster, volumes, tasks, duties: Vec::new(), problems }
            .with(of_setup)
            .with_late_replications()
            .with_overdue_deduplications()
            .with_backup_problems()
    }

    fn with(mut self, problems: Vec<Problem>) -> Self {
        self.problems.extend(problems);
        self.problems.iter_mut().for_each(|problem| maintenance::excuse(problem, &self.cluster));
        self.problems.sort_by_key(|problem| std::cmp::Reverse(problem.grade));
        self
    }

    /// Queries the volume managers once.
    pub async fn query(admin: &Admin) -> Result<Self> {
        let (asked_s, cluster) = (holdfast_security::now_s(), admin.cluster().await?);
        let skew = clocks::of_caller(&cluster, asked_s..=holdfast_security::now_s());
        Ok(Self::new(cluster, admin.volumes().await?, admin.drains().await?)
            .with(Vec::from_iter(skew))
            .with_duties(admin.duties().await?))
    }

    /// Like [`Self::query`], but waits briefly for elections to finish.
    pub async fn query_settled(admin: &Admin) -> Result<Self> {
        poll_until(Backoff::PROMPT.within(LEADER_WAIT), || Self::query(admin), |it| !it.is_electing()).await
    }

    /// Adds the problems of the caller's list of volume managers: outdated entries, or those of another cluster.
    pub async fn with_list(self, admin: &Admin) -> Self {
        let problems =
            setup::of_list(&self.cluster, &survey(&admin.addresses, &admin.keyring, &self.cluster, SURVEY_LIMIT).await);
        self.with(problems)
    }

    /// Whether a volume has no leader although a quorum of its metanodes is online.
    pub fn is_electing(&self) -> bool {
        self.volumes.iter().any(|volume| problems::is_electing(volume, &self.cluster.nodes))
    }

    /// The grade in a word or two, and what it means.
    pub fn verdict(&self) -> (&'static str, String) {
        let online = |role| counted(nodes_of(&self.cluster, role).filter(|it| it.alive).count() as u64, role.title());
        let volumes = counted(self.volumes.len() as u64, "volume");
        match self.grade() {
            Grade::Note => ("Healthy", format!("{}, {}, {volumes}", online(Role::Metanode), online(Role::Datanode))),
            Grade::Degraded if self.volumes.iter().any(storage::needs_a_host) => {
                ("Degraded", "all data is readable, but some would not survive the loss of a host".to_owned())
            }
            Grade::Degraded => ("Degraded", "no data at risk".to_owned()),
            Grade::AtRisk => ("At risk", "all data is readable, but another failure may lose data".to_owned()),
            Grade::Unavailable => ("Unavailable", "some data cannot be read or written".to_owned()),
        }
    }

    /// The grade of the most severe problem.
    pub fn grade(&self) -> Grade {
        self.problems.first().map_or(Grade::Note, |problem| problem.grade)
    }
}
