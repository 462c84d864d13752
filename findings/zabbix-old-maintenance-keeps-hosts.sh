#!/bin/sh
# In Zabbix 7.0, a long-expired maintenance still prevents its last host from being deleted.
#
# Automation that creates maintenances and deletes hosts hits this months later. Expired maintenances are never cleaned
# up, and one blocked host fails the entire host.delete call. Adding an empty host group to each maintenance avoids it.
# Needs root, mmdebstrap, curl, python3 and 1.2 GB of temporary space.
set -eu
version=1:7.0.22+dfsg-1~deb13u1 port=45681
root=$(mktemp -d)
cleanup() {
    for pid in ${pages:-} ${database:-}; do kill "$pid" 2>/dev/null || true; done
    wait
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --aptopt='APT::Install-Recommends "false"' trixie "$root" \
    --include="zabbix-frontend-php=$version,zabbix-server-mysql=$version,mariadb-server,php-cli,php-mysql"

mkdir "$root/data"
chroot "$root" chown mysql /data
chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir=/data --auth-root-authentication-method=normal \
    --force >/dev/null 2>&1
chroot "$root" mariadbd --no-defaults --user=mysql --datadir=/data --socket=/data/socket --skip-networking \
    --innodb-flush-log-at-trx-commit=0 --innodb-flush-method=nosync >"$root/log" 2>&1 &
database=$!
sql() { chroot "$root" mariadb --no-defaults --socket=/data/socket "$@"; }
until sql -e "SELECT 1" >/dev/null 2>&1; do sleep 1; done
sql -e "CREATE DATABASE zabbix CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
for part in schema images data; do
    echo "SET autocommit=0, unique_checks=0, foreign_key_checks=0;"
    zcat "$root/usr/share/zabbix-server-mysql/$part.sql.gz"
    echo "COMMIT;"
done | sql zabbix

sed "s/^\(.DB\['USER'\].*\)= .*/\1= 'root';/" "$root/usr/share/zabbix/conf/zabbix.conf.php.example" \
    >"$root/etc/zabbix/zabbix.conf.php"
chroot "$root" php -d mysqli.default_socket=/data/socket -S 127.0.0.1:$port -t /usr/share/zabbix >>"$root/log" 2>&1 &
pages=$!

session=
ask() { # arguments: API method, parameters
    curl --silent --header "Content-Type: application/json-rpc" ${session:+--header "Authorization: Bearer $session"} \
        --data "{\"jsonrpc\": \"2.0\", \"method\": \"$1\", \"params\": $2, \"id\": 1}" http://127.0.0.1:$port/api_jsonrpc.php
}
of() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)"; }
until ask apiinfo.version '[]' | grep -q result; do sleep 1; done
echo "version: $(ask apiinfo.version '[]' | of '["result"]')"
session=$(ask user.login '{"username": "Admin", "password": "zabbix"}' | of '["result"]')
host=$(ask host.create '{"host": "web-1", "groups": [{"groupid": 2}]}' | of '["result"]["hostids"][0]')
began=$(($(date +%s) - 90 * 86400)) # three months ago, for an hour
work=$(ask maintenance.create "{\"name\": \"upgrade of web-1\", \"active_since\": $began, \"active_till\": $((began + 3600)),
    \"hosts\": [{\"hostid\": $host}], \"timeperiods\": [{\"start_date\": $began, \"period\": 3600}]}" |
    of '["result"]["maintenanceids"][0]')
refused=$(ask host.delete "[$host]")
ask maintenance.delete "[$work]" >/dev/null
deleted=$(ask host.delete "[$host]")
printf 'host.delete, three months after its maintenance: %s\nand once that is deleted: %s\n' "$refused" "$deleted"
case "$refused/$deleted" in
*"must contain at least one host"*/*hostids*) ;;
*) echo "This has changed."; exit 1 ;;
esac
