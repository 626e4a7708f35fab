#!/bin/bash
# A secure cluster that uses every stored format, in ./golden. Its keys protect only this test data.
#   features.sh fill     creates it, prints its description, and kills it
#   features.sh compare  starts it, and compares it with ./expected
#   features.sh check    also restarts and uses it
# The description has one fact a line. A later release may add facts, but not lose or change one.
set -euo pipefail
shopt -s inherit_errexit
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR
export LC_ALL=C HOLDFAST_CREDENTIAL=$PWD/golden/data/volmgr/admin.pem

start() {
    : > up.json
    env -u HOLDFAST_CREDENTIAL holdfast up --dir golden/data --no-mount --master-key-file golden/master.key \
        --s3 127.0.0.1:9000 --json "$@" > up.json &
    cluster=$!
    until grep -q '"ready"' up.json; do kill -0 "$cluster"; sleep 0.2; done
}

mount_all() {
    for volume in demo plain standby bucket; do
        mkdir -p /mnt/$volume
        holdfast mount 127.0.0.1/$volume /mnt/$volume -o retry=1min,inline > /dev/null
    done
}

# s3 METHOD PATH [CURL OPTION]...
s3() {
    curl --fail-with-body -sS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$(cat golden/s3-key)" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X "$1" "http://127.0.0.1:9000/$2" "${@:3}"
}

element() {
    grep -oP "(?<=<$1>)[^<]*"
}

md5() {
    printf %s "$1" | openssl md5 -binary | base64
}

# Whether the archive is of 08d2674 or later.
has_level_19() {
    [ -d golden/backups ]
}

# Whether it is of f66da71 or later.
has_level_24() {
    [ -d golden/identities ]
}

base64url() {
    basenc --base64url -w 0 | tr -d =
}

# The issuer is never contacted: the cluster has its public key, and the archive a token that lasts until 2100.
create_issuer() {
    local signed
    openssl genrsa -out issuer.key 2048
    jq -n --arg n "$(openssl rsa -in issuer.key -noout -modulus | cut -d = -f 2 | basenc --base16 -d | base64url)" \
        '{keys: [{kty: "RSA", alg: "RS256", kid: "golden", e: "AQAB", n: $n}]}' > jwks.json
    signed=$(printf '{"alg": "RS256", "kid": "golden"}' | base64url).$(printf '{"iss": "https://issuer.invalid", "aud": "holdfast",
        "sub": "1", "email": "ann@example.com", "roles": ["staff"], "iat": 1700000000, "exp": 4102444800}' | base64url)
    echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign issuer.key | base64url)" > golden/identities/token
    holdfast iam set issuer sso https://issuer.invalid --jwks-file jwks.json --subject-claim email --groups-claim roles
}

create_identities() {
    mkdir golden/identities
    create_issuer
    echo '{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bucket/homes/*"},
        {"Effect": "Deny", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/homes/denied"}]}' > homes.json
    holdfast iam set policy homes homes.json
    holdfast iam set group staff --policy homes
    holdfast iam set key ann --group staff
    holdfast s3 key create ann --json | jq -r '.access_key_id + ":" + .secret_access_key' > golden/identities/key
    holdfast iam set role uploader --policy homes --key ann --group staff
    holdfast iam set role staff --volume demo --read-only --policy homes --issuer sso --audience holdfast --token-group staff --max-duration 12h
    holdfast iam set role ops --admin --issuer sso --audience holdfast --subject 'root@*'
}

# The store is a bucket of the same cluster, so its objects are in the archive.
create_store() {
    s3 PUT archive
    (umask 077 && tr : '\n' < golden/s3-key > store.key)
    holdfast store add remote http://127.0.0.1:9000/archive/golden --key-file store.key --gather 1s --rate 1G --volume demo --after 10y
    holdfast class set plain remote --store remote --allow-plaintext --recall-on-read on
}

is_stored() {
    holdfast info "$1" --json | jq -e '.[0].chunks | length > 0 and all(.store == "remote")'
}

# An encrypted and a plain object, and a batch with the operations of level 22.
fill_level_24() {
    local volume top=/mnt/plain/$1-batch
    for volume in demo plain; do
        mkdir "/mnt/$volume/$1-stored"
        holdfast storage set "$volume/$1-stored" --class remote
        seq -f "$1 stored %g" 9000 | dd of="/mnt/$volume/$1-stored/file" conv=fsync bs=1M iflag=fullblock status=none
    done
    for volume in demo plain; do until is_stored "/mnt/$volume/$1-stored/file"; do sleep 0.5; done; done
    mkdir "$top"
    echo "$1 batch" > "$top/new"
    ln "$top"/{new,link}
    setfattr -n user.batch -v "$1" "$top/new"
    truncate -s 8 "$top/new"
    mv "$top"/{new,renamed}
    holdfast sync /mnt/plain
}

create() {
    mkdir golden/backups
    holdfast cluster set --host-grace 2h
    holdfast volume create plain --code 4+2 --quota 10G --asyncdirs
    holdfast volume create standby --code 2+1
    holdfast volume create sealed --code 2+1
    holdfast volume set sealed --mode read-only --yes
    holdfast volume set demo --compression zstd --trash 10y --trash-size 1G --trash-when-full purge --change-feed on
    holdfast volume set demo --read-limit 10G --write-limit 5G --ops-limit 1000000
    holdfast class set demo cold --code 4+2
    holdfast snapshot schedule sealed yearly --every 1y --keep 3
    holdfast replication create 127.0.0.1/plain 127.0.0.1/standby --max-lag 1y
    holdfast s3 key create golden --buckets '*' --json | jq -r '.access_key_id + ":" + .secret_access_key' > golden/s3-key
    until s3 PUT bucket; do sleep 0.2; done
    s3 PUT 'bucket?versioning=' -d '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>'
    s3 PUT 'bucket?lifecycle=' -d '<LifecycleConfiguration><Rule><ID>logs</ID><Status>Enabled</Status>
        <Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>7</Days></Expiration></Rule></LifecycleConfiguration>'
    s3 PUT 'bucket?cors=' -d '<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>
        <AllowedOrigin>https://example.com</AllowedOrigin></CORSRule></CORSConfiguration>'
    s3 PUT 'bucket?policy=' -d '{"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bucket/denied/*"}]}'
    s3 PUT 'bucket?object-lock=' -d '<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>'
    s3 PUT 'bucket?publicAccessBlock=' -d '<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>'
    s3 PUT 'bucket?ownershipControls=' -d '<OwnershipControls><Rule><ObjectOwnership>BucketOwnerPreferred</ObjectOwnership></Rule></OwnershipControls>'
    s3 PUT 'bucket?encryption=' -d '<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>
        <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>'
    holdfast volume set plain --session-timeout 20s --session-limit 1h
    holdfast volume set bucket --s3-events on
    create_identities
    create_store
}

fill_files() {
    local top=/mnt/demo/$1
    mkdir -p "$top"/{cold,lz4,limited,deleted/below}
    holdfast storage set "demo/$1/cold" --class cold
    holdfast storage set "demo/$1/lz4" --compression lz4
    holdfast quota set "demo/$1/limited" --size 50M --inodes 100
    for directory in . cold lz4 limited deleted/below; do seq -f "$1 $directory %g" 3000 > "$top/$directory/file"; done
    holdfast snapshot create demo "$1"
    echo changed | dd of="$top/file" bs=1 seek=5000 conv=notrunc,fsync status=none
    holdfast snapshot create "demo/$1" directory
    holdfast clone "demo/$1/cold" "demo/$1/clone"
    rm -r "$top/deleted"
    holdfast snapshot hold demo "$1" --tag audit
    # Sealed inline data, and inline data in a batch.
    for file in "$top/inline" "/mnt/plain/$1-inline"; do echo "$1 inline" | dd of="$file" conv=fsync status=none; done
    for name in replaced replacement; do echo "$1 $name" > "$top/$name"; done
    mv "$top/replacement" "$top/replaced"
    mkdir -p "$top"/{batch/below,undone}
    touch "$top"/{batch/below/{a,b},undone/before}
    holdfast rm -r "$top/batch"
    holdfast snapshot create "demo/$1/undone" wanted
    mv "$top"/undone/{before,after}
    holdfast snapshot rollback "demo/$1/undone" wanted --yes
    for copy in a b; do seq -f "$1 %g" 30000 | dd of="/mnt/plain/$1-$copy" conv=fsync bs=1M status=none; done
    holdfast dedupe run plain
    holdfast image create "plain/$1.img" --size 4M
    holdfast blob put "$top/file" --volume demo > "golden/$1.blob"
    holdfast replication run 127.0.0.1/plain --once
    holdfast snapshot create standby "$1"
    holdfast volume export-metadata plain "golden/$1.metadata" --hold 1h
    for name in kept revoked; do
        holdfast credential create "$1-$name" --volume demo --directory "/$1" --read-only --out "golden/$1-$name.pem"
    done
    holdfast credential revoke "$1-revoked"
}

fill_objects() {
    for version in one two; do
        s3 PUT "bucket/$1/object" -d "$1 $version" -H 'content-type: text/x-golden' -H "x-amz-meta-version: $version" \
            -H "x-amz-tagging: version=$version"
    done
    for mode in COMPLIANCE GOVERNANCE; do
        s3 PUT "bucket/$1/$mode" -d "$mode" -H "x-amz-object-lock-mode: $mode" \
            -H 'x-amz-object-lock-retain-until-date: 2200-01-01T00:00:00Z' -H "content-md5: $(md5 "$mode")"
    done
    s3 PUT "bucket/$1/held" -d held -H 'x-amz-object-lock-legal-hold: ON' -H "content-md5: $(md5 held)"
    for key in "$1//escaped" "$1/object/below"; do s3 PUT "bucket/$key" -d "$key" -H 'x-amz-website-redirect-location: /moved'; done
    s3 PUT "bucket/$1/deleted" -d deleted
    s3 DELETE "bucket/$1/deleted"
    for key in completed pending; do
        s3 POST "bucket/$1/$key?uploads=" | element UploadId > "golden/$1-$key.upload"
        s3 PUT "bucket/$1/$key?partNumber=1&uploadId=$(cat "golden/$1-$key.upload")" -d part
    done
    complete_upload "$1" completed
}

complete_upload() {
    s3 POST "bucket/$1/$2?uploadId=$(cat "golden/$1-$2.upload")" -d "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber>
        <ETag>\"$(printf part | md5sum | cut -c -32)\"</ETag></Part></CompleteMultipartUpload>"
}

# A table gets a checkpoint after 64 MiB of log. Zeros take no space in the archive.
write_checkpoints() {
    local zeros
    zeros=0s$(head -c 60K /dev/zero | base64 -w 0)
    # From 4 MiB on, a checkpoint has a page file.
    mkdir /mnt/demo/paged
    touch /mnt/demo/paged/{1..80}
    setfattr -n user.filler -v "$zeros" /mnt/demo/paged/*
    for volume in demo plain bucket; do
        for _ in $(seq 1120); do echo /mnt/$volume; done | xargs setfattr -n user.filler -v "$zeros"
        setfattr -x user.filler /mnt/$volume
    done
    until [ "$(find golden/data -name '*.snap' | wc -l)" = 3 ]; do sleep 0.2; done
    compgen -G 'golden/data/meta-1/consensus/snapshots/*.pages'
}

write_backups() {
    holdfast backup create demo checkpointed --output golden/backups/full.tar --allow-unencrypted
    holdfast backup create demo logged --since checkpointed --output golden/backups/incremental.tar --split 1M --allow-unencrypted
    holdfast snapshot create bucket archived
    holdfast backup create bucket archived --output golden/backups/bucket.tar --allow-unencrypted
    holdfast volmgr backup golden/backups/volmgr.backup
}

# On a busy machine, 'volume show' leaves out the settings of a table that answers late.
answer() {
    local json
    while json=$(holdfast "$@" --json) && [[ $json = *'"mode":null'* ]]; do sleep 0.2; done
    [ -n "$json" ] && echo "$json"
}

# facts FILTER COMMAND...: the values and array lengths in a command's JSON.
facts() {
    answer "${@:2}" | jq -r --arg command "${*:2}" "$1"' | path(..) as $path | getpath($path)
        | select(type != "object") | "\($command) .\($path | join(".")) = \(if type == "array" then length else . end)"'
}

tree() {
    (cd "$1" && find . -printf '%p %y %m %U:%G %T@\n' -type f -exec cksum {} + | sed "s|^|$1 |")
    echo "$1 has $(find "$1/" | wc -l) names"
}

describe_objects() {
    for query in versioning lifecycle cors policy; do echo "bucket $query $(s3 GET "bucket?$query=" | tr -d '\n')"; done
    s3 GET 'bucket?uploads=' | element UploadId | sed 's/^/bucket upload /'
    s3 GET 'bucket?versions=' | grep -oP '<(Version|DeleteMarker)>.*?</\1>' | while read -r version; do
        local path
        path="bucket/$(element Key <<< "$version")?versionId=$(element VersionId <<< "$version")"
        echo "$path latest: $(element IsLatest <<< "$version")"
        [[ $version = '<Version>'* ]] || continue
        echo "$path contains $(s3 GET "$path" -D headers), tagged $(s3 GET "${path/\?/?tagging=\&}" | element Value)"
        grep -iE '^(etag|content-type|last-modified|x-amz-(meta|object-lock|website))' headers | tr -d '\r' | sed "s|^|$path |"
    done
}

describe_level_19() {
    for query in object-lock publicAccessBlock ownershipControls encryption; do echo "bucket $query $(s3 GET "bucket?$query=" | tr -d '\n')"; done
    echo "attributes $(cd /mnt/demo/paged && getfattr -d -e hex -- * | cksum)"
    facts '{rate_limits, trash_limit_bytes, trash_when_full}' volume show demo
    facts '{object_locks}' volume show bucket
    facts '.healing | {host_grace_ms}' status
    for top in /mnt/standby/.snapshots/{checkpointed,logged}; do tree "$top"; done
}

describe_level_24() {
    facts '{session_timeout_s, session_limit_s}' volume show plain
    facts '{s3_events}' volume show bucket
    facts 'map({name, url, region, bytes_per_s, gather_s})' store list
    for volume in demo plain; do facts 'map({name, store, move_to, after_s})' class list $volume; done
    for definition in 'issuer sso' 'policy homes' 'group staff' 'key ann' 'role '{uploader,staff,ops}; do
        facts . iam show "${definition% *}" "${definition#* }"
    done
    for file in /mnt/{demo,plain}/{checkpointed,logged}-stored/file; do echo "$file is stored: $(is_stored "$file")"; done
}

describe() {
    for top in /mnt/{demo,plain,standby} /mnt/demo/.snapshots/{checkpointed,logged} /mnt/demo/{checkpointed,logged}/.snapshots/directory; do tree "$top"; done
    for volume in demo plain standby sealed bucket; do
        facts '{asyncdirs, change_feed, cluster, code, compression, created_ns, encrypted, id, incarnation, mode, quota_bytes, trash_s}' \
            volume show $volume
    done
    facts 'del(.[].held_bytes)' snapshot list demo
    facts . snapshot schedule sealed
    facts . trash list demo
    facts . quota list demo
    facts 'map({name, code, layout})' class list demo
    facts . image list plain
    facts 'del(.[] | .lag_s, .late)' replication list 127.0.0.1/plain
    facts 'map({id, name, kind, volume, directory, read_only})' credential list
    facts 'map(select(.name == "golden"))' s3 key list
    for part in checkpointed logged; do
        for directory in cold lz4; do facts . storage show demo/$part/$directory; done
        echo "blob $part $(holdfast blob get "$(cat golden/$part.blob)" --volume demo | cksum)"
    done
    describe_objects
    if has_level_19; then describe_level_19; fi
    if has_level_24; then describe_level_24; fi
}

fill() {
    mkdir golden
    {
        holdfast key generate golden/master.key
        start --secure --encrypt --code 2+1 --volmgrs 3 --metanodes 1
        create
        mount_all
        holdfast quota set demo --user 1000 --size 10M
        fill_level_24 checkpointed
        fill_files checkpointed
        fill_objects checkpointed
        write_checkpoints
        fill_level_24 logged
        fill_files logged
        fill_objects logged
        write_backups
    } >&2
    describe | sort
    umount /mnt/{demo,plain,standby,bucket}
    kill -KILL "$cluster"
    wait "$cluster" || true
}

compare() {
    start
    mount_all
    describe | sort > found
    comm -23 expected found | sed 's/^/missing: /' | tee missing >&2
    [ ! -s missing ]
}

stop() {
    umount /mnt/{demo,plain,standby,bucket}
    kill "$cluster"
    wait "$cluster"
}

# refused TEXT COMMAND...
refused() {
    if "${@:2}" > refusal 2>&1; then return 1; fi
    grep -iE "$1" refusal || { cat refusal >&2; false; }
}

use() {
    holdfast trash restore "demo/$1/deleted" --yes
    seq -f "$1 deleted/below %g" 3000 | cmp - "/mnt/demo/$1/deleted/below/file"
    refused quota fallocate -l 60M "/mnt/demo/$1/limited/large"
    complete_upload "$1" pending
    [ "$(curl -fsS --noproxy '*' "http://127.0.0.1:9000/bucket/$1/pending")" = part ]
    holdfast volume import-metadata plain "golden/$1.metadata" --dry-run --discard-unchanged-files
    mkdir "/mnt/$1"
    refused revoked holdfast mount 127.0.0.1/demo "/mnt/$1" --credential "golden/$1-revoked.pem"
    holdfast mount 127.0.0.1/demo "/mnt/$1" --credential "golden/$1-kept.pem"
    cmp "/mnt/$1/file" "/mnt/demo/$1/file"
    umount "/mnt/$1"
}

use_level_19() {
    refused 'held|hold' holdfast snapshot delete demo logged --yes
    refused 'Object Lock' holdfast volume delete bucket --yes --force
    for file in /mnt/bucket/{checkpointed,logged}/{COMPLIANCE,GOVERNANCE,held}; do refused 'not permitted' rm "$file"; done
    holdfast backup verify golden/backups/{full.tar,incremental.tar.*}
    for volume in restored restored-bucket; do holdfast volume create $volume --code 2+1 --encrypt; done
    holdfast backup restore restored golden/backups/{full.tar,incremental.tar.*}
    holdfast backup restore restored-bucket golden/backups/bucket.tar
    mkdir /mnt/restored
    holdfast mount 127.0.0.1/restored /mnt/restored
    diff <(tree /mnt/demo/.snapshots/logged | cut -d ' ' -f 2- | sort) <(tree /mnt/restored | cut -d ' ' -f 2- | sort)
    umount /mnt/restored
    [ "$(s3 GET restored-bucket/logged//escaped)" = logged//escaped ]
    holdfast volume show restored-bucket --json | jq -e '.object_locks == 6'
}

use_level_24() {
    local fingerprint session
    fingerprint=$(holdfast iam show role staff --json | jq -r .fingerprint)
    login() { env -u HOLDFAST_CREDENTIAL holdfast login "$1" --fingerprint "$fingerprint" --token-file golden/identities/token --out login.pem; }
    refused ann@example.com login ops
    login staff
    mkdir /mnt/login
    holdfast mount 127.0.0.1/demo /mnt/login --credential login.pem
    seq -f 'logged stored %g' 9000 | cmp - /mnt/login/logged-stored/file
    refused 'read-only' touch /mnt/login/new
    umount /mnt/login

    s3 PUT bucket/homes/key -d text --user "$(cat golden/identities/key)"
    refused AccessDenied s3 PUT bucket/homes/denied -d text --user "$(cat golden/identities/key)"
    session=$(curl --fail-with-body -sS --noproxy '*' http://127.0.0.1:9000/ -d Action=AssumeRoleWithWebIdentity -d Version=2011-06-15 \
        -d RoleArn=arn:aws:iam:::role/staff -d RoleSessionName=golden -d "WebIdentityToken=$(cat golden/identities/token)")
    s3 PUT bucket/homes/session -d text -H "x-amz-security-token: $(element SessionToken <<< "$session")" \
        --user "$(element AccessKeyId <<< "$session"):$(element SecretAccessKey <<< "$session")"

    # The prefix is still the cluster's own.
    seq 90000 | dd of=/mnt/demo/logged-stored/new conv=fsync bs=1M iflag=fullblock status=none
    until is_stored /mnt/demo/logged-stored/new; do sleep 0.5; done
}

# The backup replaces the first volume manager, with its admin credential, and fences the other two.
restore_volume_managers() {
    refused 'Object Lock' holdfast destroy --dir golden/data --yes
    rm -r golden/data/volmgr
    holdfast volmgr restore golden/backups/volmgr.backup --dir golden/data/volmgr --yes
    start
    mount_all
    seq -f 'logged cold %g' 3000 | cmp - /mnt/demo/logged/cold/file
    [ "$(s3 GET bucket/logged/held)" = held ]
    local id
    until id=$(holdfast status | grep -oP "'restored-bucket' .*volume discard \K\d+") || [ -n "$id" ]; do sleep 0.2; done
    refused 'protected by Object Lock' holdfast volume discard "$id" --yes
    holdfast volume adopt "$id"
    stop
}

check() {
    compare
    stop
    compare
    for part in checkpointed logged; do use $part; done
    refused AccessDenied s3 PUT bucket/denied/object -d text
    echo new > /mnt/plain/new
    holdfast replication run 127.0.0.1/plain --once --json | jq -e '.sent_bytes == 4'
    diff -r /mnt/plain /mnt/standby
    for volume in demo plain standby bucket; do holdfast fsck $volume --verify-data; done
    if has_level_24; then use_level_24; fi
    if has_level_19; then use_level_19; fi
    stop
    if has_level_19; then restore_volume_managers; fi
}

"$1"
