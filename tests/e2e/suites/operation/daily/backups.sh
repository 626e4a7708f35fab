# shellcheck shell=bash
export HOLDFAST_S3_ACCESS_KEY_ID=store-key HOLDFAST_S3_SECRET_ACCESS_KEY=store-secret
printf 'store-key\nstore-secret\n' > store.key
url=http://127.0.0.1:9000/vault/lab objects=/mnt/vault/lab/backups
small=(--metanodes 1 --datanodes 3 --code 2+1)
serve_bucket() {
    holdfast up --dir /srv/bucket --listen 127.0.0.1:7500 "${small[@]}" --mount /mnt/vault --volume vault --s3 127.0.0.1:9000
    bucket=$!
}
serve_cluster() {
    holdfast up --dir /srv/lab "${small[@]}" --no-mount --encrypt --master-key-file master.key --metrics 127.0.0.1:7409 --open-metrics
    cluster=$!
}
is() { query ".[0] | $1" backup schedule demo; }
numbers() { query "map(.number) == $1" backup list --from vault; }
back_up() {
    holdfast backup schedule demo --now
    eventually 120 is ".last_good.number == $1"
}
metric() { curl -fsS --noproxy '*' 127.0.0.1:7409/metrics | grep -x "holdfast_backup_$1{volume=\"demo\"} $2"; }
tree() { (cd "$1" && find . -type f -printf '%p %m %U %T@ %n\n' | sort && find . -type f | sort | xargs sha256sum); }

serve_bucket
holdfast key generate master.key
serve_cluster
mkdir /mnt/demo
holdfast mount 127.0.0.1/demo /mnt/demo
mkdir /mnt/demo/{a,z}
echo 'a secret' | tee /mnt/demo/{a,z}/note{1..20} > /dev/null
head -c 70M /dev/urandom > /mnt/demo/large
holdfast store add vault "$url" --key-file store.key --rate 4M
refused "need --backup-key" holdfast backup schedule demo --store vault --allow-plaintext
refused "no store 'other'" holdfast backup schedule demo --store other --backup-key backup.key
refused "AGE-SECRET-KEY" holdfast backup schedule demo --store vault --backup-key master.key
holdfast backup schedule demo --store vault --backup-key backup.key --keep 2 --full-every 2 --every 3650d
refused "replaces the key" holdfast backup schedule demo --backup-key bakup.key
[ ! -e bakup.key ]
eventually 30 query '.backups != []' status
refused "is backed up to this store" holdfast store remove vault

# A kill in the middle of a file costs none of the parts that were recorded.
eventually 120 is '.running.stored_bytes > 0'
holdfast store set vault --rate off
holdfast umount /mnt/demo
kill -KILL "$cluster"
wait "$cluster" || true
first=$(echo "$objects"/data/*/00000001/0000000000-*)
serve_cluster
holdfast mount 127.0.0.1/demo /mnt/demo
eventually 120 is '.last_good.number == 1'
parts=("$objects"/data/*/00000001/*)
[ ${#parts[@]} = 5 ]
[ "${parts[0]}" = "$first" ]
[ "${parts[4]##*-}" != "${first##*-}" ]
if grep -rq 'a secret' "$objects"; then false; fi
mkdir plain
for part in "${parts[@]}"; do age --decrypt --identity backup.key "$part"; done | tar -xC plain
diff -r plain /mnt/demo

# An outage of the store is reported, and the backup follows when it ends.
stop "$bucket"
echo changed > /mnt/demo/a/note1
mv /mnt/demo/z /mnt/demo/a/moved
holdfast backup schedule demo --now
eventually 120 is '.error | contains("cannot use the store")'
serve_bucket
eventually 120 is '.last_good.number == 2 and .error == null'
query '.[1] | .base == 1 and .stored_bytes < 1e6' backup list --from vault

# A chain stays whole while one of its backups is kept.
holdfast key generate --append master.key
holdfast key rotate
rm /mnt/demo/large
back_up 3
numbers '[1, 2, 3]'
ln /mnt/demo/a/note2 /mnt/demo/link
back_up 4
eventually 60 numbers '[3, 4]'
[ "$(cd "$objects"/data/* && find . -type f | wc -l)" = 2 ]
query 'map(.name) == ["backup-4"]' snapshot list demo
eventually 30 metric age_seconds '[0-9]*'
metric overdue 0

# Damage is found by reading back, and the next backup depends on none of it.
eventually 60 query 'all(.checked_ns)' backup list --from vault
dd if=/dev/zero of="$(echo "$objects"/data/*/00000003/*)" bs=1 seek=1000 count=8 conv=notrunc status=none
holdfast backup schedule demo --check-every 1s
eventually 60 query 'any(.problems[]; .kind == "backup_damaged" and .grade == "mending")' status
metric broken 1
query 'map(.state) == ["damaged", "broken"]' backup list --from vault
refused "no restorable backup" holdfast backup verify --from vault --backup demo --backup-key backup.key
refused "is damaged" holdfast backup verify --from vault --backup demo@4 --backup-key backup.key
holdfast backup schedule demo --check-every 30d
back_up 5
eventually 60 query 'last.checked_ns' backup list --from vault

# A missing object is found before a backup follows it.
rm "$objects"/data/*/00000005/*
back_up 6
query 'last.base == null' backup list --from vault
holdfast backup schedule demo --full
eventually 120 is '.last_good.number == 7'
query 'last.base == null' backup list --from vault
head -c 3M /dev/urandom >> /mnt/demo/a/note3
back_up 8
eventually 60 numbers '[7, 8]'
eventually 60 query 'all(.checked_ns)' backup list --from vault
tree /mnt/demo > expected

# All servers are destroyed. The new cluster has another master key, and leaves the bucket as it is.
holdfast umount /mnt/demo
stop "$cluster"
rm -r /srv/lab master.key
tree "$objects" > stored
query 'map(.volume) == ["demo", "demo"]' backup list --from "$url" --key-file store.key
refused "no store at" holdfast backup list --from "${url}x" --key-file store.key
holdfast key generate master.key
serve_cluster
refused "belongs to cluster" holdfast store add vault "$url" --key-file store.key
refused "--backup-key" holdfast backup restore demo --from "$url" --key-file store.key
age-keygen --output other.key
refused "another key" holdfast backup restore demo --from "$url" --key-file store.key --backup-key other.key
holdfast backup restore demo --from "$url" --key-file store.key --backup-key backup.key
holdfast mount 127.0.0.1/demo /mnt/demo
tree /mnt/demo | diff - expected
query '. == []' backup schedule demo
tree "$objects" | diff - stored
holdfast umount /mnt/demo
stop_all
