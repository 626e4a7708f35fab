//! Any directory that somebody else mounted.

use std::path::Path;

use crate::command::run;
use crate::figures::Report;
use crate::systems::WorkDirectory;
use crate::workloads::{self, Options, System};

/// Runs the workloads on the file system that `parent` is in.
pub(crate) fn run_locally(parent: &Path, options: &Options) -> anyhow::Result<Report> {
    let work = WorkDirectory::new(parent, "local")?;
    workloads::run(work.path(), options, &mut Mounted { label: "local".into(), remount: None })
}

/// Made cold by a command, if one is given.
pub(crate) struct Mounted {
    pub(crate) label: String,
    pub(crate) remount: Option<String>,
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

    fn hang_breaker(&self) -> Box<dyn Fn() + Send> {
        // Whose processes these are is not known here; the message on stderr has to do.
        Box::new(|| {})
    }
}
