# shellcheck shell=bash
# fsx and pgbench on the mount ./m until ./stop exists; then the database is checked. Its first line of output says that both run.
set -euo pipefail
programs=(/usr/lib/postgresql/*/bin)
export PATH=${programs[-1]}:$PATH:${CARGO_HOME:-~/.cargo}/bin PGDATA=$PWD/m/data PGHOST=127.0.0.1 PGUSER=nobody PGDATABASE=postgres
unprivileged() { setpriv --reuid nobody --regid nogroup --clear-groups "$@" > /dev/null; }
trap 'tail -n 20 ./*.log "$PGDATA/log"' ERR
install -d -o nobody "$PGDATA"
unprivileged initdb --data-checksums --auth trust --no-sync
unprivileged pg_ctl -l "$PGDATA/log" -o '-c unix_socket_directories= -c shared_buffers=1MB -c restart_after_crash=off' start
pgbench -i -q 2> pgbench.log
for ((seed = 1; ; seed++)); do
    fsx -S $seed -N 300 -P . m/fsx > fsx.log 2>&1
    [ ! -e stop ] || break
done &
echo running
transactions=0
until [ -e stop ]; do
    pgbench -n -c 2 -t 25 > pgbench.log 2>&1
    transactions=$((transactions + 50))
done
wait $!
pg_amcheck --install-missing --heapallindexed --table 'pgbench_*'
sums='sum(delta) = (select sum(abalance) from pgbench_accounts)'
[ "$(psql -Atc "select count(*) = $transactions and $sums from pgbench_history")" = t ]
if grep -E 'WARNING|ERROR|PANIC' "$PGDATA/log"; then exit 1; fi
unprivileged pg_ctl stop
echo "pgbench committed $transactions transactions"
