//! `cargo xtask torture`: the rooms that the tests run in a short form, whole.

use crate::{build, install};
use anyhow::{Context, Result};
use std::process::{Command, ExitCode};

const ROOMS: [&str; 5] = ["coherence", "damage", "like_ext4", "recalls", "torture"];

/// Runs the claims whose names contain one of the filters; all without any.
pub(crate) fn run(filters: &[String]) -> Result<ExitCode> {
    install::tools_of_torture()?;
    let mut is_well = true;
    for room in build::run()?.context("the build failed")?.iter().filter(|program| ROOMS.contains(&&*program.target)) {
        let status = Command::new(&room.executable).args(filters).env("HOLDFAST_TEST_WHOLE", "1").status();
        is_well &= status.with_context(|| format!("cannot run the room {}", room.target))?.success();
    }
    Ok(if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
