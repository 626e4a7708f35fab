//! `holdfast csi`: the processes of the Kubernetes driver.

use std::path::{Path, PathBuf, absolute};

use anyhow::{Context as _, Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use holdfast_control::Volmgrs;
use holdfast_csi::names::Prefix;
use holdfast_csi::{Access, controller, mounter, node};
use holdfast_security::Credential;
use serde_json::json;
use tokio::net::UnixListener;

use crate::common::admin::{print, volmgr_address};
use crate::common::job;
use crate::identity;
use crate::signals::Signals;

const MOUNTER_DIR: &str = "/var/lib/kubelet/plugins/csi.holdfast";

const EXAMPLES: &str = "\
The Helm chart in deploy/helm/holdfast-csi runs these commands; see docs/access/kubernetes.md.
In a secure cluster, each call brings its credential from a Kubernetes Secret. --credential applies
to calls without one.

Examples:
  holdfast csi controller --endpoint /csi/csi.sock --volmgr node1,node2,node3
  holdfast csi node --endpoint /csi/csi.sock --volmgr node1,node2,node3 --node-id worker1
  holdfast csi mounter";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CsiArgs {
    #[command(subcommand)]
    pub(crate) command: CsiCommand,
    /// Print one line of JSON when ready
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CsiCommand {
    /// Create, expand and delete volumes and snapshots
    Controller {
        #[command(flatten)]
        plugin: PluginArgs,
        /// Start the names of new volumes with PREFIX and a hyphen
        #[arg(long, value_name = "PREFIX", default_value = "pvc")]
        volume_name_prefix: Prefix,
    },
    /// Make volumes available to this node's pods; needs a mounter
    Node {
        #[command(flatten)]
        plugin: PluginArgs,
        /// Name of this Kubernetes node
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        node_id: String,
        /// Directory of the mounter
        #[arg(long, value_name = "DIR", default_value = MOUNTER_DIR)]
        mounter_dir: PathBuf,
        /// Directory on a tmpfs for the credentials and options of mounts; shared with the mounter
        #[arg(long, value_name = "DIR", default_value = "/run/holdfast/csi")]
        run_dir: PathBuf,
        /// Do not upgrade existing mounts to this binary
        #[arg(long)]
        no_upgrade: bool,
        /// Which files get a pod's fsGroup: RootOnly, OnRootMismatch, Always or FromPod
        #[arg(long, value_name = "POLICY", default_value = "RootOnly")]
        fs_group: node::FsGroup,
    },
    /// Run this node's mount processes; they pause while it restarts
    Mounter {
        /// Directory for its socket and the node plugin's binary; only root may write to it
        #[arg(long, value_name = "DIR", default_value = MOUNTER_DIR)]
        dir: PathBuf,
    },
}

#[derive(Args, Debug)]
pub(crate) struct PluginArgs {
    /// Unix socket to listen on, as a path or unix://PATH [default: $CSI_ENDPOINT]
    #[arg(long, value_name = "SOCKET")]
    pub(crate) endpoint: Option<String>,
    /// Volume managers [default: $HOLDFAST_VOLMGR, the configuration file, or 127.0.0.1:7400]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Name of the driver in StorageClasses; one for each Holdfast cluster
    #[arg(long, value_name = "NAME", default_value = "csi.holdfast", value_parser = driver_name)]
    pub(crate) driver_name: String,
}

fn driver_name(text: &str) -> Result<String, &'static str> {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_alphanumeric());
    let is_valid = text.len() <= 63 && text.split(['.', '-']).all(is_word);
    is_valid.then(|| text.to_owned()).ok_or("expected a domain name of at most 63 characters")
}

pub(crate) async fn run(CsiArgs { command, json }: CsiArgs) -> Result<()> {
    let mut signals = Signals::listen()?;
    match command {
        CsiCommand::Controller { plugin, volume_name_prefix } => {
            let (access, socket) = (access_of(&plugin)?, socket_of(&plugin)?);
            let listener = listen(&socket).await?;
            announce("csi-controller", &socket, json)?;
            let serving = controller::serve(listener, plugin.driver_name, access, volume_name_prefix, job::unlimited);
            tokio::select! { () = Box::pin(serving) => {}, () = signals.next() => {} }
        }
        CsiCommand::Node { plugin, node_id, mounter_dir, run_dir, no_upgrade, fs_group } => {
            let (access, socket) = (access_of(&plugin)?, socket_of(&plugin)?);
            let (mounter_dir, run_dir) = (absolute(mounter_dir)?, absolute(run_dir)?);
            // First, so that a second plugin fails before it replaces the mounter's binary.
            let listener = listen(&socket).await?;
            let config = node::Config { node_id, mounter_dir, run_dir, upgrades_mounts: !no_upgrade, fs_group };
            let serving = node::Plugin::new(config, access)?.serve(listener, plugin.driver_name, signals.next());
            announce("csi-node", &socket, json)?;
            Box::pin(serving).await;
        }
        CsiCommand::Mounter { dir } => {
            let socket = dir.join(mounter::SOCKET);
            let listener = listen(&socket).await?;
            announce("csi-mounter", &socket, json)?;
            Box::pin(mounter::serve(listener, &dir, signals.next())).await;
        }
    }
    Ok(())
}

fn access_of(plugin: &PluginArgs) -> Result<Access> {
    let volmgr = volmgr_address(plugin.volmgr.clone());
    let credential = identity::named().filter(|path| path != Path::new(identity::NONE));
    volmgr.parse::<Volmgrs>()?;
    credential.as_deref().map(Credential::read).transpose()?;
    Ok(Access { volmgr, credential })
}

fn socket_of(plugin: &PluginArgs) -> Result<PathBuf> {
    let endpoint = plugin.endpoint.clone().or_else(|| std::env::var("CSI_ENDPOINT").ok());
    let endpoint = endpoint.context("no socket to listen on; use --endpoint, or set CSI_ENDPOINT")?;
    let path = endpoint.trim_start_matches("unix://").trim_start_matches("unix:");
    ensure!(!path.is_empty() && !path.contains(':'), "invalid endpoint '{endpoint}': expected a Unix socket");
    Ok(path.into())
}

async fn listen(socket: &Path) -> Result<UnixListener> {
    holdfast_serving::bind_unix(socket).await.with_context(|| format!("cannot listen on {}", socket.display()))
}

fn announce(role: &str, socket: &Path, json: bool) -> Result<()> {
    let address = socket.display().to_string();
    let value = json!({ "ready": true, "role": role, "address": address, "pid": std::process::id() });
    print(json, value, format!("{role} ready at {address}"))
}
