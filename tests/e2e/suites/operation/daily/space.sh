# shellcheck shell=bash
holdfast up --dir /srv/lab --mount /mnt/demo
cd /mnt/demo || exit
has_stored() { query "[.[].logical_bytes] | add $1" class list demo; }

# Only the last snapshot or copy of some data frees it.
head -c 8M /dev/urandom > kept
head -c 4M /dev/urandom > copied
holdfast snapshot create demo older
holdfast snapshot create demo newer
holdfast clone demo/copied demo/copy
rm kept copied
query '.freed_bytes == 0' snapshot delete demo newer --dry-run
query '.freed_bytes == 0' snapshot delete demo older --dry-run
query '.freed_bytes == 8388608' snapshot delete demo older newer --dry-run
holdfast snapshot delete demo newer --yes | grep "frees nothing"
holdfast snapshot delete demo older --yes | grep "frees about 8"
eventually 90 has_stored '== 4194304'

mkdir -p scratch/{ann,longer} elsewhere
for name in scratch/ann/{old,read,open,fixed} scratch/{big,longer/old} elsewhere/old; do echo data > "$name"; done
head -c 2M /dev/urandom > scratch/big
chown -R 7 scratch/ann
chattr +i scratch/ann/fixed
refused "needs the trash" holdfast trash rule demo/scratch --unused 30d
holdfast volume set demo --trash 1d --trash-size 1M
refused "give a unit" holdfast trash rule demo/scratch --unused 30
holdfast trash rule demo/scratch/longer --unused 30d
holdfast trash rule demo/scratch --unused 10d
query 'length == 0' trash rule demo/scratch --due 9d
query 'map([.uid, .files]) == [[0, 1], [7, 3]]' trash rule demo/scratch --due "$(date -u -d '12 days' +%F)"
[ "$(holdfast trash rule demo/scratch --due 11d --user 7 | sort | xargs)" = "$(echo demo/scratch/ann/{old,open,read})" ]

# Reads from the cache count. A file that the trash cannot keep pauses the rule, which status reports.
exec 8< scratch/ann/open
while cat scratch/ann/read > /dev/null; do sleep 0.5; done &
reader=$!
# The job makes its own credential, as on a volume manager that has joined by a token.
mv /srv/lab/volmgr/admin.pem /srv/moved.pem
holdfast trash rule demo/scratch --unused 12s --yes --credential /srv/moved.pem
eventually 90 test ! -e scratch/ann/old
query 'map(select(.state != "revoked").name) | index("admin") and index("admin-1")' credential list
eventually 90 query 'any(.problems[]; .duty == "purge" and (.text | contains("paused")))' status
ls scratch/big
holdfast volume set demo --trash-size off
eventually 90 test ! -e scratch/big
query 'map([.path, .program]) | sort == [["/scratch/ann/old", "holdfast-purge"], ["/scratch/big", "holdfast-purge"]]' trash list demo
eventually 60 query 'all(.problems[]; .duty != "purge")' status
kill $reader
exec 8<&-

holdfast trash rule demo/scratch --remove
query 'map(.path) == ["/scratch/longer"]' trash rule demo
as 7 holdfast trash restore /mnt/demo/scratch/ann/old
grep -x data scratch/ann/old
cd /
stop_all
