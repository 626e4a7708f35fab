#!/bin/bash
# Compares `holdfast du` and `holdfast rm` with coreutils. `a` is a plain mount of the volume `walks`, and `b` has asyncdirs.
set -Eeuo pipefail
trap 'echo "failed at line $LINENO ${BASH_LINENO[*]}: $BASH_COMMAND"; cat "$errors"' ERR
errors=$PWD/errors
other=$PWD/b
exec >&2 9< "$(command -v holdfast)"
holdfast volume set walks --trash 1d
cd a
chmod 777 .
user=(setpriv --reuid 7 --regid 7 --groups 50)
# The prefix of all compared commands, and whether they must do without batches.
as=()
slow=0

# ours STATUS ARGUMENT...
ours() {
    local status=0
    "${as[@]}" /proc/self/fd/9 "${@:2}" 2> "$errors" || status=$?
    [ "$status $(grep -c -m 1 'file by file' "$errors" || true)" = "$1 $slow" ]
}

# same_du STATUS ARGUMENT...
same_du() {
    ours "$1" du "${@:2}" > "$errors.out"
    diff -a "$errors.out" <("${as[@]}" du "${@:2}" 2> /dev/null || true)
}

names() {
    find "$1" -printf '%P %y %n\n' | sort
}

# Hard links, holes, symbolic links and odd names, some of which the two mounts have not sent yet.
mkdir -p t/{z/deep,a,empty,long} outside
seq 3000 | tee t/z/linked outside/kept t/$'new\nline' t/$'\xff -x' > /dev/null
ln t/z/linked t/a/linked
ln outside/kept t/a/kept
ln -s ../outside t/link
mkfifo t/fifo
truncate -s 1G t/sparse
(cd "$other/t/long" && seq -f %0250g 70 | xargs mkdir && seq 300 | xargs touch && seq 5000 > ./1)
echo end >> t/sparse
same_du 0 t
same_du 0 -sk t
same_du 0 -sm t
same_du 0 -ah0 t/
same_du 0 --inodes -cd1 outside t t/link
same_du 0 -s t/a t/sparse t t/z
same_du 1 -bc t/sparse missing t/link
[ "$(holdfast du -s :/walks/t --json | jq '.[0].allocated_bytes')" = "$(du -sB1 t | cut -f1)" ]
holdfast snapshot create walks s
same_du 0 .snapshots
ours 1 rm -r .snapshots/s/t/a

for refused in t/. t/a/.. t/link/ missing "$(pwd -P)" :/walks "$errors.out"; do ours 1 rm -r "$refused"; done
ours 1 rm t
ours 0 rm -f
mkdir -p told/d/e
touch told/{f,d/f} single
ours 0 rm -rv told single > "$errors.out"
mkdir -p told/d/e
touch told/{f,d/f} single
diff <(LC_ALL=C rm -rv told single | sort) <(sort "$errors.out")
mkdir held
holdfast snapshot create walks/held s
ours 1 rm -r held
grep -q 'it has snapshots' "$errors"
ours 0 rm -f missing :/walks/missing
before=$(names t/z)
ours 0 rm -r t/z
holdfast trash restore walks/t/z --yes
[ "$(names t/z)" = "$before" ]
[ "$(holdfast rm -r :/walks/t/z --json | jq .removed)" = 3 ]
# Both kernels have cached what is removed. The rename is deferred, and the file stays open.
mv "$other/t/empty" "$other/outside/"
stat {.,"$other"}/{t/a/kept,outside/kept} > /dev/null
exec 8< t/a/linked 7< t/a
ours 0 rm -r t
[[ ! -e /proc/self/fd/7/kept && ! -e t && ! -e $other/t && -d outside/empty ]]
[ "$(stat -c %h {.,"$other"}/outside/kept | xargs) $(wc -l <&8)" = '1 1 3000' ]

guarded() {
    mkdir -p "$1"/{own,readonly,closed,blind,group,allowed,denied,sticky,flags,append}/d "$1/void"
    touch "$1"/{own,readonly,closed,blind,group,allowed,denied,sticky,flags,append}/{f,d/f}
    chown -R 7 "$1"
    cd "$1"
    chown 8:50 group denied sticky sticky/f
    chown 8 allowed
    chmod 500 readonly
    chmod 0 closed void
    chmod 600 blind
    chmod 770 group allowed denied
    chmod 1777 sticky
    setfacl -m u:7:rwx allowed
    setfacl -m u:7:rx denied
    chattr +i flags/f
    chattr +a append
    cd ..
}

# An ordinary user achieves the same as with coreutils: in batches, and from another mount namespace without them.
guarded expected
if "${user[@]}" rm -rf expected 2> /dev/null; then false; fi
as=("${user[@]}")
for slow in 0 1; do
    guarded "g$slow"
    same_du 1 -a --inodes "g$slow"
    ours 1 rm -r "g$slow"
    diff <(names expected) <(names "g$slow")
    as=(unshare -m "${user[@]}")
done
as=(setpriv --bounding-set=-all)
ours 1 rm -r g0/closed
test -e g0/closed/f
as=()

# Other mounts are counted, and neither they nor the files that they hide are removed.
mkdir -p n/{tmp,bound,plain} view
seq 2000 | tee n/{tmp,bound,plain}/f > /dev/null
trap 'umount -q n/tmp n/bound view || true' EXIT
mount -t tmpfs none n/tmp
mount --bind outside n/bound
mount --bind -o ro n view
seq 9000 > n/tmp/g
same_du 0 n
same_du 0 -x n
ours 1 rm -r view/plain
test -e n/plain/f
ours 1 rm -r n
[[ -e n/tmp/g && -e outside/kept && -e view/tmp/f && -e view/bound/f && ! -e n/plain ]]
