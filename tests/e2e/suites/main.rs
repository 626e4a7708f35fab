//! The end-to-end tests: `e2e SUITE [FILTER]...` runs one suite, in a process and a mount namespace of its own.
//!
//! Each area is a module that lists its suites. A suite `foo.rs` keeps its scripts in `foo/`.
#![allow(clippy::unwrap_used, reason = "every function here is a test")]

mod compatibility;
mod data_protection;
mod failures;
mod gateways;
mod harness;
mod load;
mod operation;
mod pytest;
mod semantics;
mod several_mounts;
mod site;

use holdfast_tests::room::{self, Suite};
use std::process::ExitCode;

/// The suite that tests the harness belongs to no area.
const HARNESS: &[Suite] = &[("harness", harness::claims)];

const AREAS: &[&[Suite]] = &[
    compatibility::SUITES,
    data_protection::SUITES,
    failures::SUITES,
    gateways::SUITES,
    load::SUITES,
    operation::SUITES,
    semantics::SUITES,
    several_mounts::SUITES,
    HARNESS,
];

fn up_arguments(suite: &str) -> &'static [&'static str] {
    match suite {
        "asyncdirs" => &["--asyncdirs"],
        _ => &[],
    }
}

fn download(suite: &str) {
    match suite {
        "drill" => operation::drill::prepare(),
        "kernels" => compatibility::kernels::prepare(),
        "shares" => gateways::shares::prepare(),
        "systemd" => operation::systemd::prepare(),
        "upgrade" => compatibility::upgrade::previous::prepare(),
        _ => {}
    }
}

fn main() -> ExitCode {
    room::run(&AREAS.concat(), up_arguments, download)
}
