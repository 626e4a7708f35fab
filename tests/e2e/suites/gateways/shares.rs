//! Samba and the kernel's NFS server with the files of `deploy/shares/`. Each test is a script of `shares/`.

use holdfast_tests::guest::{Guest, fetch_kernel};
use holdfast_tests::hosts::Hosts;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, claims, needing, paths, suite_folder};

const CLAIMS: &[Claim] = &claims![
    300 => samba_serves_streams_acls_and_previous_versions,
    300 => a_stable_write_that_bypasses_the_page_cache_survives_its_mount,
];
const LONG_CLAIMS: &[Claim] = &claims![600 => smbtorture_passes_what_it_passes_on_a_local_disk];
const GUESTS: &[Claim] = &claims![3660 => kernel_clients_use_all_servers_and_survive_an_nfs_failover];

const GUEST: Guest = Guest { series: "6.1", processor: "max" };
const CAN_BOOT: bool = cfg!(target_arch = "x86_64");

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS), &needing("x86-64", CAN_BOOT, short_or_long(&[], GUESTS))].concat()
}

/// Downloads the guest's kernel. Without it, its test fails.
pub(crate) fn prepare() {
    if short_or_long(false, CAN_BOOT)
        && let Err(error) = fetch_kernel(GUEST.series)
    {
        eprintln!("cannot download Debian's kernel {}: {error:#}", GUEST.series);
    }
}

/// Shell assignments of the directories that the scripts read from.
fn directories() -> String {
    format!("SUITE='{}' REPOSITORY='{}'", suite_folder!().display(), paths::repository().display())
}

fn run(script: &str) {
    let scripts = format!(r#"for it in common {script}; do . "$SUITE/$it.sh"; done"#);
    // Samba's process titles can overwrite the tag by which the harness finds what to kill.
    let line = format!("{} unshare --pid --kill-child --mount-proc bash -c '{scripts}'", directories());
    eprint!("{}", Hosts::new(1).host(1).ok(&line));
}

fn samba_serves_streams_acls_and_previous_versions(_: &mut Room) {
    run("samba");
}

fn a_stable_write_that_bypasses_the_page_cache_survives_its_mount(_: &mut Room) {
    run("stable");
}

fn smbtorture_passes_what_it_passes_on_a_local_disk(_: &mut Room) {
    run("smbtorture");
}

fn kernel_clients_use_all_servers_and_survive_an_nfs_failover(room: &mut Room) {
    let scratch = room.local_directory();
    GUEST.add_files(&format!(r#"{}; . "$SUITE/image.sh""#, directories()), &scratch);
    GUEST.run(&["cd /srv/home && bash scripts/guest.sh"], &scratch, seconds(3600));
}
