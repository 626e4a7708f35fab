# shellcheck shell=bash
cluster
export HOLDFAST_S3_ACCESS_KEY_ID=store-key HOLDFAST_S3_SECRET_ACCESS_KEY=store-secret
export HOLDFAST_STORE_ACCESS_KEY_ID=store-key HOLDFAST_STORE_SECRET_ACCESS_KEY=store-secret
serve_bucket() {
    start holdfast up --dir /srv/other --listen 127.0.0.1:7500 --mount /mnt/cold --volume cold --s3 127.0.0.1:9000
    bucket=$!
    retry holdfast store add cold http://127.0.0.1:9000/cold --volume demo --after 1s --gather 1s --allow-plaintext
}
serve_bucket
retry query '.[0].objects_count > 0' store list
healthy

stop "$bucket"
reported store_unreachable "store 'cold'"
serve_bucket
healthy

echo "owner 7" >> /mnt/cold/holdfast-store
reported store_read_only "store 'cold'"
holdfast store set cold --take-over
healthy

mv /mnt/cold/0* /srv/objects
holdfast scrub start
reported missing_objects demo
mv /srv/objects "/mnt/cold/$(printf %016x "$(query .id volume show demo)")"
holdfast scrub start
healthy

find /mnt/cold/0* -type f -exec dd if=/dev/zero of={} bs=100 count=1 conv=notrunc status=none \;
holdfast fsck demo --verify-data || true
reported store_errors "is damaged"
