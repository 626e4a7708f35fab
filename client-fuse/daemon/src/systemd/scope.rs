//! Moves a mount that root starts in a login session to a scope of its own, so that it outlives the session.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backon::BlockingRetryable;
use holdfast_common::Backoff;
use holdfast_process::systemd::{MOUNT_PREFIX, SERVICE, is_booted};
use nix::unistd::geteuid;

use super::{guard, unit_name};

/// Without pam_systemd, a login stays in the service that accepted it.
const LOGIN_SERVICES: [&str; 6] = ["ssh", "sshd", "dropbear", "getty", "serial-getty", "console-getty"];
/// Eleven minutes: the longest flush, and time to close the session.
const STOP_TIMEOUT_US: &str = "660000000";
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Must be called before the keeper starts other processes. After a failure the mount works where it is.
pub(crate) fn leave_session(target: &Path) {
    if is_managed()
        && is_session(&cgroups())
        && let Err(error) = enter(target)
    {
        eprintln!(
            "holdfast: warning: cannot register the mount with systemd, so it may end with its session: {error:#}"
        );
    }
}

/// Whether systemd sees this process and its mounts, and takes orders from it.
fn is_managed() -> bool {
    let namespaces = |pid: u32| ["mnt", "pid"].map(|kind| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok());
    is_booted() && geteuid().is_root() && namespaces(std::process::id()) == namespaces(1)
}

fn cgroups() -> String {
    String::from_utf8_lossy(&fs::read("/proc/self/cgroup").unwrap_or_default()).into_owned()
}

/// False if a service, a mount unit, or a manager of containers or batch jobs owns the process.
fn is_session(cgroups: &str) -> bool {
    let hierarchy = |name| cgroups.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(name));
    let Some(path) = hierarchy("name=systemd:").or_else(|| hierarchy(":")) else { return false };
    match path.rsplit('/').next().and_then(|leaf| leaf.rsplit_once('.')) {
        Some((_, "scope")) => true,
        Some((name, "service")) => name.split('@').next().is_some_and(|name| LOGIN_SERVICES.contains(&name)),
        _ => !path.contains(".slice/"),
    }
}

fn enter(target: &Path) -> Result<()> {
    let pid = std::process::id();
    let scope = format!("{MOUNT_PREFIX}{pid}.scope");
    // The keeper replaces a worker that ran out of memory. Before systemd 253, scopes have no such policy and need none.
    start(&scope, target, Some(&["OOMPolicy", "s", "continue"])).or_else(|_| start(&scope, target, None))?;
    let has_moved = || cgroups().contains(&scope).then_some(()).with_context(|| format!("{scope} did not start"));
    has_moved.retry(Backoff::LOCAL.within(MOVE_TIMEOUT)).call()?;
    let settings = [guard::unit_settings(&scope), guard::service_settings(&std::env::current_exe()?)].concat();
    // With `_netdev`, systemd would unmount early. Backslashes are escapes here.
    let mount = unit_name(&target.canonicalize().unwrap_or_else(|_| target.to_owned())).replace('\\', r"\\");
    let properties = settings.into_iter().chain([format!("After={mount}")]).map(|it| format!("--property={it}"));
    run(Command::new("systemd-run").args(["--no-block", "--unit", &guard::name(pid)]).args(properties).arg("/bin/true"))
}

fn start(scope: &str, target: &Path, extra: Option<&[&str]>) -> Result<()> {
    let (description, pid) = (format!("Holdfast mount at {}", target.display()), std::process::id().to_string());
    let common: [&[&str]; 5] = [
        &["Description", "s", &description],
        &["PIDs", "au", "1", &pid],
        &["CollectMode", "s", "inactive-or-failed"],
        &["After", "as", "3", "network.target", "network-online.target", SERVICE],
        &["TimeoutStopUSec", "t", STOP_TIMEOUT_US],
    ];
    let properties: Vec<_> = common.into_iter().chain(extra).collect();
    let mut call = Command::new("busctl");
    call.args(["call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"]);
    // The order is meant for the shutdown. The start must not wait for a service that waits for its cluster.
    call.args(["StartTransientUnit", "ssa(sv)a(sa(sv))", scope, "ignore-dependencies"]);
    run(call.arg(properties.len().to_string()).args(properties.concat()).arg("0"))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_that_no_unit_or_job_owns_is_moved() {
        for (cgroups, is_moved) in [
            ("0::/user.slice/user-0.slice/session-4.scope", true),
            ("0::/user.slice/user-1000.slice/user@1000.service/app.slice/vte-spawn-1.scope", true),
            ("0::/system.slice/ssh.service", true),
            ("0::/system.slice/system-getty.slice/getty@tty1.service", true),
            ("0::/", true),
            ("2:cpu:/\n1:name=systemd:/system.slice/backup.service\n0::/", false),
            ("0::/system.slice/mnt-photos.mount", false),
            ("0::/user.slice/user-0.slice/user@0.service/app.slice/backup.service", false),
            ("0::/system.slice/slurmstepd.scope/job_7/step_0", false),
            ("", false),
        ] {
            assert_eq!(is_session(cgroups), is_moved, "{cgroups}");
        }
    }
}
