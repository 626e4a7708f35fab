# shellcheck shell=bash
site a
attach a
holdfast volume create replica
mkdir /mnt/replica
holdfast mount a/replica /mnt/replica

# populate DIRECTORY FILES: a hard link and a protected directory come before the files, and their counterparts after them.
populate() {
    mkdir -p "$1/first/sealed" "$1/many" "$1/last"
    touch "$1/first/sealed/link"
    ln "$1/first/sealed/link" "$1/last/link"
    chattr -R +i "$1/first/sealed"
    (cd "$1/many" && seq "$2" | xargs touch)
}

# stop_after FILES RATE: stops a round that waits for the rate limit in its last file, once it has recorded so many others.
stop_after() {
    holdfast replication create demo replica --rate "$2"
    env holdfast replication run demo --once 2> stopped &
    await query ".[0].round.files >= $1" replication list replica
    kill $!
    wait $! || true
    [ "$(grep -c 'data is lost' stopped)" = 0 ]
}

# The next attempt must not visit the recorded files again.
resume_after() {
    stop_after "$1" 1K
    holdfast replication create demo replica --rate none
    query '.files < 15' replication run demo --once
    query '.[0].round == null' replication list replica
    same /mnt/a /mnt/replica
}

populate /mnt/a/old 150
scribble /mnt/a/old/last/slow 2
ln /mnt/a/old/many/1 /mnt/a/old/last/later
resume_after 154

touch /mnt/a/old/many/*
chattr +i /mnt/a/old/many/2
mv /mnt/a/old/first /mnt/a/old/moved
populate /mnt/a/old/new 10
scribble /mnt/a/old/new/last/slow 2
ln /mnt/a/old/new/many/1 /mnt/a/old/new/last/later
resume_after 164

# A sender finishes one round, and is stopped in the next. It has reserved the numbers of those files before their base was taken.
populate /mnt/a/one 5
scribble /mnt/a/one/last/slow 2
stop_after 5 1K
populate /mnt/a/two 40
scribble /mnt/a/two/last/slow 64
stop_after 40 1M
holdfast replication create demo replica --rate none
round
same /mnt/a /mnt/replica

# A rollback leaves the files that an earlier one has restored, unless they have changed since.
mkdir /mnt/a/back
for name in kept data attribute; do scribble /mnt/a/back/$name 1; done
holdfast snapshot create demo/back whole
rm /mnt/a/back/*
holdfast snapshot rollback demo/back whole --yes
inode=$(stat -c %i /mnt/a/back/kept)
scribble /mnt/a/back/data 1
touch -r /mnt/a/back/.snapshots/whole/data /mnt/a/back/data
setfattr -n user.added /mnt/a/back/attribute
query '.files == 3' snapshot rollback demo/back whole --yes
[ "$(stat -c %i /mnt/a/back/kept)" = "$inode" ]
same /mnt/a/back/.snapshots/whole /mnt/a/back

# A resumable clone outlasts a failure and other commands, and adopts its files.
mkdir /mnt/a/clones
holdfast snapshot create demo frozen
clone=(clone --resumable demo/.snapshots/frozen/old demo/clones/copy)
refused 'in a snapshot' holdfast clone --resumable demo/old demo/clones/copy
holdfast quota set /mnt/a/clones --inodes 100
refused quota holdfast "${clone[@]}"
grep "^holdfast: .*'copy/" refusal
rm /mnt/a/clones/.holdfast-clone-*/.holdfast-clone-*
refused 'cannot be continued' holdfast "${clone[@]}"
chattr -R -i /mnt/a/clones/.holdfast-clone-*
rm -r /mnt/a/clones/.holdfast-clone-*
holdfast quota set /mnt/a/clones --inodes 120
refused quota holdfast "${clone[@]}"
[ "$(stat -c %u:%a /mnt/a/clones/.holdfast-clone-*)" = 0:700 ]
find /mnt/a/clones ! -name '.*' -printf '%i\n' | sort -u > begun
holdfast quota remove /mnt/a/clones
holdfast clone demo/back demo/other
query .resumed "${clone[@]}"
same /mnt/a/old /mnt/a/clones/copy
[ "$(ls -A /mnt/a/clones)" = copy ]
find /mnt/a/clones -printf '%i\n' | sort -u | comm -13 - begun | diff /dev/null -
