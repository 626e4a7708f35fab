# shellcheck shell=bash
# shellcheck source=/dev/null
. "$SUITE/../status/common.sh"
start python3 "$SUITE/receiver.py" 8099 posts
touch posts
received() { jq -es "any(.[]; $1)" posts; }
send_to() {
    halt volmgr1
    sed -i '/^webhook/d' volmgr1.toml
    echo "webhook = 'http://127.0.0.1:8099$1'" >> volmgr1.toml
    launch volmgr1
}

cluster 2+1 datanode4
for number in 1 2 3 4; do holdfast node label "$(id_of datanode$number)" --host "host$number"; done
holdfast node label "$(id_of metanode1)" --host host1
holdfast cluster set --grace 2s
send_to /services/slack
healthy
refused "from 1s to 7d" holdfast host maintenance host1 --for 8d

# Far beyond the grace period, nothing is rebuilt and nobody is told.
query '.is_deferred' host maintenance host1 --for 1h
halt datanode1 metanode1
within 30 'any(.problems[]; .kind == "silent_datanode")'
for _ in {1..15}; do
    query 'all(.problems[]; .kind != "open_slots" and (.grade == "healthy" or .kind == "slow_disk"))' status
    write during 1
    sleep 2
done
query '.[] | select(.host == "host1") | .maintenance_s > 3000' host list
query 'all(.[]; .health != "failed" and .health != "gone")' disk list
if received '.body.text | contains("offline")'; then false; fi

# Another failure ends the deferral.
halt datanode2
within 30 'any(.problems[]; .kind == "maintenance" and (.text | contains("nothing is deferred")))'
eventually 60 received '.path == "/services/slack" and (.body.text | test("is (UNAVAILABLE|AT RISK)") and contains("offline"))'
launch datanode2
holdfast host maintenance host1 --end
within 60 'any(.problems[]; .kind == "silent_metanode" and .grade != "healthy")'
eventually 60 query 'any(.[]; .health == "failed" or .health == "gone")' disk list

send_to /api/v2/alerts
eventually 60 received '.path == "/api/v2/alerts" and any(.body[]; .labels.kind == "silent_metanode" and .endsAt == null)'
launch datanode1 metanode1
eventually 90 received '.path == "/api/v2/alerts" and any(.body[]; .labels.kind == "silent_metanode" and .endsAt != null)'
holdfast umount /mnt/demo
