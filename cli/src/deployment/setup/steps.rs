//! Announces the steps of a setup, and provides the changes that servers and clients share.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::{Admin, paths};
use holdfast_proto::control::Volume;
use serde_json::Value;

use crate::common::admin::print;

pub(super) struct Steps {
    is_dry: bool,
    json: bool,
    begun: Vec<String>,
}

impl Steps {
    pub(super) fn new(is_dry: bool, json: bool) -> Self {
        Self { is_dry, json, begun: Vec::new() }
    }

    /// Announces a step, and returns whether to carry it out.
    pub(super) fn begin(&mut self, step: impl Into<String>) -> bool {
        let step = step.into();
        if !self.json {
            println!("{}. {step}", self.begun.len() + 1);
        }
        self.begun.push(step);
        !self.is_dry
    }

    /// Prints the result. `value` is a JSON object.
    pub(super) fn finish(self, mut value: Value, text: &str) -> Result<()> {
        value["dry_run"] = self.is_dry.into();
        value["steps"] = self.begun.into();
        print(self.json, value, if self.is_dry { "dry run: nothing was changed" } else { text })
    }
}

/// Tests the paths from this host. A broken one is only a warning: the cluster works around it.
pub(super) async fn warn_of_broken_paths(admin: &Admin, volume: Option<&Volume>) {
    match paths::measure(admin, volume).await {
        Ok(paths) => {
            for (path, fault) in paths.iter().filter_map(|path| Some((path, path.fault()?))) {
                eprintln!("holdfast: warning: the path to {} is broken: {fault}; see 'holdfast ping'", path.address);
            }
        }
        Err(error) => eprintln!("holdfast: warning: cannot test the network: {error}"),
    }
}

/// Runs a program, whose errors go to the user.
pub(super) fn execute(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).status();
    let status = status.with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{program} failed ({status})");
    Ok(())
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<()> {
    execute(Command::new("systemctl").args(arguments))
}

/// Creates a file durably and in one step. It never replaces one.
pub(super) fn create_file(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let create = || -> std::io::Result<()> {
        let directory = path.parent().unwrap_or(path);
        std::fs::create_dir_all(directory)?;
        holdfast_storage::sync_parent(directory)?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(bytes)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        holdfast_storage::sync_parent(path)
    };
    create().with_context(|| format!("cannot write {}", path.display()))
}

/// Whether a directory is as empty as a new file system.
pub(super) fn is_empty(directory: &Path) -> Result<bool> {
    let mut entries = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}
