//! Arguments of `holdfast format` and `holdfast serve`.

use std::path::PathBuf;

use clap::Args;
use holdfast_host::config::CONFIG_DEFAULT;

const FILE: &str = "\
The configuration file lists the roles of this host:

  volmgrs = \"10.0.0.1,10.0.0.2,10.0.0.3\"  # a string or a list; the default port is 7400
  secure = true                           # a node without a certificate does not start
  metrics = \"10.0.0.1:7409\"               # optional Prometheus endpoint

  [log]                                   # optional; $HOLDFAST_LOG and $HOLDFAST_LOG_DIR override it
  level = \"warn,holdfast_volmgr=info\"
  dir = \"/var/log/holdfast\"               # daily files, 14 are kept; default: standard error

  [volmgr]
  dir = \"/var/lib/holdfast/volmgr\"
  listen = \"10.0.0.1:7400\"                # host names work wherever IP addresses do
  master_key_file = \"/etc/holdfast/key\"   # optional; see 'holdfast key --help'
  backup_dir = \"/backup/holdfast\"         # optional; see 'holdfast volmgr backup --help'

  [metanode]
  dir = \"/var/lib/holdfast/metanode\"
  listen = \"10.0.0.1:7401\"

  [[datanode]]                            # may be repeated
  dir = \"/var/lib/holdfast/datanode\"
  disks = [\"/disks/a\", \"/disks/b\"]
  listen = \"10.0.0.1:7402\"

Examples:
  holdfast format                                      # on the first host; prints the next line
  HOLDFAST_JOIN_TOKEN=hf1... holdfast format --join    # on every other host
  holdfast serve --check-config";

#[derive(Args, Debug)]
pub(crate) struct FormatFile {
    /// Read the directories from a configuration file; see 'holdfast format --help'
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    pub(crate) config: Option<PathBuf>,
    /// Check the configuration file and exit
    #[arg(long, requires = "config", conflicts_with = "dir")]
    pub(crate) check_config: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "check_config")]
    pub(crate) json: bool,
    /// State directory; created if missing
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    pub(crate) dir: Option<PathBuf>,
}

/// The cluster of a new volume manager.
#[derive(Args, Debug, Default)]
pub(crate) struct Founding {
    /// Join the cluster given to 'serve --volmgr' instead of creating one
    #[arg(long)]
    pub(crate) join: bool,
    /// Create or join a cluster that anyone who can reach it may use
    #[arg(long)]
    pub(crate) open: bool,
}

#[derive(Args, Debug)]
#[command(after_help = FILE)]
pub(crate) struct HostFormatArgs {
    /// Configuration file
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// Join the cluster listed in 'volmgrs' instead of creating one
    #[arg(long)]
    pub(crate) join: bool,
    /// Create or join only a secure cluster; a new one is secure by default
    #[arg(long)]
    pub(crate) secure: bool,
    /// Create a cluster that anyone who can reach it may use, as 'open = true' in the configuration file does
    #[arg(long, conflicts_with = "secure")]
    pub(crate) open: bool,
    #[command(flatten)]
    pub(crate) token: TokenSource,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
#[command(after_help = FILE)]
pub(crate) struct HostServeArgs {
    /// Configuration file
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// Check the configuration file and exit
    #[arg(long)]
    pub(crate) check_config: bool,
    /// Volume managers, overriding the configuration file [default: $HOLDFAST_VOLMGR]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print one line of JSON for each role when it is ready
    #[arg(long)]
    pub(crate) json: bool,
}

/// The configuration file or the directory, for the command of a single role.
#[derive(Args, Debug)]
pub(crate) struct ConfigFile {
    /// Read the settings from a configuration file; see 'holdfast serve --help'
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "listen"])]
    pub(crate) config: Option<PathBuf>,
    /// Check the configuration file and exit
    #[arg(long, requires = "config")]
    pub(crate) check_config: bool,
    /// State directory, already formatted
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    pub(crate) dir: Option<PathBuf>,
}

#[derive(Args, Debug, Default)]
pub(crate) struct TokenSource {
    /// Read the join token from a file [default: $HOLDFAST_JOIN_TOKEN]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}
