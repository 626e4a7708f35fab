//! Other programs: to install them, and to run them.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;

/// Debian's Python, whatever else is on the path.
pub(crate) const PYTHON: &str = "/usr/bin/python3";

/// A child that is killed when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// Installs Debian's packages if one is missing.
pub(crate) fn install(packages: &[&str]) -> anyhow::Result<()> {
    let states = run("dpkg-query", &[&["--show", "--showformat=${db:Status-Status}\n"], packages].concat());
    if !states.is_ok_and(|states| states.lines().all(|state| state == "installed")) {
        eprintln!("installing {} from Debian", packages.join(", "));
        run("apt-get", &["update"])?;
        run("apt-get", &[&["install", "-y", "--no-install-recommends"], packages].concat())?;
    }
    Ok(())
}

/// A program of a conda-forge package, which is installed beside this program if it is missing.
pub(crate) fn conda_program(package: &str, program: &str) -> anyhow::Result<PathBuf> {
    let prefix = std::env::current_exe()?.with_file_name(package);
    let path = prefix.join("bin").join(program);
    if !path.exists() {
        eprintln!("installing {package} from conda-forge");
        run("micromamba", &["create", "-y", "-p", utf8(&prefix)?, "-c", "conda-forge", package])
            .with_context(|| format!("install micromamba, or put {program} at {}", path.display()))?;
    }
    Ok(path)
}

/// Runs a command to its end; its output is part of the error.
pub(crate) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    anyhow::ensure!(
        output.status.success(),
        "{program} {} failed: {}{}",
        arguments.join(" "),
        text.trim(),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(text)
}

/// Runs a bash script in a directory, without the user's git configuration.
pub(crate) fn shell(directory: &Path, script: &str) -> anyhow::Result<String> {
    run("env", &["-C", utf8(directory)?, "GIT_CONFIG_GLOBAL=/dev/null", "bash", "-ec", script])
}

/// A path as an argument.
pub(crate) fn utf8(path: &Path) -> anyhow::Result<&str> {
    path.to_str().with_context(|| format!("the path {} is not UTF-8", path.display()))
}
