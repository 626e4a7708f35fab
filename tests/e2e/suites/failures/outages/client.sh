# shellcheck shell=bash
# The programs and faults of the suite `outages`. Programs keep their state in /run/programs.
SCRIPTS=$(dirname "${BASH_SOURCE[0]}")
PROGRAMS=(database sqlite build log)
export PGHOST=/run/programs PGDATA=/mnt/photos/pg

await() {
    local deadline=$((SECONDS + 120))
    until "$@"; do
        [ $SECONDS -lt $deadline ]
        sleep 0.05
    done
}

remount() {
    umount /mnt/photos
    mount /mnt/photos -o "$1"
}

# The number of the host that leads the volume.
leader() {
    holdfast volume show photos --json | jq -r '.leader_node as $it | .metanodes[] | select(.node == $it).address[7:8]'
}

# drop MATCH...: from now on, only the packets to this host's peers that match are lost.
drop() {
    nft "flush ruleset; add table netdev faults; add chain netdev faults out { type filter hook egress device eth0 priority 0; }"
    nft add rule netdev faults out "$@" drop
}

write_files() {
    [ -e pattern ] || head -c 1M /dev/urandom > pattern
    for number in $(seq "$1"); do dd if=pattern of="/mnt/photos/$number" bs=1M conv=fsync status=none; done
}

pg() {
    (cd / && runuser -u postgres -- "$(echo /usr/lib/postgresql/*/bin)/$1" "${@:2}")
}

# Each program prints a line for each step, until the file `stop` exists.
steps() {
    until [ -e /run/programs/stop ]; do
        "$@"
        sleep 0.2
    done
}

database() {
    steps eval 'pg pgbench -n -t 5 postgres > /dev/null; echo done'
}

sqlite() {
    python3 "$SCRIPTS/programs.py" sqlite /mnt/photos/wal.db
}

build() {
    mkdir /mnt/photos/build
    cd /mnt/photos/build || return
    echo 'int main(void) { return 0; }' > main.c
    steps eval 'make -sB main; ./main; echo done'
}

log() {
    exec 3> /mnt/photos/job.log
    flock 3
    steps eval 'echo done >&3; sync /mnt/photos/job.log; echo done'
}

start_programs() {
    install -d -o postgres /run/programs "$PGDATA"
    pg initdb --no-sync > /dev/null
    pg pg_ctl start -l /run/programs/postgres.log -o "-k $PGHOST -c listen_addresses=" > /dev/null
    pg pgbench -iq -I dtp postgres 2> /dev/null
    pg psql -qc 'insert into pgbench_branches values (1, 0)'
    for program in "${PROGRAMS[@]}"; do
        touch "/run/programs/$program".{out,err}
        { (set -e; $program) > "/run/programs/$program.out" 2> "/run/programs/$program.err" & wait $! && touch "/run/programs/$program.ok"; } > /dev/null 2>&1 &
    done
}

has_advanced() {
    if grep . /run/programs/*.err >&2; then exit 1; fi
    [ "$(wc -l < "/run/programs/$1.out")" -gt "$2" ]
}

# Prints the time by which each program had taken another step.
await_progress() {
    local -A before
    local began=${EPOCHREALTIME/./}
    for program in "${PROGRAMS[@]}"; do before[$program]=$(wc -l < "/run/programs/$program.out"); done
    for program in log sqlite database build; do
        await has_advanced "$program" "${before[$program]}"
        echo -n "$program after $(((${EPOCHREALTIME/./} - began) / 1000)) ms; "
    done
}

stop_programs() {
    touch /run/programs/stop
    for program in "${PROGRAMS[@]}"; do await test -e "/run/programs/$program.ok"; done
    if grep . /run/programs/*.err || grep -E 'ERROR|FATAL|PANIC' /run/programs/postgres.log; then return 1; fi
    [ "$(pg psql -Atc 'select count(*) from pgbench_history')" = $((5 * $(wc -l < /run/programs/database.out))) ]
    [ "$(sqlite3 /mnt/photos/wal.db 'select count(*) from t')" = "$(wc -l < /run/programs/sqlite.out)" ]
    cmp /mnt/photos/job.log /run/programs/log.out
    pg pg_ctl stop > /dev/null
}

hold_files() {
    python3 "$SCRIPTS/programs.py" hold "$1" > "/run/${1##*/}.out" 2>&1 &
    await test -e "/run/${1##*/}.ready"
}

start_interrupted_locker() {
    touch "$1"
    python3 "$SCRIPTS/programs.py" interrupt "$1" > /run/interrupt.out 2>&1 &
    await test -e /run/interrupt.ready
}

resume_holder() {
    touch "/run/${1##*/}.go"
    await test -s "/run/${1##*/}.out"
    cat "/run/${1##*/}.out"
}

# A process with a file open for writing. When it is told to, it writes, and then waits for the cluster.
start_victim() {
    (exec 3> "$1"; await test -e /run/victim.go; echo unflushed >&3; exec stat "$1.missing") > /dev/null 2>&1 &
    echo $! > /run/victim
    await test -e "$1"
}

has_exited() {
    ! grep -qs '^State:.[RSD]' "/proc/$1/status"
}

kill_victim() {
    touch /run/victim.go
    await grep -q request_wait_answer "/proc/$(< /run/victim)/wchan"
    kill -KILL "$(< /run/victim)"
    await has_exited "$(< /run/victim)"
}
