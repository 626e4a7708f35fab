//! Standard output and standard error without panics. The macros replace those of `std` in the whole crate.
//!
//! Output to a closed pipe is discarded, and the command runs to its end and keeps its exit code. The default action of SIGPIPE
//! is no alternative: it would stop a change halfway, and kill a server or a mount.

use std::io::{self, ErrorKind, Write as _};
use std::sync::OnceLock;

use anyhow::{Context as _, Result, bail};

macro_rules! print {
    ($($format:tt)+) => { $crate::stdio::print(&format!($($format)+)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($format:tt)+) => { print!("{}\n", format_args!($($format)+)) };
}

macro_rules! eprint {
    ($($format:tt)+) => { $crate::stdio::eprint(&format!($($format)+)) };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($format:tt)+) => { eprint!("{}\n", format_args!($($format)+)) };
}

/// The first error of [`print`].
static FAILURE: OnceLock<anyhow::Error> = OnceLock::new();

/// Writes to standard output, and returns whether it still has a reader. A command that only prints stops when it has none.
pub(crate) fn write(bytes: impl AsRef<[u8]>) -> Result<bool> {
    let mut output = io::stdout().lock();
    match output.write_all(bytes.as_ref()).and_then(|()| output.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true).context("cannot write to standard output"),
    }
}

pub(crate) fn print(text: &str) {
    if let Err(error) = write(text) {
        FAILURE.get_or_init(|| error);
    }
}

pub(crate) fn eprint(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Fails if printed text was lost, for example to a full disk.
pub(crate) fn finish() -> Result<()> {
    FAILURE.get().map_or(Ok(()), |error| bail!("{error:#}"))
}
