#!/bin/sh
# In Zabbix 7.0, configuration.import needs more rights than the methods that make the same change.
#
# An Admin has write access to one template group, and read access to the stock templates. Seen with 7.0.22:
# - The rule to create missing template groups fails the import, although no group is missing:
#   "No permissions to import template groups."
# - Without that rule, a link to a readable template fails it:
#   'linked template "Linux by Zabbix agent active" does not exist.'
# - template.create makes the same template, with the same link.
# Needs root, mmdebstrap, curl, python3 and 1.2 GB of temporary space.
set -eu
version=1:7.0.22+dfsg-1~deb13u1 port=45682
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

linux="Linux by Zabbix agent active"
stock=$(ask template.get "{\"filter\": {\"host\": \"$linux\"}}" | of '["result"][0]["templateid"]')
readable=$(ask templategroup.get "{\"templateids\": $stock}" | of '["result"][0]["groupid"]')
own=$(ask templategroup.create '{"name": "Own"}' | of '["result"]["groupids"][0]')
team=$(ask usergroup.create "{\"name\": \"team\", \"templategroup_rights\":
    [{\"id\": $own, \"permission\": 3}, {\"id\": $readable, \"permission\": 2}]}" | of '["result"]["usrgrpids"][0]')
ask user.create "{\"username\": \"ada\", \"passwd\": \"a-Long-1-word\", \"roleid\": 2,
    \"usrgrps\": [{\"usrgrpid\": $team}]}" >/dev/null
session=
session=$(ask user.login '{"username": "ada", "password": "a-Long-1-word"}' | of '["result"]')

source="zabbix_export: {version: '7.0', templates: [{uuid: 7df96b18c230490a9a0a9e2307226339, template: web"
source="$source, groups: [{name: Own}], templates: [{name: $linux}]}]}"
import() { # argument: whether to create missing template groups
    ask configuration.import "{\"format\": \"yaml\", \"source\": \"$source\", \"rules\": {
        \"template_groups\": {\"createMissing\": $1}, \"templates\": {\"createMissing\": true},
        \"templateLinkage\": {\"createMissing\": true}}}"
}
with_rule=$(import true) without_rule=$(import false)
created=$(ask template.create "{\"host\": \"web\", \"groups\": [{\"groupid\": $own}],
    \"templates\": [{\"templateid\": $stock}]}")
printf 'import with the rule: %s\nwithout it: %s\ntemplate.create: %s\n' "$with_rule" "$without_rule" "$created"
case "$with_rule/$without_rule/$created" in
*"No permissions to import template groups"*/*"linked template"*"does not exist"*/*templateids*) ;;
*) echo "This has changed."; exit 1 ;;
esac
