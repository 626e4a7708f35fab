# shellcheck shell=bash
holdfast up --dir /srv/up --listen "$HOLDFAST_VOLMGR" --no-mount --metanodes 1 --code 2+1 --datanodes 3 --metrics 127.0.0.1:7409 --open-metrics
holdfast volume set demo --quota 1G
holdfast image create demo/disk.img --size 1M
holdfast nbd serve demo/disk.img --metrics 127.0.0.1:7410 --open-metrics
holdfast snapshot schedule demo hourly --every 1h --keep 2
holdfast scrub start --wait
within 60 '["snapshot_schedule", "scrub", "log_scrub", "raft_log"] - [.duties[] | select(.success_age_ms).duty] == []'
env holdfast status --duties | grep -E "^snapshot_schedule +volume 'demo' +ok .* ago"

scrape() {
    curl -fsS --noproxy '*' "http://127.0.0.1:$1/metrics" "${@:2}" | tee "$1.prom"
}
scrape 7409 -H 'Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5' | grep -x '# TYPE holdfast_build info'
scrape 7410 | promtool check metrics
# The linter advises another unit for one series, whose name is released.
until scrape 7409 | grep -c holdfast_problems; do sleep 1; done
promtool check metrics < 7409.prom 2>&1 | diff - <(echo 'holdfast_disk_latency_microseconds use base unit "seconds" instead of "microseconds"')

promtool check rules deploy/prometheus-alerts.yml
promtool test rules "$SUITE/alerts.yml"
# The suite `outages` looks for the series of a broken path, and `daily` for those of backups.
grep -o 'holdfast_[a-z_]*' deploy/prometheus-alerts.yml | grep -vx -e holdfast_path_broken -e 'holdfast_backup_.*' | while read -r name; do grep -q "^${name}[{ ]" ./*.prom; done
