//! Moves a mount that root starts in a login session to a scope of its own, so that it outlives the session.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_process::systemd::{MOUNT_PREFIX, SERVICE, is_booted};
use nix::unistd::{Pid, geteuid, getsid};

use super::{guard, unit_name};

/// Without pam_systemd, a login stays in the service that accepted it.
const LOGIN_SERVICES: [&str; 6] = ["ssh", "sshd", "dropbear", "getty", "serial-getty", "console-getty"];
/// Eleven minutes: the longest flush, and time to close the session.
const STOP_TIMEOUT_US: &str = "660000000";
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
const MOVE_POLL: Duration = Duration::from_millis(5);

/// Must be called before the keeper starts other processes. After a failure the mount works where it is.
pub(crate) fn leave_session(target: &Path) {
    let keeper = std::process::id();
    if is_managed(keeper) && is_session(&proc_file(keeper, "cgroup")) {
        enter(target, &[keeper]).unwrap_or_else(|error| warn(&error));
    }
}

/// Gives an upgraded mount the scope and the guard that an earlier release did not.
pub(crate) fn adopt(target: &Path, keeper: u32, worker: u32) {
    // A background keeper leads its worker's session. Process ids from a container would fail this test.
    let is_background = getsid(Some(Pid::from_raw(worker.cast_signed()))) == Ok(Pid::from_raw(keeper.cast_signed()));
    if !is_background || !proc_file(worker, "cmdline").contains("\0--worker\0") || !is_managed(keeper) {
        return;
    }
    let (cgroups, unit) = (proc_file(keeper, "cgroup"), unit_name(target));
    if cgroups.contains(&unit) {
        // Only the units of fstab lines have one.
        let _ =
            run(Command::new("systemctl").args(["start", "--no-block", &guard::name(unit.trim_end_matches(".mount"))]));
    } else if is_session(&cgroups) && !cgroups.contains(MOUNT_PREFIX) {
        enter(target, &[keeper, worker]).unwrap_or_else(|error| warn(&error));
    }
}

/// Whether systemd sees the process and its mounts, and takes orders from the caller.
fn is_managed(pid: u32) -> bool {
    let namespaces = |pid: u32| ["mnt", "pid"].map(|kind| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok());
    is_booted() && geteuid().is_root() && namespaces(pid) == namespaces(1)
}

fn warn(error: &anyhow::Error) {
    eprintln!("holdfast: warning: cannot register the mount with systemd, so it may end with its session: {error:#}");
}

fn proc_file(pid: u32, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default()).into_owned()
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

/// The first process is the keeper.
fn enter(target: &Path, pids: &[u32]) -> Result<()> {
    let pid = pids[0];
    let scope = format!("{MOUNT_PREFIX}{pid}.scope");
    // The keeper replaces a worker that ran out of memory. Before systemd 253, scopes have no such policy and need none.
    start(&scope, target, pids, Some(&["OOMPolicy", "s", "continue"]))
        .or_else(|_| start(&scope, target, pids, None))?;
    let begun = Instant::now();
    while !proc_file(pid, "cgroup").contains(&scope) {
        ensure!(begun.elapsed() < MOVE_TIMEOUT, "{scope} did not start");
        std::thread::sleep(MOVE_POLL);
    }
    let settings = [guard::unit_settings(&scope), guard::service_settings(&std::env::current_exe()?)].concat();
    // With `_netdev`, systemd would unmount early. Backslashes are escapes here.
    let mount = unit_name(&target.canonicalize().unwrap_or_else(|_| target.to_owned())).replace('\\', r"\\");
    let properties = settings.into_iter().chain([format!("After={mount}")]).map(|it| format!("--property={it}"));
    run(Command::new("systemd-run").args(["--no-block", "--unit", &guard::name(pid)]).args(properties).arg("/bin/true"))
}

fn start(scope: &str, target: &Path, pids: &[u32], extra: Option<&[&str]>) -> Result<()> {
    let description = format!("Holdfast mount at {}", target.display());
    let (count, pids) = (pids.len().to_string(), Vec::from_iter(pids.iter().map(u32::to_string)));
    let members: Vec<&str> =
        ["PIDs", "au", count.as_str()].into_iter().chain(pids.iter().map(String::as_str)).collect();
    let common: [&[&str]; 5] = [
        &["Description", "s", &description],
        members.as_slice(),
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
