//! The options of `holdfast pod serve`, and the host configuration that follows from them. Pure.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_control::VOLMGR_PORT;
use holdfast_process::units::{parse_duration, parse_size};
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{AdminGrant, ServiceGrant, ViewerGrant};
use serde_json::{Value, json};

use crate::config::Config;

const METANODE_PORT: u16 = 7401;
pub(super) const PROBE_PORT: u16 = 7408;
const METRICS_PORT: u16 = 7409;
const FIRST_DATANODE_PORT: u16 = 7410;

/// The settings of a server pod.
#[derive(clap::Args, Clone, Debug)]
pub struct PodArgs {
    /// Name of this pod
    #[arg(long, value_name = "STATEFULSET-ORDINAL", value_parser = parse_pod)]
    pub(super) pod: PodName,
    /// IP address of this pod
    #[arg(long, value_name = "IP")]
    pub(super) address: IpAddr,
    /// Host label of its nodes, usually the name of the Kubernetes node
    #[arg(long, value_name = "NAME")]
    pub(super) host: String,
    /// The pod's label controller-revision-hash, by which it recognizes a rollout
    #[arg(long, value_name = "HASH")]
    pub(super) revision: String,
    /// DNS names of the first 1, 3 or 5 pods, which run a volume manager and a metanode [default: $HOLDFAST_VOLMGR]
    #[arg(long, value_name = "HOST,...")]
    pub(super) volmgr: Option<String>,
    /// Persistent directory for the volume manager, the metanode and the credential pod.pem
    #[arg(long, value_name = "DIR")]
    pub(super) dir: PathBuf,
    /// Persistent directory for a datanode and its data; may be repeated [default: --dir]
    #[arg(long = "disk", value_name = "DIR")]
    disks: Vec<PathBuf>,
    /// Secret with the record of the cluster
    #[arg(long, value_name = "SECRET")]
    pub(super) record: String,
    /// Keep a credential in this Secret: admin, viewer or service:PATTERN[:cache-groups]; may be repeated
    #[arg(long = "secret", value_name = "SECRET=KIND", value_parser = parse_secret)]
    pub(super) secrets: Vec<(String, Grant)>,
    /// Lifetime of those credentials; they are renewed after half of it
    #[arg(long, value_name = "DURATION", default_value = "10y", value_parser = parse_duration)]
    pub(super) valid_for: Duration,
    /// Keep an S3 key for the matching buckets in this Secret
    #[arg(long, value_name = "SECRET=PATTERN", value_parser = parse_pair)]
    pub(super) s3_key: Option<(String, String)>,
    /// Keep the console's user 'admin' and its token in this Secret
    #[arg(long, value_name = "SECRET")]
    pub(super) console_login: Option<String>,
    /// Keep an HTTPS certificate for these DNS names, its key and its CA in this Secret; may be repeated
    #[arg(long = "tls", value_name = "SECRET=NAME,...", value_parser = parse_pair)]
    pub(super) tls: Vec<(String, String)>,
    /// Serve the metrics over plain HTTP, without a credential
    #[arg(long)]
    open_metrics: bool,
    /// Master key for encrypted volumes
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<String>,
    /// Memory limit of the metanode
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    metanode_memory: Option<u64>,
    /// Print a JSON line for each role that is ready
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Clone, Debug)]
pub(super) struct PodName {
    pub(super) set: String,
    pub(super) ordinal: usize,
}

fn parse_pod(text: &str) -> Result<PodName> {
    let parts = text.rsplit_once('-').and_then(|(set, ordinal)| Some((set.to_owned(), ordinal.parse().ok()?)));
    let (set, ordinal) = parts.context("expected the name of a StatefulSet's pod, such as holdfast-0")?;
    Ok(PodName { set, ordinal })
}

fn parse_pair(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("expected '=' after the name of the Secret")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_secret(text: &str) -> Result<(String, Grant)> {
    let (name, kind) = parse_pair(text)?;
    let service =
        |volumes: &str, shares_cache| Grant::Service(ServiceGrant { volumes: volumes.to_owned(), shares_cache });
    let grant = match (kind.as_str(), kind.strip_prefix("service:")) {
        ("admin", _) => Grant::Admin(AdminGrant {}),
        ("viewer", _) => Grant::Viewer(ViewerGrant {}),
        (_, Some(rest)) => {
            rest.strip_suffix(":cache-groups").map_or_else(|| service(rest, false), |it| service(it, true))
        }
        _ => bail!("expected admin, viewer or service:PATTERN[:cache-groups]"),
    };
    Ok((name, grant))
}

impl PodArgs {
    pub(super) fn volmgr_dir(&self) -> PathBuf {
        self.dir.join("volmgr")
    }

    /// Each datanode lies entirely on its disk, so that the loss of a claim is always the loss of whole nodes.
    pub(super) fn config(&self, volmgrs: &str, is_in_quorum: bool) -> Result<Config> {
        let at = |port| SocketAddr::new(self.address, port).to_string();
        let text = |path: PathBuf| path.display().to_string();
        let disks = if self.disks.is_empty() { std::slice::from_ref(&self.dir) } else { &self.disks[..] };
        let datanodes = disks.iter().zip(FIRST_DATANODE_PORT..).map(|(disk, port)| {
            json!({ "dir": text(disk.join("datanode")), "disks": [text(disk.join("disk"))], "listen": at(port) })
        });
        let mut config = json!({ "volmgrs": volmgrs, "secure": true, "metrics": at(METRICS_PORT) });
        config["open_metrics"] = self.open_metrics.into();
        config["datanode"] = datanodes.collect::<Value>();
        if is_in_quorum {
            config["volmgr"] = json!({ "dir": text(self.volmgr_dir()), "listen": at(VOLMGR_PORT) });
            config["volmgr"]["master_key_file"] = json!(self.master_key_file);
            config["metanode"] = json!({ "dir": text(self.dir.join("metanode")), "listen": at(METANODE_PORT) });
            if let Some(bytes) = self.metanode_memory {
                config["metanode"]["memory"] = bytes.to_string().into();
            }
        }
        Ok(serde_json::from_value(config)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args as _, FromArgMatches as _};

    fn parse(more: &str) -> Result<PodArgs, clap::Error> {
        let line = format!("serve --address 127.0.0.1 --host n --revision r --dir /d --record r {more}");
        let command = PodArgs::augment_args(clap::Command::new("serve"));
        PodArgs::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    #[test]
    fn the_roles_follow_from_the_options() {
        let roles = |more, is_in_quorum| {
            let roles = parse(more).unwrap().config("a,b,c", is_in_quorum).unwrap().roles(None, None, false).unwrap();
            let places = roles.iter().map(|role| format!("{}:{}", role.dir.display(), role.listen.port()));
            (Vec::from_iter(places).join(" "), roles[1].memory_limit_bytes)
        };
        let all = "/d/volmgr:7400 /d/metanode:7401 /d/datanode:7410";
        assert_eq!(roles("--pod a-0 --metanode-memory 1G", true), (all.to_owned(), Some(1 << 30)));
        assert_eq!(roles("--pod a-3 --disk /x --disk /y", false).0, "/x/datanode:7410 /y/datanode:7411");
    }

    #[test]
    fn names_and_kinds_are_checked() {
        let args = parse("--pod my-set-12 --secret csi=service:pvc-*").unwrap();
        assert_eq!((args.pod.set.as_str(), args.pod.ordinal), ("my-set", 12));
        assert_eq!(
            args.secrets,
            [("csi".to_owned(), Grant::Service(ServiceGrant { volumes: "pvc-*".into(), shares_cache: false }))]
        );
        for wrong in ["--pod a", "--pod a-b", "--pod a-0 --secret s", "--pod a-0 --secret s=root"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
