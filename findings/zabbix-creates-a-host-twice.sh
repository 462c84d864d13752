#!/bin/sh
# In Zabbix 7.0, two simultaneous calls of host.create with one name both succeed.
#
# The API refuses a name that exists, but the database has no unique index for it. Linking a template keeps the
# transaction open long enough for two registrations of one new machine to overlap. Seen with 7.0.22 and MariaDB:
# - Both calls return a host ID, and host.get finds two hosts with that name.
# - A third call afterwards fails: 'Host with the same name "web-1" already exists.'
# Needs root, mmdebstrap, curl, python3 and 1.2 GB of temporary space.
set -eu
version=1:7.0.22+dfsg-1~deb13u1 port=45683
root=$(mktemp -d)
cleanup() {
    for pid in ${pages:-} ${database:-}; do kill -TERM "$pid" 2>/dev/null || true; done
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
PHP_CLI_SERVER_WORKERS=4 setsid chroot "$root" php -d mysqli.default_socket=/data/socket -S 127.0.0.1:$port \
    -t /usr/share/zabbix >>"$root/log" 2>&1 &
pages=-$!

session=
ask() { # arguments: API method, parameters
    curl --silent --header "Content-Type: application/json-rpc" ${session:+--header "Authorization: Bearer $session"} \
        --data "{\"jsonrpc\": \"2.0\", \"method\": \"$1\", \"params\": $2, \"id\": 1}" http://127.0.0.1:$port/api_jsonrpc.php
}
of() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)"; }
until ask apiinfo.version '[]' | grep -q result; do sleep 1; done
echo "version: $(ask apiinfo.version '[]' | of '["result"]')"
session=$(ask user.login '{"username": "Admin", "password": "zabbix"}' | of '["result"]')

template=$(ask template.get '{"filter": {"host": "Linux by Zabbix agent active"}}' | of '["result"][0]["templateid"]')
group=$(ask hostgroup.create '{"name": "Web"}' | of '["result"]["groupids"][0]')
host="{\"host\": \"web-1\", \"groups\": [{\"groupid\": $group}], \"templates\": [{\"templateid\": $template}]}"
both=$(ask host.create "$host" & ask host.create "$host"; wait)
count=$(ask host.get '{"filter": {"host": "web-1"}, "countOutput": true}' | of '["result"]')
third=$(ask host.create "$host")
printf 'two calls at once: %s\nhosts with the name: %s\na third call: %s\n' "$both" "$count" "$third"
case "$count/$third" in
2/*"already exists"*) ;;
*) echo "This has changed."; exit 1 ;;
esac
