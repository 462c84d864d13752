#!/bin/sh
# Disk usage history. Each line has: Unix time, mount point, MiB used, MiB free.
# `thems-room` prints the samples of the last weeks, the current usage, and the Debian release.
# `thems-room note` records a sample. It runs daily.
set -eu
history_file=/var/lib/thems/room

now() {
    df --local --block-size=1M --output=target,used,avail -x tmpfs -x devtmpfs -x squashfs -x efivarfs 2>/dev/null |
        awk -v at="$(date +%s)" 'NR > 1 && $2 + $3 > 0 { print at, $1, $2, $3 }'
}

if [ "${1:-}" = note ]; then
    mkdir -p "${history_file%/*}"
    { tail -n 100 "$history_file" 2>/dev/null || true; now; } > "$history_file.new"
    mv "$history_file.new" "$history_file"
else
    cat "$history_file" 2>/dev/null || true
    now
    sed -n 's/^VERSION_CODENAME=/release /p' /etc/os-release
fi
