//! The end-to-end tests: `e2e SUITE [FILTER]...` runs one suite, in a process and a mount namespace of its own.
#![allow(clippy::unwrap_used, reason = "every function here is a test")]

mod amplification;
mod appends;
mod asyncdirs;
mod bad_disks;
mod bad_input;
mod bench;
mod big_file;
mod bitrot;
mod clocks;
mod coherence;
mod console;
mod crash;
mod csi;
mod damage;
mod drill;
mod faults;
mod faulty_disks;
mod fio;
mod golden;
mod handover;
mod harness;
mod hosts;
mod kernels;
mod lifecycle;
mod like_ext4;
mod limits;
mod mirror;
mod mistakes;
mod mounting;
mod nbd;
mod network;
mod output;
mod page_cache;
mod posix;
mod programs;
mod protection;
mod pytest;
mod recalls;
mod released;
mod restore;
mod returning_disks;
mod s3;
mod safety;
mod scale;
mod security;
mod setup;
mod shares;
mod sharing;
mod shutdown;
mod site;
mod soak;
mod space;
mod status;
mod storage;
mod systemd;
mod torture;
mod trees;
mod two_mounts;
mod upgrade;
mod volumes;
mod zones;

use holdfast_tests::room::{self, Suite};
use std::process::ExitCode;

const SUITES: &[Suite] = &[
    ("amplification", amplification::claims),
    ("appends", appends::claims),
    ("asyncdirs", asyncdirs::claims),
    ("bad_disks", bad_disks::claims),
    ("bad_input", bad_input::claims),
    ("bench", bench::claims),
    ("big_file", big_file::claims),
    ("bitrot", bitrot::claims),
    ("clocks", clocks::claims),
    ("coherence", coherence::claims),
    ("console", console::claims),
    ("crash", crash::claims),
    ("csi", csi::claims),
    ("damage", damage::claims),
    ("drill", drill::claims),
    ("faults", faults::claims),
    ("faulty_disks", faulty_disks::claims),
    ("fio", fio::claims),
    ("golden", golden::claims),
    ("handover", handover::claims),
    ("harness", harness::claims),
    ("hosts", hosts::claims),
    ("kernels", kernels::claims),
    ("lifecycle", lifecycle::claims),
    ("like_ext4", like_ext4::claims),
    ("limits", limits::claims),
    ("mirror", mirror::claims),
    ("restore", restore::claims),
    ("mistakes", mistakes::claims),
    ("mounting", mounting::claims),
    ("nbd", nbd::claims),
    ("network", network::claims),
    ("output", output::claims),
    ("page_cache", page_cache::claims),
    ("posix", posix::claims),
    ("programs", programs::claims),
    ("protection", protection::claims),
    ("recalls", recalls::claims),
    ("released", released::claims),
    ("returning_disks", returning_disks::claims),
    ("s3", s3::claims),
    ("safety", safety::claims),
    ("scale", scale::claims),
    ("security", security::claims),
    ("setup", setup::claims),
    ("shares", shares::claims),
    ("sharing", sharing::claims),
    ("shutdown", shutdown::claims),
    ("soak", soak::claims),
    ("space", space::claims),
    ("status", status::claims),
    ("storage", storage::claims),
    ("systemd", systemd::claims),
    ("torture", torture::claims),
    ("trees", trees::claims),
    ("two_mounts", two_mounts::claims),
    ("upgrade", upgrade::claims),
    ("volumes", volumes::claims),
    ("zones", zones::claims),
];

fn up_arguments(suite: &str) -> &'static [&'static str] {
    match suite {
        "asyncdirs" => &["--asyncdirs"],
        "bench" | "safety" | "security" | "storage" => &["--secure"],
        _ => &[],
    }
}

fn download(suite: &str) {
    match suite {
        "drill" => drill::prepare(),
        "kernels" => kernels::prepare(),
        "shares" => shares::prepare(),
        "systemd" => systemd::prepare(),
        "upgrade" => upgrade::previous::prepare(),
        _ => {}
    }
}

fn main() -> ExitCode {
    room::run(SUITES, up_arguments, download)
}
