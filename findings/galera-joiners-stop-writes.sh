#!/bin/sh
# Each node that joins a Galera cluster stops all writes for seconds, however little it lacks; two at once, for longer.
#
# One expects that adding members costs those that serve next to nothing, above all if the new ones have almost all data. But
# nobody writes while all agree on who is there; and while they agree on the first, they turn the second away, and wait for it
# when it knocks again. Most of that time, they wait for their own timers: with evs.keepalive_period and
# evs.join_retrans_period at 0.1 s from the start, even two at once mostly stop writes for half a second.
# Needs root and mmdebstrap, 700 MB in a temporary folder, and about six minutes.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d) timers=
cleanup() {
    for node in 1 2 3 4 5; do
        [ ! -s "$root/$node/pid" ] || kill "$(cat "$root/$node/pid")" || true
    done
    wait
    umount "$root/proc" 2>/dev/null || true
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,galera-4,rsync,iproute2,lsof" trixie "$root"
mkdir -p "$root/proc" && mount -t proc proc "$root/proc"

ask() { chroot "$root" mariadb --no-defaults --socket="/$1/socket" -BN -e "$2" 2>/dev/null || true; }
start() { # number of the node
    chroot "$root" mariadbd --no-defaults --user=mysql --datadir="/$1" --socket="/$1/socket" --pid-file="/$1/pid" \
        --port="2510$1" --bind-address=127.0.0.1 --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON \
        --innodb-buffer-pool-size=64M --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
        --wsrep-cluster-address="gcomm://$([ "$1" = 1 ] || echo 127.0.0.1:25201,127.0.0.1:25202,127.0.0.1:25203)" \
        --wsrep-node-name="$1" --wsrep-node-address=127.0.0.1 --wsrep-sst-method=rsync \
        --wsrep-sst-receive-address="127.0.0.1:2540$1" \
        --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:2520$1; ist.recv_addr=127.0.0.1:2530$1; $timers" \
        >>"$root/$1.log" 2>&1 &
}
synced() {
    tries=0
    until [ "$(ask "$1" "SELECT variable_value FROM information_schema.global_status
                         WHERE variable_name = 'wsrep_local_state_comment'")" = Synced ]; do
        tries=$((tries + 1))
        [ $tries -lt 600 ] || { tail -20 "$root/$1.log"; exit 2; }
        sleep 0.2
    done
}
stop() { # cleanly, so that each comes back with what it missed
    for node in "$@"; do
        process=$(cat "$root/$node/pid")
        kill "$process"
        while kill -0 "$process" 2>/dev/null; do sleep 0.2; done
    done
}
leave() {
    stop 4 5
    sleep 2
    ask 1 "TRUNCATE test.written"
    sleep 1
}
longest() { # seconds without a write
    ask 1 "SELECT ROUND(MAX(gap) / 1e6, 1) FROM (SELECT TIMESTAMPDIFF(MICROSECOND, LAG(at) OVER (ORDER BY at), at) AS gap
           FROM test.written) AS gaps"
}

cluster() { # a new one, and somebody who writes to it
    for node in 1 2 3 4 5; do
        rm -rf "${root:?}/$node"
        mkdir "$root/$node"
        chroot "$root" chown mysql "/$node"
        chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir="/$node" \
            --auth-root-authentication-method=normal --force >/dev/null 2>&1
        start $node
        synced $node
    done
    ask 1 "CREATE DATABASE IF NOT EXISTS test; CREATE TABLE test.written (at DATETIME(6) PRIMARY KEY)"
    yes "INSERT IGNORE INTO test.written VALUES (SYSDATE(6)); DO SLEEP(0.02);" |
        chroot "$root" mariadb --no-defaults --socket=/1/socket >/dev/null 2>&1 &
}
both() { # seconds between their starts
    leave
    start 4
    sleep "$1"
    start 5
    synced 4
    synced 5
    sleep 1
}

cluster
echo "version: $(ask 1 "SELECT VERSION()"), Galera $(ask 1 "SHOW STATUS LIKE 'wsrep_provider_version'" | cut -f 2)"
alone='' together='' quick=''
for apart in 0.3 0.6 0.9 1.2 1.5; do
    leave
    start 4
    synced 4
    start 5
    synced 5
    sleep 1
    alone="$alone $(longest)"
    both $apart
    together="$together $(longest)"
done
timers='evs.keepalive_period=PT0.1S; evs.join_retrans_period=PT0.1S'
stop 5 4 3 2 1
cluster
for apart in 0.3 0.6 0.9 1.2 1.5; do
    both $apart
    quick="$quick $(longest)"
done
echo "longest time without a write, in seconds: one after the other$alone; two at once$together; with quick timers$quick"
whole() { echo "$1" | tr ' ' '\n' | sed '/^$/d' | sort -n | cut -d. -f1; }
if [ "$(whole "$alone" | head -1)" -lt 1 ] || [ "$(whole "$together" | tail -1)" -lt 3 ] ||
    [ "$(whole "$quick" | sed -n 3p)" -ge 1 ]; then
    echo "This has changed."
    exit 1
fi
