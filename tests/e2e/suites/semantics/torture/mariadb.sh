# shellcheck shell=bash
# Transactions, a kill, recovery; then the table is checked, and no committed step is missing.
options=(--no-defaults --user=root --datadir="$PWD/data")
ask() { mariadb --no-defaults -h 127.0.0.1 -u root -N test "$@"; }
start() {
    mariadbd "${options[@]}" --bind-address=127.0.0.1 --socket=socket >> "$LOCAL/log" 2>&1 &
    server=$!
    until ask -e 'do 1' 2> /dev/null; do kill -0 $server; sleep 0.2; done
}
mariadb-install-db "${options[@]}" --auth-root-authentication-method=normal > /dev/null
start
ask -e 'create table t (id int primary key, n int, text char(32), key (text)) select seq id, 0 n, md5(seq) text from seq_1_to_100000'
seq 4000 | sed 's/.*/update t set n = n + 1, text = md5(rand()) where id = & * 23;/' | ask
kill -KILL $server
wait
start
grep -i 'crash recovery' "$LOCAL/log"
ask -e 'check table t extended' | grep 'status.OK'
ask -e 'select sum(n) from t' | grep -x 4000
kill $server
wait
