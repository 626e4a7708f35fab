//! The lints. Each counts as one test, and all run even if one fails.

use crate::command::{self, TESTS_PROFILE, cargo};
use crate::tally::Tally;
use crate::{house, install, source};
use anyhow::Result;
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
        "tests/pods",
        "tests/e2e/suites/data_protection/protection",
        "tests/e2e/suites/gateways/s3",
        "tests/e2e/suites/gateways/shares",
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

/// clippy, in the profile of the build, so that build scripts and procedural macros are compiled once.
pub(crate) fn clippy() -> Result<Tally> {
    let check = |name, targets: &[&str]| {
        let mut clippy = cargo();
        clippy.args(["clippy", "--profile", TESTS_PROFILE, "--workspace", "--quiet"]).args(targets);
        command::check(name, clippy.args(["--", "-D", "warnings"]))
    };
    let mut tally = check("clippy", &["--all-targets"])?;
    tally += check("clippy without features", &["--no-default-features", "--bins"])?;
    Ok(tally)
}

/// cargo-deny. Advisory databases are not available offline; `deny.toml` lists the known advisories.
pub(crate) fn dependencies() -> Result<Tally> {
    command::check("cargo-deny", install::cargo_deny()?.args(["--offline", "check", "bans", "licenses", "sources"]))
}
