//! The log of a process: to standard error, or to a file a day. Times are RFC 3339 in UTC.

use std::fs::{DirBuilder, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, ensure};
use holdfast_control::EVENT_TARGET;
use serde::Deserialize;
use tracing::{Level, Metadata};
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Beginning of the names of log files; the date follows.
pub const FILE_PREFIX: &str = "holdfast.log";
/// Holds the log files if their directory is shared with other programs.
pub const SUBDIRECTORY: &str = "holdfast";
/// Files that are kept; older ones are deleted.
const FILES_MAX: usize = 14;
/// Names of levels in syslog and Python.
const LEVEL_ALIASES: [(&str, &str); 7] = [
    ("warning", "warn"),
    ("err", "error"),
    ("crit", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("notice", "info"),
    ("none", "off"),
];

static HIDES_ROUTINE_EVENTS: AtomicBool = AtomicBool::new(false);
static HIDES_SESSION_WARNINGS: AtomicBool = AtomicBool::new(false);

/// Keeps the warnings of client sessions off standard error: for an interrupted command, which drops its pending writes on purpose.
pub fn hide_session_warnings() {
    HIDES_SESSION_WARNINGS.store(true, Ordering::Relaxed);
}

/// Keeps cluster events below `warn` off standard error: for `up`, which reports its own start.
pub fn hide_routine_events(hide: bool) {
    HIDES_ROUTINE_EVENTS.store(hide, Ordering::Relaxed);
}

/// Creates a directory that other users cannot enter, or closes an existing one that holds only these logs. False if it is shared.
fn make_private(dir: &Path, prefix: &str) -> io::Result<bool> {
    std::fs::create_dir_all(dir.parent().unwrap_or(dir))?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mode = dir.metadata()?.permissions().mode();
    let close = || {
        let is_log = |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with(prefix);
        mode & 0o002 == 0
            && std::fs::read_dir(dir).is_ok_and(|entries| entries.flatten().all(is_log))
            && std::fs::set_permissions(dir, Permissions::from_mode(mode & !0o007)).is_ok()
    };
    Ok(mode & 0o001 == 0 || close())
}

/// One log file a day. Logs name files, volumes and addresses, so their directory keeps other users out.
pub fn daily_files(dir: &Path, prefix: &str) -> Result<RollingFileAppender> {
    let mut dir = std::path::absolute(dir)?;
    if !make_private(&dir, prefix)? {
        dir.push(SUBDIRECTORY);
        ensure!(make_private(&dir, prefix)?, "other users can enter {}", dir.display());
    }
    let files = RollingFileAppender::builder().rotation(Rotation::DAILY).max_log_files(FILES_MAX);
    Ok(files.filename_prefix(prefix).build(dir)?)
}

/// Reports failed writes on standard error.
struct LogFiles(RollingFileAppender);

impl Write for LogFiles {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write(line).inspect_err(|error| eprintln!("holdfast: cannot write to the log file: {error}"))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn is_shown(line: &Metadata<'_>) -> bool {
    match line.target() {
        EVENT_TARGET if *line.level() == Level::INFO => !HIDES_ROUTINE_EVENTS.load(Ordering::Relaxed),
        "holdfast_client::shell" if *line.level() == Level::WARN => !HIDES_SESSION_WARNINGS.load(Ordering::Relaxed),
        _ => true,
    }
}

fn is_level(directive: &str) -> bool {
    directive.parse::<LevelFilter>().is_ok()
}

/// The directive without spaces, and with the standard name of its level.
fn normalized(directive: &str) -> String {
    let standard = |level: &str| {
        let alias = LEVEL_ALIASES.iter().find(|(alias, _)| alias.eq_ignore_ascii_case(level.trim()));
        alias.map_or(level.trim(), |(_, name)| name).to_owned()
    };
    match directive.rsplit_once('=') {
        Some((target, level)) => format!("{}={}", target.trim(), standard(level)),
        None => standard(directive),
    }
}

/// Section `[log]` of a host's configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Logging {
    /// As `info`, or by module: `warn,holdfast_metanode=debug`.
    level: Option<String>,
    /// Without it the log goes to standard error.
    pub dir: Option<PathBuf>,
}

impl Logging {
    /// These settings, overridden by the environment.
    pub fn with_environment(self) -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        Self {
            level: variable("HOLDFAST_LOG").or(self.level),
            dir: variable("HOLDFAST_LOG_DIR").map(PathBuf::from).or(self.dir),
        }
    }

    fn directives(&self) -> Vec<String> {
        let all = self.level.iter().flat_map(|level| level.split(',')).map(normalized);
        all.filter(|directive| !directive.is_empty()).collect()
    }

    /// Without a general level, the defaults apply to all modules that are not named.
    fn complete_directives(&self) -> String {
        let (given, mut all) = (self.directives(), Vec::new());
        if !given.iter().any(|directive| is_level(directive)) {
            all.push("warn".to_owned());
            if !given.iter().any(|directive| directive.starts_with(EVENT_TARGET)) {
                all.push(format!("{EVENT_TARGET}=info"));
            }
        }
        [all, given].concat().join(",")
    }

    /// Fails if the level is invalid.
    pub fn filter(&self) -> Result<Targets> {
        let level = self.level.as_deref().unwrap_or_default();
        // s3s logs every 404 as an error, and signatures at the level debug.
        (self.complete_directives() + ",s3s=off")
            .parse()
            .with_context(|| format!("invalid log level '{level}' (examples: info, holdfast_metanode=debug)"))
    }

    /// A word that the filter takes for the name of a module, and that was probably meant as a level.
    pub fn mistake(&self) -> Option<String> {
        let is_module = |word: &str| word.starts_with("holdfast") || word.contains(['=', ':', '[']);
        let word = self.directives().into_iter().find(|word| !is_level(word) && !is_module(word))?;
        Some(format!("unknown log level '{word}': use error, warn, info, debug, trace, off, or MODULE=LEVEL"))
    }

    /// Begins to log. Starts no thread: a mount forks afterwards.
    pub fn start(&self) -> Result<()> {
        // The library would report a failed write with `std::eprintln!`, which panics if standard error is closed.
        let log = tracing_subscriber::fmt().log_internal_errors(false).with_max_level(LevelFilter::TRACE);
        let filter = self.filter()?;
        match &self.dir {
            None => log.with_writer(io::stderr.with_filter(is_shown)).finish().with(filter).init(),
            Some(dir) => {
                let files = daily_files(dir, FILE_PREFIX);
                let files = files.with_context(|| format!("cannot write log files in {}", dir.display()))?;
                log.with_writer(Mutex::new(LogFiles(files))).finish().with(filter).init();
            }
        }
        if let Some(mistake) = self.mistake() {
            tracing::warn!("{mistake}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logging(level: &str) -> Logging {
        Logging { level: Some(level.to_owned()), dir: None }
    }

    #[test]
    fn other_users_cannot_reach_log_files_and_a_shared_directory_stays_open() {
        let root = tempfile::tempdir().unwrap();
        let is_open = |dir: &Path| dir.metadata().unwrap().permissions().mode() & 0o007 != 0;
        for (name, file, used) in
            [("new", None, "new"), ("own", Some("log.2020-01-01"), "own"), ("shared", Some("other"), "shared/holdfast")]
        {
            let (dir, used) = (root.path().join(name), root.path().join(used));
            if let Some(file) = file {
                std::fs::create_dir(&dir).unwrap();
                std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
                std::fs::write(dir.join(file), "").unwrap();
            }
            daily_files(&dir, "log").unwrap().write_all(b"line").unwrap();
            assert_eq!((is_open(&used), is_open(&dir)), (false, dir != used), "{name}");
            let mut files = std::fs::read_dir(used).unwrap().map(|it| std::fs::read(it.unwrap().path()).unwrap());
            assert!(files.any(|text| text == b"line"), "{name}");
        }
    }

    #[test]
    fn warnings_and_events_are_logged_unless_a_general_level_says_otherwise() {
        let cases = [
            ("", "warn,holdfast::event=info"),
            ("WARNING", "warn"),
            ("err, holdfast_volmgr = Warning", "error,holdfast_volmgr=warn"),
            ("holdfast_metanode=debug", "warn,holdfast::event=info,holdfast_metanode=debug"),
            ("holdfast::event=off", "warn,holdfast::event=off"),
            ("loud", "warn,holdfast::event=info,loud"),
        ];
        for (level, directives) in cases {
            assert_eq!(logging(level).complete_directives(), directives);
            logging(level).filter().unwrap();
        }
    }

    #[test]
    fn the_most_specific_module_decides_and_an_unknown_level_is_refused() {
        let filter = logging("holdfast_metanode=debug,holdfast_metanode::core=error,raft").filter().unwrap();
        let cases = [
            ("holdfast_metanode::server", Level::DEBUG, true),
            ("holdfast_metanode::core::leases", Level::WARN, false),
            ("holdfast_datanode", Level::INFO, false),
            (EVENT_TARGET, Level::INFO, true),
            ("raft::raft", Level::TRACE, true),
            ("s3s::ops", Level::ERROR, false),
        ];
        for (module, level, is_logged) in cases {
            assert_eq!(filter.would_enable(module, &level), is_logged, "{module}");
        }
        logging("holdfast_metanode=loud").filter().unwrap_err();
    }

    #[test]
    fn a_word_that_is_neither_a_level_nor_a_module_is_a_mistake() {
        assert!(logging("warn,verbose").mistake().unwrap().contains("'verbose'"));
        for level in ["warning", "INFO", "holdfast_metanode", "h2=debug", "raft::raft"] {
            assert_eq!(logging(level).mistake(), None);
        }
    }
}
