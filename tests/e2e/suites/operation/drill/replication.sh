#!/bin/bash
# The manual's examples for clones, rollback and replication, with two secure clusters.

printf '127.0.0.2 site-a\n127.0.0.3 site-b\n' >> /etc/hosts
holdfast up --dir /srv/b --listen site-b:7400 --secure --no-mount
holdfast up --dir /srv/a --listen site-a:7400 --secure --mount /mnt/demo
site_a=$!
mkdir -p /etc/holdfast /mnt/demo/project /mnt/replica
for site in a b; do
    cp /srv/$site/volmgr*/admin.pem $site.pem
    cp $site.pem /etc/holdfast
done
echo one > /mnt/demo/project/notes

export HOLDFAST_VOLMGR=site-a HOLDFAST_CREDENTIAL=a.pem
follow docs/protect/clones.md#clone-a-file-or-directory
follow docs/protect/clones.md#compare-snapshots
follow docs/protect/clones.md#roll-back
diff -r /mnt/demo/project /mnt/demo/project-test
unset HOLDFAST_VOLMGR HOLDFAST_CREDENTIAL

follow docs/protect/replication.md#set-up
holdfast replication run site-a/demo --once --credential a.pem --destination-credential none 2>&1 | grep 'access denied'
holdfast mount site-b/standby /mnt/replica --credential b.pem
diff -r /mnt/demo /mnt/replica
follow docs/protect/replication.md#work-from-the-replica

echo two > /mnt/demo/sent
cat > sender.toml << END
[[replication]]
source = "site-a/demo"
credential = "/etc/holdfast/a.pem"
destination_credential = "/etc/holdfast/b.pem"
END
env holdfast serve --config sender.toml &
retry test -e /mnt/replica/sent
stop $!
follow docs/protect/replication.md#monitor

echo three > /mnt/demo/unsent
holdfast replication promote site-b/standby --credential b.pem --source-credential none --yes 2>&1 | grep 'was writable in the last round'
holdfast replication promote site-b/standby --credential b.pem --source-credential a.pem --yes 2>&1 | grep 'not sent'
stop $site_a
follow docs/protect/replication.md#fail-over
echo four > /mnt/replica/meanwhile

holdfast up --dir /srv/a --listen site-a:7400 --mount /mnt/demo
follow docs/protect/replication.md#fail-back
grep four /mnt/demo/meanwhile
[ ! -e /mnt/demo/unsent ]
cp /mnt/demo/.snapshots/before-failback-*/unsent /mnt/demo
query '.sent_bytes == 6' replication run site-a/demo --once --credential a.pem --destination-credential b.pem
diff -r /mnt/demo /mnt/replica

follow docs/protect/replication.md#stop-replicating
query '. == []' replication list site-a/demo --credential a.pem
holdfast umount /mnt/replica
stop_all
