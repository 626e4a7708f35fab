#!/bin/bash
# The manual's examples for security: first on a new secure cluster, then on an open one that is secured while it is mounted.

fails() {
    ! "$@"
}

follow docs/protect/security.md#create-a-secure-cluster
fails holdfast volume list --credential none
follow docs/protect/security.md#enroll-nodes

follow docs/protect/credentials.md#create-a-credential
follow docs/protect/credentials.md#use-a-credential
query 'any(.credential == "web")' client list demo
follow docs/operate/monitoring.md#metrics-in-a-secure-cluster

(
    export URL=http://127.0.0.1:9400 HOME=$PWD
    node "$ISSUER_SCRIPT" 9400 keys.json &
    issuer=$!
    retry curl -fs "$URL/jwks"
    follow docs/protect/single-sign-on.md#set-it-up 1
    sender=$!
    FINGERPRINT=$(holdfast iam show role staff --json | jq -r .fingerprint)
    export FINGERPRINT
    unset HOLDFAST_CREDENTIAL
    mkdir /mnt/staff
    {
        retry grep -o 'http://[^ ]*user_code[^ ]*' login.log > url
        env -C "${ISSUER_SCRIPT%/console/*}/s3" python -B -c 'import issuer; issuer.confirm(input(), "staff-ann")' < url
    } &
    {
        follow docs/protect/single-sign-on.md#set-it-up 2
    } 2> login.log
    touch /mnt/staff/hers
    retry grep 'staff:staff-ann#.*/hers' demo.jsonl
    umount /mnt/staff
    kill "$issuer"
    stop "$sender"
)
# Its login would delay the rotation of the CA below.
holdfast iam delete role staff

follow docs/protect/credentials.md#restrictions
echo hello > /mnt/web/public/file
grep hello /mnt/public/file
fails touch /mnt/public/file
follow docs/protect/credentials.md#revoke-a-credential
retry fails cat /mnt/public/file
umount /mnt/public

follow docs/protect/credentials.md#expiry-and-renewal
follow docs/protect/credentials.md#rotate-the-ca 1
follow docs/protect/credentials.md#rotate-the-ca 2
retry query '.outdated_credentials == []' security status
follow docs/protect/credentials.md#rotate-the-ca 3
retry touch /mnt/web/rotated
umount /mnt/web /mnt/demo

follow docs/access/kubernetes.md#install 2
holdfast volume create pvc-1 --credential kubernetes.pem
holdfast snapshot create pvc-1 --credential kubernetes.pem

follow docs/protect/credentials.md#replace-a-lost-admin-credential
follow docs/protect/security.md#audit-log
query 'any(.actor == "admin" and (.action | test("revoke.*guests")))' audit
stop_all
unset HOLDFAST_CREDENTIAL
rm web.pem

# The separate datanode stands in for a second host.
cat > /etc/holdfast/holdfast.toml << END
volmgr = { dir = "/srv/open/volmgr", listen = "127.0.0.1:7400" }
metanode = { dir = "/srv/open/metanode", listen = "127.0.0.1:7401" }
datanode = [{ dir = "/srv/open/datanode1", disks = "/srv/open/disk1", listen = "127.0.0.1:7402" }]
END
mkdir -p /srv/open/disk1 /mnt/photos
holdfast format --open
start holdfast serve
holdfast datanode format --dir /srv/open/datanode2 --disk /srv/open/disk2
holdfast datanode serve --dir /srv/open/datanode2 --disk /srv/open/disk2 --listen 127.0.0.1:7403
retry holdfast volume create photos --code 1+1
holdfast mount 127.0.0.1:7400/photos /mnt/photos
echo before > /mnt/photos/file

{
    follow docs/protect/security.md#secure-a-running-cluster 1
} > enabled
HOLDFAST_JOIN_TOKEN=$(grep -o 'hf1\.[0-9a-f.]*' enabled) holdfast security join --dir /srv/open/datanode2
follow docs/protect/security.md#secure-a-running-cluster 2
follow docs/protect/security.md#secure-a-running-cluster 3
follow docs/protect/security.md#secure-a-running-cluster 4
fails holdfast volume list --credential none
echo after >> /mnt/photos/file
umount /mnt/photos
stop_all
