//! Installs the systemd service and its user on a server that has only the program.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use holdfast_host::ownership::SERVICE_USER;
use holdfast_process::systemd::SERVICE;
use nix::unistd::User;

use super::steps::{Steps, create_file, execute};

const UNIT: &str = include_str!("../../../../deploy/holdfast.service");
const USERS: &str = include_str!("../../../../deploy/holdfast.sysusers");
const USERS_FILE: &str = "/etc/sysusers.d/holdfast.conf";

pub(super) struct Missing {
    /// The program that the missing unit is to run.
    program: Option<PathBuf>,
    lacks_user: bool,
}

impl Missing {
    pub(super) fn find() -> Result<Self> {
        let shown = Command::new("systemctl").args(["cat", SERVICE]).output().context("setup needs systemd")?;
        let program = if shown.status.success() { None } else { Some(std::env::current_exe()?) };
        // The service cannot read home directories, and a unit would need other characters escaped.
        let is_installed = |path: &Path| {
            let is_plain = path.to_string_lossy().chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
            is_plain && (path.starts_with("/usr") || path.starts_with("/opt"))
        };
        ensure!(
            program.as_deref().is_none_or(is_installed),
            "run 'holdfast install' first, and then the installed program"
        );
        Ok(Self { program, lacks_user: User::from_name(SERVICE_USER)?.is_none() })
    }

    pub(super) fn install(&self, steps: &mut Steps) -> Result<()> {
        if self.lacks_user && steps.begin(format!("create the user {SERVICE_USER}")) {
            if !Path::new(USERS_FILE).exists() {
                create_file(Path::new(USERS_FILE), USERS.as_bytes(), 0o644)?;
            }
            execute(Command::new("systemd-sysusers").arg(USERS_FILE))?;
        }
        if let Some(program) = &self.program
            && steps.begin(format!("install {SERVICE} for {}", program.display()))
        {
            let unit = UNIT.replace("ExecStart=/usr/bin/holdfast", &format!("ExecStart={}", program.display()));
            create_file(&Path::new("/etc/systemd/system").join(SERVICE), unit.as_bytes(), 0o644)?;
        }
        Ok(())
    }
}
