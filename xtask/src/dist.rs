//! `cargo xtask dist`: the files of a release. The scripts in `deploy/` pack them.

use crate::command::{self, require};
use crate::install;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, ExitCode};

/// A kind of file.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// The binary, the manual and the example files
    Tarball,
    /// The Debian package
    Deb,
    /// An OCI image archive; needs root
    Image,
    /// The Helm charts
    Charts,
}

/// Options of `cargo xtask dist` and `cargo xtask package`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The program to pack [default: built with the profile `dist`]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Directory for the files
    #[arg(long, value_name = "DIR", default_value = "target")]
    out: PathBuf,
}

pub(crate) fn run(arguments: Arguments, parts: &[Part]) -> Result<ExitCode> {
    let (binary, out) = (arguments.binary.map(absolute).transpose()?, absolute(arguments.out)?);
    std::env::set_current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
    // Before the build, so that a missing tool is reported at once.
    if parts.contains(&Part::Image) {
        install::tools_of_image()?;
    }
    let helm = parts.contains(&Part::Charts).then(|| install::conda_program(install::HELM)).transpose()?;
    let binary = binary.map_or_else(build, Ok)?;

    // The checksums cover this run's files, not whatever else is in `out`.
    let staging = out.join("dist.partial");
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    fs::create_dir_all(&staging).with_context(|| format!("cannot create {}", staging.display()))?;
    let scripts = [(Part::Tarball, "tarball.sh"), (Part::Deb, "debian/build.sh"), (Part::Image, "image.sh")];
    for (_, script) in scripts.iter().filter(|(part, _)| parts.contains(part)) {
        require(Command::new("sh").arg(Path::new("deploy").join(script)).args([&binary, &staging]))?;
    }
    if let Some(helm) = helm {
        for chart in fs::read_dir("deploy/helm")? {
            require(Command::new(&helm).arg("package").arg(chart?.path()).arg("--destination").arg(&staging))?;
        }
    }
    require(Command::new("sh").args(["-c", "sha256sum holdfast* > SHA256SUMS"]).current_dir(&staging))?;
    for file in fs::read_dir(&staging)?.collect::<Result<Vec<_>, _>>()? {
        let path = out.join(file.file_name());
        fs::rename(file.path(), &path)?;
        println!("{}", path.display());
    }
    fs::remove_dir(staging)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn build() -> Result<PathBuf> {
    command::build(&["--locked", "--profile", "dist", "--package", "holdfast"])?;
    Ok(command::tests_directory()?.with_file_name("dist").join("holdfast"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_charts_and_the_changelog_have_the_version_of_the_binary() {
        let (root, version) = (concat!(env!("CARGO_MANIFEST_DIR"), "/.."), env!("CARGO_PKG_VERSION"));
        for chart in std::fs::read_dir(format!("{root}/deploy/helm")).unwrap() {
            let text = std::fs::read_to_string(chart.unwrap().path().join("Chart.yaml")).unwrap();
            assert!(text.contains(&format!("\nversion: {version}\nappVersion: \"{version}\"\n")), "{text}");
        }
        assert!(std::fs::read_to_string(format!("{root}/CHANGELOG.md")).unwrap().contains(&format!("\n## {version}")));
    }
}
