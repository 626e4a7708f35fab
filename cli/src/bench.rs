//! `holdfast bench`: measures a mount, and divides the time among the layers.

mod attribution;
mod cpu;
mod meter;
mod pattern;
mod plan;
mod report;
mod scratch;
mod workloads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_common::random_bytes;
use nix::sys::statvfs::statvfs;

use self::meter::Meter;
use self::plan::{Plan, Space};
use self::scratch::Scratch;
use crate::admin::print;
use crate::args::BenchArgs;
use crate::output::show_path;
use crate::signals::Signals;

pub(crate) async fn run(args: BenchArgs) -> Result<()> {
    let plan = plan_for(&args).with_context(|| show_path(&args.directory))?;
    let seed = u64::from_le_bytes(random_bytes()?);
    let scratch = args.directory.join(format!("holdfast-bench-{seed:016x}"));
    let (mut signals, is_stopped) = (Signals::listen()?, Arc::new(AtomicBool::new(false)));
    let testing = tokio::task::spawn_blocking({
        let (scratch, is_stopped) = (scratch.clone(), Arc::clone(&is_stopped));
        move || {
            let meter = Meter::new(&scratch, args.time, &is_stopped, args.json);
            Scratch::with(&scratch, |scratch| {
                let outcomes = workloads::run(meter, scratch, plan, seed)?;
                print(args.json, report::json_of(&outcomes, plan.size_bytes), report::text_of(&outcomes))
            })
        }
    });
    let second_signal = async {
        signals.next().await;
        is_stopped.store(true, Ordering::Relaxed);
        eprintln!("\nremoving the test files; press Ctrl-C again to leave them");
        signals.next().await;
    };
    tokio::select! {
        outcome = testing => outcome?,
        () = second_signal => bail!("interrupted; remove {}", show_path(&scratch)),
    }
}

fn plan_for(args: &BenchArgs) -> Result<Plan> {
    ensure!(args.directory.metadata()?.is_dir(), "not a directory");
    holdfast_client_fuse::measured(&args.directory)?;
    let found = statvfs(&args.directory)?;
    let [total_bytes, free_bytes] =
        [found.blocks(), found.blocks_available()].map(|count| count.saturating_mul(found.fragment_size()));
    Ok(Plan::new(Space { total_bytes, free_bytes, free_inodes: found.files_available() }, args.size)?)
}
