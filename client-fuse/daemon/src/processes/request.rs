//! The arguments of `holdfast mount`, checked.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_control::Volmgrs;
use holdfast_process::identity::MountIdentity;
use holdfast_process::units::{parse_bandwidth, parse_duration, parse_operations, parse_size};
use holdfast_volume::CacheConfig;

use super::retry;
use crate::mounting::MountRequest;
use holdfast_client_fuse::MountOptions;
use holdfast_client_fuse::source;

const CLIENT_KEY_BYTES_MAX: usize = 200;
/// Least budget that holds a few chunks being written.
const MEMORY_BYTES_MIN: u64 = 32 << 20;

/// The part of a mount's command line that a keeper passes to its workers.
#[derive(Debug)]
pub struct Invocation {
    /// `HOST[:PORT][,HOST...]/VOLUME[/SUBDIR]`.
    pub source: String,
    /// The mount point, as typed.
    pub target: PathBuf,
    /// One mount option each.
    pub options: Vec<String>,
    /// Unknown options are ignored.
    pub sloppy: bool,
    /// In a worker, the directory in which its keeper was started.
    pub worker: Option<PathBuf>,
}

impl Invocation {
    /// Checks the source and the options, and returns the absolute mount point.
    pub fn check(&self) -> Result<PathBuf> {
        Ok(request_of(self)?.target)
    }
}

pub(super) struct Request {
    pub(super) mount: MountRequest,
    pub(super) target: PathBuf,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) open_metrics: bool,
    /// Longest wait for a cluster that does not serve the volume yet.
    pub(super) retry: Duration,
}

pub(super) fn request_of(args: &Invocation) -> Result<Request> {
    let problem = || {
        format!(
            "invalid source '{}': expected HOST[:PORT][,HOST...]/VOLUME (example: 127.0.0.1:7400/demo)",
            args.source
        )
    };
    let (volmgr, volume, subdirectory) = source::parts_of(&args.source).with_context(problem)?;
    if volmgr.parse::<Volmgrs>().is_err() || volume.is_empty() {
        bail!(problem());
    }
    let (prefix, rest) = source::split_prefix(&args.source);
    let typed = prefix.to_owned() + rest.split('/').next().unwrap_or(volmgr);
    let mut mount = MountRequest::new(&typed, volume, identity_of(args, volume)?);
    let (mut options, mut metrics, mut open_metrics) = (Vec::new(), None, false);
    let mut retry = std::env::var(retry::VARIABLE).ok().filter(|time| !time.is_empty());
    for option in &args.options {
        let invalid = || format!("invalid mount option '{option}'");
        match option.split_once('=') {
            Some(("memory", size)) => {
                let size = parse_size(size)?;
                if size < MEMORY_BYTES_MIN {
                    bail!("{option} is too small: the minimum is 32M");
                }
                mount.memory_bytes = usize::try_from(size).context("invalid mount option 'memory'")?;
            }
            Some(("metrics", address)) => {
                let address = address
                    .parse()
                    .with_context(|| format!("invalid metrics address '{address}' (example: 127.0.0.1:7410)"))?;
                metrics = Some(address);
            }
            Some(("cache_dir" | "cache_size" | "credential" | "holder", _)) => {}
            Some(("client_key", key)) if (1..=CLIENT_KEY_BYTES_MAX).contains(&key.len()) => {
                mount.client_key = Some(key.to_owned())
            }
            Some(("client_key", _)) => bail!("mount option 'client_key' requires 1 to {CLIENT_KEY_BYTES_MAX} bytes"),
            Some(("tenure", token)) => mount.tenure = Some(token.parse().with_context(invalid)?),
            None if option == "open_metrics" => open_metrics = true,
            Some(("zone", "")) => bail!("mount option 'zone' requires the name of a zone, or 'none'"),
            Some(("zone", name)) => mount.zone = Some(name.to_owned()),
            Some(("read_limit", rate)) => {
                mount.rate_limits.read_bytes_per_s = parse_bandwidth(rate).with_context(invalid)?
            }
            Some(("write_limit", rate)) => {
                mount.rate_limits.write_bytes_per_s = parse_bandwidth(rate).with_context(invalid)?
            }
            Some(("ops_limit", rate)) => {
                mount.rate_limits.operations_per_s = parse_operations(rate).with_context(invalid)?
            }
            Some(("prefetch", size)) => mount.streams.prefetch_bytes = Some(parse_size(size).with_context(invalid)?),
            Some(("flush_jobs", count)) => mount.streams.flush_jobs = Some(count_of(count).with_context(invalid)?),
            Some(("connections", count)) => mount.streams.connections = Some(count_of(count).with_context(invalid)?),
            Some(("timeout", time)) => mount.timeout = Some(timeout_of(time).with_context(invalid)?),
            None if option == "hard" || option == "soft" => mount.timeout = (option == "hard").then_some(Duration::MAX),
            None if option == "strictlocks" || option == "nostrictlocks" => {
                mount.has_strict_locks = option == "strictlocks"
            }
            Some(("retry", time)) => retry = Some(time.to_owned()),
            None if option == "inline" || option == "noinline" => mount.inlines = Some(option == "inline"),
            _ if args.sloppy && MountOptions::parse(option).is_err() => {}
            _ => options.push(option.as_str()),
        }
    }
    Ok(Request {
        mount: MountRequest {
            subdirectory: subdirectory.to_owned(),
            options: MountOptions::parse(&options.join(","))?,
            cache: cache_of(args)?,
            ..mount
        },
        target: std::path::absolute(located(args, &args.target))
            .with_context(|| format!("invalid path '{}'", args.target.display()))?,
        metrics,
        open_metrics,
        retry: retry.as_deref().map_or(Ok(Duration::ZERO), parse_duration).context("invalid mount option 'retry'")?,
    })
}

fn timeout_of(text: &str) -> Result<Duration> {
    Some(parse_duration(text)?).filter(|it| it.as_secs() >= 1).context("the minimum is 1s; use 'hard' for no timeout")
}

fn count_of(text: &str) -> Result<usize> {
    text.parse().ok().filter(|count| (1..=64).contains(count)).context("expected a number from 1 to 64")
}

fn cache_of(args: &Invocation) -> Result<CacheConfig> {
    let value = |prefix| args.options.iter().rev().find_map(|option| option.strip_prefix(prefix));
    let size_bytes = value("cache_size=").map(parse_size).transpose().context("invalid mount option 'cache_size'")?;
    let cache = CacheConfig::new(value("cache_dir=").map(|path| located(args, path)).as_deref(), size_bytes)?;
    if let Some(directory) = &cache.directory
        && directory.starts_with(std::path::absolute(located(args, &args.target))?)
    {
        bail!("'cache_dir' must be outside the mount point");
    }
    Ok(cache)
}

/// A worker runs in the root directory, and its paths are relative to where its keeper was started.
fn located(args: &Invocation, path: impl AsRef<Path>) -> PathBuf {
    args.worker.clone().unwrap_or_default().join(path)
}

fn identity_of(args: &Invocation, volume: &str) -> Result<MountIdentity> {
    let credential = args.options.iter().rev().find_map(|option| option.strip_prefix("credential="));
    let mut identity = MountIdentity::find(credential, volume);
    if let MountIdentity::File(path) | MountIdentity::Expected(path) = &mut identity {
        *path = located(args, &*path);
    }
    // The worker reads the file again, and would wait for its own mount.
    if let MountIdentity::File(path) = &identity
        && std::path::absolute(path)?.starts_with(std::path::absolute(located(args, &args.target))?)
        && !path.iter().any(|name| name == "..")
    {
        bail!("the credential file must be outside the mount point");
    }
    Ok(identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(source: &str, options: &str) -> Result<Request> {
        request_of(&Invocation {
            source: source.to_owned(),
            target: "/mnt".into(),
            options: options.split(',').map(str::to_owned).collect(),
            sloppy: false,
            worker: None,
        })
    }

    #[test]
    fn a_cache_needs_a_directory_outside_the_mount_and_a_usable_size() {
        assert_eq!(
            request("h/v", "cache_size=64M,cache_dir=/mnt2").unwrap().mount.cache.directory,
            Some("/mnt2".into())
        );
        for options in ["size=1G", "dir=", "dir=~/c", "dir=/mnt/c", "dir=/c,cache_size=63M", "dir=/c,cache_size=x"] {
            assert!(request("h/v", &format!("cache_{options}")).is_err(), "{options}");
        }
    }

    #[test]
    fn the_last_option_for_the_timeout_wins() {
        let timeout = |options| request("h/v", options).ok().map(|it| it.mount.timeout);
        assert_eq!(["rw", "timeout=5s,hard"].map(timeout), [Some(Some(Duration::MAX)); 2]);
        assert_eq!(timeout("hard,timeout=2min"), Some(Some(Duration::from_secs(120))));
        assert_eq!(["hard,soft", "timeout=0s", "timeout=5", "hard=1"].map(timeout), [Some(None), None, None, None]);
    }

    #[test]
    fn a_source_names_host_port_and_volume() {
        let parsed = request("10.0.0.1:7400/demo", "ro,memory=64M").unwrap().mount;
        assert_eq!((parsed.volmgr.as_str(), parsed.volume.as_str()), ("10.0.0.1:7400", "demo"));
        assert!(parsed.options.is_read_only());
        assert_eq!(parsed.memory_bytes, 64 << 20);
        let inlines = ["inline", "noinline"].map(|option| request("h:1/v", option).unwrap().mount.inlines);
        assert_eq!((parsed.inlines, inlines), (None, [Some(true), Some(false)]));
        assert!(request("host/demo", "").is_ok() && request("a:1,b,[::1]:7/demo", "").is_ok());
        for source in ["", "demo", ":7400/demo", "host:x/demo", "host,/demo", "host:7400/", "host:7400"] {
            assert!(request(source, "").is_err(), "{source}");
        }
        assert_eq!(request("h:/v", "retry=2min").unwrap().retry, Duration::from_secs(120));
        assert!(request("h:1/v", "memory=1M").is_err() && request("h/v", "retry=2").is_err());
        assert!(request("h/v", "client_key=a=b").is_ok() && request("h/v", "client_key=").is_err());
        assert!(request("h:1/v", "nonsense").is_err());
    }
}
