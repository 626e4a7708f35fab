#!/bin/bash
# The interfaces that involve other services: object stores and identity providers. See common.sh.

base64url() {
    basenc --base64url -w 0 | tr -d =
}

# The issuer is never contacted: the cluster has its public key.
issuer() {
    local signed
    openssl genrsa -out issuer.key 2048 2> /dev/null
    jq -n --arg n "$(openssl rsa -in issuer.key -noout -modulus | cut -d = -f 2 | basenc --base16 -d | base64url)" \
        '{keys: [{kty: "RSA", alg: "RS256", kid: "one", e: "AQAB", n: $n}]}' > jwks.json
    signed=$(printf '{"alg": "RS256", "kid": "one"}' | base64url).$(printf '{"iss": "https://issuer.invalid", "aud": "holdfast",
        "sub": "1", "email": "ann@example.com", "email_verified": true, "roles": ["staff"], "iat": 1700000000, "exp": 4102444800}' | base64url)
    echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign issuer.key | base64url)" > token
    answer 'iam set issuer' sso https://issuer.invalid --jwks-file jwks.json --subject-claim email --groups-claim roles
}

identities() {
    local definition fingerprint
    echo '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::archive/*"]}]}' > homes.json
    answer 'iam set policy' homes homes.json
    answer 'iam set group' staff --policy homes
    answer 'iam set key' ann --group staff
    holdfast s3 key create ann > /dev/null
    answer 'iam set role' staff --volume demo --policy homes --issuer sso --audience holdfast --token-group staff --max-duration 12h
    jq '{imported: .}' homes.json > policies.json
    answer 'iam import' policies.json
    answer 'iam list'
    for definition in 'issuer sso' 'policy homes' 'group staff' 'key ann' 'role staff'; do
        answer 'iam show' "${definition% *}" "${definition#* }"
    done
    answer 'iam explain' s3:GetObject archive/key --key ann
    answer 'iam delete' policy imported
    fingerprint=$(holdfast iam show role staff --json | jq -r .fingerprint)
    HOLDFAST_CREDENTIAL='' answer login staff --fingerprint "$fingerprint" --token-file token
    answer login
    answer logout staff
}

# The store is a bucket of the same cluster.
stores() {
    (umask 077 && holdfast s3 key create store --buckets '*' --json | jq -r '.access_key_id, .secret_access_key' > store.key)
    until curl -fsS --noproxy '*' -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user "$(paste -sd : store.key)" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://127.0.0.1:9000/archive > /dev/null; do sleep 0.2; done
    answer 'store add' remote http://127.0.0.1:9000/archive/cold --key-file store.key --gather 1s --volume demo --after 10y
    answer 'store set' remote --rate 1G
    mkdir /mnt/demo/cold
    holdfast storage set demo/cold --class remote > /dev/null
    seq 200000 | dd of=/mnt/demo/cold/file bs=1M iflag=fullblock conv=fsync status=none
    answer_with '"store":"remote"' info /mnt/demo/cold/file
    answer_with '"objects_count":[1-9]' 'store list'
    answer 'class list' demo
    answer du :/demo/cold --store
    until grep -qs 'holdfast_store_objects{' metrics; do
        curl -fksS --noproxy '*' -H 'Accept: application/openmetrics-text' --cert "$HOLDFAST_CREDENTIAL" https://127.0.0.1:7409/metrics > metrics
        sleep 0.2
    done
    grep -E '^(# TYPE )?holdfast_store_' metrics | sed 's/^/scraped cluster|/'
    answer 'storage recall' demo/cold --pin
    answer 'store drain' remote
}

holdfast key generate /srv/master.key > /dev/null
server up --secure --encrypt --master-key-file /srv/master.key --code 2+1 --mount /mnt/demo --s3 127.0.0.1:9000 --metrics 127.0.0.1:7409
export HOLDFAST_CREDENTIAL=$PWD/holdfast-data/volmgr/admin.pem
stores
issuer
identities
answer ping
