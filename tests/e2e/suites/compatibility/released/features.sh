#!/bin/bash
# The interfaces of a secure cluster: credentials, keys, snapshots, storage settings and gateways. See common.sh.

configuration() {
    openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -out /srv/cert.pem -keyout /srv/key.pem 2> /dev/null
    local gateway cache=$'cache_dir = "/srv/cache"\ncache_size = "1G"'
    gateway=$(printf '%s\n' 'tls_cert = "/srv/cert.pem"' 'tls_key = "/srv/key.pem"' 'insecure = false' "credential = \"$HOLDFAST_CREDENTIAL\"")
    for source in 'master_key_file = "/srv/master.key"' 'master_key_command = "cat /srv/master.key"'; do
        cat > all.toml << END
secure = true
metrics = "127.0.0.1:7509"
open_metrics = true
[volmgr]
dir = "/srv/volmgr"
listen = "127.0.0.1:7500"
$source
[metanode]
dir = "/srv/metanode"
listen = "127.0.0.1:7501"
memory = "1G"
[s3]
listen = "127.0.0.1:7502"
$gateway
$cache
domains = ["example.com"]
code = "2+1"
memory = "1G"
open_buckets = 4
webhooks = ["hook=http://127.0.0.1:7508/"]
blob_volumes = ["demo"]
cors_origins = ["https://example.com"]
guess_content_type = true
encrypt = true
access_log = "/srv/access.log"
[console]
listen = "127.0.0.1:7503"
$gateway
domains = ["example.com"]
users = "/srv/users"
s3_endpoint = "https://example.com"
[[nbd]]
images = ["demo/a"]
listen = "127.0.0.1:7504"
$gateway
tls_client_ca = "/srv/cert.pem"
[[nbd]]
images = ["demo/b"]
socket = "/run/b.sock"
${cache/srv\/cache/srv\/other}
read_only = false
shared = true
force = true
memory = "64M"
[[replication]]
source = "127.0.0.1/demo"
destination = "127.0.0.1/standby"
credential = "$HOLDFAST_CREDENTIAL"
destination_credential = "$HOLDFAST_CREDENTIAL"
[[audit_trail]]
volume = "demo"
to = "https://example.com/ingest"
cursor_file = "/srv/trail.cursor"
credential = "$HOLDFAST_CREDENTIAL"
END
        holdfast serve --config all.toml --check-config > /dev/null
        awk '/^\[/ { table = $1 " " } / = / { print "key " table $1 }' all.toml
    done
}

security() {
    answer 'credential create' web --volume demo --directory /tree --read-only --root-squash
    answer 'credential renew' web --out renewed.pem
    answer 'credential create' gateway --service '*'
    answer 'credential revoke' web
    answer 'key generate' /srv/master.key --append
    for command in 'credential list' 'security token' 'security status' 'key rotate' 'key status' plan; do
        answer "$command"
    done
    answer_with '"node":[0-9]' audit
    answer_with '"lowest":\{"clients":[0-9]' 'cluster levels'
    answer_with '"lowest":\{"clients":[0-9]' 'cluster require-level' 1 --yes
    answer 'console user add' ops --users /srv/users
    answer 'console user list' --users /srv/users
    answer 'console user remove' ops --users /srv/users
}

storage() {
    answer 'disk label' ssd "$(holdfast disk list --json | number id)"
    answer 'class set' demo cold --code 2+2
    answer 'class set' demo standard --move-to cold --after 30d
    answer 'class set' demo unused --code 1+1
    answer 'class remove' demo unused
    answer 'class list' demo
    answer 'storage set' demo/tree --class standard --compression lz4
    answer 'storage show' demo/tree
    answer 'dedupe run' demo
    answer 'dedupe schedule' demo --every 1w
    answer 'dedupe status' demo
    answer 'quota set' demo/tree --size 1G --inodes 100
    answer 'quota set' demo --user 1000 --size 1G
    answer 'quota list' demo
    answer 'quota list' /mnt/demo/tree --mine
    answer 'quota remove' demo/tree
    answer 'volume export-metadata' demo exported
    answer 'volume holds' demo
    answer 'volume import-metadata' demo exported --dry-run
    answer 'volume release-hold' demo --all
}

history() {
    local cursor
    cursor=$(holdfast watch demo --once --json | jq -r .cursor)
    answer 'snapshot create' demo first
    answer clone demo/tree demo/clone
    mv /mnt/demo/tree/file /mnt/demo/tree/moved
    answer 'snapshot diff' demo first
    rm -r /mnt/demo/clone
    answer watch demo --once --cursor "$cursor"
    answer 'trash list' demo
    answer 'trash restore' demo/clone --yes
    answer 'snapshot rollback' demo first --yes
    answer 'trash empty' demo --yes
    answer 'snapshot hold' demo first --tag audit
    answer 'snapshot list' demo
    answer 'snapshot release' demo first --tag audit
    answer 'backup create' demo first --output first.tar --no-hold --allow-unencrypted
    answer 'backup verify' first.tar
    answer 'backup list' first.tar
    answer 'backup restore' demo/restored first.tar --no-settings
    answer 'snapshot delete' demo first --yes
    answer 'snapshot schedule' demo daily --every 1d --keep 7
    answer 'snapshot schedule' demo
}

replication() {
    holdfast volume create standby --code 2+1 --encrypt --compression zstd > /dev/null
    answer 'replication create' demo 127.0.0.1/standby --rate 50M --destination-credential "$HOLDFAST_CREDENTIAL"
    answer 'replication run' demo --once --destination-credential "$HOLDFAST_CREDENTIAL"
    answer 'replication list' demo
    answer_with '"synced_ns":[0-9]' status
    answer_with '"lowest":\{"clients":[0-9].*"conversion":\{' status
    answer_with '"conversion":\{' 'volume show' demo
    until grep -qs 'replication_lag_seconds{' metrics && grep -q 'dedupe_running{' metrics; do
        curl -fksS --noproxy '*' -H 'Accept: application/openmetrics-text' --cert "$HOLDFAST_CREDENTIAL" https://127.0.0.1:7409/metrics > metrics
        sleep 0.2
    done
    grep -E '^(# TYPE )?holdfast_' metrics | sed 's/^/scraped cluster|/'
    answer 'replication promote' standby --yes
    answer 'replication delete' demo --yes
}

gateways() {
    answer 's3 key create' app --buckets '*'
    answer 's3 key list'
    answer 's3 key revoke' app
    server 's3 serve' --credential gateway.pem --metrics 127.0.0.1:7411 --open-metrics
    curl -sS --noproxy '*' http://127.0.0.1:9000/ > /dev/null
    answer 's3 probe'
    scrape s3 7411
    stop
    answer 'blob put' all.toml --volume demo
    answer 'blob delete' "$(holdfast blob put all.toml --volume demo)" --volume demo
    answer 'image create' demo/disk --size 1M
    server 'nbd serve' demo/disk --socket /run/nbd.sock --metrics 127.0.0.1:7412 --open-metrics
    nbdcopy --flush all.toml 'nbd+unix:///disk?socket=/run/nbd.sock'
    answer 'image list' demo
    scrape nbd 7412
    stop
    answer 'image resize' demo/disk --size 2M
    answer 'image release' demo/disk --yes
    answer 'image delete' demo/disk --yes
    server console --users /srv/users
    stop
}

cached_mount() {
    mkdir /mnt/cached
    answer mount 127.0.0.1/demo /mnt/cached -o cache_dir=/srv/cache,cache_size=256M,metrics=127.0.0.1:7410,open_metrics
    answer upgrade-mount /mnt/cached
    answer warmup /mnt/cached/tree
    answer info /mnt/cached/tree/file
    answer 'client list' demo
    scrape mount 7410
    umount /mnt/cached
}

answer 'key generate' /srv/master.key
server up --secure --encrypt --master-key-file /srv/master.key --code 2+1 --mount /mnt/demo --metrics 127.0.0.1:7409
export HOLDFAST_CREDENTIAL=$PWD/holdfast-data/volmgr/admin.pem
answer_with '"conversion":\{' 'volume set' demo --trash 1d --trash-size 1G --trash-when-full purge --change-feed on --compression zstd
mkdir /mnt/demo/tree
seq 200000 | dd of=/mnt/demo/tree/file bs=1M conv=fsync status=none
security
configuration
storage
history
replication
gateways
cached_mount
