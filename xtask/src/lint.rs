//! The lints. Each counts as one test, and all run even if one fails.

use crate::command::{self, TESTS_PROFILE, cargo};
use crate::nextest::Build;
use crate::tally::Tally;
use crate::{house, install, source};
use anyhow::{Context, Result};
use std::path::Path;
use std::process::Command;

/// The lints that compile nothing: rustfmt, the house rules, and those of other languages.
pub(crate) fn sources() -> Result<Tally> {
    let root = Path::new(".");
    let mut tally = command::check("rustfmt", cargo().args(["fmt", "--all", "--check"]))?;
    let violations = house::violations(root)?;
    violations.iter().for_each(|violation| println!("{violation}"));
    tally.add("house rules", violations.is_empty(), &violations.join("\n"));
    tally += command::check("shellcheck", Command::new("shellcheck").arg("--format=gcc").args(source::scripts(root)?))?;
    let python = [
        "tests/e2e/suites/gateways/csi",
        "tests/bench",
        "tests/pods",
        "tests/e2e/suites/failures/outages",
        "tests/e2e/suites/data_protection/protection",
        "tests/e2e/suites/load/counts",
        "tests/e2e/suites/operation/daily",
        "tests/e2e/suites/gateways/s3",
    ];
    let ruff = format!("{}/bin/ruff", crate::install::PYTHON_DIRECTORY);
    tally += command::check("ruff check", Command::new(&ruff).args(["check", "--no-cache"]).args(python))?;
    tally += command::check("ruff format", Command::new(&ruff).args(["format", "--check", "--no-cache"]).args(python))?;
    for script in ["eslint", "prettier", "tsc"] {
        tally += command::check(script, install::npm().args(["run", "--silent", script]))?;
    }
    let workflows = [".github/workflows/ci.yml", ".github/workflows/release.yml"];
    for (tool, arguments) in [(install::ACTIONLINT, &workflows[..]), (install::MDBOOK, &["build"])] {
        if command::is_installed("micromamba") {
            tally += command::check(tool.0, Command::new(install::conda_program(tool)?).args(arguments))?;
        } else {
            println!("skipped: {} needs micromamba", tool.0);
            tally.skipped += 1;
        }
    }
    Ok(tally)
}

/// The warnings of rustc and Clippy in a build of the tests, which cargo has cached.
pub(crate) fn warnings(build: Build) -> Result<Tally> {
    let mut build = build.of_all()?;
    let output = build.args(["--quiet", "--message-format", "short"]).output().context("cannot run cargo")?;
    let messages = String::from_utf8_lossy(&output.stderr);
    print!("{messages}");
    Ok(Tally::check("clippy", output.status.success() && !messages.contains("warning"), &messages))
}

/// Clippy on the build of the quick start, which has no optional feature and no simulated disks.
pub(crate) fn without_features() -> Result<Tally> {
    let mut clippy = cargo();
    clippy.args(["clippy", "--profile", TESTS_PROFILE, "--no-default-features", "--quiet", "--", "-D", "warnings"]);
    command::check("clippy without features", &mut clippy)
}

/// cargo-deny. Advisory databases are not available offline; `deny.toml` lists the known advisories.
pub(crate) fn dependencies() -> Result<Tally> {
    command::check("cargo-deny", install::cargo_deny()?.args(["--offline", "check", "bans", "licenses", "sources"]))
}
