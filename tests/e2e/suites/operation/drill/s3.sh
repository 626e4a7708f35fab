#!/bin/bash
# The manual's examples for S3 and blobs: first with the credential that `up` provides, then with one of the gateway's own.

export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export AWS_ENDPOINT_URL=http://127.0.0.1:9000

follow docs/access/s3.md#getting-started 1
cluster=$!
eval "$(retry grep 'export AWS_' "/proc/$cluster/fd/1")"
follow docs/access/s3.md#getting-started 2
cmp hello.txt /mnt/demo/notes/hello.txt

follow docs/access/s3-containers.md#health-checks
follow docs/access/s3.md#access-keys
query 'map(.name) == ["backup", "up"]' s3 key list

follow docs/access/s3-identities.md#give-a-key-a-policy
query '.allowed' iam explain --key ann s3:GetObject demo/ann/a
(
    export URL=http://127.0.0.1:9400
    node "$ISSUER_SCRIPT" 9400 keys.json &
    issuer=$!
    retry curl -fsu staff-ann:secret "$URL/token" -d grant_type=client_credentials -d resource=urn:holdfast -o token.json
    jq -r .access_token token.json > token.jwt
    unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
    follow docs/access/s3-identities.md#log-in-with-an-issuers-token
    cmp homes.json /mnt/demo/ann/homes.json
    kill "$issuer"
)
follow docs/access/s3-identities.md#exchange-a-key-for-a-session
mkdir iam-assets
jq '{imported: .}' homes.json > iam-assets/policies.json
follow docs/access/s3-identities.md#import-minios-policies

follow docs/access/s3.md#run-a-gateway
aws --endpoint-url http://127.0.0.1:9001 s3 cp s3://demo/notes/hello.txt - | grep hello
[ "$(curl -s --noproxy '*' -o /dev/null -w '%{http_code}' http://127.0.0.1:9101/metrics)" = 403 ]
holdfast credential create scraper --viewer
curl -fsS --noproxy '*' --cacert scraper.pem --cert scraper.pem --connect-to ::127.0.0.1:9101 https://client.holdfast/metrics | grep '_count{layer="s3",operation="get_object"} 1'
stop $!

# ON is a value of the S3 API, but has the form of a placeholder.
export ON=ON
follow docs/access/s3-object-lock.md#lock-a-bucket
aws s3api get-object-retention --bucket vault --key hello.txt | grep GOVERNANCE

follow docs/access/s3-api.md#versioning
follow docs/access/s3-api.md#lifecycle
follow docs/access/s3-api.md#bucket-policies
follow docs/access/s3-api.md#cors
follow docs/access/s3-api.md#events-of-files
follow docs/protect/audit-trail.md#log-s3-requests
retry grep start access.jsonl
stop $!

holdfast up --dir /srv/new --no-mount --listen 127.0.0.1:7500
(
    export HOLDFAST_VOLMGR=127.0.0.1:7500 KEY=$AWS_ACCESS_KEY_ID SECRET=$AWS_SECRET_ACCESS_KEY
    follow docs/access/s3-import.md#import-buckets
    follow docs/access/s3-import.md#verify
    query '.buckets[0] | .listed > 0 and .unchanged == .listed' s3 import http://127.0.0.1:9000/photos
)
stop $!

(
    holdfast volume create archive
    holdfast volume create projects
    mkdir /mnt/projects
    holdfast mount 127.0.0.1/projects /mnt/projects
    mkdir /mnt/projects/2020
    printf '%s\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" | tee store.key > new.key
    follow docs/operate/object-stores.md#add-a-store
    mkdir old-projects
    follow docs/operate/object-stores.md#move-an-archive-into-a-store
    follow docs/operate/object-stores.md#bring-files-back
    follow docs/operate/object-stores.md#change-a-store
    follow docs/operate/object-stores.md#remove-a-store
    follow docs/protect/scheduled-backups.md#schedule
    retry query '.[0].last_good' backup schedule projects
    follow docs/protect/scheduled-backups.md#restore
    follow docs/protect/recovery.md#restore-lost-files
    holdfast umount /mnt/projects
)

follow docs/access/s3-api.md#notifications
stop $!

{
    follow docs/access/blobs.md#store-and-read-a-blob
} > output
grep world output
{
    follow docs/access/blobs.md#http
} > output
grep -x world output
stop $!
stop "$cluster"

holdfast up --secure --dir /srv/secure --no-mount
export HOLDFAST_CREDENTIAL=/srv/secure/volmgr/admin.pem
follow docs/access/s3.md#secure-clusters
holdfast volume show team-a
stop $!
stop_all
