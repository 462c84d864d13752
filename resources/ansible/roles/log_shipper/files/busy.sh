#!/bin/sh
# CPU and I/O load sampler. Every ten minutes, it logs the load of the busiest minute: the percentage of time that
# the CPUs were busy or all tasks stalled on I/O. Event reports parse this line.
# Usage: thems-busy PORT PATH STATUS, of the VM's health check. Until that first passes, the load is not the shop's.
set -eu
cd /sys/fs/cgroup
target="$1$2" healthy=$3 status=

fetch_status() {
    curl --silent --max-time 3 --output /dev/null --write-out '%{http_code}' "$(hostname -I | cut -d ' ' -f 1):$target"
}

used_us() {
    cat cpu.stat io.pressure 2>/dev/null | awk -v cores="$(nproc)" '
        $1 == "usage_usec" { used += $2 / cores }
        $1 == "full" { sub("total=", "", $5); used += $5 }
        END { printf "%.0f", used }'
}

while :; do
    most=0
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        [ "$status" = "$healthy" ] || status=$(fetch_status || true)
        before=$(used_us)
        sleep 60
        percent=$((($(used_us) - before) / 600000))
        [ "$status" != "$healthy" ] || [ "$percent" -le "$most" ] || most=$percent
    done
    echo "$most % busy in the busiest minute of ten"
done
