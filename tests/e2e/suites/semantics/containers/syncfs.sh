# shellcheck shell=bash
mkdir point
for options in syncfs syncfs,asyncdirs; do
    # The end of a PID namespace kills all its processes at once, as a power failure does. The key ends the session of the last round.
    # shellcheck disable=SC2016 # for the inner shell
    unshare --mount --pid --fork --mount-proc bash -euc '
        "$HOLDFAST" mount "$VOLMGR/demo" point -o "$1,client_key=crashing"
        [ "$(findmnt -no SOURCE "$PWD/point")" = "$VOLMGR/demo" ]
        echo saved > "point/$2/$1"
        sync -f point' - "$options" "$(basename "$A")"
done
"$HOLDFAST" mount "$VOLMGR/demo" point -o syncfs,client_key=crashing
[ "$(cat "$A/syncfs" "$A/syncfs,asyncdirs")" = $'saved\nsaved' ]
device=$(findmnt -no MAJ:MIN "$PWD/point" | tr -d ' ')
echo last > "point/$(basename "$A")/last"
"$HOLDFAST" umount point
[ "$(cat "$A/last")" = last ]
eventually test ! -e "/sys/class/bdi/$device-fuseblk"
