//! Requests that a mount sends for common work. The tests are in `counts/`.

use holdfast_tests::{Claim, Room, claims, suite_folder};

const CLAIMS: &[Claim] = &claims![
    820 => a_mount_that_works_alone_batches_its_changes,
    820 => loaders_fetch_what_they_read_and_walks_fetch_directories_ahead,
    820 => a_mount_that_works_alone_locks_without_requests,
];

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn a_mount_that_works_alone_batches_its_changes(_: &mut Room) {
    run("changes");
}

fn loaders_fetch_what_they_read_and_walks_fetch_directories_ahead(_: &mut Room) {
    run("reads");
}

fn a_mount_that_works_alone_locks_without_requests(_: &mut Room) {
    run("locks");
}

fn run(name: &str) {
    eprintln!("{}", crate::pytest::command(&suite_folder!(), name).ok());
}
