# shellcheck shell=bash
# With more than eight readers at once, a home refers the others to relays.
serve --metanodes 1 --datanodes 6
crowd=$(seq 20)
for client in $crowd; do start "$client" cache_group=gpu,memory=64M; done
eventually 180 is_whole 20
eventually 300 is_sent_once "$crowd"

# A file of one chunk has four spans, and so at most four homes.
served() { sleep 3 && holdfast client list demo --json | jq -c 'map(.cache_group.served_bytes // empty)'; }
is_relayed() {
    local name=chunk$RANDOM before
    head -c 4M /dev/urandom > "originals/$name"
    dd if="originals/$name" of="writer/$name" bs=4M conv=fsync status=none
    before=$(served)
    compare "$crowd" "$name" || exit
    served | jq -e --argjson before "$before" '[., $before] | transpose | map(select(.[0] > .[1])) | length > 8'
}
eventually 120 is_relayed
stop_all
