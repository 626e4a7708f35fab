# shellcheck shell=bash
# smbclient uses files, streams, ACLs and Previous Versions.
as() { smbclient "//10.0.0.1/${share:-share}" -U "$1%secret" -E -c "$2"; }
versions_of() { as alice "allinfo $1" 2>&1 | grep '^@GMT' | sort; }
acl() { smbcacls //10.0.0.1/share -U alice%secret "$@"; }

start_cluster 10.0.0.1
echo team:x:4000:alice,bob >> /etc/group
mkdir /mnt/share/team /mnt/part
start_samba "$(sed -n '/^\[team]/,/^`/p' "$REPOSITORY/docs/access/shares.md" | head -n -1)" \
    '[own]' 'copy = team' 'shadow:mountpoint = /mnt/share/team' \
    '[part]' 'copy = share' 'path = /mnt/part'
fails_with NT_STATUS_ACCESS_DENIED as alice ls
share=team fails_with NT_STATUS_ACCESS_DENIED as alice ls
grep 'root preexec gave' /var/log/samba.log
mount_share

head -c 3M /dev/urandom > large
echo first > small
as alice 'mkdir folder; put large large; put small folder/file; put small large:note'
cmp large /mnt/other/large
[ "$(stat -c %U /mnt/other/large)" = alice ]
[ "$(as bob 'get large:note -')" = first ]
getfattr -n "user.DosStream.note:\$DATA" /mnt/other/large

as bob 'get large copy'
cmp large copy
acl large --add ACL:bob:DENIED/0/READ
acl large | grep 'bob:DENIED'
getfattr -n security.NTACL /mnt/other/large
fails_with NT_STATUS_ACCESS_DENIED as bob 'get large copy'
fails_with 'Permission denied' read_as 4002 /mnt/other/large

# New files stay writable for the team, with and without a default ACL.
install -d -m 2770 -g team /mnt/other/team{,/acl}
setfacl -d -m g::rwx /mnt/other/team/acl
for folder in new acl/new; do
    share=team as alice "mkdir $folder; put small $folder/file"
    [[ $(stat -c '%U:%G %A' /mnt/other/team/$folder{,/file}) = 'alice:team drwxrw'*'alice:team -rw'?rw* ]]
done

mkdir -m 700 /mnt/other/private{1,2}
as alice 'mkdir gone; put small gone/file'
holdfast snapshot create demo daily-20200301-120000
holdfast snapshot create demo unscheduled
# It must not hide those of the volume.
holdfast snapshot create demo/folder nearer
echo second > /mnt/other/folder/file
holdfast snapshot schedule demo hourly --every 1h --keep 24
await compgen -G '/mnt/other/.snapshots/hourly-*'
echo 'third and last' > /mnt/other/new
mv /mnt/other/new /mnt/other/folder/file
[ "$(as alice 'get folder/file -')" = 'third and last' ]
mapfile -t versions < <(versions_of folder/file)
[ "${versions[0]}" = @GMT-2020.03.01-12.00.00 ]
[ "$(as alice "get ${versions[0]}/folder/file -")" = first ]
[ "$(as alice "get ${versions[1]}/folder/file -")" = second ]
[ "$(as bob "ls ${versions[0]}/*" 2>&1 | grep -cE '^ +(folder|gone|large|private[12]|team) ')" = 6 ]

# Samba 4.17 opens no previous version in a deleted folder, so the manual gives this path.
rm -r /mnt/other/gone
as bob 'ls .snapshots/*' 2>&1 | grep daily-20200301-120000
[ "$(as bob 'get .snapshots/daily-20200301-120000/gone/file -')" = first ]

# The share of a folder has the versions from above, and also the folder's own. Here that is one with the default name.
echo second > /mnt/other/team/new/file
own=$(holdfast snapshot create demo/team --json | jq -r .name | sed -E 's/(....)(..)(..)-(..)(..)/@GMT-\1.\2.\3-\4.\5./')
echo third > /mnt/other/team/new/file
[ "$(share=team as bob "get ${versions[0]}/new/file -")" = first ]
holdfast mount 10.0.0.1/demo/team /mnt/part
for share in own part; do
    versions_of new/file | grep -Fx "$own"
    [ "$(as bob "get $own/new/file -")" = second ]
    [ "$(as bob "get ${versions[0]}/new/file -")" = first ]
done
