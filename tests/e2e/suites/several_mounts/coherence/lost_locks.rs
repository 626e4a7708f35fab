//! A job that has lost its lock changes nothing more.

use holdfast_tests::{Claim, Room, Run, claims};

pub(crate) const CLAIMS: &[Claim] = &claims![120 => a_job_that_lost_its_lock_is_stopped_and_other_programs_go_on];

/// The job's changes come from a child of another user, which has no descriptor of the lock, and from an orphan.
const SCRIPT: &str = r#"
    chmod 777 .; echo old | tee ledger > kept; chmod 666 ledger kept; mkfifo "$LOCAL"/{locked,lost,tried,checked,orphaned,told}
    (
        exec 8>> ledger 9> lock; flock 9
        ({ read -r < "$LOCAL/orphaned"; touch new && echo 'allowed: orphan'; echo > "$LOCAL/told"; } 8>&- 9>&- &)
        echo $BASHPID > "$LOCAL/locked"; read -r < "$LOCAL/lost"
        for change in 'echo late >&8' ': > ledger' 'touch new' 'mkdir new' 'rm kept' 'mv kept new' 'ln kept new' 'fallocate -l 9 kept'; do
            if setpriv --reuid 65534 --regid 65534 --clear-groups bash -c "$change" 9>&-; then echo "allowed: $change"; fi
        done
        cat kept; echo > "$LOCAL/tried"; read -r < "$LOCAL/checked"
        exec 9>&-; echo again >> ledger
    ) &
    read -r job < "$LOCAL/locked"
    "$HOLDFAST" client evict demo "$("$HOLDFAST" client list demo --json | jq ".[] | select(.mount | contains(\"$POINT\")).id")" > /dev/null
    flock "$OTHER/lock" true
    until touch bystander; do sleep 0.1; done
    echo > "$LOCAL/lost"; read -r < "$LOCAL/tried"
    echo > "$LOCAL/orphaned"; read -r < "$LOCAL/told"
    flock lock sh -c 'echo next >> ledger'
    echo > "$LOCAL/checked"; wait $!
    cat "$OTHER/ledger"; echo "($job)""#;

fn a_job_that_lost_its_lock_is_stopped_and_other_programs_go_on(room: &mut Room) {
    let (other, here, mount) = room.directory_twice();
    let run = Run::new("setsid")
        .args(["--wait", "bash", "-euo", "pipefail", "-c", SCRIPT])
        .env("LOCAL", room.local_directory())
        .env("OTHER", other)
        .env("POINT", mount.point());
    let run = run.env("HOLDFAST", holdfast_tests::command::holdfast_binary());
    let output = run.env("HOLDFAST_VOLMGR", &room.cluster().ready().volmgr).within(&here).ok();
    let (contents, job) = output.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(contents, "old\nold\nnext\nagain");
    let said = mount.said();
    assert!(said.lines().any(|line| line.contains("a lock was lost") && line.contains(job)), "{said}");
}
