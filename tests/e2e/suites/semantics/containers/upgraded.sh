# shellcheck shell=bash
echo old > "$B/config"
bind "$B/config" config
cp /bin/sleep "$B/program"
"$B/program" 100 &
trap 'kill $!' EXIT
rm "$A/config"
await_reaping "$A"
"$HOLDFAST" upgrade-mount "$(dirname "$B")"
await_reaping "$A"
sleep 2
await_reaping "$A"
[ "$(cat config)" = old ]
refused 'Text file busy' cp /bin/true "$A/program"
