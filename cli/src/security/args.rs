//! Arguments of `holdfast security`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_host::config::CONFIG_DEFAULT;
use holdfast_proto::control::Role;

use crate::common::output::parse_duration;
use crate::common::values::variants;
use crate::deployment::host::args::TokenSource;

const SECURITY_HELP: &str = "\
A new cluster is secure. An open one is made secure in these steps, without an unmount.

Examples:
  holdfast security enable                           # on one volume manager's host
  HOLDFAST_JOIN_TOKEN=hf1... holdfast security join  # on every other host
  holdfast credential create web --volume photos     # for each client
  holdfast security require";

/// The nodes of this host.
#[derive(Args, Debug)]
pub(crate) struct LocalNodes {
    /// Configuration file that lists the nodes of this host
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// Directory of a node, or of a 'holdfast up' cluster, instead of a configuration file; may be repeated
    #[arg(long = "dir", value_name = "DIR", conflicts_with = "config")]
    pub(crate) dirs: Vec<PathBuf>,
}

const JOIN_HELP: &str = "\
Gives a certificate to each formatted node of this host that has none. Running nodes take it up within
a second. The host of an active volume manager needs no token.

To enroll a node again, for example after its certificate has expired, delete node.pem in its
directory and run this command. Unless it is an active volume manager, revoke its credential first.

Examples:
  HOLDFAST_JOIN_TOKEN=hf1... holdfast security join
  holdfast security join --dir /srv/datanode --volmgr 10.0.0.1 --token-file token.txt";

const ROTATE_HELP: &str = "\
Both CAs are trusted until --finish. Nodes renew their certificates at once. Renew every other
credential, and replace its file wherever it is used; running mounts take it up.

Examples:
  holdfast security rotate-ca
  holdfast credential renew web --out photos.pem
  holdfast security rotate-ca --finish";

#[derive(Debug, Subcommand)]
#[command(after_help = SECURITY_HELP)]
pub(crate) enum SecurityCommand {
    /// Show the security mode, and what remains to be done
    Status,
    /// Create the CA of a running open cluster, and enroll this host
    Enable(LocalNodes),
    /// Create a join token for further hosts
    Token {
        /// Number of hosts that may use it
        #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        hosts: u32,
        /// Roles that they may run; a volume manager receives the CA key
        #[arg(long, value_name = "ROLE,...", value_delimiter = ',', default_value = "metanode,datanode")]
        #[arg(value_parser = variants(&["volmgr", "metanode", "datanode"], Role::from_str_name))]
        roles: Vec<Role>,
        /// Lifetime of the token, at most 7d
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
        valid_for: Duration,
        /// Lifetime of the nodes' certificates, which they renew after half of it
        #[arg(long, value_name = "DURATION", default_value = "10y", value_parser = parse_duration)]
        certificate_lifetime: Duration,
    },
    /// Revoke all join tokens; hosts that have used one stay enrolled
    RevokeTokens,
    /// Enroll the nodes of this host with a join token
    #[command(after_help = JOIN_HELP)]
    Join {
        #[command(flatten)]
        nodes: LocalNodes,
        #[command(flatten)]
        token: TokenSource,
    },
    /// Refuse all connections without a credential; this cannot be undone
    Require {
        /// Proceed although some clients will lose access, or some nodes are offline
        #[arg(long)]
        force: bool,
    },
    /// Replace the CA
    #[command(after_help = ROTATE_HELP)]
    RotateCa {
        /// Stop trusting the earlier CAs
        #[arg(long)]
        finish: bool,
        /// Finish although some credentials were not renewed
        #[arg(long, requires = "finish")]
        force: bool,
    },
    /// Replace a lost 'admin' credential; run it on a volume manager's host
    ResetAdmin(LocalNodes),
}
