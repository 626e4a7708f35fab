//! Finds the credentials that `holdfast login` has written, and keeps those renewed that this process uses.
//!
//! A renewal is a child process with the rights of the login's owner. Root can thus use a user's login without acting on
//! paths that the user chose, and a process that exits does not lose a refresh token that the issuer has just replaced.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_proto::security::Claims;
use holdfast_security::{Credential, now_s, show_time};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_S_MAX: u64 = 30;

static RENEWED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The default directory of the user's logins.
pub fn directory() -> Option<PathBuf> {
    let absolute = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|it| it.is_absolute());
    Some(absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))?.join("holdfast/logins"))
}

/// The file beside a login's credential that says how to renew it.
pub fn state_file(credential: &Path) -> PathBuf {
    credential.with_added_extension("login")
}

/// The volume managers that have issued a login.
pub fn volmgr_of(credential: &Path) -> Option<String> {
    let state: serde_json::Value = serde_json::from_slice(&std::fs::read(state_file(credential)).ok()?).ok()?;
    state["volmgr"].as_str().map(str::to_owned)
}

/// The user's logins, in the order of their paths.
pub fn all() -> Vec<(PathBuf, Credential)> {
    let entries = directory().and_then(|it| it.read_dir().ok()).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path()).filter(|path| state_file(path).exists());
    let mut all = Vec::from_iter(paths.filter_map(|path| Credential::read(&path).ok().map(|it| (path, it))));
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

/// The user's login with the highest rank; of equal ones, that which expires last.
pub(crate) fn best(rank: impl Fn(&Claims) -> Option<u8>) -> Option<PathBuf> {
    let ranked = all().into_iter().filter_map(|(path, it)| Some((rank(it.claims())?, it.claims().expires_s, path)));
    ranked.max().map(|(.., path)| path)
}

/// Renews the credential if half of its lifetime has passed. Returns the time until the next check.
fn renew_if_due(path: &Path, last_error: &mut String) -> Duration {
    let (Ok(credential), Ok(file)) = (Credential::read(path), path.metadata()) else { return CHECK_INTERVAL };
    let claims = credential.claims();
    // The file's date is by this host's clock, which may be behind the cluster's.
    if now_s() < claims.issued_s.min(file.mtime()).saturating_add_unsigned(claims.lifetime_s() / 2) {
        return CHECK_INTERVAL;
    }
    // Only a new login helps, which has another name.
    if last_error.contains(&format!("'{}', or it was revoked", claims.name)) {
        return CHECK_INTERVAL;
    }
    let error = renew(path).err().map(|it| it.to_string()).unwrap_or_default();
    if !error.is_empty() && error != *last_error {
        tracing::warn!(
            "cannot renew the login '{}', which expires {}: {error}",
            claims.name,
            show_time(claims.expires_s)
        );
    }
    *last_error = error;
    Duration::from_secs((claims.lifetime_s() / 20).clamp(1, RETRY_S_MAX))
}

fn renew(path: &Path) -> Result<()> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("holdfast").args(["login", "--renew", "--out"]).arg(path).stdin(Stdio::null()).process_group(0);
    // The owner may be unable to write to this process's log directory.
    command.env_remove("HOLDFAST_LOG_DIR");
    if let (true, owner) = (nix::unistd::geteuid().is_root(), state_file(path).symlink_metadata()?) {
        command.uid(owner.uid()).gid(owner.gid());
    }
    let ended = command.output()?;
    ensure!(
        ended.status.success(),
        "{}",
        String::from_utf8_lossy(&ended.stderr).trim().trim_start_matches("holdfast: ")
    );
    Ok(())
}

/// Does nothing unless the file belongs to a login. The first call waits for a renewal that is due, and starts a thread.
pub fn keep_renewed(credential: &Path) {
    let Some(path) = std::path::absolute(credential).ok().filter(|it| state_file(it).exists()) else { return };
    let mut renewed = RENEWED.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if renewed.contains(&path) {
        return;
    }
    renewed.push(path.clone());
    let mut last_error = String::new();
    let mut pause = renew_if_due(&path, &mut last_error);
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(pause);
            pause = renew_if_due(&path, &mut last_error);
        }
    });
}
