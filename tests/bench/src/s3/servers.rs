//! Starts the object stores. They end with the process namespace.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::client::Endpoint;
use crate::command::{Process, conda_program};
use crate::systems::holdfast::Holdfast;
use crate::systems::peer::seaweed;

const PORT: u16 = 9000;
/// The peers' access key and secret.
const KEY: &str = "benchmark";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Store {
    /// Code 4+2, each role a process.
    Holdfast,
    /// The same with TLS within the cluster.
    Secure,
    /// One process on six directories, with two parity shards.
    Minio,
    /// Three copies. It never syncs.
    Seaweed,
}

pub(super) struct Servers {
    pub(super) writer: Endpoint,
    /// For Holdfast a second gateway, whose cache has not seen the writes.
    pub(super) reader: Endpoint,
    _cluster: Option<Holdfast>,
}

fn spawn(command: &mut Command, work: &Path) -> Result<()> {
    let log = File::options().append(true).create(true).open(work.join("log"))?;
    Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().map(drop)?)
}

impl Store {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Holdfast => "Holdfast",
            Self::Secure => "With TLS",
            Self::Minio => "MinIO",
            Self::Seaweed => "SeaweedFS",
        }
    }

    pub(super) fn install(self) -> Result<()> {
        match self {
            Self::Holdfast | Self::Secure => Ok(()),
            Self::Minio => conda_program("minio-server", "minio").map(drop),
            Self::Seaweed => seaweed::install(),
        }
    }

    pub(super) fn start(self, binary: &Path, work: &Path) -> Result<Servers> {
        let endpoint =
            Endpoint { address: format!("127.0.0.1:{PORT}"), key: KEY.into(), secret: KEY.into(), token: None };
        match self {
            Self::Holdfast => return start_holdfast(binary, work, None),
            Self::Secure => return start_holdfast(binary, work, Some("--secure")),
            Self::Minio => {
                let mut minio = Command::new(conda_program("minio-server", "minio")?);
                minio
                    .args(["server", "--address", &format!(":{PORT}")])
                    .arg(work.join("disk{1...6}"))
                    .env("HOME", work);
                minio.envs([
                    ("MINIO_ROOT_USER", KEY),
                    ("MINIO_ROOT_PASSWORD", KEY),
                    ("MINIO_STORAGE_CLASS_STANDARD", "EC:2"),
                ]);
                // MINIO_CI_CD lets it use directories of the root file system.
                spawn(minio.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "1")]), work)?;
            }
            Self::Seaweed => {
                let identity =
                    json!({"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": KEY}], "actions": ["Admin"]});
                std::fs::write(work.join("s3.json"), json!({"identities": [identity]}).to_string())?;
                seaweed::start_with(
                    work,
                    "127.0.0.1",
                    &["-s3", &format!("-s3.port={PORT}"), "-s3.config=../s3.json", "-s3.localSocket=s3"],
                )?;
            }
        }
        Ok(Servers { writer: endpoint.clone(), reader: endpoint, _cluster: None })
    }
}

fn start_holdfast(binary: &Path, work: &Path, flag: Option<&str>) -> Result<Servers> {
    let arguments = Vec::from_iter(["--separate-processes"].into_iter().chain(flag).map(str::to_owned));
    let cluster = Holdfast::start(binary, work, &arguments)?;
    let created = cluster.ask(&["s3", "key", "create", "bench", "--buckets", "bench"])?;
    let gateway = |port: u16| {
        let address = format!("127.0.0.1:{port}");
        spawn(cluster.command().args(["s3", "serve", "--volmgr", cluster.volmgr(), "--listen", &address]), work)?;
        Endpoint::of_key(address, &created)
    };
    Ok(Servers { writer: gateway(PORT)?, reader: gateway(PORT + 1)?, _cluster: Some(cluster) })
}

/// Starts a gateway on a free port, and creates a key for these buckets.
pub(super) fn start_gateway(cluster: &Holdfast, buckets: &str, arguments: &[String]) -> Result<(Process, Endpoint)> {
    let (created, mut command) =
        (cluster.ask(&["s3", "key", "create", "bench", "--buckets", buckets])?, cluster.command());
    command.args(["s3", "serve", "--json", "--listen", "127.0.0.1:0", "--volmgr", cluster.volmgr()]);
    let mut gateway = Process(command.args(arguments).stdout(Stdio::piped()).spawn()?);
    let line = BufReader::new(gateway.0.stdout.as_mut().context("no pipe")?).lines().next();
    let ready: serde_json::Value = serde_json::from_str(&line.context("the gateway did not start")??)?;
    let address = ready["endpoint"].as_str().context("no endpoint")?.replace("http://", "");
    Ok((gateway, Endpoint::of_key(address, &created)?))
}
