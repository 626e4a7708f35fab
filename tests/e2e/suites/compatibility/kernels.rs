//! Other suites on older kernels: Debian's own in a guest, and this machine's with FUSE capabilities disabled.

use holdfast_tests::guest::{Guest, fetch_kernel};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::seconds;
use holdfast_tests::{Claim, Room, Run, claims, needing};

const CLAIMS: &[Claim] = &claims![60 => an_unsupported_kernel_is_named_at_mount_time];
/// The short form runs the same tests with all capabilities.
const LONG_CLAIMS: &[Claim] = &claims![900 => the_mount_works_without_the_capabilities_that_linux_5_14_lacks];
const GUESTS: &[Claim] = &claims![
    960 => the_page_cache_is_right_on_linux_6_1_without_avx2,
    7260 => posix_two_mounts_and_fsx_pass_on_linux_6_1,
    7260 => posix_two_mounts_and_fsx_pass_on_linux_6_12,
    3660 => mounts_share_efficiently_on_linux_6_1,
];

/// The variable by which a mount does without capabilities.
const DISABLE: &str = "HOLDFAST_FUSE_DISABLE";
/// Those that the mount uses, and that are younger than Linux 5.14.
const AFTER_5_14: &str = "HAS_EXPIRE_ONLY,DIRECT_IO_ALLOW_MMAP,HAS_RESEND,ALLOW_IDMAP,NOTIFY_PRUNE";
/// It stops the processes of the metanodes, and so needs a full cluster.
const NEEDS_PROCESSES: &str = "a_call_that_waits_for_the_cluster";
/// POSIX tests that cannot pass before Linux 6.6.
const NEED_LINUX_6_6: [&str; 2] = [
    // It copies user attributes to the guest's tmpfs.
    "acls_survive_a_restore_and_a_round_trip_by_rsync",
    // It compares birth times.
    "an_unnamed_file_appears_whole_when_it_is_linked",
];

/// Guests run this machine's programs.
const CAN_BOOT: bool = cfg!(target_arch = "x86_64");

pub(crate) fn claims() -> Vec<Claim> {
    [short_or_long(&[][..], LONG_CLAIMS), CLAIMS, &needing("x86-64", CAN_BOOT, short_or_long(&[], GUESTS))].concat()
}

/// Downloads the kernels. A test whose kernel is missing fails.
pub(crate) fn prepare() {
    for series in ["6.1", "6.12"].into_iter().filter(|_| short_or_long(false, CAN_BOOT)) {
        if let Err(error) = fetch_kernel(series) {
            eprintln!("cannot download Debian's kernel {series}: {error:#}");
        }
    }
}

fn the_mount_works_without_the_capabilities_that_linux_5_14_lacks(_: &mut Room) {
    for suite in
        [&["page_cache"][..], &["recalls", "a_bind_mount_and_an_overlay_stay"], &["containers", "a_bound_file"]]
    {
        let run = Run::new(std::env::current_exe().unwrap()).args(suite).env(DISABLE, AFTER_5_14);
        // The filter that selected this test must not apply to them.
        let results = run.env("HOLDFAST_TEST_FILTER", "").limit(seconds(420)).ok();
        assert!(results.contains("... ok"), "{suite:?} ran no test: {results}");
    }
}

fn an_unsupported_kernel_is_named_at_mount_time(room: &mut Room) {
    let point = room.cluster().root().join("second");
    let source = format!("{}/demo", room.cluster().ready().volmgr);
    std::fs::create_dir(&point).unwrap();
    let mount = |disabled: &str| {
        Run::holdfast().args(["mount", "-o", "sharedmaps", &source]).arg(&point).env(DISABLE, disabled).end()
    };
    assert!(mount("NOTHING").stderr.contains("unknown FUSE capability 'NOTHING'"));
    let ended = mount(&format!("{AFTER_5_14},SETXATTR_EXT"));
    assert!(ended.stderr.contains("older than Linux 5.14") && ended.stderr.contains("ENODEV"), "{}", ended.describe());
    Run::new("umount").arg(&point).ok();
    room.drop_cluster();
}

fn the_page_cache_is_right_on_linux_6_1_without_avx2(room: &mut Room) {
    let guest = Guest { series: "6.1", processor: "Nehalem" };
    guest.run(&["e2e page_cache", "e2e handover on_any_kernel"], &room.local_directory(), seconds(900));
}

fn run_long_suites(room: &Room, series: &'static str, skipped: &[&str]) {
    let posix = format!(
        "HOLDFAST_TEST_WHOLE=1 e2e posix --skip {}",
        [&[NEEDS_PROCESSES][..], skipped].concat().join(" --skip ")
    );
    let on_full_cluster = format!("HOLDFAST_TEST_SMALL= e2e posix {NEEDS_PROCESSES}");
    let lines = [
        "e2e page_cache",
        "e2e containers",
        &posix,
        &on_full_cluster,
        "HOLDFAST_TEST_WHOLE=1 e2e two_mounts",
        "e2e torture fsx",
    ];
    Guest { series, processor: "max" }.run(&lines, &room.local_directory(), seconds(7200));
}

fn posix_two_mounts_and_fsx_pass_on_linux_6_1(room: &mut Room) {
    run_long_suites(room, "6.1", &NEED_LINUX_6_6);
}

fn posix_two_mounts_and_fsx_pass_on_linux_6_12(room: &mut Room) {
    run_long_suites(room, "6.12", &[]);
}

fn mounts_share_efficiently_on_linux_6_1(room: &mut Room) {
    Guest { series: "6.1", processor: "max" }.run(
        &["HOLDFAST_TEST_WHOLE=1 e2e sharing"],
        &room.local_directory(),
        seconds(3600),
    );
}
