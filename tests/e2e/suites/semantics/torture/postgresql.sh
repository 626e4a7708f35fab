# shellcheck shell=bash
# Transactions, a stop without a checkpoint, recovery; then all pages are checked, and the sums that pgbench keeps equal.
programs=(/usr/lib/postgresql/*/bin)
export PATH=${programs[-1]}:$PATH PGDATA=$PWD/data PGHOST=127.0.0.1 PGUSER=nobody PGDATABASE=postgres
unprivileged() { setpriv --reuid nobody --regid nogroup --clear-groups "$@" > /dev/null; }
chown nobody .
unprivileged initdb --data-checksums --auth trust
unprivileged pg_ctl -l log -o '-c unix_socket_directories=' start
pgbench -i -q -s 5
pgbench -c 4 -t 1000 | grep tps
unprivileged pg_ctl -l log -m immediate restart
grep 'redo done' log
pg_amcheck --install-missing --heapallindexed --parent-check
psql -Atc 'select count(*) = 4000 and sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history' | grep -x t
unprivileged pg_ctl stop
