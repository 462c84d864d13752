#!/bin/sh
# A causal read (wsrep_sync_wait) on a healthy Galera node outlasts repl.causal_read_timeout when another node dies.
#
# The timeout should bound the wait. But it does not cover the time in which the cluster waits for the lost member:
# evs.suspect_timeout, five seconds by default. The read then succeeds. Plain reads do not wait at all. A client that
# needs a bound must set its own.
# Needs root, mmdebstrap, 700 MB of temporary space and about two minutes.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d)
cleanup() {
    for node in 1 2 3; do
        [ ! -s "$root/$node/pid" ] || kill -KILL "$(cat "$root/$node/pid")" 2>/dev/null || true
    done
    wait
    umount "$root/proc" 2>/dev/null || true
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,galera-4,rsync,iproute2,lsof" trixie "$root"
mkdir -p "$root/proc" && mount -t proc proc "$root/proc"

ask() { chroot "$root" mariadb --no-defaults --socket="/$1/socket" -BN -e "$2" 2>&1; }
measure_ms() { # print how long the query takes on node 2; its result goes to a file
    began=$(date +%s%N)
    ask 2 "$1" >"$root/result" || true
    echo $((($(date +%s%N) - began) / 1000000))
}
for node in 1 2 3; do
    chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir="/$node" --force >/dev/null 2>&1
    options="gmcast.listen_addr=tcp://127.0.0.1:2620$node; ist.recv_addr=127.0.0.1:2630$node"
    chroot "$root" mariadbd --no-defaults --user=mysql --datadir="/$node" --socket="/$node/socket" \
        --pid-file="/$node/pid" --port="2610$node" --bind-address=127.0.0.1 --binlog-format=ROW --wsrep-on=ON \
        --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-node-name="$node" --wsrep-node-address=127.0.0.1 \
        --wsrep-cluster-address="gcomm://$([ $node = 1 ] || echo 127.0.0.1:26201)" --wsrep-sst-method=rsync \
        --wsrep-sst-receive-address="127.0.0.1:2640$node" \
        --wsrep-provider-options="$options; repl.causal_read_timeout=PT1S" >>"$root/$node.log" 2>&1 &
    tries=0
    until ask $node "SHOW STATUS LIKE 'wsrep_local_state_comment'" | grep -q Synced; do
        tries=$((tries + 1))
        [ $tries -lt 600 ] || { tail -20 "$root/$node.log"; exit 2; }
        sleep 0.2
    done
done
echo "version: $(ask 1 "SELECT VERSION()"), Galera $(ask 1 "SHOW STATUS LIKE 'wsrep_provider_version'" | cut -f 2)"

kill -KILL "$(cat "$root/3/pid")"
sleep 1.2
plain=$(measure_ms "SELECT 1")
causal=$(measure_ms "SET SESSION wsrep_sync_wait = 1; SELECT 1")
echo "after another node was killed, with a timeout of 1000 ms: plain read $plain ms, causal read $causal ms"
echo "result of the causal read: $(cat "$root/result")"
if [ "$plain" -ge 1000 ] || [ "$causal" -lt 2000 ]; then
    echo "This has changed."
    exit 1
fi
