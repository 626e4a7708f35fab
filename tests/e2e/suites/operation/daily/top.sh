# shellcheck shell=bash
export HOLDFAST_S3_ACCESS_KEY_ID=uploader HOLDFAST_S3_SECRET_ACCESS_KEY=upload-secret
holdfast up --mount /mnt/demo --s3 127.0.0.1:9000
mkdir -p /mnt/other /mnt/demo/{homes/bob/job,data}
holdfast mount 127.0.0.1/demo /mnt/other
chown -R 8:8 /mnt/demo/homes/bob
head -c 4M /dev/urandom > /mnt/demo/data/model
query '.rows == [] and .total.operations_per_s == 0' top --count 1

# Its files are gone before anybody can ask for their paths, and it has many directories.
storm() {
    # shellcheck disable=SC2016 # Perl's variables
    as 8 perl -e 'chdir shift; until (-e "/run/stop") { my $d = "$$." . $n++ % 40; mkdir $d; open my $f, ">", "$d/x" or die; close $f; unlink "$d/x" }' "$1/homes/bob/job"
}
download() {
    set +x
    until [ -e /run/stop ]; do
        curl -fsS --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user uploader:upload-secret -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -o /dev/null 127.0.0.1:9000/demo/data/model
        sleep 0.2
    done
}
workers=()
for work in "storm /mnt/demo" "storm /mnt/other" download; do
    $work &
    workers+=($!)
done
eventually 60 query '.rows[0] | .uid == 8 and .directory == "/homes/bob/job" and .latency_us > 0' top --by user,directory --sort ops --count 1
eventually 60 query "[.rows[] | select(.program == \"perl\" and .host == \"$(hostname)\").client] | unique | length == 2" top demo --count 1
eventually 60 query '.rows[0] | (.user | startswith("s3:")) and .program == "curl" and .host == "127.0.0.1" and .directory == "/data" and .read_bytes_per_s > 0' top --sort read --count 1
holdfast top --by program --count 1 | grep -E '^OPS/S +READ/S +WRITTEN/S +LATENCY +PROGRAM$'

# A credential for one directory learns nothing of the others.
holdfast credential create guest --volume demo --directory /data --out guest.pem
refused guest holdfast top demo --count 1 --credential guest.pem

# The limit is for both mounts together, and spares the others.
refused "no such user" holdfast client set demo --user nobody-at-all --ops-limit 20
holdfast client set demo --user 8 --ops-limit 20
query '.user_limits | map([.uid, .rate_limits.operations_per_s]) == [[8, 20]]' volume show demo
is_limited() {
    env holdfast top --by user --count 3 --json | jq -es 'map(.rows[] | select(.uid == 8).operations_per_s) | length == 3 and max <= 30'
}
eventually 60 is_limited
mkdir /mnt/demo/neighbour
touch /mnt/demo/neighbour/{1..200}
holdfast client set demo --user 8 --ops-limit off
eventually 60 query '.rows[] | select(.uid == 8).operations_per_s > 30' top --by user --count 1
touch /run/stop
wait "${workers[@]}"
holdfast umount /mnt/other
stop_all
