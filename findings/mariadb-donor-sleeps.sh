#!/bin/sh
# A MariaDB Galera state transfer (SST) with mariabackup starts ten seconds later than necessary.
#
# mariabackup is the recommended method, because the donor keeps serving. Its duration should depend on the data size.
# But the donor first sleeps ten seconds to be sure that the joiner is listening. So even a nearly empty database takes
# that long for every added or replaced member. rsync has no such delay.
# Needs root, mmdebstrap and 700 MB of temporary space.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d) servers=
cleanup() {
    for server in $servers; do
        kill "$server" 2>/dev/null || true
        wait "$server" || true
    done
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,mariadb-backup=$version,galera-4,socat,rsync,iproute2,lsof" \
    trixie "$root"
mkdir -p "$root/proc" && mount -t proc proc "$root/proc"
trap 'umount "$root/proc"; cleanup' EXIT

ask() { chroot "$root" mariadb --no-defaults --socket="/$1/socket" -BN -e "$2" 2>/dev/null || true; }
start() { # arguments: name, number, SST method, address to join
    mkdir "$root/$1"
    chroot "$root" chown mysql "/$1"
    chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir="/$1" \
        --auth-root-authentication-method=normal --force >/dev/null 2>&1
    chroot "$root" mariadbd --no-defaults --user=mysql --datadir="/$1" --socket="/$1/socket" --pid-file="/$1/pid" \
        --port="4510$2" --bind-address=127.0.0.1 --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON \
        --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address="gcomm://$4" \
        --wsrep-node-name="$1" --wsrep-node-address=127.0.0.1 --wsrep-sst-method="$3" --wsrep-sst-auth=root: \
        --wsrep-sst-receive-address="127.0.0.1:4540$2" \
        --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:4520$2; ist.recv_addr=127.0.0.1:4530$2" \
        >"$root/$1.log" 2>&1 &
    servers="$! $servers"
    began=$(date +%s)
    until [ "$(ask "$1" "SELECT variable_value FROM information_schema.global_status
                         WHERE variable_name = 'wsrep_local_state_comment'")" = Synced ]; do
        [ $(($(date +%s) - began)) -lt 180 ] || { tail -20 "$root/$1.log"; exit 2; }
        sleep 0.2
    done
    seconds=$(($(date +%s) - began))
}
start first 1 mariabackup ""
echo "version: $(ask first "SELECT VERSION()")"
start copied 2 mariabackup 127.0.0.1:45201
by_mariabackup=$seconds
start synced 3 rsync 127.0.0.1:45201
echo "seconds until a new member serves: $by_mariabackup by mariabackup, $seconds by rsync"
if [ "$by_mariabackup" -lt 10 ] || [ "$seconds" -ge "$by_mariabackup" ]; then
    echo "This has changed."
    exit 1
fi
