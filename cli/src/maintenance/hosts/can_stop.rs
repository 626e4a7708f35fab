//! `holdfast host can-stop`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use holdfast_admin::Error;
use holdfast_admin::stopping::{self, Obstacle};
use holdfast_common::Backoff;
use holdfast_host::config::{CONFIG_DEFAULT, Config};
use holdfast_proto::control::Cluster;
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, print};
use crate::common::output::parse_duration;

const HELP: &str = "\
Exits with 0 if the volume managers would keep their quorum, and every volume would stay readable
and writable. Exits with 1 if not, or if the cluster does not answer. Nothing is reserved, so check
and stop one host after another.

Examples:
  holdfast host can-stop --wait               # this host, before a restart
  holdfast host can-stop 10.0.0.2 10.0.0.3    # both at once
  holdfast host can-stop --wait=10m --json";

/// JSON has all obstacles.
const LINES_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct CanStopArgs {
    /// Hosts that would stop together; see 'holdfast host list' [default: the nodes in --config]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Configuration file of this host
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT, conflicts_with = "hosts")]
    config: PathBuf,
    /// Wait until it is safe, or until waiting cannot help; at most DURATION, if given
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = parse_duration)]
    wait: Option<Option<Duration>>,
}

pub(super) async fn run(args: &CanStopArgs, cluster: &AdminArgs) -> Result<()> {
    let limit = args.wait.map_or(Duration::ZERO, |limit| limit.unwrap_or(Duration::MAX));
    let (begun, mut pauses, mut shown) = (Instant::now(), Backoff::STEADY, String::new());
    loop {
        let asked = Instant::now();
        let outcome = Box::pin(check(args, cluster)).await;
        let Some(reason) = reason_to_wait(&outcome).filter(|_| begun.elapsed() < limit) else {
            return report(&outcome?, cluster.json);
        };
        if reason != shown {
            eprintln!("waiting: {reason}");
            shown = reason;
        }
        // With many volumes, this leaves the volume manager at least half of its time.
        tokio::time::sleep(pauses.next_pause().max(asked.elapsed()).min(limit.saturating_sub(begun.elapsed()))).await;
    }
}

async fn check(args: &CanStopArgs, cluster: &AdminArgs) -> Result<Vec<Obstacle>> {
    let admin = cluster.connect().await?;
    let nodes = args.nodes(&admin.cluster().await?)?;
    Ok(stopping::check(&admin, &nodes).await?)
}

impl CanStopArgs {
    fn nodes(&self, cluster: &Cluster) -> Result<Vec<u64>> {
        if self.hosts.is_empty() {
            return self
                .configured_nodes(cluster)
                .context("cannot identify this host; name one from 'holdfast host list'");
        }
        let mut nodes = Vec::new();
        for host in &self.hosts {
            let found = stopping::nodes_on(cluster, &holdfast_admin::hosts::name_in(cluster, host));
            ensure!(!found.is_empty(), Error::NoSuchHost(host.clone()));
            nodes.extend(found);
        }
        Ok(nodes)
    }

    /// By IP address: a role may have left the file and still run, and reading its directory may hang.
    fn configured_nodes(&self, cluster: &Cluster) -> Result<Vec<u64>> {
        let roles = Config::read(&self.config)?.roles(None, None, false)?;
        let is_own = |address: std::net::SocketAddr| roles.iter().any(|role| role.listen.ip() == address.ip());
        let own = cluster.nodes.iter().filter(|node| node.address.parse().is_ok_and(is_own));
        let nodes: Vec<u64> = own.map(|node| node.node).collect();
        ensure!(!nodes.is_empty(), "no node of the cluster has an address from {}", self.config.display());
        Ok(nodes)
    }
}

fn reason_to_wait(outcome: &Result<Vec<Obstacle>>) -> Option<String> {
    match outcome {
        Ok(obstacles) => obstacles.iter().find(|it| !it.is_permanent).map(ToString::to_string),
        Err(error) => error.downcast_ref::<Error>().filter(|it| it.is_outage()).map(ToString::to_string),
    }
}

fn report(obstacles: &[Obstacle], json: bool) -> Result<()> {
    let entry = |it: &Obstacle| json!({ "kind": it.code, "volume": it.volume, "permanent": it.is_permanent, "text": it.to_string() });
    let mut lines: Vec<String> = obstacles.iter().take(LINES_MAX).map(ToString::to_string).collect();
    match obstacles.len() {
        0 => lines.push("safe to stop".to_owned()),
        count if count > LINES_MAX => lines.push(format!("and {} more; see --json", count - LINES_MAX)),
        _ => {}
    }
    let value = json!({ "safe": obstacles.is_empty(), "obstacles": obstacles.iter().map(entry).collect::<Value>() });
    print(json, value, lines.join("\n"))?;
    ensure!(!obstacles.iter().any(|it| it.is_permanent), "not safe to stop, and waiting will not change that");
    ensure!(obstacles.is_empty(), "not safe to stop now");
    Ok(())
}
