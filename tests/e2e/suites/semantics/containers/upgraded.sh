# shellcheck shell=bash
echo old > "$B/config"
bind "$B/config" config
cp /bin/sleep "$B/program"
"$B/program" 100 &
trap 'kill $!' EXIT
# The leader asks about no file that it takes for open, and before Linux 6.18 an upgrade keeps only those that it has asked about.
"$HOLDFAST" sync "$(dirname "$B")"
rm "$A/config"
await_reaping "$A"
await_reaping "$A"
"$HOLDFAST" upgrade-mount "$(dirname "$B")"
await_reaping "$A"
sleep 2
await_reaping "$A"
[ "$(cat config)" = old ]
refused 'Text file busy' cp /bin/true "$A/program"
