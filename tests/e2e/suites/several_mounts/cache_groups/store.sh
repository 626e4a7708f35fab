# shellcheck shell=bash
# The bucket is a volume of a second cluster, on the switch's host.
printf 'store-key\nstore-secret\n' > store.key
HOLDFAST_CREDENTIAL='' HOLDFAST_S3_ACCESS_KEY_ID=store-key HOLDFAST_S3_SECRET_ACCESS_KEY=store-secret holdfast up --dir bucket \
    --listen 127.0.0.1:7500 --metanodes 1 --datanodes 3 --code 2+1 --no-mount --bucket vault --s3 10.77.0.99:9000 --insecure > /dev/null &
bucket=$!
serve --metanodes 1 --datanodes 3 --code 2+1
eventually 120 holdfast store add cold http://10.77.0.99:9000/vault/lab --key-file store.key --volume demo --after 10y \
    --gather 1s --allow-plaintext
holdfast storage set ./writer --class cold
for client in 1 2 3 4; do start "$client" cache_group=gpu; done
eventually 120 is_whole 4

received_bytes() { ip -json -stats link show port100 | jq '.[0].stats64.tx.bytes'; }
is_fetched_once() {
    local name=new$RANDOM before
    publish "$name" 32M
    eventually 120 query '.[0].store_bytes >= 33554432' du --store "writer/$name" || exit
    sleep 3
    before=$(received_bytes)
    compare '1 2 3' "$name" || exit
    compare 4 "$name" || exit
    echo "the bucket has sent $(($(received_bytes) - before)) bytes of a file with 33554432" >&3
    [ $(($(received_bytes) - before)) -lt $((32 * 1024 * 1024 * 12 / 10)) ]
}
eventually 300 is_fetched_once 3>&2
stop_all
kill "$bucket"
wait "$bucket"
