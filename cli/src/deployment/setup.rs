//! `holdfast setup`: turns a host with the package into a server or a client (decision 11).
//!
//! All checks precede the first change. No progress is recorded: each step can be repeated, and the host's files show what is left.

mod client;
mod layout;
mod preflight;
mod server;
mod service;
mod steps;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use nix::sys::stat::{Mode, umask};

use self::steps::Steps;

const HELP: &str = "\
Run it as root. It erases nothing, and can be repeated after an interruption.

Examples:
  holdfast setup server --new --volmgr 10.0.0.1,10.0.0.2,10.0.0.3 /srv/disk1 /srv/disk2
  holdfast setup server --token-file token --volmgr 10.0.0.1,10.0.0.2,10.0.0.3 /srv/disk1
  holdfast setup client 10.0.0.1,10.0.0.2,10.0.0.3/photos /mnt/photos --credential web.pem";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct SetupArgs {
    #[command(subcommand)]
    command: SetupCommand,
    /// Run the checks and show the steps, but change nothing
    #[arg(long, global = true)]
    dry_run: bool,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum SetupCommand {
    /// Configure and format this host, create or join a secure cluster, and start the service
    #[command(after_help = HELP)]
    Server(server::ServerArgs),
    /// Install the file of --credential, mount a volume, and add it to /etc/fstab
    #[command(after_help = HELP)]
    Client(client::ClientArgs),
}

pub(crate) async fn run(args: SetupArgs) -> Result<()> {
    ensure!(nix::unistd::Uid::effective().is_root(), "'holdfast setup' must run as root");
    // The service's user must be able to enter /etc/holdfast.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let steps = Steps::new(args.dry_run, args.json);
    match args.command {
        SetupCommand::Server(args) => Box::pin(server::run(args, steps)).await,
        SetupCommand::Client(args) => Box::pin(client::run(args, steps)).await,
    }
}
