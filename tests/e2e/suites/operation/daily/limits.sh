# shellcheck shell=bash
holdfast up --mount /mnt/demo --metrics 127.0.0.1:7409 --open-metrics
cd /mnt/demo || exit
holdfast volume set demo --trash 7d
mkdir -p homes/{ann/work,bob,carl}
chown -R 7:7 homes/ann
chown 8:8 homes/bob
chown 9:9 homes/carl
fill() { as "$1" dd if=/dev/zero of="$2" bs=64K count="$3" conv=fsync status=none; }
fill 7 homes/ann/work/thesis 15

# The default covers present and new users, but neither root nor those with a quota of their own.
holdfast quota set demo --default-user --size 1M
holdfast quota set demo --user 9 --size 4M
refused quota fill 7 homes/ann/more 4
chown 10 homes/bob
refused quota fill 10 homes/bob/large 32
fill 9 homes/carl/large 32
fill 0 homes/large 32
query 'map(select(.is_default) | [.id, .used_percent]) | sort == [[7, 100], [10, 100]]' quota list demo
eventually 30 query 'any(.problems[]; .kind == "quota" and .grade == "healthy" and (.text | contains("user 7 100%")))' status
curl -fsS --noproxy '*' 127.0.0.1:7409/metrics | grep -Fx 'holdfast_quota_used_percent{volume="demo",quota="user 7"} 100'
holdfast quota remove demo --user 9
refused quota fill 9 homes/carl/more 1
holdfast quota set demo --default-user --size 8M
fill 9 homes/carl/more 1
holdfast fsck demo

# A user needs neither a credential nor an address.
holdfast snapshot create demo monday
cd homes/ann/work || exit
as 7 rm thesis
as 7 holdfast quota list --json | jq -e 'map([.id, .limit_bytes]) == [[7, 8388608]]'
as 7 holdfast trash list --json | jq -e 'map(.path) == ["/homes/ann/work/thesis"]'
as 7 holdfast snapshot list --json | jq -e 'map(.name) == ["monday"]'
[ "$(as 7 ls .snapshots/monday)" = thesis ]
as 7 cp .snapshots/monday/thesis .
cd /mnt/demo || exit

# Two paths to one directory keep their own parents.
[ "$(cd homes/ann/.snapshots/monday/work && ls -R /mnt/demo/.snapshots/monday > /dev/null && pwd -P)" = /mnt/demo/homes/ann/.snapshots/monday/work ]
[ "$(cd .snapshots/monday/homes/ann/work && ls -R /mnt/demo/homes/.snapshots > /dev/null && pwd -P)" = /mnt/demo/.snapshots/monday/homes/ann/work ]

# A directory that was private does not show its past when it is opened. A new one has no past, and can have the name.
mkdir -p vault/inner
echo secret > vault/inner/key
chmod 700 vault
holdfast snapshot create demo tuesday
grep -x secret vault/inner/.snapshots/tuesday/key
for noun in quota snapshot; do refused "Permission denied" as 7 holdfast $noun list /mnt/demo/vault; done
rm vault/inner/key
chmod 755 vault
refused "No such file" as 7 cat vault/inner/.snapshots/tuesday/key
refused "Permission denied" as 7 cat vault/.snapshots/tuesday/inner/key
mkdir -p fresh/.snapshots
touch fresh/.snapshots/stored

# A credential for one directory reaches no snapshot from above that.
holdfast snapshot create demo/homes/ann own
holdfast credential create ann --volume demo --directory /homes/ann --out /run/ann.pem
mkdir /mnt/ann
holdfast mount -o credential=/run/ann.pem 127.0.0.1/demo/homes/ann /mnt/ann
[ "$(echo /mnt/ann/{,work/}.snapshots/*)" = "/mnt/ann/.snapshots/own /mnt/ann/work/.snapshots/own" ]
cmp /mnt/ann/work/{.snapshots/own/,}thesis
refused "No such file" stat /mnt/ann/.snapshots/monday
query 'map(.name) == ["own"]' snapshot list --mine /mnt/ann/work
holdfast umount /mnt/ann
diff <(holdfast find homes/ann/.snapshots | sort) <(find homes/ann/.snapshots | sort)

holdfast quota remove demo --default-user
holdfast quota set demo/homes/carl --size 3M
rm -r homes/carl
holdfast trash restore demo/homes/carl
query 'map([.path, .limit_bytes]) == [["/homes/carl", 3145728]]' quota list demo
eventually 30 query '.[0].state == "ok"' quota list demo
refused quota fill 9 homes/carl/again 32

holdfast volume set demo --quota 20M
refused quota fill 0 all 400
eventually 45 query 'any(.problems[]; .kind == "volume_quota" and (.text | contains("is full")))' status
cd /
stop_all
