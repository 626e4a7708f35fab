# shellcheck shell=bash
site a
attach a
top=/mnt/a/top
inodes() { (cd "$1" && find . "${@:2}" -printf '%i %p\n' | sort); }
is_unfinished() { grep -q 'left .* incomplete' <<< "$(env holdfast status)"; }
is_finished() { ! is_unfinished; }

mkdir -p $top/{home/ann,outer/inner,team/moved} /mnt/replica
for name in one two home/ann/file outer/inner/file team/moved/file; do echo $name > $top/$name; done
ln $top/one $top/home/link
holdfast quota set $top/home/ann --inodes 2
holdfast snapshot create demo first
before=$(inodes $top)
holdfast volume create replica
holdfast replication create demo replica
holdfast mount a/replica /mnt/replica
round
replicated=$(inodes /mnt/replica/top -type d)

# Names are swapped, a directory moves into its child, another below its own former name, and one out of a later quota.
(
    cd $top || exit
    mv one x; mv two one; mv x two
    mv outer/inner x; mv outer x/inner; mv x outer
    mv home x; mkdir home; mv x home/old
    mv team/moved .
    chmod 600 one
    touch ../outside
)
# A quota stops the round between its renames.
holdfast quota set replica/top --inodes 1
refused quota holdfast replication run demo --once
holdfast quota remove replica/top
[ "$(round)" = 0 ]
same $top /mnt/replica/top
holdfast snapshot create $top/home/old/ann moves-along
holdfast snapshot create $top/home nested
refused "'home' would be removed" holdfast snapshot rollback $top first --yes
holdfast snapshot delete $top/home nested --yes
holdfast quota set $top/team --inodes 1
refused 'quota of demo/top/team by 1 inode' holdfast snapshot rollback $top first --yes
same $top /mnt/replica/top
query 'map(.name) == ["moves-along"]' snapshot list $top
holdfast snapshot diff $top/team first | diff - <(printf '%s demo/top/team/%s\n' M '' - moved/ - moved/file)

holdfast quota set $top/team --inodes 2
query '.notes | length == 1 and (.[0] | test("mode.*/two"))' snapshot rollback $top first --yes
same /mnt/a/.snapshots/first/top $top
[ "$(inodes $top)" = "$before" ]
[ -e /mnt/a/outside ]
await query 'map(.used_inodes) | sort == [1, 2]' quota list demo
[ "$(round)" = 0 ]
same $top /mnt/replica/top
[ "$(inodes /mnt/replica/top -type d)" = "$replicated" ]

# The directory itself was replaced, or is missing.
mv $top/team $top/x
mkdir $top/team
mv $top/x $top/team/old
query '.notes[0] | test("quota is removed")' snapshot rollback $top/team first --yes
rm -r $top/outer
query '.notes[0] | test("without any quotas")' snapshot rollback demo/top/outer first
for name in team outer; do same /mnt/a/.snapshots/first/top/$name $top/$name; done
refused 'no directory at this path' holdfast snapshot rollback demo/top/never first --yes
rm $top/two
for name in one two; do refused 'to restore one file' holdfast snapshot rollback $top/$name first --yes; done

# interrupt SIGNAL SNAPSHOT: stops a rollback that has restored some names. On a busy host it may get too far, and is repeated.
interrupt() {
    for _ in {1..5}; do
        rm /mnt/a/many/*
        chmod 755 /mnt/a/many
        env holdfast snapshot rollback demo/many "$2" --yes &
        until compgen -G '/mnt/a/many/*' > /dev/null; do sleep 0.005; done
        kill -"$1" $! || true
        if ! wait $! && [[ $1 == KILL || $(stat -c %a:%u /mnt/a/many) == 700:0 ]]; then return; fi
        holdfast snapshot rollback demo/many "$2" --yes
    done
    return 1
}

# An interrupted rollback has restored data, but not yet the permissions that protected it.
mkdir -m 750 /mnt/a/many
(cd /mnt/a/many && seq 300 | xargs touch)
holdfast snapshot create demo/many full
interrupt TERM full
number=$(query 'map(.name | ltrimstr("before-rollback-") | tonumber?) | max' snapshot list demo/many)
await is_unfinished
refused 'held by rollback' holdfast snapshot delete demo/many full --yes
query "[.original, .saved] == [\"before-rollback-$number\", \"before-rollback-$((number + 1))\"]" snapshot rollback demo/many full --yes
same /mnt/a/many/.snapshots/full /mnt/a/many
await is_finished
holdfast snapshot hold demo/many full
query 'map(.holds[].tag) == ["keep"]' snapshot list demo/many
holdfast snapshot delete demo/many full --force --yes

# The suspended session of a killed rollback does not hinder the next one.
holdfast snapshot create demo/many again
interrupt KILL again
holdfast snapshot rollback demo/many again --yes
same /mnt/a/many/.snapshots/again /mnt/a/many

# The rollback of a tree is undone for one directory, which has a saved snapshot of its own.
mkdir -p /mnt/a/projects/app
holdfast snapshot create demo/projects empty
echo wrecked > /mnt/a/projects/app/file
holdfast snapshot rollback demo/projects/app empty --yes
echo good > /mnt/a/projects/app/file
saved=$(env holdfast snapshot rollback demo/projects empty --yes --json | jq -r .saved)
holdfast snapshot rollback demo/projects/app "$saved" --yes
grep -x good /mnt/a/projects/app/file
