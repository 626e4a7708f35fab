//! Standard error of a background mount: each line goes to the system log, or to a file where there is none.
//!
//! The descriptor itself is redirected, so that panic messages are kept too.

use std::io::{self, BufRead as _, BufReader, PipeReader, Write as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::unistd::dup2_stderr;
use tracing_appender::rolling::RollingFileAppender;

/// Syslog tag, and name of the fallback directory.
const TAG: &str = "holdfast-mount";
/// The socket of syslog(3); journald listens on it too.
const SOCKET: &str = "/dev/log";
/// `LOG_DAEMON` of syslog(3).
const FACILITY: u8 = 3 << 3;
/// Longest wait for a log daemon that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards standard error until it is dropped.
pub(super) struct SystemLog(Option<JoinHandle<()>>);

impl SystemLog {
    /// Every line gets the mount point as a prefix.
    pub(super) fn start(point: &Path) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let (socket, point) = (UnixDatagram::unbound()?, point.to_owned());
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        let thread = std::thread::Builder::new().name("log".into()).spawn(move || forward(reader, &socket, &point))?;
        dup2_stderr(&writer)?;
        Ok(Self(Some(thread)))
    }
}

impl Drop for SystemLog {
    /// Closes the pipe, and waits until its last line is delivered.
    fn drop(&mut self) {
        if std::fs::File::create("/dev/null").is_ok_and(|null| dup2_stderr(&null).is_ok()) {
            self.0.take().map(JoinHandle::join);
        }
    }
}

fn forward(lines: PipeReader, socket: &UnixDatagram, point: &Path) {
    let (mut file, pid) = (None, std::process::id());
    for line in BufReader::new(lines).split(b'\n').map_while(Result::ok).filter(|line| !line.is_empty()) {
        let line = String::from_utf8_lossy(&line);
        let message = format!("{TAG}[{pid}]: {}: {line}\n", point.display());
        if socket.send_to(format!("<{}>{message}", FACILITY | severity(&line)).as_bytes(), SOCKET).is_err() {
            file = file.or_else(fallback_file);
            // There is no place left to report a failure.
            let _ = file.as_mut().map(|file| file.write_all(message.as_bytes()));
        }
    }
}

/// Syslog severity of a line. A log record has its level after the time; anything else is an error message.
fn severity(line: &str) -> u8 {
    match line.split_whitespace().nth(1) {
        Some("WARN") => 4,
        Some("INFO") => 6,
        Some("DEBUG" | "TRACE") => 7,
        _ => 3,
    }
}

/// Not the service's log directory: root must not create files where another user can plant links.
fn fallback_file() -> Option<RollingFileAppender> {
    let parent: PathBuf =
        if nix::unistd::geteuid().is_root() { "/var/log".into() } else { std::env::home_dir()?.join(".local/state") };
    holdfast_process::logging::daily_files(&parent.join(TAG), "mount.log").ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_of_a_record_becomes_its_severity() {
        let record = |level| severity(&format!("2027-01-01T00:00:00.000000Z {level:>5} holdfast: text"));
        assert_eq!(["ERROR", "WARN", "INFO", "DEBUG", "TRACE"].map(record), [3, 4, 6, 7, 7]);
        assert_eq!(severity("thread 'main' panicked"), 3);
    }
}
