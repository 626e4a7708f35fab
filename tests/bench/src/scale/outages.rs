//! Writes through a mount while a part of a zone, or a whole storage class, does not respond.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

use super::report::{Context, Method, Row};
use crate::command::utf8;
use crate::host::wait_for;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;
use crate::workloads::System;

const TIMEOUT: Duration = Duration::from_secs(120);
const TARGET: &str = "writes continue";

pub(super) fn measure(context: &Context) -> Result<Vec<Row>> {
    let data: Vec<u8> = Vec::from_iter(0..251).repeat(context.size(40_000, 400_000));
    Ok(vec![partial_zone(context, &data)?, unreachable_class(context, &data)?])
}

fn partial_zone(context: &Context, data: &[u8]) -> Result<Row> {
    let (code, width, down) = context.size(("2+4", 3, 2), ("6+12", 9, 7));
    let mut holdfast = start(context, 2 * width)?;
    for index in 0..2 * width {
        let zone = if index < width { "east" } else { "west" };
        holdfast.ask(&["node", "label", &datanode(&holdfast, index)?["id"].to_string(), "--zone", zone])?;
    }
    holdfast.ask(&["volume", "create", "zoned", "--code", code, "--zones", "2"])?;
    holdfast.switch_to("zoned", &[])?;
    signal(&holdfast, 0..down, Signal::SIGSTOP)?;
    let result = write_twice(holdfast.mount(), data)?;
    signal(&holdfast, 0..down, Signal::SIGCONT)?;
    verify(holdfast, &["first", "second"], data)?;
    let subject = format!("{code} with {down} of one zone's {width} disks hung");
    Ok(Row::new(subject, TARGET, result, Method::Measured, true))
}

fn unreachable_class(context: &Context, data: &[u8]) -> Result<Row> {
    let mut holdfast = start(context, 6)?;
    for index in 0..6 {
        let disk = datanode(&holdfast, index)?["disks"][0]["id"].to_string();
        holdfast.ask(&["disk", "label", if index < 3 { "hdd" } else { "ssd" }, &disk])?;
    }
    holdfast.ask(&["volume", "create", "tiers", "--code", "2+1", "--label", "ssd"])?;
    holdfast.ask(&["class", "set", "tiers", "cold", "--label", "hdd"])?;
    holdfast.switch_to("tiers", &[])?;
    let cold = holdfast.mount().join("cold");
    fs::create_dir(&cold)?;
    holdfast.ask(&["storage", "set", utf8(&cold)?, "--class", "cold"])?;
    write(&cold.join("before"), data)?;
    signal(&holdfast, 0..3, Signal::SIGSTOP)?;
    let (result, has_waited) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&cold.join("during"), data));
        let has_begun = || Ok(fs::metadata(cold.join("during")).is_ok_and(|file| file.len() > 0));
        let result = wait_for("the first write", TIMEOUT, has_begun).and_then(|()| write_twice(holdfast.mount(), data));
        let has_waited = !writer.is_finished();
        signal(&holdfast, 0..3, Signal::SIGCONT)?;
        writer.join().ok().context("the writer panicked")??;
        anyhow::Ok((result?, has_waited))
    })?;
    verify(holdfast, &["first", "second", "cold/during"], data)?;
    Ok(Row::new("Writes beside a writer to a class whose disks are hung", TARGET, result, Method::Measured, has_waited))
}

fn start(context: &Context, datanodes_count: u64) -> Result<Holdfast> {
    let arguments = [SEPARATE, "--metanodes", "1", "--datanodes", &datanodes_count.to_string()].map(str::to_owned);
    Holdfast::start(&context.binary, &context.dir, &arguments)
}

/// A datanode's entry in `node list`.
fn datanode(holdfast: &Holdfast, index: u64) -> Result<serde_json::Value> {
    let (nodes, address) = (holdfast.ask(&["node", "list"])?, holdfast.address("datanode", index));
    let node = nodes.as_array().into_iter().flatten().find(|node| node["address"].as_str() == address);
    node.cloned().with_context(|| format!("datanode {index} is not listed"))
}

fn signal(holdfast: &Holdfast, mut datanodes: Range<u64>, signal: Signal) -> Result<()> {
    datanodes.try_for_each(|index| holdfast.signal("datanode", index, signal))
}

fn write(path: &Path, data: &[u8]) -> Result<Duration> {
    let (begun, mut file) = (Instant::now(), File::create(path)?);
    file.write_all(data).and_then(|()| file.sync_all()).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(begun.elapsed())
}

/// The first file includes the detection of the outage.
fn write_twice(mount: &Path, data: &[u8]) -> Result<String> {
    let (first, second) = (write(&mount.join("first"), data)?, write(&mount.join("second"), data)?);
    Ok(format!("{} MB take {first:.1?} at first, then {second:.1?}", data.len() / 1_000_000))
}

fn verify(mut holdfast: Holdfast, names: &[&str], data: &[u8]) -> Result<()> {
    holdfast.forget()?;
    for name in names {
        ensure!(fs::read(holdfast.mount().join(name))? == data, "{name} differs from what was written");
    }
    holdfast.stop()
}
