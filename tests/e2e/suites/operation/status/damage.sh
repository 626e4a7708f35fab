# shellcheck shell=bash
cluster 1+2

# With one data shard, each shard of the file is a long run of one byte.
damage() {
    python3 -c 'import glob, os, sys
for path in filter(os.path.isfile, glob.glob(sys.argv[1] + "/**", recursive=True)):
    with open(path, "r+b") as file:
        data = file.read()
        runs = [at for at in range(0, len(data), 65536) if data[at] and data[at:at + 4096] == data[at:at + 1] * 4096]
        for at in runs: os.pwrite(file.fileno(), b"damage", at)
        os.fsync(file.fileno())' "/srv/$1-disk"
    env holdfast fsck demo --verify-data > /dev/null || true
}
head -c 1M /dev/zero | tr '\0' x > /mnt/demo/victim
sync /mnt/demo/victim

holdfast pause-healing
damage datanode1
reported damaged_shards "$(address datanode1)"
reported damaged_chunks demo
damage datanode2
reported bare_chunks demo
holdfast resume-healing
healthy

holdfast pause-healing
for name in datanode{1..3}; do damage "$name"; done
holdfast resume-healing
reported unreadable_chunks demo
env holdfast fsck demo | grep victim
rm /mnt/demo/victim
healthy
