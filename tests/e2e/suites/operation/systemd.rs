//! A secure cluster from the Debian package, on hosts with a real systemd. Only in the long run. The steps are in `systemd/run.sh`.

use crate::compatibility::upgrade::previous;
use holdfast_tests::cluster::room_directory;
use holdfast_tests::command::holdfast_binary;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, Run, claims, manual, suite_folder, variables};
use std::fs;
use std::path::{Path, PathBuf};

const CLAIMS: &[Claim] = &claims![
    4500 => writers_lose_nothing_through_an_upgrade_reboots_a_missing_disk_and_lost_volume_managers,
];

pub(crate) fn claims() -> Vec<Claim> {
    variables::short_or_long(Vec::new(), CLAIMS.to_vec())
}

fn script(name: &str) -> PathBuf {
    suite_folder!().join(name)
}

fn image() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("systemd-image")
}

/// Builds the hosts' root file system and the previous release. It must run before the suite leaves the machine's network.
pub(crate) fn prepare() {
    previous::binary();
    assert!(std::process::Command::new(script("image.sh")).arg(image()).status().unwrap().success());
}

/// Writes the commands of each section that the script follows to a file, as lines of `HOST COMMAND`.
fn extract_manual(directory: &Path) {
    let text = fs::read_to_string(script("run.sh")).unwrap();
    for section in text.split_whitespace().filter(|word| word.starts_with("docs/")) {
        let mut lines = String::new();
        for block in manual::blocks(section) {
            block.hosts().for_each(|host| lines.extend(block.commands().map(|line| format!("{host} {line}\n"))));
        }
        let file = directory.join(section);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, lines).unwrap();
    }
}

fn writers_lose_nothing_through_an_upgrade_reboots_a_missing_disk_and_lost_volume_managers(_: &mut Room) {
    let directory = room_directory().join("systemd");
    extract_manual(&directory);
    let run = Run::new(script("run.sh")).args([image(), previous::binary(), holdfast_binary()]);
    let ended = run.within(&directory).limit(seconds(2400)).end();
    Run::new(script("hosts.sh")).arg("clean").within(&directory).ok();
    println!("{}", ended.stdout);
    assert!(ended.status.is_some_and(|status| status.success()), "{}", ended.describe());
    fs::remove_dir_all(directory).unwrap();
}
