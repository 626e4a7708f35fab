//! The log of a process: to standard error, or to a file a day. Times are RFC 3339 in UTC.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::Deserialize;
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use tracing_subscriber::EnvFilter;

/// Beginning of the names of log files; the date follows.
pub(crate) const FILE_PREFIX: &str = "holdfast.log";
/// Files that are kept; older ones are deleted.
const FILES_MAX: usize = 14;
const LEVEL_DEFAULT: &str = "warn";

/// Section `[log]` of a host's configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Logging {
    /// As `info`, or by module: `warn,holdfast_metanode=debug`.
    level: Option<String>,
    /// Without it the log goes to standard error.
    pub(crate) dir: Option<PathBuf>,
}

impl Logging {
    /// These settings, overridden by the environment.
    pub(crate) fn with_environment(self) -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self {
            level: variable("HOLDFAST_LOG").or(self.level),
            dir: variable("HOLDFAST_LOG_DIR").map(PathBuf::from).or(self.dir),
        }
    }

    pub(crate) fn filter(&self) -> Result<EnvFilter> {
        let level = self.level.as_deref().unwrap_or(LEVEL_DEFAULT);
        EnvFilter::try_new(level)
            .with_context(|| format!("'{level}' is no level of the log, as 'info' or 'holdfast_metanode=debug'"))
    }

    /// Begins to log. Starts no thread: a mount forks afterwards.
    pub(crate) fn start(&self) -> Result<()> {
        let log = tracing_subscriber::fmt().with_env_filter(self.filter()?);
        match &self.dir {
            None => log.with_writer(std::io::stderr).init(),
            Some(dir) => {
                let failed = || format!("no log can be written in {}", dir.display());
                std::fs::create_dir_all(dir).with_context(failed)?;
                let files = RollingFileAppender::builder().rotation(Rotation::DAILY).max_log_files(FILES_MAX);
                let files = files.filename_prefix(FILE_PREFIX).build(std::path::absolute(dir)?);
                log.with_writer(files.with_context(failed)?).init();
            }
        }
        Ok(())
    }
}
