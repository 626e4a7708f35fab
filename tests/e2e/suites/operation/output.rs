//! Commands, servers and mounts whose standard output or standard error cannot be written.

use holdfast_tests::{Claim, Room, claims};

use crate::site::Site;

const CLAIMS: &[Claim] = &claims![
    180 => a_closed_pipe_is_silent_and_changes_no_result,
    120 => output_that_is_lost_to_a_full_disk_is_an_error,
    240 => servers_and_mounts_keep_running_when_their_output_is_closed,
];

/// Makes descriptor 9 a pipe without a reader.
const CLOSED: &str = "mkfifo pipe; exec 8<>pipe 9>pipe 8<&-; rm pipe";

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn a_closed_pipe_is_silent_and_changes_no_result(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = room.cluster().mount();
    let blob = site.ok("echo text > file; holdfast blob --volume demo put file");
    for command in [
        "volume show demo --json",
        "volume create piped",
        "volume show piped",
        "node list",
        "client list demo",
        "--help",
        "status --watch",
        &format!("blob --volume demo get {}", blob.trim()),
        &format!("stats '{}'", mount.display()),
    ] {
        assert_eq!(site.ok(&format!("{CLOSED}; holdfast {command} 2>&1 >&9")), "", "{command}");
    }
    for only_copy in ["blob --volume demo put file", "key generate"] {
        site.fails(&format!("{CLOSED}; holdfast {only_copy} >&9"), "the pipe is closed");
    }
    assert_eq!(site.ok(&format!("{CLOSED}; holdfast volume show missing 2>&9 || echo $?")), "1\n");
}

fn output_that_is_lost_to_a_full_disk_is_an_error(room: &mut Room) {
    let site = Site::of(room.cluster());
    for command in ["volume show demo --json", "node list", "status"] {
        let said = site.ok(&format!("holdfast {command} 2>&1 > /dev/full || echo $?"));
        assert_eq!(said, "holdfast: cannot write to standard output: No space left on device (os error 28)\n1\n");
    }
}

fn servers_and_mounts_keep_running_when_their_output_is_closed(room: &mut Room) {
    let site = Site::of(room.cluster());
    for command in ["up --listen 127.0.0.1:0 --mount mnt", "mount $HOLDFAST_VOLMGR/demo mnt --foreground --json"] {
        site.ok(&format!(
            "{CLOSED}; mkdir -p mnt; HOLDFAST_LOG=debug holdfast {command} >&9 2>&9 &
            until mountpoint -q mnt; do kill -0 $!; sleep 0.1; done
            dd if=/dev/urandom of=mnt/file bs=1M count=1 conv=fsync; kill $!; wait $!"
        ));
    }
}
