//! Orderly stops of all servers under a mount that keeps writing. The suite `systemd` does the same with whole hosts.

use holdfast_tests::hosts::Hosts;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims};
use nix::sys::signal::Signal;

const CLAIMS: &[Claim] = &claims![
    400 => no_closed_file_is_lost_when_all_servers_stop_with_or_without_preparation,
];

/// Lists each file whose close has succeeded.
const WRITE: &str = r#": > closed; rm -f ended; directory=$(mktemp -d -p /mnt/photos)
    (while file=$directory/$((++n)); cp sample $file; do echo $file >> closed; sleep 0.05; done; touch ended) &> log &"#;
/// The client loses its memory, as when it is powered off.
const KILL_MOUNT: &str = "kill -KILL $(cat keeper); until [ -e ended ]; do sleep 0.1; done; umount -ilc /mnt/photos";
const MOUNT: &str = "holdfast mount 10.0.0.1/photos /mnt/photos -o retry=1m,asyncdirs --json | jq .pid > keeper";

pub(crate) fn claims() -> Vec<Claim> {
    CLAIMS.to_vec()
}

fn no_closed_file_is_lost_when_all_servers_stop_with_or_without_preparation(_: &mut Room) {
    let mut hosts = Hosts::brought_up(4);
    hosts.host(4).ok(&format!("head -c 20000 /dev/urandom > sample; umount /mnt/photos; {MOUNT}"));
    for is_prepared in [false, true] {
        hosts.host(4).ok(&format!("n=0; {WRITE}"));
        wait::for_state("files are written", seconds(60), || hosts.host(4).ok("cat closed").lines().count() > 10);
        if is_prepared {
            hosts.host(1).ok("holdfast cluster shutdown --json | jq -e '.flushed and .clients == 1'");
            assert!(hosts.host(2).run("holdfast status").stdout.contains("holdfast cluster shutdown --cancel"));
        }
        // A prepared cluster does not depend on how its servers end.
        (1..=3).for_each(|number| hosts.host(number).end(if is_prepared { Signal::SIGKILL } else { Signal::SIGTERM }));
        hosts.host(4).ok(KILL_MOUNT);
        (1..=3).for_each(|number| hosts.host(number).start());
        hosts.wait_until_well();
        hosts.host(4).ok(&format!("{MOUNT}; xargs -n 1 cmp sample < closed"));
    }
}
