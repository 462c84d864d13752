#!/bin/sh
# Each node that joins a Galera cluster stalls all writes for seconds, even if nearly in sync. Two at once stall longer.
#
# Adding members should hardly affect the others. But writes stop while the members agree on the new view. While they
# admit the first joiner, they reject the second and then wait for it to retry. Most of the stall is spent on timers:
# with evs.keepalive_period and evs.join_retrans_period at 0.1 s from the start, even two concurrent joins usually
# stall writes for only half a second.
# Needs root, mmdebstrap, 700 MB of temporary space and about six minutes.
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
start() { # argument: node number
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
stop() { # shut down cleanly, so that each node rejoins by IST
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
longest() { # print the longest write stall, in seconds
    ask 1 "SELECT ROUND(MAX(gap) / 1e6, 1) FROM (SELECT TIMESTAMPDIFF(MICROSECOND, LAG(at) OVER (ORDER BY at), at) AS gap
           FROM test.written) AS gaps"
}

cluster() { # create a new cluster and start a writer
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
both() { # start two joiners; argument: seconds between them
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
echo "longest write stall, in seconds: one at a time$alone; two at once$together; with short timers$quick"
whole() { echo "$1" | tr ' ' '\n' | sed '/^$/d' | sort -n | cut -d. -f1; }
if [ "$(whole "$alone" | head -1)" -lt 1 ] || [ "$(whole "$together" | tail -1)" -lt 3 ] ||
    [ "$(whole "$quick" | sed -n 3p)" -ge 1 ]; then
    echo "This has changed."
    exit 1
fi
