//! A job that has lost its lock changes nothing more.

use holdfast_tests::{Claim, Room, Run, claims};

pub(crate) const CLAIMS: &[Claim] = &claims![
    120 => a_job_that_lost_its_lock_is_stopped_and_other_programs_go_on,
    120 => a_job_that_outlives_its_mount_changes_nothing_through_the_next_one,
];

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
    truncate -s 4K bystander; python3 -c 'if True:
        import concurrent.futures, mmap, os
        with concurrent.futures.ThreadPoolExecutor() as pool: file = pool.submit(os.open, "bystander", os.O_RDWR).result()
        pages = mmap.mmap(file, 0); pages[0] = 1; pages.flush()'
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

/// The job has the lock. The bystander has other files open, and has given up a lock on one of them.
const REPLACEMENTS: &str = r#"
    cd "$LOCAL"; mkdir m; mkfifo locked ready go; trap 'umount -l m' EXIT
    start() { "$HOLDFAST" mount "$SOURCE" m --foreground -v >> log 2>&1 & keeper=$!; await stat -f m/$DIRECTORY; }
    await() { until "$@" > /dev/null 2>&1; do sleep 0.05; done; }
    fails() { ! "$@"; }
    worker() { pgrep -P $keeper -f 'mount --worker'; }
    crash() { kill -9 $keeper $(worker) || true; wait $keeper || true; await fails stat -f m; }
    killed() { crash; start; }
    killed_twice_and_detached() { killed; crash; umount -l m; start; }
    aborted() { umount -if m || true; wait $keeper || true; start; }
    replaced() { kill -9 $(worker); await grep 'mounted the volume again' log; }
    detached_and_evicted() {
        id=$("$HOLDFAST" client list demo --json | jq "map(select(.mount | contains(\"$LOCAL/m\")).id) | max")
        exec 6> $d/intact; flock 6; umount -l m; start 6>&-; touch $d/intact; exec 6>&-
        : > log; "$HOLDFAST" client evict demo $id > /dev/null; await grep 'session was closed by the cluster' log
    }
    start; d=m/$DIRECTORY
    for end in killed killed_twice_and_detached aborted replaced detached_and_evicted; do
        (
            exec 9> $d/lock; flock 9; echo > locked; read -r < go
            if bash -c "echo late > $d/counter" 9>&-; then echo "allowed: $end"; fi
            exec 9>&-; echo job >> $d/counter
        ) & job=$!
        read -r < locked
        mkfifo $end
        (exec 8> $d/unlocked 7< $d; flock 8; flock -u 8; echo > ready; read -r < "$end"; echo bystander >> $d/counter) &
        bystander=$!; read -r < ready
        $end
        flock $d/lock sh -c "echo $end > $d/counter"
        echo > $end; wait $bystander; echo > go; wait $job
        paste -s $d/counter; grep -q "a lock was lost.*($job)" log
    done"#;

fn a_job_that_outlives_its_mount_changes_nothing_through_the_next_one(room: &mut Room) {
    let directory = room.directory();
    let run = Run::new("setsid")
        .args(["--wait", "bash", "-euo", "pipefail", "-c", REPLACEMENTS])
        .env("LOCAL", room.local_directory())
        .env("DIRECTORY", directory.strip_prefix(room.cluster().mount()).unwrap())
        .env("HOLDFAST_VOLMGR", &room.cluster().ready().volmgr)
        .env("SOURCE", format!("{}/demo", room.cluster().ready().volmgr))
        .env("HOLDFAST", holdfast_tests::command::holdfast_binary());
    let output = run.env("HOLDFAST_FUSE_DISABLE", "HAS_RESEND").ok();
    let ends = ["killed", "killed_twice_and_detached", "aborted", "replaced", "detached_and_evicted"];
    assert_eq!(output, ends.map(|end| format!("{end}\tbystander\tjob\n")).concat());
}
