//! Any directory that somebody else mounted.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::command::run;
use crate::figures::Report;
use crate::host::WorkDirectory;
use crate::workloads::{self, Options, Phase, System};

/// Runs the workloads on the file system that `parent` is in.
pub(crate) fn run_locally(parent: &Path, options: &Options) -> anyhow::Result<Report> {
    let work = WorkDirectory::new(parent, "local")?;
    let second = Some(work.path().to_owned());
    workloads::run(work.path(), options, &mut Mounted { label: "local".into(), second, ..Mounted::default() })
}

/// Made cold by a command, if one is given.
#[derive(Default)]
pub(crate) struct Mounted {
    pub(crate) label: String,
    pub(crate) remount: Option<String>,
    /// A command that flushes the client.
    pub(crate) sync: Option<String>,
    /// The same directory through another mount.
    pub(crate) second: Option<PathBuf>,
    /// It lacks operations that real programs need.
    pub(crate) is_minimal: bool,
}

impl System for Mounted {
    fn name(&self) -> &str {
        &self.label
    }

    fn cold_by(&self) -> &'static str {
        match self.remount {
            Some(_) => "the given command, kernel caches dropped",
            None => "kernel caches dropped",
        }
    }

    fn forget(&mut self) -> anyhow::Result<()> {
        if let Some(command) = &self.remount {
            run("sh", &["-c", command])?;
        }
        Ok(())
    }

    fn supports(&self, phase: Phase) -> bool {
        match phase {
            Phase::Large | Phase::Small => true,
            Phase::Processor => false,
            Phase::Tree | Phase::Programs => !self.is_minimal,
            Phase::Sharing => self.second.is_some(),
        }
    }

    fn flush(&self) -> anyhow::Result<()> {
        self.sync.iter().try_for_each(|command| run("sh", &["-c", command]).map(drop))
    }

    fn second_mount(&mut self) -> anyhow::Result<PathBuf> {
        self.second.clone().context("no second mount was given")
    }

    fn hang_breaker(&self) -> Box<dyn Fn() + Send> {
        // Whose processes these are is not known here; the message on stderr has to do.
        Box::new(|| {})
    }
}
