#!/bin/sh
# On Galera, CREATE DATABASE IF NOT EXISTS makes concurrent commits fail with a deadlock, even if the database exists.
#
# Idempotent scripts often start with it, and it looks harmless: nothing is created, and there is a single writer.
# But the statement is replicated in total order, keyed by the database name, so every concurrent commit in that
# database fails (error 1213). ALTER USER and GRANT on the same database cause no failures.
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

ask() { chroot "$root" mariadb --no-defaults --socket=/data/socket -BN --force "$@" 2>&1 || true; }
mkdir "$root/data"
chroot "$root" chown mysql /data
chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir=/data --auth-root-authentication-method=normal \
    --force >/dev/null 2>&1
chroot "$root" mariadbd --no-defaults --user=mysql --datadir=/data --socket=/data/socket --pid-file=/data/pid \
    --skip-networking --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON \
    --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm:// \
    --wsrep-node-address=127.0.0.1 \
    --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:45672" >"$root/log" 2>&1 &
server=$!
for _ in $(seq 60); do
    [ "$(ask -e "SELECT 1")" = 1 ] && break
    sleep 1
done
ask -e "CREATE DATABASE shop; CREATE USER shop; CREATE TABLE shop.orders (id INT PRIMARY KEY, n INT);
    INSERT INTO shop.orders VALUES (1, 0), (2, 0), (3, 0), (4, 0)"

failed_beside() { # count failures among 1,200 commits (one row per session) while this statement repeats
    for id in 1 2 3 4; do
        for _ in $(seq 300); do
            echo "BEGIN; UPDATE shop.orders SET n = n + 1 WHERE id = $id; DO SLEEP(0.003); COMMIT;"
        done | ask >"$root/said-$id" &
        writers="${writers:-} $!"
    done
    for _ in $(seq 100); do echo "$1; DO SLEEP(0.01);"; done | ask >/dev/null
    # shellcheck disable=SC2086
    wait $writers
    writers=
    cat "$root"/said-* | grep -c "ERROR 1213" || true
}
echo "version: $(ask -e "SELECT VERSION()")"
grants=$(failed_beside "GRANT ALL ON shop.* TO shop")
creates=$(failed_beside "CREATE DATABASE IF NOT EXISTS shop")
echo "failed commits during GRANT: $grants, during CREATE DATABASE IF NOT EXISTS: $creates"
if [ "$grants" -ne 0 ] || [ "$creates" -eq 0 ]; then
    echo "This has changed."
    exit 1
fi
