//! Arguments of `holdfast console` and `up --console`.

use std::net::SocketAddr;

use clap::{Args, Subcommand};

use super::cluster::AdminArgs;
use crate::config::{ConsoleConfig, parse_listen};

const HELP: &str = "\
Without a command, runs the console in the foreground, and prints a link that logs in once.

Examples:
  holdfast console
  holdfast console user add ops --admin
  holdfast console --listen 0.0.0.0:7480 --domain console.example.com --tls-cert cert.pem --tls-key key.pem";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct ConsoleArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ConsoleCommand>,
    #[command(flatten)]
    pub(crate) config: ConsoleConfig,
    /// Print no login link; use this if others can read the output
    #[arg(long)]
    pub(crate) no_link: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleCommand {
    /// Add, list or remove the users who can log in
    #[command(subcommand)]
    User(ConsoleUserCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleUserCommand {
    /// Add a user, and print the token for logging in
    Add {
        /// User name
        name: String,
        /// Allow changes and the audit log; otherwise the user is a viewer
        #[arg(long)]
        admin: bool,
    },
    /// List the users and their roles
    List,
    /// Remove a user, and end the user's sessions
    Remove {
        /// User name
        name: String,
    },
}

#[derive(Args, Clone, Debug)]
pub(crate) struct UpConsoleArg {
    /// Run the web console on a loopback address, and print a login link [default: 127.0.0.1:7480]
    #[arg(id = "console", long = "console", value_name = "ADDRESS", value_parser = parse_loopback)]
    #[arg(num_args = 0..=1, default_missing_value = ConsoleConfig::LISTEN_DEFAULT)]
    pub(crate) listen: Option<SocketAddr>,
}

fn parse_loopback(text: &str) -> Result<SocketAddr, String> {
    let address = Some(parse_listen(text)?).filter(|address| address.ip().is_loopback());
    address.ok_or_else(|| "not a loopback address; for other hosts, run 'holdfast console' with TLS".to_owned())
}
