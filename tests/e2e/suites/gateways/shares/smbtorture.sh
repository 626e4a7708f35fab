# shellcheck shell=bash
# Each test of smbtorture that passes on a share of the local disk passes on a mount.
groups=(connect read rw create rename getinfo setinfo lock streams)

passed() {
    for group in "${groups[@]}"; do
        smbtorture //10.0.0.1/"$1" -U alice%secret --fullname "smb2.$group" || true
    done &> "/var/log/$1.log"
    sed -n 's/^success: //p' "/var/log/$1.log" | sort > "$1"
}

start_cluster 10.0.0.1
mount_share
mkdir -m 777 /srv/local
start_samba '[local]' 'copy = share' 'path = /srv/local' 'root preexec ='
passed local
passed share
echo "passed: $(wc -l < local) on $(findmnt -no FSTYPE -T /srv/local), $(wc -l < share) on a mount"
[ "$(wc -l < local)" -ge 60 ]
comm -23 local share > failed
grep -A 2 -Ff failed /var/log/share.log >&2 || true
[ ! -s failed ]
