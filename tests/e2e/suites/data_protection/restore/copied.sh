# shellcheck shell=bash
# The directory of the only volume manager of a secure cluster is copied, and later copied back without its admin credential.

up() {
    holdfast up --dir data --no-mount --encrypt --master-key-file master.key --metanodes 4
    cluster=$!
}

holdfast key generate master.key
up
export HOLDFAST_CREDENTIAL=data/volmgr/admin.pem
holdfast volume create deleted
holdfast volume create before
holdfast credential create revoked --viewer
holdfast s3 key create revoked --buckets demo
stop $cluster
cp -a data/volmgr copy
cp -a data twin

up
refused 'already runs on this machine' holdfast up --dir twin --listen 127.0.0.1:7499 --no-mount
holdfast credential revoke revoked
holdfast credential create later --viewer
holdfast s3 key revoke revoked
holdfast s3 key create lost --buckets demo
holdfast cluster set --grace 17m
holdfast volume delete deleted --yes
holdfast volume set before --rename after --quota 3G
holdfast metanode replace "$(query '.[0].id' metanode list)"
holdfast volume create payroll --encrypt
mkdir mnt
holdfast mount 127.0.0.1/payroll mnt
echo confidential > mnt/salaries
holdfast umount mnt
stop $cluster
rm -r data/volmgr
mv copy data/volmgr
rm "$HOLDFAST_CREDENTIAL"

up
holdfast volume create payroll
holdfast mount 127.0.0.1/payroll mnt
[ -z "$(ls mnt)" ]
holdfast umount mnt

id=$(await unknown payroll)
refused 'with --name' holdfast volume adopt "$id"
holdfast volume adopt "$id" --name salaries
refused 'no unknown volume' holdfast volume discard "$id" --yes
holdfast mount 127.0.0.1/salaries mnt
grep confidential mnt/salaries
holdfast umount mnt

await query '.quota_bytes == 3221225472' volume show after
query '.healing.grace_ms == 1020000' status
refused revoked holdfast volume list --credential revoked.pem
holdfast volume list --credential later.pem
holdfast credential revoke later
refused revoked holdfast volume list --credential later.pem
query 'length == 0' s3 key list
problem restored 'S3 keys.*: lost'
problem unconfirmed_volume 'holdfast volume delete deleted --force'
query '[.problems[] | select(.volume == "deleted") | .kind] == ["unconfirmed_volume"]' status
holdfast volume delete deleted --force --yes
await is_healthy
stop $cluster
