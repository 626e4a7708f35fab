#!/bin/bash
# operations.sh MOUNT NAME: one operation of each kind, including those that a guard refuses. `holdfast` is the new build.
set -euo pipefail
holdfast() { "$HOLDFAST_BIN" "$@"; }
refused() { if "$@" 2> /dev/null; then return 1; fi; }
mkdir -p "$1/$2"/{a,b,limited}
cd "$1/$2"

head -c 300K /dev/urandom > a/file
echo small | dd of=a/inline conv=fsync status=none
ln a/file b/link
ln -s ../a/file b/symlink
mkfifo b/fifo
setfattr -n user.key -v value a/file
setfattr -x user.key a/file
setfacl -d -m u:1000:rwx b
chown 1000:1000 a/inline
truncate -s 1M a/file
fallocate --punch-hole -o 4096 -l 8192 a/file
fallocate -l 2M b/allocated
cp a/file b/copy
mv b/copy a/inline
mv a b/moved

chattr +i b/allocated
refused rm b/allocated
chattr -i +a b/allocated
refused truncate -s 0 b/allocated
chattr -a b/allocated

holdfast quota set "$PWD/limited" --inodes 3
touch limited/{1,2}
refused touch limited/{3,4,5}
holdfast snapshot create "$PWD" before
holdfast clone "$PWD/b" "$PWD/clone"
rm -r b/moved
holdfast trash restore "$PWD/b/moved"
holdfast rm -rf "$PWD/clone"
holdfast snapshot delete "$PWD" before --yes
holdfast sync .
