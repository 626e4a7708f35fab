//! The settings of a cluster on one machine: the options of `holdfast up`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use holdfast_erasure::CodeMode;
use holdfast_process::listen::parse_listen;
use holdfast_process::units::parse_quota;
use holdfast_volmgr::KeySource;

use super::ConsoleConfig;

/// Default address of the volume manager.
pub const VOLMGR_DEFAULT: &str = "127.0.0.1:7400";

const UP_EXAMPLES: &str = "\
By default, 1 volume manager, 3 metanodes and 6 datanodes run in one process. The data is kept
between runs. Ctrl-C flushes, unmounts and stops; a second Ctrl-C exits without flushing.

The cluster is secure. Your commands and mounts on this machine, and root's, find its credential;
for other users and hosts, see 'holdfast credential --help'.

With --s3, $HOLDFAST_S3_ACCESS_KEY_ID and $HOLDFAST_S3_SECRET_ACCESS_KEY choose the key, and
$HOLDFAST_S3_BUCKETS lists buckets to create. With the suffix _FILE, each names a file instead.

Examples:
  holdfast up --mount /mnt/demo
  holdfast up --mount /mnt/demo --asyncdirs    # faster with many small files
  holdfast up --dir /srv/hf --mount /mnt/a --volume a --code 2+1 --datanodes 3
  holdfast up --no-mount --s3 127.0.0.1:9000 --bucket uploads --console    # needs no root
  holdfast up --no-mount --separate-processes
  holdfast up --no-mount --listen 10.0.0.1:7400 --remote-clients    # others mount 10.0.0.1/demo";

/// The settings of `up`.
#[derive(Args, Clone, Debug)]
#[command(after_help = UP_EXAMPLES)]
pub struct UpArgs {
    /// Cluster directory; created if missing
    #[arg(long, value_name = "DIR", default_value = "./holdfast-data")]
    pub(crate) dir: PathBuf,
    /// Mount point; created if missing
    #[arg(long, value_name = "DIR", required_unless_present = "no_mount", conflicts_with = "no_mount")]
    pub(crate) mount: Option<PathBuf>,
    /// Start the cluster and create the volume, but do not mount it
    #[arg(long)]
    pub(crate) no_mount: bool,
    /// Listen address of the volume manager; port 0 picks a free port
    #[arg(long, value_name = "ADDRESS", default_value = VOLMGR_DEFAULT, value_parser = parse_listen)]
    pub listen: SocketAddr,
    /// Allow mounts from other hosts: all roles listen on the IP address of --listen
    #[arg(long)]
    pub(crate) remote_clients: bool,
    /// Require credentials and encrypt all traffic, which is the default; also secures a cluster that was started with --open
    #[arg(long)]
    pub(crate) secure: bool,
    /// Let anyone who can reach the cluster read and modify all data, without TLS; the cluster keeps this setting
    #[arg(long, conflicts_with_all = ["secure", "encrypt"])]
    pub(crate) open: bool,
    /// Encrypt a new volume and new buckets at rest; implies --secure, and needs a master key at every start
    #[arg(long, requires = "master_key")]
    pub(crate) encrypt: bool,
    #[command(flatten)]
    pub(crate) master_key: KeySourceArgs,
    /// Run an S3 gateway at this address, and print a key for it
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    pub(crate) s3: Option<SocketAddr>,
    /// TOML file with access_key_id, secret_access_key and optionally buckets [default: the environment]
    #[arg(long, value_name = "FILE", requires = "s3")]
    pub(crate) s3_key_file: Option<PathBuf>,
    /// Create this bucket if it is missing; may be repeated
    #[arg(long = "bucket", value_name = "NAME", requires = "s3")]
    pub(crate) buckets: Vec<String>,
    /// Let pages from this origin, or '*', use the buckets that have no CORS rules; may be repeated
    #[arg(long = "cors-origin", value_name = "ORIGIN", requires = "s3")]
    pub(crate) cors_origins: Vec<String>,
    /// Serve objects that have no content type with that of their extension
    #[arg(long, requires = "s3")]
    pub(crate) guess_content_type: bool,
    /// URL at which the console's users reach the S3 gateway, if a proxy or a port mapping changes it
    #[cfg(feature = "console")]
    #[arg(long, value_name = "URL", requires = "s3", requires = "console")]
    pub(crate) s3_endpoint: Option<holdfast_console::Endpoint>,
    /// Serve plain HTTP beyond loopback: the console, and S3 of a secure cluster
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Run the web console, and on a loopback address print a login link [default: 127.0.0.1:7480]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    #[arg(num_args = 0..=1, default_missing_value = ConsoleConfig::LISTEN_DEFAULT)]
    pub(crate) console: Option<SocketAddr>,
    /// Volume to mount, as NAME or [HOST]:/NAME; created if missing [default: demo, or with --no-mount the first bucket]
    #[arg(long, value_name = "NAME")]
    pub(crate) volume: Option<String>,
    /// Erasure code of a new volume: K data and M parity shards
    #[arg(long, value_name = "K+M", default_value = "4+2")]
    pub(crate) code: CodeMode,
    /// Quota of a new volume, such as 100G
    #[arg(long, value_name = "SIZE", value_parser = parse_quota)]
    pub(crate) quota: Option<u64>,
    /// Batch directory changes: faster, but a crash can lose those not yet synced; the volume keeps this setting
    #[arg(long)]
    pub(crate) asyncdirs: bool,
    /// Number of volume managers: 1, 3 or 5 [default: as in the last run, or 1]
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) volmgrs: Option<u32>,
    /// Number of metanodes [default: as in the last run, or 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) metanodes: Option<u32>,
    /// Number of datanodes [default: as in the last run, or 6]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) datanodes: Option<u32>,
    /// Serve Prometheus metrics at http://ADDRESS/metrics
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    pub(crate) metrics: Option<SocketAddr>,
    /// Serve the metrics over plain HTTP, without a credential
    #[arg(long, requires = "metrics")]
    pub(crate) open_metrics: bool,
    /// Run each role in its own process, and restart it if it exits
    #[arg(long)]
    pub(crate) separate_processes: bool,
    /// Print one line of JSON when ready, and one for each later event
    #[arg(long)]
    pub json: bool,
}

impl UpArgs {
    /// The S3 gateway's address, if it lies beyond loopback without `--insecure`.
    pub fn exposed_s3(&self) -> Option<SocketAddr> {
        self.s3.filter(|address| !address.ip().is_loopback() && !self.insecure)
    }

    /// The console's address, if it lies beyond loopback without `--insecure`.
    pub fn exposed_console(&self) -> Option<SocketAddr> {
        self.console.filter(|address| !address.ip().is_loopback() && !self.insecure)
    }
}

/// The source of a volume manager's master key.
#[derive(Args, Clone, Debug)]
#[group(id = "master_key", multiple = false)]
pub struct KeySourceArgs {
    /// File with the master key of encrypted volumes; see 'holdfast key --help'
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<PathBuf>,
    /// Shell command that prints the master key within 10 s
    #[arg(long, value_name = "COMMAND")]
    master_key_command: Option<String>,
}

impl From<KeySourceArgs> for KeySource {
    fn from(args: KeySourceArgs) -> Self {
        args.master_key_file.map(Self::File).or(args.master_key_command.map(Self::Command)).unwrap_or_default()
    }
}

/// Parses `up --volmgrs`.
fn parse_count(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5)) => Ok(count),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
}
