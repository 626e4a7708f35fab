#!/bin/bash
# The suite `systemd`: run.sh IMAGE PREVIOUS_BINARY BINARY, in an empty directory with the manual's commands (../systemd.rs).
# Hosts 1 to 3 are servers, and host 4 is a client. Writers run on host 3, on a mount that was typed in a login session, and on
# host 4, on a mount from fstab.
# shellcheck disable=SC2016 # Quoted commands are expanded on the hosts.
set -Eeuo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
token=

on() { "$here/hosts.sh" run "$1" env TOKEN="$token" bash -euo pipefail -c "cd; $2" < /dev/null; }

# Runs a verb of hosts.sh on several hosts at once.
power() {
    local pids=() begun=$SECONDS number pid
    for number in "${@:2}"; do
        "$here/hosts.sh" "$1" "$number" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
    echo "  $*: $((SECONDS - begun)) s"
}

eventually() {
    local deadline=$((SECONDS + 180))
    until "$@" &> last; do
        ((SECONDS < deadline)) || { cat last; return 1; }
        sleep 1
    done
}

# Other tests share the disk, so a slow one is no problem.
is_healthy() { status | tee /dev/stderr | jq -en 'input.problems | all(.grade == "healthy" or .kind == "slow_disk")'; }
status() { on 1 'holdfast status --json || true' | jq -c '{problems, nodes}'; }

follow() {
    local number line
    while read -r number line; do
        if [[ $line =~ ^scp\ -p\ (.*)\ 10.0.0.(.):(.*) ]]; then
            on "$number" "cp -p ${BASH_REMATCH[1]} /share/copy"
            on "${BASH_REMATCH[2]}" "mv /share/copy ${BASH_REMATCH[3]}"
        elif [ "$line" = 'holdfast status' ]; then
            eventually is_healthy
        else
            on "${2:-$number}" "$line" > last
            token=$(grep -m 1 -oP 'HOLDFAST_JOIN_TOKEN=\K\S+' last || echo "$token")
        fi
    done < "$1"
}

install_package() {
    rm -f share/*.deb
    DPKG_DEB_COMPRESSOR_LEVEL=0 sh "$here/../../../../../deploy/debian/build.sh" "$1" "$PWD/share" > /dev/null
    for number in 1 2 3 4; do
        on $number 'rm -f ./*.deb; ln -sf /share/*.deb /usr/share/doc/holdfast/deploy .'
        follow docs/start/install.md#debian-package $number
    done
}

# logind ends the session's scope with SIGTERM and SIGHUP.
mount_in_session() {
    on 3 'mkdir -p /mnt/photos; rm -f session
        credential=/etc/holdfast/admin.pem
        test -e $credential || credential=/var/lib/holdfast/volmgr/admin.pem
        systemd-run --quiet --wait -p User=root -p PAMName=login -p WorkingDirectory=/root sh -ec "
            holdfast mount 10.0.0.1,10.0.0.2,10.0.0.3/photos /mnt/photos -o retry=2m,credential=$credential
            grep -o session-.*scope /proc/self/cgroup | head -1 > session"
        test -s session
        systemctl stop "$(cat session)" 2> /dev/null || true
        systemctl is-active --quiet "holdfast-mount-*.scope"'
}

has_lines() { (($(wc -l < "$1") >= $2)); }

# The cluster is healthy, the writers make progress, none of their calls has failed, and every recorded file is whole.
verify() {
    eventually is_healthy
    on 3 'mountpoint -q /mnt/photos' || mount_in_session
    verify_files
}

verify_files() {
    local list
    for list in share/*.synced; do eventually has_lines "$list" $(($(wc -l < "$list") + 2)); done
    diff /dev/null share/errors
    on 4 'cd /mnt/photos/files; cat /share/*.closed /share/*.synced | md5sum --quiet --check'
    echo "  $(cat share/*.closed share/*.synced | wc -l) files are whole"
}

# No program ran into a timeout during the last shutdown of these hosts.
stopped_cleanly() {
    local number
    for number; do
        on "$number" 'journalctl --boot -1 > journal; ! grep -E "timed out\. |ordering cycle|remains buffered|although clients" journal'
    done
}

create_hosts() {
    ln -sfn "$image" base
    mkdir share h1 h2 h3
    head -c 1M /dev/urandom > share/sample
    cp "$here/writer.sh" share
    touch share/errors share/host4.synced
    echo 2 | tee share/host{3,4}.delay > /dev/null
    for disk in h{1,2,3}/disk{1,2}.img; do
        truncate -s 4G "$disk"
        mkfs.ext4 -q -E nodiscard,lazy_journal_init=1 "$disk"
    done
    for number in 1 2 3 4; do power boot $number; done
    for number in 1 2 3; do
        on $number 'for disk in disk1 disk2; do echo "/disks/$disk /srv/$disk ext4 nofail,noinit_itable,X-mount.mkdir 0 0"; done > /etc/fstab
            systemctl daemon-reload; mount -a'
    done
}

start_writers() {
    on 4 'mkdir /mnt/photos/files'
    for number in 3 4; do
        on $number 'printf "%s\n" [Service] ExecStart=/share/writer.sh KillMode=mixed [Install] WantedBy=multi-user.target > /etc/systemd/system/writer.service
            systemctl enable --quiet --now writer'
    done
    verify_files
}

# On hosts of its own: the other steps begin with the previous release.
set_up_with_one_command() {
    create_hosts
    install_package "$binary"
    follow docs/start/deploy.md#three-hosts
    start_writers
    follow docs/operate/maintenance.md#restart-a-host
    verify
    power off 1 2 3 4
    power boot 1 2 3 4
    verify
    stopped_cleanly 1 2 3 4
    "$here/hosts.sh" clean
    rm -rf --one-file-system share h[1-4]
}

deploy() {
    create_hosts
    install_package "$previous"
    follow docs/start/deploy.md#step-by-step
    start_writers
}

upgrade() {
    install_package "$binary"
    follow docs/operate/maintenance.md#restart-a-host
    eventually is_healthy
    on 1 'holdfast cluster shutdown; holdfast cluster shutdown --cancel'
    verify_files
    on 4 'holdfast upgrade-mount /mnt/photos'
    touch share/host3.synced
    verify
}

reboot_each_host() {
    for number in 4 3 1; do
        power off $number
        power boot $number
        verify
        stopped_cleanly $number
        on $number '! grep "volumes need this host" journal'
    done
}

# The servers must outlast writers that take longer to stop than the servers wait for other reasons.
power_off_together() {
    echo 15 > share/host3.delay
    echo 30 > share/host4.delay
    (sleep 5 && power off 4) &
    local late=$!
    power off 1 2 3
    wait $late
    echo 2 | tee share/host{3,4}.delay > /dev/null
    power boot 1 2 3 4
    verify
    stopped_cleanly 1 2 3 4
}

# The writers outlive the cluster, so their last calls fail.
power_off_in_turn() {
    power off 1
    local begun=$SECONDS
    power off 2
    # The volume needs it, so it gives the other hosts time to begin their shutdown.
    ((SECONDS - begun >= 10))
    power off 3
    power off 4
    : > share/errors
    power boot 1 2 3 4
    verify
    stopped_cleanly 1 2 3 4
}

prepare_and_cut_power() {
    on 1 'holdfast cluster shutdown'
    power cut 1 2 3 4
    : > share/errors
    power boot 1 2 3 4
    verify
}

# Only synced files are safe.
cut_power() {
    power cut 1 2 3 4
    truncate -s 0 share/errors share/*.closed
    power boot 1 2 3 4
    verify
}

boot_with_a_late_disk() {
    on 2 'printf "%s\n" [Unit] DefaultDependencies=no Before=srv-disk1.mount [Service] Type=oneshot "ExecStart=sleep 8" \
        [Install] WantedBy=srv-disk1.mount > /etc/systemd/system/spin-up.service; systemctl enable --quiet spin-up'
    power off 2
    power boot 2
    verify
    on 2 'systemctl disable --quiet spin-up
        (($(systemctl show -P ActiveEnterTimestampMonotonic srv-disk1.mount) < $(systemctl show -P InactiveExitTimestampMonotonic holdfast)))'
}

lacks_only_one_disk() { status | jq -en 'input | (.nodes | all(.alive)) and (.problems | tostring | contains("/srv/disk2"))'; }

boot_without_a_disk() {
    power off 2
    mv h2/disk2.img h2/pulled
    power boot 2
    eventually lacks_only_one_disk
    verify_files
    on 2 'test -z "$(ls -A /srv/disk2)"'
    power off 2
    mv h2/pulled h2/disk2.img
    power boot 2
    verify
}

lose_two_volume_managers() {
    for number in 2 3; do
        on $number 'systemctl stop holdfast; rm -r /var/lib/holdfast/volmgr/consensus; systemctl start holdfast'
        verify_files
    done
    on 1 '! holdfast volume list'
    follow docs/protect/volmgr-recovery.md#recover-from-a-survivor
    verify_files
    follow docs/protect/volmgr-recovery.md#add-new-members
    verify
    power off 1
    eventually on 2 'holdfast volume show photos'
    verify_files
}

report_failure() {
    echo "failed at line $1" >&2
    for number in 1 2 3 4; do on $number 'journalctl --lines 15 -t holdfast -t holdfast-mount -t writer.sh' || true; done
}

image=$1 previous=$2 binary=$3
trap 'report_failure $LINENO' ERR
steps=(set_up_with_one_command deploy upgrade reboot_each_host power_off_together power_off_in_turn prepare_and_cut_power cut_power
    boot_with_a_late_disk boot_without_a_disk lose_two_volume_managers)
# Further arguments name the steps, for hosts that still run.
(($# == 3)) || steps=("${@:4}")
for step in "${steps[@]}"; do
    echo "$step"
    "$step"
done
