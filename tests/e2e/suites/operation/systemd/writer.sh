#!/bin/bash
# A service that writes numbered files, and records outside the volume which of them were closed and which were synced.
# When it is stopped, it takes the seconds in /share/HOST.delay, and then saves one more file. Its unit does not name the mount.
until cd /mnt/photos/files 2> /dev/null; do sleep 0.5; done
run=$HOSTNAME-$SRANDOM count=0 is_stopping=
trap is_stopping=1 TERM

# Each content is a different part of the sample, so its checksum identifies it.
write() {
    local name=$run-$((++count))
    dd if=/share/sample of=/run/content bs=$((1 + RANDOM * 3)) skip=$((count % 10)) count=1 status=none
    dd if=/run/content of="$name" bs=1M status=none "${@:2}" &&
        echo "$(md5sum < /run/content | cut -c -32)  $name" >> "/share/$HOSTNAME.$1"
}

until [ "$is_stopping" ]; do
    if ((count % 4)); then write closed; else write synced conv=fsync; fi || echo "$run-$count" >> /share/errors
    sleep 0.4
done
sleep "$(cat "/share/$HOSTNAME.delay")"
write closed || echo "$run-last" >> /share/errors
