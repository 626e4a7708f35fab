# shellcheck shell=bash
holdfast up --no-mount
mkdir -p /mnt/limited
holdfast mount -o ops_limit=200 127.0.0.1/demo /mnt/limited
cd /mnt/limited || exit
chmod 1777 .

# churn UID: creates and removes a file until it is stopped, and prints a line each time.
churn() {
    # shellcheck disable=SC2016 # Perl's variables
    as "$1" perl -e '$| = 1; mkdir $$; until (-e "/run/stop") { open my $f, ">", "$$/x" or die; close $f; unlink "$$/x"; print "\n" }'
}
churners=()
for _ in $(seq 32); do
    churn 8 >> /run/job &
    churners+=($!)
done
churn 7 >> /run/neighbour &
churners+=($!)
has_lines() { [ "$(wc -l < "$1")" -ge "$2" ]; }
eventually 120 has_lines /run/job 64
truncate -s 0 /run/neighbour /run/job
eventually 120 has_lines /run/job 200
# In a single queue, the neighbour would get one turn in 33.
has_lines /run/neighbour 25
touch /run/stop
wait "${churners[@]}"
cd /
holdfast umount /mnt/limited
stop_all
