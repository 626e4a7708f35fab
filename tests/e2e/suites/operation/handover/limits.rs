//! Rate limits of a mount.

use super::{Kept, open, text};
use holdfast_tests::posix::write_synced;
use holdfast_tests::sharing::{MUTATIONS, count};
use holdfast_tests::{Claim, Room, claims};
use std::os::unix::fs::FileExt as _;

pub(super) fn claims() -> Vec<Claim> {
    claims![180 => rate_limits_yield_to_recalls_and_outlive_workers, 180 => a_limited_mount_removes_a_tree_in_small_batches].to_vec()
}

fn rate_limits_yield_to_recalls_and_outlive_workers(room: &mut Room) {
    let mut kept = Kept::new(room, "read_limit=64K,ops_limit=77777");
    // Smaller reads would not wait for their turn.
    for (name, bytes) in [("large", 1 << 20), ("shared", 4096), ("last", 4096)] {
        write_synced(&kept.other.join(name), &vec![b' '; bytes]).unwrap();
    }
    let own = ".[] | select(.rate_limits.operations_per_s == 77777)";
    let set = |flags: &str| {
        kept.site.wait_for("client list demo", &format!("[{own}] | length == 1"));
        kept.site.ok(&format!("holdfast client set demo $(holdfast client list demo --json | jq '{own}.id') {flags}"));
    };
    set("--write-limit 1M");
    kept.upgrade();
    kept.crash();
    kept.site.wait_for("client list demo", &format!("[{own}.rate_limits.write_bytes_per_s] == [1048576]"));

    // A debt of 16 s, behind which a reader holds the lock of a page.
    kept.site.ok("dd if=m/large of=/dev/null bs=1M count=1 iflag=direct");
    let mut recalled = kept.site.spawn("cat m/shared");
    kept.wait_for_request("read");
    open(&kept.other.join("shared")).write_all_at(b"new", 0).unwrap();
    // The debt is still there, so the writer did not wait for it.
    let mut waiting = kept.site.spawn("cat m/last");
    kept.wait_for_request("read");
    set("--read-limit 1G");
    assert_eq!([recalled.exit_code(), waiting.exit_code()], [Some(0); 2]);
    assert_eq!(text(&kept.point.join("shared")).trim_end(), "new");
    kept.unmount();

    kept.site.ok("holdfast mount $HOLDFAST_VOLMGR/demo m -o ops_limit=88888");
    let remounted = "any(.rate_limits | .operations_per_s == 88888 and .write_bytes_per_s == 1048576)";
    kept.site.wait_for("client list demo", remounted);
    // The watches that carry the limits are not counted as calls.
    kept.site.wait_for("stats m --lines 1", ".metadata.per_s < 3");
    kept.site.ok("holdfast umount m");
}

fn a_limited_mount_removes_a_tree_in_small_batches(room: &mut Room) {
    let mut kept = Kept::new(room, "ops_limit=100");
    kept.site.ok("mkdir m/tree && cd m/tree && seq 32 | xargs mkdir");
    let before = count(&kept.point, MUTATIONS);
    kept.site.ok("holdfast rm -r m/tree && test ! -e m/tree");
    assert!(count(&kept.point, MUTATIONS) - before > 32 / 5);
    kept.unmount();
}
