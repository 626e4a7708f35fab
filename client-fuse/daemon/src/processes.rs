//! The processes of a mount: a keeper, which goes to the background when the mount is ready, and its worker (decision 25).
//!
//! The fork comes before any thread exists. The parent waits for one word from the child and takes its exit code from
//! it, so that mount(8) and scripts know whether it worked.

mod channel;
mod control;
mod deposit;
mod heartbeat;
mod holder;
mod keeper;
mod protocol;
mod request;
pub mod retry;
mod system_log;
mod upgrade;
mod worker;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use nix::fcntl::OFlag;
use nix::unistd::{ForkResult, chdir, dup2_stderr, dup2_stdin, dup2_stdout, fork, pipe2, setsid};

pub use self::control::{Upgrade, Upgraded};
pub use self::holder::{Custody, Holder};
pub use self::keeper::run as run_keeper;
pub use self::request::Invocation;
use self::request::request_of;
use self::system_log::SystemLog;
pub use self::upgrade::upgrade;

/// Word of the child when the mount is ready; anything else is the reason why it is not.
const READY: &str = "ready";

/// Serves a mount for the keeper on standard input.
pub fn run_worker(args: &Invocation) -> Result<()> {
    holdfast_process::block_on(worker::run(request_of(args)))
}

/// Returns the keeper's process id once the volume is mounted. Must be called before any other thread exists.
pub fn start_in_background(args: &Invocation, target: &Path) -> Result<u32> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC).context("cannot create a pipe")?;
    // SAFETY: no other thread exists yet, so that the child inherits no lock held by a thread that it does not have.
    match unsafe { fork() }.context("cannot fork")? {
        ForkResult::Parent { child } => {
            drop(writer);
            let mut word = String::new();
            File::from(reader).read_to_string(&mut word).context("cannot read from the mount process")?;
            match word.as_str() {
                READY => Ok(child.as_raw().unsigned_abs()),
                "" => bail!("the mount process exited unexpectedly"),
                reason => bail!("{reason}"),
            }
        }
        ForkResult::Child => {
            drop(reader);
            std::process::exit(in_background(args, target, File::from(writer)))
        }
    }
}

/// The life of the background process; answers its exit code.
fn in_background(args: &Invocation, target: &Path, writer: File) -> i32 {
    crate::systemd::scope::leave_session(target);
    let (mut writer, mut log) = (Some(writer), None);
    let on_ready = || {
        if let Some(mut writer) = writer.take() {
            log = leave_terminal(target);
            // A parent that was killed cannot be told; the mount stands anyway.
            let _ = writer.write_all(READY.as_bytes());
        }
    };
    // Outside the automounter's process group, a look at the mount point would wait for this very mount.
    let detached = if holdfast_client_fuse::is_automounted(target) { Ok(()) } else { setsid().map(drop) };
    let outcome = detached.context("cannot detach from the terminal").and_then(|()| keeper::run(args, on_ready));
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
