//! Arguments of the commands for a host with all its roles.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::care::AdminArgs;
use crate::config::CONFIG_DEFAULT;

const FILE: &str = "\
The file says which roles the host has, as in:

  volmgrs = \"10.0.0.1,10.0.0.2,10.0.0.3\"   # any of the cluster's, with their ports if not 7400
  metrics = \"10.0.0.1:7409\"                # where Prometheus reads /metrics; may be left out

  [log]                                     # may be left out; $HOLDFAST_LOG and $HOLDFAST_LOG_DIR override it
  level = \"warn,holdfast_volmgr=info\"
  dir = \"/var/log/holdfast\"                # a file a day, 14 are kept; without it: standard error

  [volmgr]
  dir = \"/var/lib/holdfast/volmgr\"
  listen = \"10.0.0.1:7400\"

  [metanode]
  dir = \"/var/lib/holdfast/metanode\"
  listen = \"10.0.0.1:7401\"

  [[datanode]]                              # one, or several
  dir = \"/var/lib/holdfast/datanode\"
  disks = [\"/disks/a\", \"/disks/b\"]
  listen = \"10.0.0.1:7402\"

'volmgrs' may also be a list of strings. A host name may stand in place of any IP address.";

#[derive(Args, Debug)]
pub(crate) struct FormatFile {
    /// Take the directories from this configuration of the host: see 'holdfast format --help'
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    pub(crate) config: Option<PathBuf>,
    /// Only say whether the configuration can be used
    #[arg(long, requires = "config", conflicts_with = "dir")]
    pub(crate) check_config: bool,
}

#[derive(Args, Debug)]
#[command(after_help = FILE)]
pub(crate) struct HostFormatArgs {
    /// The host's configuration
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// Join the cluster that the file names, instead of beginning one
    #[arg(long)]
    pub(crate) join: bool,
}

#[derive(Args, Debug)]
#[command(after_help = FILE)]
pub(crate) struct HostServeArgs {
    /// The host's configuration
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// Only say whether the configuration can be used
    #[arg(long)]
    pub(crate) check_config: bool,
    /// Volume managers of the cluster, in place of those in the file [default: $HOLDFAST_VOLMGR]
    #[arg(long, value_name = "HOST[:PORT],...")]
    pub(crate) volmgr: Option<String>,
    /// Print a line of JSON for each role when all are ready
    #[arg(long)]
    pub(crate) json: bool,
}

/// The host's configuration, for the command of a single role.
#[derive(Args, Debug)]
pub(crate) struct ConfigFile {
    /// Take everything from this configuration of the host: see 'holdfast serve --help'
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "listen"])]
    pub(crate) config: Option<PathBuf>,
    /// Only say whether the configuration can be used
    #[arg(long, requires = "config")]
    pub(crate) check_config: bool,
}

const HOST_EXAMPLES: &str = "\
Examples:
  holdfast host drain 10.0.0.3     everything that it has moves to others, while it is used
  systemctl stop holdfast          on that host, when the command has come back
  holdfast host remove 10.0.0.3";

#[derive(Args, Debug)]
#[command(after_help = HOST_EXAMPLES)]
pub(crate) struct HostArgs {
    #[command(subcommand)]
    pub(crate) command: HostCommand,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum HostCommand {
    /// List hosts, with their nodes
    List,
    /// Have others take all that a host has; comes back when nothing depends on it
    Drain {
        /// Its name, as 'holdfast host list' shows it
        host: String,
        /// Take it back: the host keeps what it still has, and gets its part again
        #[arg(long)]
        cancel: bool,
    },
    /// Take a host off the list that was drained and stopped, or that will not come back
    Remove {
        /// Its name, as 'holdfast host list' shows it
        host: String,
    },
}
