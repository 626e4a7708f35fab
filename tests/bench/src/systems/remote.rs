//! A Holdfast cluster whose mounts reach it through a delayed link, in the same namespaces as a peer.

use std::path::Path;
use std::time::Duration;

use super::holdfast::Holdfast;
use super::peer::in_namespaces;
use crate::command::utf8;
use crate::figures::Report;
use crate::host::WorkDirectory;
use crate::network::{self, ADDRESS};
use crate::workloads::{self, Options, System};

/// Starts it below `parent`, runs the workloads, and removes it.
pub(crate) fn run(
    binary: &Path,
    parent: &Path,
    up_arguments: &[String],
    delay: Duration,
    options: &Options,
) -> anyhow::Result<Report> {
    let work = WorkDirectory::new(parent, "remote")?;
    let mut arguments =
        Vec::from(["inside-remote", "--holdfast", utf8(binary)?, "--dir", utf8(work.path())?].map(str::to_owned));
    arguments.push(network::delay_argument(delay));
    arguments.extend(up_arguments.iter().map(|argument| format!("--up={argument}")));
    in_namespaces("holdfast", &[arguments, options.arguments()].concat())
}

/// Runs as process 1 of the namespaces, and prints the report as JSON.
pub(crate) fn run_inside(
    binary: &Path,
    work: &Path,
    up_arguments: &[String],
    delay: Duration,
    options: &Options,
) -> anyhow::Result<()> {
    network::configure_servers()?;
    let listen = [format!("--listen={ADDRESS}:0"), "--remote-clients".to_owned()];
    let mut holdfast = Holdfast::start(binary, work, &[&listen, up_arguments].concat())?;
    let round_trip_ms = Some(network::move_to_client(delay)?);
    // The first mount belongs to `up`, which is on the servers' side of the link.
    holdfast.forget()?;
    let mount = holdfast.mount().to_owned();
    let report = Report { round_trip_ms, ..workloads::run(&mount, options, &mut holdfast)? };
    println!("{}", serde_json::to_string(&report)?);
    holdfast.stop()
}
