//! The arguments of `holdfast mount`, checked.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_control::Volmgrs;
use holdfast_process::identity::MountIdentity;
use holdfast_process::units::parse_duration;
use holdfast_volume::CacheConfig;

use super::retry;
use crate::mounting::MountRequest;
use holdfast_client_fuse::options::{MountOptions, OptionError};
use holdfast_client_fuse::source;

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

    pub(super) fn parse_options(&self) -> Result<MountOptions, OptionError> {
        MountOptions::parse(&self.options.join(","), self.sloppy)
    }
}

pub(super) struct Request {
    pub(super) mount: MountRequest,
    pub(super) target: PathBuf,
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
    let options = args.parse_options()?;
    let whole = MountRequest::new(&typed, volume, identity_of(args, &options, volume)?);
    let (cache, retry) = (cache_of(args, &options)?, options.retry.map_or_else(default_retry, Ok)?);
    Ok(Request {
        mount: MountRequest { subdirectory: subdirectory.to_owned(), options, cache, ..whole },
        target: std::path::absolute(located(args, &args.target))
            .with_context(|| format!("invalid path '{}'", args.target.display()))?,
        retry,
    })
}

fn default_retry() -> Result<Duration> {
    let time = std::env::var(retry::VARIABLE).ok().filter(|time| !time.is_empty());
    time.as_deref().map_or(Ok(Duration::ZERO), parse_duration).with_context(|| format!("invalid {}", retry::VARIABLE))
}

fn cache_of(args: &Invocation, options: &MountOptions) -> Result<CacheConfig> {
    let directory = options.cache_directory.as_ref().map(|path| located(args, path));
    let cache = CacheConfig::new(directory.as_deref(), options.cache_size_bytes)?;
    let cache = cache.in_group(options.cache_group.clone(), options.cache_ports.clone())?;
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

fn identity_of(args: &Invocation, options: &MountOptions, volume: &str) -> Result<MountIdentity> {
    let mut identity = MountIdentity::find(options.credential.as_deref(), volume);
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
        for options in ["group=a", "dir=/c,cache_group=", "dir=/c,cache_group=a b", "dir=/c,cache_port=7420"] {
            assert!(request("h/v", &format!("cache_{options}")).is_err(), "{options}");
        }
    }

    #[test]
    fn a_source_names_host_port_and_volume() {
        let parsed = request("10.0.0.1:7400/demo", "ro,memory=64M").unwrap().mount;
        assert_eq!((parsed.volmgr.as_str(), parsed.volume.as_str()), ("10.0.0.1:7400", "demo"));
        assert!(parsed.options.is_read_only());
        assert_eq!(parsed.options.memory_bytes, 64 << 20);
        assert!(request("host/demo", "").is_ok() && request("a:1,b,[::1]:7/demo", "").is_ok());
        for source in ["", "demo", ":7400/demo", "host:x/demo", "host,/demo", "host:7400/", "host:7400"] {
            assert!(request(source, "").is_err(), "{source}");
        }
        assert_eq!(request("h:/v", "retry=2min").unwrap().retry, Duration::from_secs(120));
        assert!(request("h:1/v", "nonsense").is_err());
    }
}
