# shellcheck shell=bash
serve --metanodes 1 --datanodes 3 --code 2+1
group=cache_group=gpu,cache_size=64M
for client in 1 2 3 4; do
    # A stall of the shared disk would make the member look slow.
    ln -s "$(mktemp -d -p /run)" "ssd$client"
    start "$client" "$group,cache_port=7420-7421"
done
eventually 120 is_whole 4
eventually 120 is_sent_once '1 2 3 4'
eventually 60 query 'map(.cache_group // empty) | all(.peer_bytes > 0 and (.address | endswith(":7420"))) and any(.served_bytes > 0)' client list demo
eventually 60 query '.cache_group_members == 4' stats m1 --lines 1

# One member warms the group with more than its own cache holds.
is_warmed() {
    local before
    holdfast warmup m1/large || return
    before=$(sent_bytes)
    query '.fits and .fetched_bytes == 0 and .cache_size_bytes == 4 * 67108864' warmup m2/large || return
    compare 3 large || exit
    [ $(($(sent_bytes) - before)) -lt $((80 * 1024 * 1024 / 20)) ]
}
publish large 80M
eventually 120 is_warmed

# No reader sees old data.
publish changing 3M
cp originals/changing first
holdfast snapshot create demo first
compare '1 2 3 4' changing
publish changing 3M
compare '1 2 3 4' changing
rm writer/changing
together '1 2 3 4' test ! -e changing
holdfast snapshot rollback demo first --yes
mv first originals/changing
compare '1 2 3 4' changing

# A member has damaged files, is frozen, and is unplugged.
publish damaged 12M
holdfast warmup m1/damaged || true
corrupt 4
compare 2 damaged
publish frozen 12M
signal STOP 4
compare '1 2' frozen
signal CONT 4
publish unplugged 12M
unplug 3
compare '1 2' unplugged
plug 3
eventually 180 is_whole 4

# A firewall between the members shows in the status.
is_noted() { { holdfast status --json || true; } | jq -e 'any(.problems[]; .kind == "cache_group")'; }
on 4 nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in tcp dport 7420 drop'
publish walled 40M
compare 1 walled
eventually 60 is_noted
on 4 nft flush ruleset

# Joining needs the right, and a revocation ends it.
holdfast credential create plain --volume demo
mkdir refused
said=$(holdfast mount "$HOLDFAST_VOLMGR/demo" refused -o "credential=plain.pem,cache_dir=ssd,$group" 2>&1) && false
[[ $said == *"may not join a cache group"* ]]
holdfast credential revoke c4
eventually 180 is_whole 3
stop 4 || true
stop_all
