# shellcheck shell=bash
is_running() {
    [ "$(readlink "/proc/$1/exe")" = "$A/program" ]
}

# The second run starts from the cache, without a request.
for round in uncached cached; do
    cp /bin/sleep "$B/program"
    [ $round = uncached ] || { sleep 2; "$A/program" 0; }
    "$A/program" 100 &
    eventually is_running $!
    refused 'Text file busy' cp /bin/true "$B/program"
    refused 'Text file busy' perl -e 'truncate(shift, 1) or die $!' "$B/program"
    "$B/program" 0
    cmp /bin/sleep "$B/program"
    kill $!
    wait $! || [ $? = 143 ]
    eventually cp /bin/true "$B/program"
    eventually "$A/program"
    rm "$B/program"
done

cp /bin/true "$B/written"
exec 3>> "$B/written"
refused 'Text file busy' "$A/written"
exec 3>&-
eventually "$A/written"
