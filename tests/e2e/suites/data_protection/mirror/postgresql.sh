# shellcheck shell=bash
site a
attach a
programs=(/usr/lib/postgresql/*/bin)
export PATH=${programs[-1]}:$PATH PGHOST=127.0.0.1 PGUSER=nobody PGDATABASE=postgres
unprivileged() { setpriv --reuid nobody --regid nogroup --clear-groups "$@" > /dev/null; }
transactions() { psql -Atc 'select count(*) from pgbench_history'; }
has_passed() { [ "$(transactions)" -ge "$1" ]; }
chown nobody /mnt/a
cd /mnt/a || exit
unprivileged initdb --data-checksums --auth trust --no-sync db
unprivileged pg_ctl -D db -l db.log -o '-c unix_socket_directories= -c shared_buffers=1MB' start
pgbench -i -q
pgbench -n -c 4 -T 600 &
await has_passed 300

committed=$(transactions)
holdfast snapshot create ./db loaded
later=$(($(transactions) + 100))
await has_passed $later
psql -qc checkpoint
holdfast clone ./db/.snapshots/loaded ./clone
kill $!
unprivileged pg_ctl -D db stop

rm clone/postmaster.pid
unprivileged pg_ctl -D clone -l clone.log -t 200 -o '-c unix_socket_directories=' start
grep 'redo done' clone.log
pg_amcheck --install-missing --heapallindexed --parent-check -t 'pgbench_*'
psql -Atc "select count(*) >= $committed and count(*) < $later
    and sum(delta) = (select sum(abalance) from pgbench_accounts)
    and sum(delta) = (select sum(tbalance) from pgbench_tellers)
    and sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history" | grep -x t
unprivileged pg_ctl -D clone stop
