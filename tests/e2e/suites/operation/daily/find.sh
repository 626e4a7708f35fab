# shellcheck shell=bash
holdfast up --mount /mnt/demo
python3 "$SUITE/compare_find.py" /mnt/demo "${PROPTEST_RNG_SEED:-1}"
cd /mnt/demo || exit

# Only the caller's own permissions count.
mkdir -p homes/{ann/private,bob}
head -c 8192 /dev/urandom | tee homes/ann/private/diary homes/bob/{one,two} > /dev/null
ln homes/bob/one homes/bob/again
chown -R 7:70 homes/ann
chown -R 8:70 homes/bob
chmod 700 homes/ann/private
diff <(as 8 holdfast find homes | sort) <(as 8 find homes | sort)
refused "Permission denied" as 8 holdfast find homes -name diary
refused credential as 8 holdfast find :/demo/homes
[ "$(holdfast find :/demo/homes -user 7 -type f -class standard -unused -1)" = :/demo/homes/ann/private/diary ]
[ -z "$(holdfast find homes -type f ! -class STANDARD)" ]
for top in homes :/demo/homes; do refused "no such storage class" holdfast find "$top" -class cold; done
query '.[0] | .uid == 7 and .size_bytes == 8192 and .class == "standard" and .type == "f"' find homes/ann/private/diary
query 'map(.path) == ["homes"]' find homes -maxdepth 0
query 'map(.path) == [":/demo/homes", "total"]' du -sc :/demo/homes
refused "paths must precede" holdfast find . -name one two
refused "xargs -0" holdfast find . -delete

# A file with two names counts once, with or without a mount.
for top in homes :/demo/homes; do
    query 'map([.uid, .inodes, .apparent_bytes]) | sort == [[0, 1, 0], [7, 3, 8192], [8, 3, 16384]]' du --by owner "$top"
    query 'map([.gid, .inodes]) == [[0, 1], [70, 6]]' du --by group "$top"
    query 'map([.unused_days, .inodes]) == [[0, 7]]' du --by age "$top"
done

holdfast snapshot create demo monday
rm homes/ann/private/diary
mkdir homes/new
head -c 4096 /dev/urandom | tee homes/bob/three homes/new/{a,b} > /dev/null
[ "$(holdfast du -b -d 1 --since monday homes | xargs)" = "-8192 homes/ann +4096 homes +4096 homes/bob +8192 homes/new" ]
[ "$(holdfast du -b --by owner --since monday :/demo/homes | cut -f 1 | xargs)" = "-8192 +12288" ]
[ "$(holdfast du -bs --since monday homes/new)" = $'+8192\thomes/new' ]
refused "no snapshot 'tuesday'" holdfast du --since tuesday homes
chmod 700 homes/bob
refused "cannot compare" as 9 holdfast du --since monday homes/bob
chmod 755 homes/ann/private
refused "cannot compare" as 9 holdfast du --since monday homes
for top in .snapshots/monday/homes homes/.snapshots/monday :/demo/.snapshots/monday/homes; do
    [ "$(holdfast find "$top" -name diary)" = "$top/ann/private/diary" ]
done
cd /
stop_all
