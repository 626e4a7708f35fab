# shellcheck shell=bash
cluster 2+1

halt datanode1
printf "[[nbd]]\nimages = ['demo/disk.img']\n" >> datanode1.toml
launch datanode1
reported gateway_start demo/disk.img
holdfast image create demo/disk.img --size 1M
healthy

echo '[console]' > console.toml
launch console
within 30 'any(.duties[]; tostring | contains("configured console"))'
# shellcheck disable=SC2154 # common.sh sets it
kill -KILL "${pids[console]}"
reported gateway_stopped console
launch console
healthy
halt console
within 60 'any(.problems[]; .duty == "gateway_stopped" and .grade == "healthy" and (.text | contains("has been offline")))'

eval "$(holdfast s3 key create test --buckets '*')"
HOLDFAST_S3_DAY=24s start holdfast s3 serve --listen 127.0.0.1:9000 --webhook sink=http://127.0.0.1:9001/ --access-log http://127.0.0.1:9001/
holdfast volume set demo --change-feed on
holdfast audit-trail demo --to http://127.0.0.1:9001/ --cursor-file cursor &
# put PATH BODY
put() {
    curl -sS --fail-with-body --noproxy '*' -X PUT --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        -H "x-amz-content-sha256: $(printf %s "$2" | sha256sum | cut -d' ' -f1)" -H 'Content-Type: text/xml' -d "$2" "http://127.0.0.1:9000/$1"
}
put 'demo?notification=' '<NotificationConfiguration><QueueConfiguration><Queue>arn:holdfast:webhook:::sink</Queue>
    <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>'
put demo/object data
reported s3_events sink
reported s3_access_log webhook
reported audit_trail webhook
python3 -c 'from http.server import *
class Sink(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
HTTPServer(("127.0.0.1", 9001), Sink).serve_forever()' &
healthy

holdfast class set demo cold --code 1+1
put 'demo?lifecycle=' '<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>
    <Transition><Days>900</Days><StorageClass>COLD</StorageClass></Transition></Rule></LifecycleConfiguration>'
holdfast class remove demo cold

holdfast volume create standby --code 2+1 --quota 64K
holdfast replication create demo standby --every 1s --max-lag 20s
env holdfast replication run demo > /dev/null &
reported replication_late standby
reported replication standby
reported s3_lifecycle demo
holdfast volume set standby --quota 1G
holdfast class set demo cold --code 1+1
healthy
