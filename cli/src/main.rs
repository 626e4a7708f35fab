//! The one binary of Holdfast: every role, up, administration and user commands.

#![cfg_attr(
    not(all(feature = "s3", feature = "nbd", feature = "kubernetes", feature = "backup", feature = "replication")),
    allow(unused, reason = "the features that were left out use it")
)]

#[macro_use]
extern crate holdfast_process;

mod args;
mod common;
mod data;
mod deployment;
mod gateways;
mod integrity;
mod local;
mod maintenance;
mod monitoring;
mod roles;
mod security;
mod volumes;

use holdfast_common::name_service;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::CommandFactory as _;
use holdfast_host::config;
use holdfast_host::roles::Refused;
use holdfast_process::{allocator, block_on, identity, logging, signals, stdio};

use crate::args::{Cli, Command};
use crate::common::location::BadArgument;
use crate::monitoring::bundle::DebugCommand;

/// Exit code of a usage error, as clap has it.
const EXIT_USAGE: u8 = 2;
/// Exit code of a role that is to stay down, by which service managers know it: EX_CONFIG of sysexits(3).
const EXIT_REFUSED: u8 = 78;
/// Exit code of mount(8) for a mount that failed.
const EXIT_MOUNT_FAILED: u8 = 32;

fn main() -> ExitCode {
    // Started again as a role through /proc/self/exe, the process would be listed as "exe".
    let _ = nix::sys::prctl::set_name(c"holdfast");
    allocator::keep_buffers();
    name_service::use_builtin_services();
    holdfast_common::build::set_commit(env!("HOLDFAST_BUILT_COMMIT"));
    match Cli::from_process().and_then(run).and_then(|code| stdio::finish().map(|()| code)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("holdfast: {}", message_of(&error));
            if error.is::<Refused>() {
                ExitCode::from(EXIT_REFUSED)
            } else if error.is::<BadArgument>() {
                ExitCode::from(EXIT_USAGE)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// An error with its causes, except those that it has quoted already.
fn message_of(error: &anyhow::Error) -> String {
    let join = |text: String, cause: String| {
        if text.ends_with(&format!(": {cause}")) { text } else { format!("{text}: {cause}") }
    };
    error.chain().map(ToString::to_string).reduce(join).unwrap_or_default()
}

/// As mount(8) has them.
fn exit_code_of_mount(outcome: Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast: {}", message_of(&error));
            ExitCode::from(EXIT_MOUNT_FAILED)
        }
    }
}

/// The arguments of a command that talks to a mount.
fn paths_on_mounts(command: &mut Command) -> &mut [PathBuf] {
    std::slice::from_mut(match command {
        Command::Umount(args) => &mut args.target,
        Command::UpgradeMount(args) => &mut args.target,
        Command::Sync(args) => &mut args.path,
        Command::Stats(args) => &mut args.path,
        Command::Profile(args) => &mut args.path,
        Command::Debug(DebugCommand::Requests(args)) => &mut args.path,
        Command::Bench(args) => &mut args.directory,
        Command::Warmup(args) => return &mut args.paths,
        _ => return &mut [],
    })
}

fn run(Cli { mut command, credential }: Cli) -> Result<ExitCode> {
    identity::init(credential, config::volmgr_dir_of_host);
    config::logging(command.served_config()).start()?;
    holdfast_common::switches::warnings().for_each(|warning| tracing::warn!("{warning}"));
    // Every role holds files and connections by the thousand.
    if let Err(error) = holdfast_storage::descriptors::raise_limit() {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    match common::mounts::localize(paths_on_mounts(&mut command)) {
        Err(error) if matches!(command, Command::Umount(_)) => return Ok(exit_code_of_mount(Err(error))),
        outcome => outcome?,
    }
    let done = match command {
        Command::Status(args) => return block_on(monitoring::status::run(args)),
        Command::Ping(args) => return block_on(monitoring::ping::run(args)),
        Command::Fsck(args) => return block_on(integrity::fsck::run(args)),
        Command::Security(args) => block_on(security::run(args)),
        Command::Credential(args) => block_on(security::credential::run(args)),
        #[cfg(feature = "oidc")]
        Command::Iam(args) => block_on(security::iam::run(args)),
        #[cfg(feature = "oidc")]
        Command::Login(args) => block_on(security::login::run(args)),
        #[cfg(feature = "oidc")]
        Command::Logout(args) => security::login::log_out(&args),
        Command::Key(args) => block_on(security::key::run(args)),
        Command::Audit(args) => block_on(security::audit::run(args)),
        Command::AuditTrail(args) => block_on(security::audit_trail::run(args)),
        Command::Scrub(args) => block_on(integrity::scrub::run(args)),
        Command::BlockGroup(args) => block_on(monitoring::blockgroup::run(args)),
        Command::Info(args) => block_on(monitoring::info::run(args)),
        Command::Cluster(args) => block_on(maintenance::cluster::run(args)),
        Command::Node(args) => block_on(maintenance::nodes::run(args)),
        Command::Host(args) => block_on(maintenance::hosts::run(args)),
        Command::Client(args) => block_on(volumes::clients::run(args)),
        Command::Lock(args) => block_on(volumes::locks::run(args)),
        Command::Sync(args) => volumes::sync::run(&args),
        Command::Warmup(args) => volumes::warmup::run(&args),
        Command::Top(args) => block_on(monitoring::top::run(args)),
        Command::Stats(args) => monitoring::stats::stats(&args),
        Command::Bench(args) => block_on(monitoring::bench::run(args)),
        Command::Profile(args) => monitoring::stats::profile(&args),
        Command::Debug(DebugCommand::Bundle(args)) => monitoring::bundle::run(&args),
        Command::Debug(DebugCommand::Requests(args)) => monitoring::stats::requests(&args),
        Command::Disk(args) => block_on(maintenance::disks::run(args)),
        Command::Task(args) => block_on(maintenance::tasks::run(args)),
        Command::PauseHealing(args) => block_on(integrity::healing::pause(args, true)),
        Command::ResumeHealing(args) => block_on(integrity::healing::pause(args, false)),
        Command::Up(args) => block_on(local::up::run(args)),
        Command::Destroy(args) => local::destroy::run(&args),
        Command::Mount(args) => return Ok(exit_code_of_mount(volumes::mount::run(args))),
        Command::Umount(args) => return Ok(exit_code_of_mount(volumes::mount::unmount(&args))),
        Command::UpgradeMount(args) => block_on(volumes::mount::upgrade(args)),
        Command::Plan(args) => deployment::plan::run(&args),
        Command::Install(args) => deployment::install::run(&args, Cli::command()),
        Command::Setup(args) => block_on(deployment::setup::run(args)),
        Command::Class(args) => block_on(data::class::run(args)),
        Command::Store(args) => block_on(data::store::run(args)),
        Command::Volume(args) => block_on(volumes::volume::run(args)),
        Command::Snapshot(args) => block_on(data::snapshot::run(args)),
        Command::Clone(args) => block_on(data::clone::run(args)),
        #[cfg(feature = "backup")]
        Command::Backup(args) => block_on(data::backup::run(args)),
        #[cfg(feature = "replication")]
        Command::Replication(args) => block_on(data::replication::run(args)),
        Command::Dedupe(args) => block_on(data::dedupe::run(args)),
        Command::Du(args) => return block_on(data::du::run(args)),
        Command::Find(args) => return block_on(data::find::run(args)),
        Command::Rm(args) => return block_on(data::rm::run(args)),
        Command::Trash(args) => block_on(data::trash::run(args)),
        Command::Quota(args) => block_on(data::quota::run(args)),
        Command::Storage(args) => block_on(data::storage::run(args)),
        Command::Watch(args) => block_on(data::watch::run(args)),
        #[cfg(feature = "console")]
        Command::Console(args) => block_on(monitoring::console::run(args)),
        #[cfg(feature = "s3")]
        Command::S3(args) => block_on(gateways::s3::run(args)),
        Command::Blob(args) => block_on(gateways::blob::run(args)),
        #[cfg(feature = "nbd")]
        Command::Image(args) => block_on(gateways::image::run(args)),
        #[cfg(feature = "nbd")]
        Command::Nbd(command) => block_on(gateways::nbd::run(command)),
        #[cfg(feature = "kubernetes")]
        Command::Csi(args) => block_on(gateways::csi::run(args)),
        Command::Format(args) => block_on(deployment::host::format(args, None)),
        Command::Serve(args) => block_on(deployment::host::serve(args, None)),
        #[cfg(feature = "kubernetes")]
        Command::Pod(command) => block_on(deployment::pod::run(command)),
        Command::Volmgr(command) => block_on(roles::volmgr::run(command)),
        Command::Metanode(command) => block_on(roles::metanode::run(command)),
        Command::Datanode(command) => block_on(roles::datanode::run(command)),
    };
    done.map(|()| ExitCode::SUCCESS)
}
