# shellcheck shell=bash
holdfast up --no-mount
mkdir -p /mnt/limited
holdfast mount 127.0.0.1/demo /mnt/limited
(umask 0 && touch /mnt/limited/{0..32})
holdfast umount /mnt/limited
# The limit is so low that it sets the pace also on a busy host.
holdfast mount -o ops_limit=16 127.0.0.1/demo /mnt/limited

# churn UID FILE: touches the file until it is stopped, and prints a line each time.
churn() {
    set +x
    # shellcheck disable=SC2016 # Perl's variables
    as "$1" perl -e '$| = 1; until (-e "/run/stop") { utime undef, undef, @ARGV or die $!; print "@ARGV\n" }' "/mnt/limited/$2"
}
churners=()
for file in {1..32}; do
    churn 8 "$file" >> /run/job &
    churners+=($!)
done
churn 7 0 >> /run/neighbour &
churners+=($!)
all_run() { [ "$(sort -u /run/job /run/neighbour | wc -l)" = 33 ]; }
eventually 120 all_run
truncate -s 0 /run/neighbour /run/job
has_lines() { [ "$(wc -l < "$1")" -ge "$2" ]; }
eventually 120 has_lines /run/job 96
# In a single queue, the neighbour would get one turn in 33.
has_lines /run/neighbour 12
touch /run/stop
for churner in "${churners[@]}"; do wait "$churner"; done
holdfast umount /mnt/limited
stop_all
