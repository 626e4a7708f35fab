# shellcheck shell=bash
# A database and a versioned bucket go through restic into a new cluster.
programs=(/usr/lib/postgresql/*/bin)
export PATH=${programs[-1]}:$PATH PGHOST=127.0.0.1 PGUSER=nobody PGDATABASE=postgres
export RESTIC_REPOSITORY=/srv/restic RESTIC_PASSWORD=test RESTIC_CACHE_DIR=/srv/restic-cache
scale=20 objects=100
cd /srv || exit

unprivileged() { setpriv --reuid nobody --regid nogroup --clear-groups "$@" > /dev/null; }
database() { unprivileged pg_ctl -D "/mnt/$HOLDFAST_VOLMGR/db" -t 200 -o '-c unix_socket_directories=' "$@"; }
transactions() { psql -Atc 'select count(*) from pgbench_history'; }
has_passed() { [ "$(transactions)" -ge "$1" ]; }
s3() {
    curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "http://127.0.0.1:9000/demo$1"
}
cluster() {
    export HOLDFAST_VOLMGR=$1
    holdfast up --dir "/srv/$1" --listen "$1:7400" --no-mount --metanodes 1 --s3 127.0.0.1:9000
    server=$!
    attach "$1"
    eval "$(holdfast s3 key create test --buckets '*')"
    await s3 ''
}
files() {
    (cd "$1" && find . -name sweep -prune -o ! -name .s3 -printf '%p %y %m %U %G %n %T@\n' -type f -exec cksum {} + | sort)
}
bucket() {
    s3 '?versioning='
    s3 '?prefix=pages&versions=' | tee versions.xml
    python3 -c 'import xml.etree.ElementTree as xml
for it in xml.parse("versions.xml").findall("{*}Version"):
    print(it.findtext("{*}Key"), it.findtext("{*}VersionId"), sep="?versionId=")' |
        while read -r version; do s3 "/$version" -i | grep -viE '^(date|x-amz-request-id):' | sort; done
}
settings() {
    query '[.quota_bytes, .trash_s, .compression, [.classes[] | .name, .code]]' volume show demo
    query 'map([.path, .limit_bytes])' quota list demo
    holdfast snapshot schedule demo --json
    holdfast storage show demo/pages/1 | grep cold
}

cluster a
restic -q init
s3 '?versioning=' -XPUT -H 'content-type: text/xml' -d '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
install -d -o nobody -m 700 /srv/db
unprivileged initdb --data-checksums --auth trust --no-sync --wal-segsize 1 /srv/db
# The two templates would triple the number of files.
echo $'update pg_database set datistemplate = false\ndrop database template0\ndrop database template1' |
    unprivileged postgres --single -F -D /srv/db postgres
cp -a /srv/db /mnt/a/db
mkdir /mnt/a/pages
holdfast volume set demo --quota 20G --trash 1d --compression lz4
holdfast class set demo cold --code 2+2
holdfast storage set demo/pages --class cold
holdfast quota set demo/db --size 10G
holdfast snapshot schedule demo/pages daily --every 1d --keep 3
database start
pgbench -i -q -s $scale
pgbench -n -c 2 -R 100 -T 600 &
load=$!

since=
for night in 1 2 3; do
    for key in $(seq $objects); do
        s3 "/pages/$key" -XPUT -H 'content-type: text/html' -H "x-amz-meta-night: $night" -H 'x-amz-tagging: a=b' -d "$key of $night"
    done
    s3 /pages/2 -XDELETE
    holdfast quota set demo/pages --size "${night}G"
    committed=$(($(transactions) + 20 * scale))
    await has_passed $committed
    holdfast snapshot create demo $night
    holdfast backup create demo $night ${since:+--since "$since"} | restic -q backup --stdin --stdin-filename $night.tar
    since=$night
done
kill $load
database stop -m immediate
{ files /mnt/a/.snapshots/3; bucket; settings; } > before
[ "$(grep -c '^x-amz-meta-night' before)" = $((3 * objects)) ]
holdfast umount /mnt/a
stop "$server"
rm -r /srv/a

cluster b
dump() { restic dump --path "/$1.tar" latest "/$1.tar"; }
dump 1 | holdfast backup restore demo
dump 2 > 2.tar
head -c -1500 2.tar | refused truncated holdfast backup restore demo
refused 409 s3 /pages/1
{ cat 2.tar; dump 3; } | holdfast backup restore demo
{ files /mnt/b; bucket; settings; } > after
diff before after

rm /mnt/b/db/postmaster.pid
database start
pg_amcheck --install-missing --heapallindexed -t 'pgbench_*'
psql -Atc "select count(*) >= $committed
    and sum(delta) = (select sum(abalance) from pgbench_accounts)
    and sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history" | grep -x t
database stop -m immediate
