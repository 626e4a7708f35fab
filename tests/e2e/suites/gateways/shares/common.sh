# shellcheck shell=bash
# Precedes each script of the suite `shares`, on a host of its own or in a guest. The working directory has `deploy`.
# Servers run on 10.0.0.1 with the shipped files, unchanged.
set -euxo pipefail
PATH=$PWD:$PATH:/usr/sbin

await() {
    local - deadline=$((SECONDS + 150))
    set +x
    until "$@"; do
        [ $SECONDS -lt $deadline ]
        sleep "${PAUSE:-0.2}"
    done
}

# fails_with TEXT COMMAND...
fails_with() {
    local output
    if output=$("${@:2}" 2>&1); then return 1; fi
    [[ $output = *"$1"* ]]
}

# read_as UID FILE
read_as() { setpriv --reuid "$1" --regid "$1" --clear-groups cat "$2"; }

# Creates two files in a directory. For user 4001, the ACL of each says the opposite of its mode.
create_acl_files() {
    echo text | tee "$1/allowed" > "$1/denied"
    setfacl --set u::rw,g::-,o::-,u:4001:r "$1/allowed"
    setfacl --set u::rw,g::r,o::r,u:4001:- "$1/denied"
}

enforces_acls() {
    [ "$(read_as 4001 "$1/allowed")" = text ]
    fails_with 'Permission denied' read_as 4001 "$1/denied"
    [ "$(read_as 4002 "$1/denied")" = text ]
    fails_with 'Permission denied' read_as 4002 "$1/allowed"
}

# start_cluster ADDRESS: /mnt/other is a mount that no server uses.
start_cluster() {
    export HOLDFAST_VOLMGR=$1
    mkdir -p /mnt/share /var/log /var/cache
    mount -t tmpfs tmpfs /var/log
    mount -t tmpfs tmpfs /var/cache
    trap '[ $? = 0 ] || tail -n 20 /var/log/*.log >&2' EXIT
    holdfast up --dir /srv/cluster --listen "$1:7400" --mount /mnt/other --metanodes 1 &> /var/log/cluster.log &
    await mountpoint -q /mnt/other
    chmod 777 /mnt/other
}

mount_share() {
    holdfast mount "$HOLDFAST_VOLMGR/demo" /mnt/share -o dirsync
}

listens() {
    (: < "/dev/tcp/10.0.0.1/$1") 2> /dev/null
}

# start_samba [LINE...]: the lines define further shares. The users alice and bob have the password "secret".
start_samba() {
    install -D -m 644 deploy/shares/smb.conf /etc/samba/smb.conf
    printf '%s\n' "$@" >> /etc/samba/smb.conf
    mkdir -p /var/lib/samba/private /var/{log,cache}/samba /run/samba
    echo "10.0.0.1 $(hostname)" >> /etc/hosts
    local user id=4000
    for user in alice bob; do
        echo "$user:x:$((++id)):$id::/:" >> /etc/passwd
        echo "$user:x:$id:" >> /etc/group
        printf 'secret\nsecret\n' | smbpasswd -s -a $user
    done
    smbd --foreground --debug-stdout < /dev/null &> /var/log/samba.log &
    await listens 445
}

start_rpcbind() {
    mkdir -p /run/rpcbind
    rpcbind -f &> /var/log/rpcbind.log &
    await listens 111
}

start_nfsd() {
    install -D -m 644 -t /etc/exports.d deploy/shares/holdfast.exports
    install -D -m 644 -t /etc/sysctl.d deploy/shares/60-holdfast-nfsd.conf
    sysctl -p /etc/sysctl.d/60-holdfast-nfsd.conf
    mkdir -p /var/lib/nfs/rpc_pipefs
    touch /etc/exports /var/lib/nfs/{etab,rmtab}
    mount -t nfsd nfsd /proc/fs/nfsd
    mount -t rpc_pipefs rpc_pipefs /var/lib/nfs/rpc_pipefs
    nfsdcld --foreground &> /var/log/nfsdcld.log &
    await test -s /var/lib/nfs/nfsdcld/main.sqlite
    exportfs -r
    rpc.mountd --foreground --port 20048 &> /var/log/mountd.log &
    await listens 20048
    rpc.nfsd 4
    # NFSv4 locks would also wait for the 90 s in which NFSv3 clients can reclaim theirs.
    echo Y > /proc/fs/lockd/nlm_end_grace
}
