#!/bin/sh
# After an SST by mariabackup, a Galera member needs mariadb-upgrade although it runs the same version as its donor.
#
# Synced should mean ready. But the SST deletes the joiner's mariadb_upgrade_info and does not transfer the donor's.
# After reporting startup, Debian's unit then checks all tables and rebuilds the system tables in the background.
# If the member is stopped during those seconds, all of it repeats at the next start.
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
        --port="2510$2" --bind-address=127.0.0.1 --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON \
        --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address="gcomm://$4" \
        --wsrep-node-name="$1" --wsrep-node-address=127.0.0.1 --wsrep-sst-method="$3" --wsrep-sst-auth=root: \
        --wsrep-sst-receive-address="127.0.0.1:2540$2" \
        --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:2520$2; ist.recv_addr=127.0.0.1:2530$2" \
        >"$root/$1.log" 2>&1 &
    servers="$! $servers"
    began=$(date +%s)
    until [ "$(ask "$1" "SELECT variable_value FROM information_schema.global_status
                         WHERE variable_name = 'wsrep_local_state_comment'")" = Synced ]; do
        [ $(($(date +%s) - began)) -lt 180 ] || { tail -20 "$root/$1.log"; exit 2; }
        sleep 0.2
    done
}
start first 1 mariabackup ""
echo "version: $(ask first "SELECT VERSION()")"
start copied 2 mariabackup 127.0.0.1:25201
wanted() {
    if chroot "$root" mariadb-upgrade --no-defaults --socket="/$1/socket" --check-if-upgrade-is-needed >&2; then
        echo yes
    else
        echo no
    fi
}
seen="the donor $(wanted first), its copy $(wanted copied)"
echo "needs an upgrade: $seen"
if [ "$seen" != "the donor no, its copy yes" ]; then
    echo "This has changed."
    exit 1
fi
