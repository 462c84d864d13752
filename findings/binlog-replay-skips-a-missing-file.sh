#!/bin/sh
# mariadb-binlog skips a missing binlog file without a warning, also with --gtid-strict-mode.
#
# Each file begins with the last GTID before it, so the gap could be seen. But the exit code is 0, and the output ends
# at the right GTID: a replay looks complete, and lacks rows.
# Needs MariaDB's server and client programs, 10.8 or later.
set -eu
PATH=$PATH:/usr/sbin
home=$(mktemp -d) server=
cleanup() {
    [ -z "$server" ] || { kill "$server" && wait "$server"; } || true
    rm -rf "$home"
}
trap cleanup EXIT
query() { mariadb --no-defaults --user=root --socket="$home/socket" -BN "$@"; }

set -- --no-defaults --datadir="$home/data" --tmpdir="$home" --user="$(id -un)"
mariadb-install-db "$@" --rpm --auth-root-authentication-method=normal >/dev/null 2>&1
mariadbd "$@" --socket="$home/socket" --skip-networking --log-bin="$home/binlog" >"$home/log" 2>&1 &
server=$!
for _ in $(seq 120); do
    query -e "DO 1" 2>/dev/null && break
    sleep 0.5
done
query -e "CREATE DATABASE shop; USE shop; CREATE TABLE orders (id INT PRIMARY KEY); INSERT INTO orders VALUES (1);
    FLUSH BINARY LOGS; INSERT INTO orders VALUES (2); FLUSH BINARY LOGS; INSERT INTO orders VALUES (3); FLUSH BINARY LOGS"
last=$(query -e "SELECT @@gtid_binlog_pos")

code=0
mariadb-binlog --no-defaults --gtid-strict-mode "$home/binlog.000001" "$home/binlog.000003" \
    >"$home/sql" 2>"$home/errors" || code=$?
query -e "DROP DATABASE shop; RESET MASTER"
query <"$home/sql"
orders=$(query -e "SELECT GROUP_CONCAT(id) FROM shop.orders") reached=$(query -e "SELECT @@gtid_binlog_pos")
echo "MariaDB $(query -e "SELECT VERSION()"), without the second of three files:"
echo "exit code $code, messages: '$(cat "$home/errors")', GTID $reached of $last, orders $orders of 1,2,3"
if [ "$code $reached $orders" != "0 $last 1,3" ] || [ -s "$home/errors" ]; then
    echo "This has changed."
    exit 1
fi
echo "as described"
