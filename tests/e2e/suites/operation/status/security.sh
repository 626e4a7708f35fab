# shellcheck shell=bash
holdfast key generate master.key
holdfast up --dir /srv/up --listen "$HOLDFAST_VOLMGR" --no-mount --encrypt --master-key-file master.key --code 2+1 --datanodes 3
cp /srv/up/volmgr/admin.pem .
export HOLDFAST_CREDENTIAL=admin.pem

mv master.key away.key
reported master_key_missing "volume manager"
mv away.key master.key
healthy

holdfast credential create web --volume demo --valid-for 3s
reported credential_expiring web
holdfast credential renew web --valid-for 1y
within 30 'all(.problems[]; .kind != "credential_expiring")'

# A file that is a mount point cannot be replaced.
mount --bind /dev/null /srv/up/data-1/node.pem
reported certificate_renewal data-1
umount /srv/up/data-1/node.pem
healthy

rm /srv/up/volmgr/admin.pem
holdfast dedupe schedule demo --every 1d
reported dedupe demo
holdfast dedupe run demo
healthy
