//! Reads master keys from a file or a command. No error quotes the command or its output, because both may contain secrets.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};

use crate::master_key::{KeyListError, MasterKey};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const TEXT_BYTES_MAX: usize = 64 << 10;
const FILE_INTERVAL: Duration = Duration::from_millis(500);
/// A command may call a key service that logs or bills each request.
const COMMAND_INTERVAL: Duration = Duration::from_secs(3600);
const COMMAND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The origin of a volume manager's master keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum KeySource {
    /// It has none.
    #[default]
    None,
    /// A key file.
    File(PathBuf),
    /// A shell command that prints the contents of a key file.
    Command(String),
}

/// The reason why a source provides no keys.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum KeySourceError {
    #[error("neither master_key_file nor master_key_command is configured")]
    NotConfigured,
    #[error("cannot read {0:?}: {1}")]
    Io(KeySource, io::Error),
    #[error("{0:?} is invalid: {1}")]
    Invalid(KeySource, KeyListError),
    #[error("the key command failed with {0}; run it by hand to see its messages")]
    Failed(ExitStatus),
    #[error("the key command did not finish within {} s", COMMAND_TIMEOUT.as_secs())]
    TimedOut,
}

impl std::fmt::Debug for KeySource {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::None => to.write_str("no key source"),
            Self::File(path) => write!(to, "key file {}", path.display()),
            Self::Command(_) => to.write_str("the output of the key command"),
        }
    }
}

impl KeySource {
    /// The keys, oldest first.
    ///
    /// # Errors
    /// [`KeySourceError`].
    pub async fn read(&self) -> Result<Vec<MasterKey>, KeySourceError> {
        let failed = |error| KeySourceError::Io(self.clone(), error);
        let text = match self {
            Self::None => return Err(KeySourceError::NotConfigured),
            Self::File(path) => read_file(path).await.map_err(failed)?,
            Self::Command(line) => {
                let ended = tokio::time::timeout(COMMAND_TIMEOUT, run(line)).await;
                let (status, text) = ended.map_err(|_| KeySourceError::TimedOut)?.map_err(failed)?;
                status.success().then_some(text).ok_or(KeySourceError::Failed(status))?
            }
        };
        MasterKey::parse_list(&text).map_err(|error| KeySourceError::Invalid(self.clone(), error))
    }

    /// The time between two reads that nobody has asked for.
    pub(super) fn interval(&self, lacks_key: bool) -> Duration {
        match self {
            Self::None => Duration::MAX,
            Self::File(_) => FILE_INTERVAL,
            Self::Command(_) if lacks_key => COMMAND_RETRY_INTERVAL,
            Self::Command(_) => COMMAND_INTERVAL,
        }
    }
}

async fn read_limited(from: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    from.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut text).await?;
    if text.len() > TEXT_BYTES_MAX { Err(io::Error::other("it is longer than 64 KiB")) } else { Ok(text) }
}

async fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would block, and it could be read only once.
    if !tokio::fs::metadata(path).await?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    read_limited(tokio::fs::File::open(path).await?).await
}

/// A command that is killed with its children if it is abandoned.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The child has an id only until it is reaped, so the id cannot have been reused.
        if let Some(id) = self.0.id() {
            let _ = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL);
        }
    }
}

async fn run(line: &str) -> io::Result<(ExitStatus, Vec<u8>)> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
    let mut group = ProcessGroup(shell.spawn()?);
    let text = read_limited(group.0.stdout.take().expect("it is piped")).await?;
    Ok((group.0.wait().await?, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failing_source_is_explained_without_its_secrets() {
        let (key, directory) = ("ab".repeat(32), tempfile::tempdir().unwrap());
        let command = |line: &str| KeySource::Command(line.replace("KEY", &key));
        assert_eq!(command("printf KEY").read().await.unwrap(), [MasterKey::new([0xab; 32])]);
        let cases = [
            (command("echo KEY; echo KEY >&2; exit 3"), "exit status: 3"),
            (command("echo KEY; echo xKEY"), "line 2 is not a key"),
            (command("yes KEY"), "longer than 64 KiB"),
            (command("cat"), "contains no key"),
            (KeySource::File(directory.path().into()), "not a regular file"),
            (KeySource::File(directory.path().join("absent")), "absent: No such file"),
        ];
        for (source, words) in cases {
            let error = source.read().await.unwrap_err();
            assert!(error.to_string().contains(words) && !format!("{error} {error:?}").contains(&key), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_hangs_times_out() {
        let read = KeySource::Command("sleep 600 | cat".into()).read().await;
        assert!(matches!(read, Err(KeySourceError::TimedOut)), "{read:?}");
    }
}
