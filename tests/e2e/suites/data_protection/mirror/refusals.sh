# shellcheck shell=bash
site a
attach a
top=/mnt/a/top
mkdir -p $top/old
for name in kept replaced written old/file; do echo $name > $top/$name; done
holdfast snapshot create $top first
query '. == []' snapshot diff $top first
query '.saved == null' snapshot rollback $top first --yes
mv $top/old $top/new
sed -i s/e/E/ $top/replaced
echo more >> $top/written
holdfast snapshot diff $top first | diff - <(printf '%s demo/top/%s\n' M '' + new/ + new/file - old/ - old/file R replaced M written)

holdfast snapshot create $top second
refused 'removes 2 paths and restores 5' holdfast snapshot rollback $top first
refused "has no snapshot 'third'" holdfast snapshot rollback $top third --yes
holdfast volume set demo --mode append-only
refused 'not in read-write mode' holdfast snapshot rollback $top first --yes
refused 'not in read-write mode' holdfast clone $top demo/copy
holdfast volume set demo --mode read-write

holdfast volume create other
refused 'exists' holdfast clone $top/kept $top/written
refused 'no such file' holdfast clone $top/missing demo/copy
refused 'different volumes' holdfast clone $top other/copy
refused 'name a snapshot' holdfast clone $top/.snapshots demo/copy
refused 'cannot be changed' holdfast clone $top/kept $top/.snapshots/first/copy
refused 'to itself' holdfast replication create demo 127.0.0.2/demo
refused 'not empty' holdfast replication create other demo --yes
refused 'no volume named' holdfast replication create demo missing
refused 'whole volumes' holdfast replication create /mnt/a/part other
refused 'not a replica' holdfast replication promote demo --yes
refused 'not replicated' holdfast replication run demo --once
same $top/.snapshots/second $top

leaves_nothing() {
    [ -z "$(ls -A /mnt/a/clones)" ]
    query 'map(.name) == ["first", "second"]' snapshot list demo
}

mkdir /mnt/a/clones /mnt/a/many
holdfast volume set demo --trash 1d
holdfast quota set /mnt/a/clones --inodes 3
refused 'quota' holdfast clone $top demo/clones/copy
leaves_nothing
query '. == []' trash list demo
holdfast quota remove /mnt/a/clones

# The clone runs in short slices until its hidden directory exists.
(cd /mnt/a/many && seq 1000 | xargs touch)
for signal in TERM KILL; do
    env holdfast clone demo/many demo/clones/copy &
    until kill -STOP $! && compgen -G '/mnt/a/clones/.holdfast-clone-*'; do
        kill -CONT $!
        sleep 0.005
    done
    kill -$signal $!
    kill -CONT $! || true
    if wait $!; then exit 1; fi
    [ ! -e /mnt/a/clones/copy ]
    if compgen -G '/mnt/a/many/.snapshots/*'; then exit 1; fi
    if [ $signal = TERM ]; then leaves_nothing; fi
done
holdfast clone $top/kept demo/clones/copy
cmp $top/kept /mnt/a/clones/copy
rm /mnt/a/clones/copy
leaves_nothing

# A clone has its flags by the time that it has its name.
mkdir /mnt/a/sealed
touch /mnt/a/sealed/{1..50}
chattr -R +i /mnt/a/sealed
holdfast clone demo/sealed demo/clones/sealed
same /mnt/a/sealed /mnt/a/clones/sealed
[ -z "$(find /mnt/a/clones/sealed -type f -cnewer /mnt/a/clones)" ]

# A replica whose base is lost keeps its data. Two senders take turns.
holdfast replication create demo other
round &
round
wait $!
refused 'is a replica' holdfast replication create other demo --yes
refused 'use --yes' holdfast replication promote other --force
refused 'use --yes' holdfast replication delete demo
holdfast snapshot delete demo "$(ls /mnt/a/.snapshots)" --force --yes
refused 'lost the snapshot' holdfast replication run demo --once
refused 'no snapshot in common' holdfast replication create demo other --yes
mkdir /mnt/other
holdfast mount a/other /mnt/other
same $top /mnt/other/top
refused 'Read-only' touch /mnt/other/file

# What blocks a failback can be removed on the replica. A real .snapshots is replicated.
for name in first second; do holdfast volume create $name; mkdir /mnt/$name; holdfast mount a/$name /mnt/$name; done
mkdir /mnt/first/{.snapshots,limited}
echo real > /mnt/first/.snapshots/file
holdfast quota set first/limited --inodes 1
holdfast replication create first second
round first
same /mnt/first /mnt/second
mkdir /mnt/first/unsent
holdfast snapshot create first/unsent kept
refused 'changes that were not sent' holdfast replication promote second --yes
holdfast replication promote second --yes --force
holdfast quota remove second/limited
touch /mnt/second/limited/{1,2}
holdfast replication create second first --yes
refused quota holdfast replication run second --once
holdfast quota remove first/limited
round second
query 'map(.is_directory_removed) == [true]' snapshot list first/unsent
holdfast snapshot delete first/unsent kept --yes
same /mnt/second /mnt/first
