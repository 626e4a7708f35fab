//! Test suites and servers of others on the mount, each by a script of `torture/`. A script runs in a directory of the volume, has one
//! on the local disk in `LOCAL`, and fails at its first command that does.

use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, Run, suite_folder, variables};

/// Claims, each with its script.
macro_rules! scripts {
    ($($name:ident => $script:literal,)*) => {
        [$(Claim { name: stringify!($name), limit: seconds(limit_s() + 60), body: |room| run(room, $script), lacks: None }),*]
    };
}

pub(crate) fn claims() -> Vec<Claim> {
    let always = scripts![
        pjdfstest_finds_no_fault => "pjdfstest.sh",
        fsx_reads_what_it_wrote => "fsx.sh",
    ];
    let seldom = scripts![
        postgresql_recovers => "postgresql.sh",
        mariadb_recovers => "mariadb.sh",
        git_keeps_ten_thousand_refs => "refs.sh",
        apt_installs_into_an_overlay => "overlay.sh",
        stress_ng_and_dbench_find_no_fault => "stress.sh",
    ];
    [&always[..], if is_whole() { &seldom } else { &[] }].concat()
}

fn is_whole() -> bool {
    std::env::var_os(variables::WHOLE).is_some()
}

fn limit_s() -> u64 {
    if is_whole() { 7200 } else { 400 }
}

pub(crate) fn run(room: &mut Room, script: &str) {
    let _allowed = holdfast_tests::namespace::SuidAndDev::allow(&room.directory());
    let script = suite_folder!().join(script);
    // `cargo install` puts programs there, on the path or not.
    let line = format!("PATH=$PATH:${{CARGO_HOME:-~/.cargo}}/bin; . '{}'", script.display());
    let run = Run::shell(&line).env("LOCAL", room.local_directory()).env("WHOLE", if is_whole() { "yes" } else { "" });
    eprint!("{}", run.within(&room.directory()).limit(seconds(limit_s())).ok());
}
