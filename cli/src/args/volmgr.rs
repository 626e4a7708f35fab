//! Arguments of the volume manager's commands.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Subcommand;

use super::care::AdminArgs;
use super::host::ConfigFile;
use super::{FormatFile, VOLMGR_DEFAULT, VolumeArgs};
use crate::config::parse_listen;

const FORMAT_HELP: &str = "\
The first volume manager begins a cluster. Others join it, so that the cluster's state is on more than one disk:

  holdfast volmgr format --dir /srv/volmgr --join
  holdfast volmgr serve --dir /srv/volmgr --listen 10.0.0.2:7400 --volmgr 10.0.0.1:7400

When three run, 'holdfast volmgr add' has all of them keep it.";

#[derive(Debug, Subcommand)]
pub(crate) enum VolmgrCommand {
    /// Make a directory the home of a volume manager: of a new cluster, or of one that is there
    #[command(after_help = FORMAT_HELP)]
    Format {
        #[command(flatten)]
        file: FormatFile,
        /// The directory; made if missing
        #[arg(long, value_name = "DIR", required_unless_present = "config")]
        dir: Option<PathBuf>,
        /// Join the cluster that 'serve' is told of, instead of beginning one
        #[arg(long)]
        join: bool,
    },
    /// Serve until told to stop
    Serve {
        #[command(flatten)]
        file: ConfigFile,
        /// The formatted directory
        #[arg(long, value_name = "DIR", required_unless_present = "config")]
        dir: Option<PathBuf>,
        /// Where to listen, reachable by all nodes and clients; port 0 takes a free one
        #[arg(long, value_name = "ADDRESS", default_value = VOLMGR_DEFAULT, value_parser = parse_listen)]
        listen: SocketAddr,
        /// Other volume managers of the cluster, for the first start of one that joins, or when all have moved
        #[arg(long, value_name = "HOST[:PORT],...")]
        volmgr: Option<String>,
        /// Print one line of JSON when ready
        #[arg(long)]
        json: bool,
    },
    /// List the volume managers
    List(AdminArgs),
    #[command(flatten)]
    Change(VolmgrChange),
    /// Create, list, show and delete volumes
    Volume(VolumeArgs),
}

const CHANGE_HELP: &str = "\
A cluster has one volume manager, three, of which one may fail, or five, of which two may. Any of them takes any
request. Mounted volumes go on without all of them; nothing is healed or created then.

Examples:
  holdfast volmgr add                  from one to three, when two others run
  holdfast volmgr replace 1 --by 14    of three, one that is lost or is to go
  holdfast volmgr remove 12 13         from three to one";

#[derive(Debug, Subcommand)]
pub(crate) enum VolmgrChange {
    /// Have further volume managers keep the cluster's state
    #[command(after_help = CHANGE_HELP)]
    Add {
        /// Their numbers, as 'holdfast volmgr list' shows them [default: all that wait for it]
        #[arg(value_name = "NODE")]
        nodes: Vec<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Take volume managers out of the cluster; they stop by themselves
    #[command(after_help = CHANGE_HELP)]
    Remove {
        /// Their numbers, as 'holdfast volmgr list' shows them
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Have one take the place of another
    #[command(after_help = CHANGE_HELP)]
    Replace {
        /// Number of the one that is to go, as 'holdfast volmgr list' shows it
        #[arg(value_name = "NODE")]
        node: u64,
        /// Number of the one that takes its place
        #[arg(long, value_name = "NODE")]
        by: u64,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Reads how many volume managers `up` is to run.
pub(super) fn parse_count(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5)) => Ok(count),
        _ => Err("a cluster has one volume manager, three or five".to_owned()),
    }
}
