//! `cargo xtask package`: a Debian package of all that `holdfast install` installs, with the files of `deploy/`.

use crate::command::{self, succeeds};
use anyhow::{Result, ensure};
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, ExitCode};

/// Options of `cargo xtask package`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The program to pack [default: a release is built]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Directory for the package
    #[arg(long, value_name = "DIR", default_value = "target")]
    out: PathBuf,
}

pub(crate) fn run(arguments: Arguments) -> Result<ExitCode> {
    let binary = match arguments.binary {
        Some(binary) => binary,
        None => {
            command::build(&["--release", "--package", "holdfast"])?;
            command::release_directory()?.join("holdfast")
        }
    };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("deploy").join("debian/build.sh");
    let is_made = succeeds(Command::new("sh").arg(script).arg(absolute(binary)?).arg(absolute(arguments.out)?))?;
    ensure!(is_made, "no package was made; it takes Debian's packages dpkg-dev and binutils");
    Ok(ExitCode::SUCCESS)
}
