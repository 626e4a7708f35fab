#!/bin/bash
# systemctl for hosts without systemd. It knows only holdfast.service, which holds a lock while it runs.
set -eu
unit=/etc/systemd/system/holdfast.service

is_running() { ! flock --nonblock /run/service.lock true; }

start() {
    if ! is_running; then
        : > /run/service.out
        flock /run/service.lock setsid --fork bash -c "echo \$\$ > /run/service.pid
            exec setpriv --reuid holdfast --regid holdfast --clear-groups $(sed -n 's/^ExecStart=//p' $unit) --json" \
            < /dev/null >> /run/service.out 2>> /run/service.log
    fi
    until (($(wc -l < /run/service.out) >= $(grep -c ^listen /etc/holdfast/holdfast.toml))); do
        is_running || { tail /run/service.log >&2; exit 1; }
        sleep 0.1
    done
}

stop() {
    if is_running; then kill "$(cat /run/service.pid)"; fi
    flock /run/service.lock true
}

case $* in
'cat holdfast.service') cat $unit ;;
daemon-reload) ;;
'enable --quiet --now holdfast.service' | 'start holdfast') start ;;
'stop holdfast') stop ;;
'restart holdfast') stop; start ;;
*) exit 2 ;;
esac
