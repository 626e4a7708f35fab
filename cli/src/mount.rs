//! `holdfast mount`: mounts a volume, in a process of its own that goes to the background when the mount is ready.
//!
//! The fork comes before any thread exists. The parent waits for one word from the child and takes its exit code from
//! it, so that mount(8) and scripts know whether it worked.

pub(crate) mod retry;
mod system_log;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_client_fuse::{MountOptions, MountPoint, SessionEnd};
use holdfast_control::Volmgrs;
use nix::fcntl::OFlag;
use nix::unistd::{ForkResult, chdir, dup2_stderr, dup2_stdin, dup2_stdout, fork, pipe2, setsid};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::system_log::SystemLog;
use crate::args::MountArgs;
use crate::config::CacheConfig;
use crate::identity::MountIdentity;
use crate::mounting::{FORMER_EXIT_MAX, MEMORY_BYTES_DEFAULT, MountRequest, Mounted};
use crate::output::{parse_duration, parse_size};
use crate::signals::Signals;
use crate::wakefulness;
use crate::{metrics, mountinfo};

/// Word of the child when the mount is ready; anything else is the reason why it is not.
const READY: &str = "ready";
/// Option that changes a mount which stands.
const REMOUNT: &str = "remount";
/// Least budget that holds a few chunks being written.
const MEMORY_BYTES_MIN: u64 = 32 << 20;

struct Request {
    /// As typed.
    volmgr: String,
    volume: String,
    subdirectory: String,
    target: PathBuf,
    options: MountOptions,
    memory_bytes: usize,
    cache: CacheConfig,
    inlines: bool,
    zone: Option<String>,
    metrics: Option<SocketAddr>,
    open_metrics: bool,
    identity: MountIdentity,
    /// Longest wait for a cluster that does not serve the volume yet.
    retry: Duration,
}

/// Runs the command; must be called before any other thread exists.
pub(crate) fn run(args: &MountArgs) -> Result<()> {
    if args.options.iter().any(|option| option == REMOUNT) {
        return remount(args);
    }
    let request = request_of(args)?;
    if args.fake {
        return Ok(());
    }
    let target = request.target.clone();
    let ready = |pid: u32| {
        if args.json {
            println!("{}", json!({ "ready": true, "source": args.source, "mount": target, "pid": pid }));
        } else if args.verbose {
            println!("{} is mounted at {} (pid {pid})", args.source, target.display());
        }
    };
    if args.foreground {
        return crate::block_on(serve(request, || ready(std::process::id())));
    }
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC).context("cannot create a pipe")?;
    // SAFETY: no other thread exists yet, so that the child inherits no lock held by a thread that it does not have.
    match unsafe { fork() }.context("cannot fork")? {
        ForkResult::Parent { child } => {
            drop(writer);
            let mut word = String::new();
            File::from(reader).read_to_string(&mut word).context("cannot read from the mount process")?;
            match word.as_str() {
                READY => ready(child.as_raw().unsigned_abs()),
                "" => bail!("the mount process exited unexpectedly"),
                reason => bail!("{reason}"),
            }
            Ok(())
        }
        ForkResult::Child => {
            drop(reader);
            std::process::exit(in_background(request, File::from(writer)))
        }
    }
}

/// Changes the options of a mount that stands, as far as the kernel keeps them.
fn remount(args: &MountArgs) -> Result<()> {
    // mount(8) repeats all that the kernel shows of the mount, which is more than can be given.
    let known = args.options.iter().filter(|option| *option != REMOUNT && MountOptions::parse(option).is_ok());
    let options = MountOptions::parse(&known.map(String::as_str).collect::<Vec<_>>().join(","))?;
    if mountinfo::at(&args.target)?.is_none() {
        bail!("no volume is mounted at {}", args.target.display());
    }
    if args.fake {
        return Ok(());
    }
    // Not an error: mount(8) also repeats the options in fstab, which the mount may already have.
    if options.async_directories().is_some() {
        eprintln!("holdfast: a remount does not change sync, dirsync or asyncdirs; to change them, unmount first");
    }
    options.remount(&args.target).with_context(|| format!("cannot remount {}", args.target.display()))
}

/// The life of the background process; answers its exit code.
fn in_background(request: Request, writer: File) -> i32 {
    let (mut writer, mut log, target) = (Some(writer), None, request.target.clone());
    let on_ready = || {
        if let Some(mut writer) = writer.take() {
            log = leave_terminal(&target);
            // A parent that was killed cannot be told; the mount stands anyway.
            let _ = writer.write_all(READY.as_bytes());
        }
    };
    let outcome =
        setsid().context("cannot detach from the terminal").and_then(|_| crate::block_on(serve(request, on_ready)));
    match (&outcome, writer) {
        (Err(error), Some(mut writer)) => drop(writer.write_all(format!("{error:#}").as_bytes())),
        (Err(error), None) => tracing::error!("{error:#}"),
        (Ok(()), _) => {}
    }
    drop(log);
    i32::from(outcome.is_err())
}

/// Holds neither the terminal nor a directory that somebody wants to unmount. Standard error goes to the system log.
fn leave_terminal(target: &Path) -> Option<SystemLog> {
    let _ = chdir("/");
    let log = SystemLog::start(target)
        .inspect_err(|error| tracing::warn!(%error, "cannot open the system log; logging is disabled"))
        .ok();
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _ = dup2_stdin(&null).and_then(|()| dup2_stdout(&null));
        if log.is_none() {
            let _ = dup2_stderr(&null);
        }
    }
    log
}

fn request_of(args: &MountArgs) -> Result<Request> {
    let problem = || {
        format!(
            "invalid source '{}': expected HOST[:PORT][,HOST...]/VOLUME (example: 127.0.0.1:7400/demo)",
            args.source
        )
    };
    let (volmgr, volume, subdirectory) = mountinfo::parts_of(&args.source).with_context(problem)?;
    if volmgr.parse::<Volmgrs>().is_err() || volume.is_empty() {
        bail!(problem());
    }
    let mut memory_bytes = MEMORY_BYTES_DEFAULT;
    let (mut options, mut metrics, mut inlines, mut zone) = (Vec::new(), None, true, None);
    let (mut credential, mut open_metrics) = (None, false);
    let mut retry = std::env::var(retry::VARIABLE).ok().filter(|time| !time.is_empty());
    for option in &args.options {
        match option.split_once('=') {
            Some(("memory", size)) => {
                let size = parse_size(size)?;
                if size < MEMORY_BYTES_MIN {
                    bail!("{option} is too small: the minimum is 32M");
                }
                memory_bytes = usize::try_from(size).context("invalid mount option 'memory'")?;
            }
            Some(("metrics", address)) => {
                let address = address
                    .parse()
                    .with_context(|| format!("invalid metrics address '{address}' (example: 127.0.0.1:7410)"))?;
                metrics = Some(address);
            }
            Some(("cache_dir" | "cache_size", _)) => {}
            Some(("credential", file)) => credential = Some(file),
            None if option == "open_metrics" => open_metrics = true,
            Some(("zone", "")) => bail!("mount option 'zone' requires the name of a zone, or 'none'"),
            Some(("zone", name)) => zone = Some(name.to_owned()),
            Some(("retry", time)) => retry = Some(time.to_owned()),
            None if option == "inline" || option == "noinline" => inlines = option == "inline",
            _ if args.sloppy && MountOptions::parse(option).is_err() => {}
            _ => options.push(option.as_str()),
        }
    }
    Ok(Request {
        volmgr: args.source.split('/').next().unwrap_or(volmgr).to_owned(),
        volume: volume.to_owned(),
        subdirectory: subdirectory.to_owned(),
        target: std::path::absolute(&args.target)
            .with_context(|| format!("invalid path '{}'", args.target.display()))?,
        options: MountOptions::parse(&options.join(","))?,
        memory_bytes,
        cache: cache_of(args)?,
        inlines,
        zone,
        metrics,
        open_metrics,
        identity: MountIdentity::find(credential, volume),
        retry: retry.as_deref().map_or(Ok(Duration::ZERO), parse_duration).context("invalid mount option 'retry'")?,
    })
}

fn cache_of(args: &MountArgs) -> Result<CacheConfig> {
    let value = |prefix| args.options.iter().rev().find_map(|option| option.strip_prefix(prefix));
    let size_bytes = value("cache_size=").map(parse_size).transpose().context("invalid mount option 'cache_size'")?;
    let cache = CacheConfig::new(value("cache_dir=").map(Path::new), size_bytes)?;
    if let Some(directory) = &cache.directory
        && directory.starts_with(std::path::absolute(&args.target)?)
    {
        bail!("'cache_dir' must be outside the mount point");
    }
    Ok(cache)
}

/// Mounts, and serves until it is unmounted from outside or told to stop.
async fn serve(request: Request, on_ready: impl FnOnce()) -> Result<()> {
    wakefulness::start(false)?;
    let mut signals = Signals::listen()?;
    let target = request.target.clone();
    let mut endpoint = JoinSet::new();
    let mounted = tokio::select! {
        mounted = start(request, &mut endpoint) => mounted?,
        () = signals.next() => bail!("interrupted"),
    };
    on_ready();
    tokio::select! {
        end = mounted.wait() => match end {
            SessionEnd::Unmounted => {
                // The next mount may want the port as soon as `umount` returns.
                endpoint.shutdown().await;
                mounted.finish_unless(signals.next()).await
            }
            SessionEnd::Aborted => bail!("the mount at {} was aborted", target.display()),
            SessionEnd::Failed(reason) => bail!("the mount at {} failed: {reason}", target.display()),
        },
        () = signals.next() => {
            let say = |sentence: String| eprintln!("holdfast: {sentence}");
            tokio::select! {
                stopped = mounted.stop(say) => stopped,
                () = signals.next() => {
                    mounted.abort();
                    bail!("aborted by a second signal; unflushed writes are lost")
                }
            }
        }
    }
}

/// Mounts. The metrics endpoint, if there is one, becomes a task of `endpoint`.
async fn start(request: Request, endpoint: &mut JoinSet<()>) -> Result<Mounted> {
    let prepare = async || {
        let target = request.target.clone();
        anyhow::Ok(tokio::task::spawn_blocking(move || MountPoint::prepare(&target, false)).await??)
    };
    let mut point = prepare().await?;
    if !request.retry.is_zero() {
        let volmgrs =
            mountinfo::volmgrs_of(&request.volmgr).parse::<Volmgrs>()?.with_keyring(&request.identity.keyring()?);
        retry::wait_for_volume(&volmgrs, &request.volume, request.retry).await?;
        // Something may have been mounted there meanwhile.
        point = prepare().await?;
    }
    if let Some(listen) = request.metrics {
        let own = metrics::Endpoint {
            volmgrs: Vec::new(),
            keyring: request.identity.keyring()?,
            is_open: request.open_metrics,
        };
        endpoint.spawn(metrics::accept(bind_metrics(listen).await?, own));
    }
    let mounting = Mounted::start(MountRequest {
        volmgr: &request.volmgr,
        volume: &request.volume,
        subdirectory: &request.subdirectory,
        point: &point,
        options: request.options,
        memory_bytes: request.memory_bytes,
        cache: request.cache,
        inlines: request.inlines,
        zone: request.zone.clone(),
        identity: request.identity,
    });
    mounting.await
}

/// Without the helper, umount(8) returns before the former mount has closed the port.
async fn bind_metrics(listen: SocketAddr) -> Result<TcpListener> {
    let deadline = Instant::now() + FORMER_EXIT_MAX;
    loop {
        match TcpListener::bind(listen).await {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && Instant::now() < deadline => {}
            bound => return bound.with_context(|| format!("cannot serve metrics on {listen}")),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(source: &str, options: &str) -> Result<Request> {
        request_of(&MountArgs {
            source: source.to_owned(),
            target: "/mnt".into(),
            options: options.split(',').map(str::to_owned).collect(),
            foreground: true,
            json: false,
            fs_type: None,
            sloppy: false,
            no_mtab: false,
            fake: false,
            verbose: false,
        })
    }

    #[test]
    fn a_cache_needs_a_directory_outside_the_mount_and_a_usable_size() {
        assert_eq!(request("h/v", "cache_size=64M,cache_dir=/mnt2").unwrap().cache.directory, Some("/mnt2".into()));
        for options in ["size=1G", "dir=", "dir=~/c", "dir=/mnt/c", "dir=/c,cache_size=63M", "dir=/c,cache_size=x"] {
            assert!(request("h/v", &format!("cache_{options}")).is_err(), "{options}");
        }
    }

    #[test]
    fn a_source_names_host_port_and_volume() {
        let parsed = request("10.0.0.1:7400/demo", "ro,memory=64M").unwrap();
        assert_eq!((parsed.volmgr.as_str(), parsed.volume.as_str()), ("10.0.0.1:7400", "demo"));
        assert!(parsed.options.is_read_only());
        assert_eq!(parsed.memory_bytes, 64 << 20);
        assert!(parsed.inlines && !request("h:1/v", "noinline").unwrap().inlines);
        assert!(request("host/demo", "").is_ok() && request("a:1,b,[::1]:7/demo", "").is_ok());
        for source in ["", "demo", ":7400/demo", "host:x/demo", "host,/demo", "host:7400/", "host:7400"] {
            assert!(request(source, "").is_err(), "{source}");
        }
        assert_eq!(request("h:/v", "retry=2min").unwrap().retry, Duration::from_secs(120));
        assert!(request("h:1/v", "memory=1M").is_err() && request("h/v", "retry=2").is_err());
        assert!(request("h:1/v", "nonsense").is_err());
    }
}
