#!/bin/sh
# rsyslog loses journal entries whenever a journal file is rotated, although the journal has them all.
#
# By default, journald keeps one file per logged-in user in addition to the system's, and rotates each when it is full.
# imjournal notices a new file only when it has nothing left to read. By then it has often read a later entry from
# another file. It continues from there and silently skips the new file's earlier entries. With `SplitMode=none` there
# is only one active file, and nothing is lost.
# Needs root, mmdebstrap and 250 MB of temporary space.
set -eu
if [ $# -eq 0 ]; then # re-run in a private mount namespace, so that the mounts end with the script
    root=$(mktemp -d)
    trap 'rm -rf --one-file-system "$root"' EXIT
    unshare --mount --pid --fork --kill-child sh "$0" "$root"
    exit
fi
root=$1
mmdebstrap --quiet --variant=apt --include=systemd=257.13-1~deb13u1,rsyslog=8.2504.0-1+deb13u2 trixie "$root"
mount -t proc proc "$root/proc"
mount --rbind /sys "$root/sys"
echo 0123456789abcdef0123456789abcdef >"$root/etc/machine-id"
cat >"$root/rsyslog.conf" <<'CONF'
global(workDirectory="/")
module(load="imjournal" StateFile="state" IgnorePreviousMessages="off" Ratelimit.Interval="0")
if $programname == "person" then action(type="omfile" file="/seen")
CONF
chroot "$root" rsyslogd -v | head -1
chroot "$root" systemctl --version | head -1

count() { # argument: SplitMode; counts how many of 60,000 entries reach rsyslog
    rm -rf "$root/seen" "$root/state" "$root/run/log/journal" "$root/run/systemd/journal"
    mkdir -p "$root/run/systemd/journal" "$root/run/log"
    rm -rf "$root/var/log/journal"
    mkdir "$root/var/log/journal"
    touch "$root/run/systemd/journal/flushed" # as after boot: entries are written to disk
    printf '[Journal]\nSplitMode=%s\nSystemMaxFileSize=8M\nRateLimitIntervalSec=0\nReadKMsg=no\nAudit=\n' "$1" \
        >"$root/etc/systemd/journald.conf"
    chroot "$root" /usr/lib/systemd/systemd-journald 2>/dev/null &
    journald=$!
    sleep 3
    chroot "$root" rsyslogd -n -i /pid -f /rsyslog.conf 2>/dev/null &
    rsyslog=$!
    sleep 3
    for line in $(seq 100); do echo "$line" | chroot "$root" systemd-cat -t system; done &
    system=$!
    seq 60000 | chroot --userspec=1000:1000 "$root" systemd-cat -t person
    wait "$system"
    before=
    while now=$(wc -l <"$root/seen"); [ "$now" != "$before" ]; do
        before=$now
        sleep 6
    done
    kill "$rsyslog" "$journald"
    wait "$rsyslog" "$journald" || true
    [ "$(chroot "$root" journalctl -t person -o cat | wc -l)" = 60000 ]
    echo "SplitMode=$1: 60000 lines in the journal, $now of them reached rsyslog"
}
count none
[ "$now" = 60000 ]
count uid
[ "$now" -lt 60000 ] || { echo "This has changed."; exit 1; }
