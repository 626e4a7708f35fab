# shellcheck shell=bash
holdfast key generate master.key
serve --metanodes 1 --datanodes 3 --code 2+1 --encrypt --master-key-file master.key
holdfast volume set demo --compression lz4

# Credentials with other limits form groups of their own. Restricted ones share their excerpts of chunks.
for client in 1 2 3; do holdfast credential create "c$client" --volume demo --root-squash --cache-groups; done
for client in 1 2 3 4; do start "$client" cache_group=gpu; done
eventually 120 is_whole 3
eventually 120 is_whole 1
mkdir -p originals/small
for number in $(seq 40); do yes "a secret $number" | head -c 100k > "originals/small/$number" || true; done
cp -r originals/small writer/
sync -f writer
together '1 2 3 4' diff -r small "$PWD/originals/small"
eventually 60 query 'map(.cache_group // empty) | all((.peer_bytes > 0) == (.members == 3))' client list demo
eventually 120 is_sent_once '1 2 3'
if grep -rq 'a secret' ssd?; then false; fi

# A gateway with a service credential joins the group of the unrestricted mount.
holdfast credential create gateway --service '*' --cache-groups
holdfast s3 key create reader --buckets demo --json | jq -r '.access_key_id + ":" + .secret_access_key' > s3.key
holdfast s3 serve --credential gateway.pem --listen 127.0.0.1:9000 --insecure --cache-dir ssd9 --cache-group gpu > /dev/null &
gateway=$!
get() {
    curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$(cat s3.key)" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        "http://127.0.0.1:9000/demo/$1"
}
eventually 120 get small/1
eventually 120 is_whole 2
publish model 24M
get model | cmp - originals/model
eventually 60 query '[.[].cache_group | select(.members == 2) | .peer_bytes + .served_bytes] | length == 2 and all(. > 0)' client list demo

# An upgrade keeps the member in its group.
holdfast upgrade-mount m4
eventually 120 is_whole 2
compare 4 model
kill "$gateway"
wait "$gateway"
stop_all
