//! A server as a pod of a Kubernetes StatefulSet, which founds or joins a secure cluster by itself (decision 33).

mod args;
mod disks;
mod members;
mod probes;
mod record;
mod secrets;
mod site;
mod startup;
mod upkeep;

use std::sync::Arc;

use anyhow::Result;
use holdfast_process::signals::Signals;

pub use self::args::PodArgs;
use self::site::{Phase, Site};
use crate::daemon;

/// Serves until it is told to stop.
pub async fn serve(args: PodArgs) -> Result<()> {
    let site = Arc::new(Site::new(args)?);
    let mut signals = Signals::listen()?;
    let _probes = probes::serve(&site).await?;
    tokio::select! {
        biased;
        () = signals.next() => return Ok(()),
        prepared = Box::pin(startup::prepare(&site)) => prepared?,
    }
    *site.phase.lock() = Phase::Serving;
    let serving = daemon::serve_config(site.config()?, site.origin(), None, None, site.args.json, Some(signals));
    tokio::select! {
        ended = Box::pin(serving) => ended,
        never = Box::pin(upkeep::run(&site)) => match never {},
    }
}
