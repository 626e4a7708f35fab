# shellcheck shell=bash
for name in a b; do site $name; attach $name; done
holdfast replication create demo b/demo
top=/mnt/a/tree
mkdir -p $top/1/2/3/4/5/6/7/8/9

for number in $(seq "$ROUNDS"); do
    tree change $top "$SEED-$number" "$CHANGES"
    holdfast snapshot create $top "$number"
    round
    same /mnt/a /mnt/b
done

saved=$(query .saved snapshot rollback $top 1 --yes | tr -d '"')
same $top/.snapshots/1 $top
same "$top/.snapshots/$ROUNDS" "$top/.snapshots/$saved"
for name in 3 2 "$saved"; do
    holdfast snapshot rollback $top "$name" --yes
    same "$top/.snapshots/$name" $top
done
round
same /mnt/a /mnt/b

# Both sites change, and the former source gives way.
holdfast replication promote b/demo --yes
for name in a b; do tree change /mnt/$name/tree "$SEED-$name" 50; done
holdfast snapshot create demo diverged
holdfast replication create b/demo a/demo --yes
round b/demo
same /mnt/b /mnt/a
holdfast replication promote demo --yes
same /mnt/a/.snapshots/diverged /mnt/a/.snapshots/before-failback-*

query '.sent_bytes == 0' clone $top /mnt/a/clone
holdfast clone $top/.snapshots/2 /mnt/a/past
tree change $top "$SEED" 30
same /mnt/b/tree /mnt/a/clone
same $top/.snapshots/2 /mnt/a/past
