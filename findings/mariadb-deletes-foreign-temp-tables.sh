#!/bin/sh
# Initializing a second MariaDB data directory makes queries of a running server fail, if both use the same tmpdir.
#
# The two have separate data directories and sockets, and their temporary files have the process id in their names.
# But a starting server deletes every #sql* file in tmpdir, also those of other servers. The default tmpdir is /tmp.
# Seen with MariaDB 11.8.9: the running server's query ends with "Error on delete of '/tmp/#sql-temptable-….MAI'".
# With a tmpdir of its own, the same query succeeds. Needs root, mmdebstrap and 600 MB of temporary space.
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
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version" trixie "$root"

query() { chroot "$root" mariadb --no-defaults --socket=/first/socket -BN -e "$1" 2>&1 || true; }
initialize() { # data directory, tmpdir
    chroot "$root" install -d -o mysql "$1"
    chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir="$1" --tmpdir="$2" --force \
        --auth-root-authentication-method=normal >/dev/null 2>&1
}
initialize /first /tmp
chroot "$root" mariadbd --no-defaults --user=mysql --datadir=/first --socket=/first/socket --pid-file=/first/pid \
    --tmpdir=/tmp --skip-networking >"$root/log" 2>&1 &
server=$!
for _ in $(seq 60); do
    [ "$(query "SELECT 1")" = 1 ] && break
    sleep 1
done
query "CREATE DATABASE shop; CREATE TABLE shop.notes (note TEXT); INSERT INTO shop.notes VALUES ('a'), ('b')"

query_beside() { # DISTINCT on a TEXT column needs a temporary table on disk; SLEEP keeps it open
    query "SELECT DISTINCT note, SLEEP(5) FROM shop.notes" >"$root/result" &
    reader=$!
    sleep 1
    initialize "$1" "$2"
    wait "$reader"
    cat "$root/result"
}
separate=$(query_beside /second /var/tmp)
shared=$(query_beside /third /tmp)
printf 'MariaDB %s\nseparate tmpdir:\n%s\nshared tmpdir:\n%s\n' "$version" "$separate" "$shared"
case $separate in *ERROR*) echo "CHANGED: the query fails with a separate tmpdir, too" && exit 1 ;; esac
case $shared in
*"Error on delete of '/tmp/#sql-temptable-"*) echo "as described" ;;
*) echo "CHANGED: the query no longer fails" && exit 1 ;;
esac
