#!/bin/sh
# After a crash under load, `mariadbd --wsrep-recover` reports the right Galera seqno, but the GTID 0-0-0.
#
# With wsrep_gtid_mode, the recovered position is UUID:SEQNO,GTID, and after a crash of an idle server both are right.
# If InnoDB has to resolve prepared transactions with the binlog, the GTID is reset, and stays so in later recoveries.
# A point-in-time recovery that trusts it replays the whole binlog onto data that already has it.
# Needs root, mmdebstrap and 600 MB of temporary space.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d) server=
cleanup() {
    if [ -n "$server" ]; then
        kill "$server" || true
        wait "$server" || true
    fi
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,galera-4" trixie "$root"

ask() { chroot "$root" mariadb --no-defaults --socket=/data/socket -BN "$@" 2>/dev/null || true; }
options="--no-defaults --user=mysql --datadir=/data --socket=/data/socket --pid-file=/data/pid --skip-networking
    --binlog-format=ROW --log-bin=binlog --log-slave-updates --sync-binlog=1 --wsrep-on=ON --wsrep-gtid-mode=ON
    --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm:// --wsrep-node-address=127.0.0.1
    --wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:45673"

crash() { # kill a new server while this many sessions write, and set `position`
    rm -rf "$root/data" && mkdir "$root/data" && chroot "$root" chown mysql /data
    chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir=/data --force \
        --auth-root-authentication-method=normal >/dev/null 2>&1
    # shellcheck disable=SC2086
    chroot "$root" mariadbd $options >"$root/log" 2>&1 &
    server=$!
    for _ in $(seq 60); do
        [ "$(ask -e "SELECT COUNT(*) > 0 FROM mysql.user")" = 1 ] && break
        sleep 1
    done
    ask -e "CREATE DATABASE shop; CREATE TABLE shop.t (id SERIAL); INSERT INTO shop.t VALUES ()"
    for _ in $(seq "$1"); do yes "INSERT INTO shop.t VALUES ();" | ask & done
    sleep 2
    kill -KILL "$server"
    wait
    server=
    # shellcheck disable=SC2086
    position=$(chroot "$root" mariadbd $options --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: [^:]*://p')
}
echo "version: $version"
crash 0
idle=$position
for _ in 1 2 3 4 5; do # the kill must hit a prepared transaction
    crash 4
    [ "${position#*,}" = 0-0-0 ] && break
done
echo "recovered seqno and GTID of an idle server: $idle, of a busy one: $position"
if [ "${idle#*,}" = 0-0-0 ] || [ "${position#*,}" != 0-0-0 ] || [ "${position%,*}" -lt 4 ]; then
    echo "This has changed."
    exit 1
fi
