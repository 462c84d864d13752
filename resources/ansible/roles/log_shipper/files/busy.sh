#!/bin/sh
# CPU and I/O load sampler. Every ten minutes, it logs the load of the busiest minute: the percentage of time that
# the CPUs were busy or all tasks stalled on I/O. Event reports parse this line.
set -eu
cd /sys/fs/cgroup

used_us() {
    cat cpu.stat io.pressure 2>/dev/null | awk -v cores="$(nproc)" '
        $1 == "usage_usec" { used += $2 / cores }
        $1 == "full" { sub("total=", "", $5); used += $5 }
        END { printf "%.0f", used }'
}

while :; do
    most=0
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        before=$(used_us)
        sleep 60
        percent=$((($(used_us) - before) / 600000))
        [ "$percent" -le "$most" ] || most=$percent
    done
    echo "$most % busy in the busiest minute of ten"
done
