//! `holdfast s3 probe`: a health check for images without an HTTP client.

use std::time::Duration;

use anyhow::{Result, anyhow};
use backon::Retryable;
use holdfast_common::Backoff;
use holdfast_process::units::parse_duration;
use holdfast_s3::Probe;
use serde_json::json;

use crate::common::admin::print;

const HELP: &str = "\
Needs no key or credential. For HTTPS with a private CA, set $SSL_CERT_FILE.

Examples:
  holdfast s3 probe
  holdfast s3 probe https://s3.example.com --wait 1m";

#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct ProbeArgs {
    /// Endpoint of the gateway
    #[arg(default_value = "http://127.0.0.1:9000")]
    url: Probe,
    /// Check only that the gateway responds, not that it reaches its cluster
    #[arg(long)]
    live: bool,
    /// Keep trying for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
}

pub(super) async fn run(ProbeArgs { url, live, wait }: ProbeArgs, json: bool) -> Result<()> {
    let (address, state) = (url.address(), if live { "live" } else { "ready" });
    let checking = (|| url.check(live)).retry(Backoff::PROMPT.within(wait.unwrap_or_default()));
    let failure = checking.await.err().map(|error| error.to_string());
    if json || failure.is_none() {
        let value = json!({ "address": address, "check": state, "ok": failure.is_none(), "error": failure });
        print(json, value, format!("the S3 gateway at {address} is {state}"))?;
    }
    failure.map_or(Ok(()), |reason| Err(anyhow!("the S3 gateway at {address} is not {state}: {reason}")))
}
