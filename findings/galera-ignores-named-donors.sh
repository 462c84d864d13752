#!/bin/sh
# If its named donor is busy, a Galera node takes an incremental state transfer (IST) from any member, even the writer.
#
# wsrep_sst_donor without a trailing comma should allow only the listed donors. That protects the writer, because
# proxies take a donor out of service. An SST honors the list and waits. For an IST, it is only a preference.
# Needs root, mmdebstrap, 700 MB of temporary space and about two minutes.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d)
cleanup() {
    for node in 1 2 3; do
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
start() { # arguments: node number, optional donor
    chroot "$root" mariadbd --no-defaults --user=mysql --datadir="/$1" --socket="/$1/socket" --pid-file="/$1/pid" \
        --port="2510$1" --bind-address=127.0.0.1 --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON \
        --innodb-buffer-pool-size=64M --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
        --wsrep-cluster-address="gcomm://$([ "$1" = 1 ] || echo 127.0.0.1:25201,127.0.0.1:25202,127.0.0.1:25203)" \
        --wsrep-node-name="$1" --wsrep-node-address=127.0.0.1 --wsrep-sst-method=rsync --wsrep-sst-donor="${2:-}" \
        --wsrep-sst-receive-address="127.0.0.1:2540$1" \
        --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:2520$1; ist.recv_addr=127.0.0.1:2530$1" \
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
for node in 1 2 3; do
    mkdir "$root/$node"
    chroot "$root" chown mysql "/$node"
    chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir="/$node" \
        --auth-root-authentication-method=normal --force >/dev/null 2>&1
    start $node
    synced $node
done
echo "version: $(ask 1 "SELECT VERSION()"), Galera $(ask 1 "SHOW STATUS LIKE 'wsrep_provider_version'" | cut -f 2)"
stop() {
    process=$(cat "$root/3/pid")
    kill "$process"
    wait "$process" || true
    : >"$root/3.log"
}
donor() { sed -n 's/.*Selected [0-9.]* (\([0-9]\)).*/\1/p' "$root/3.log"; }

ask 1 "CREATE DATABASE shop; CREATE TABLE shop.orders (id INT PRIMARY KEY)"
ask 2 "SET GLOBAL wsrep_desync = ON" # as during a state transfer or a backup
stop
ask 1 "INSERT INTO shop.orders VALUES (1)"
start 3 2
synced 3
incremental=$(donor)

stop
rm "$root/3/grastate.dat"
start 3 2
sleep 15
ask 2 "SET GLOBAL wsrep_desync = OFF"
synced 3
echo "named donor: 2, which is busy; the IST came from $incremental, the SST from $(donor)"
if [ "$incremental $(donor)" != "1 2" ]; then
    echo "This has changed."
    exit 1
fi
