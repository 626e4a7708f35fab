//! `holdfast pod`: a server in a Kubernetes StatefulSet.

use anyhow::Result;
use clap::Subcommand;
use holdfast_host::pod::{self, PodArgs};

const EXAMPLES: &str = "\
The Helm chart in deploy/helm/holdfast runs this command. The Secrets must exist, and may be empty.
The pod's service account must be allowed to get and update them, and to get the StatefulSet.

Ports:
  7400, 7401  Volume manager and metanode
  7408        HTTP: the probes /live and /ready, and the preStop hook /stop
  7409        Metrics
  7410...     One datanode for each disk

Examples:
  holdfast pod serve --pod hf-0 --address 10.1.0.7 --host worker1 --revision hf-5d9c --volmgr hf-0.hf --dir /data --record hf";

#[derive(Debug, Subcommand)]
pub(crate) enum PodCommand {
    /// Found or join a secure cluster, format empty directories, and run this pod's roles
    #[command(after_help = EXAMPLES)]
    Serve(Box<PodArgs>),
}

pub(crate) async fn run(PodCommand::Serve(args): PodCommand) -> Result<()> {
    Box::pin(pod::serve(*args)).await
}
