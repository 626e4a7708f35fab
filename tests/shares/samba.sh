# shellcheck shell=bash
# smbclient uses files, streams, ACLs and Previous Versions.
as() { smbclient //10.0.0.1/share -U "$1%secret" -E -c "$2"; }
acl() { smbcacls //10.0.0.1/share -U alice%secret "$@"; }

start_cluster 10.0.0.1
start_samba
fails_with NT_STATUS_ACCESS_DENIED as alice ls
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

holdfast snapshot create demo daily-20200301-120000
holdfast snapshot create demo unscheduled
echo second > /mnt/other/folder/file
holdfast snapshot schedule demo hourly --every 1h --keep 24
await compgen -G '/mnt/other/.snapshots/hourly-*'
echo 'third and last' > /mnt/other/new
mv /mnt/other/new /mnt/other/folder/file
[ "$(as alice 'get folder/file -')" = 'third and last' ]
mapfile -t versions < <(as alice 'allinfo folder/file' 2>&1 | grep '^@GMT' | sort)
[ "${versions[0]}" = @GMT-2020.03.01-12.00.00 ]
[ "$(as alice "get ${versions[0]}/folder/file -")" = first ]
[ "$(as alice "get ${versions[1]}/folder/file -")" = second ]
