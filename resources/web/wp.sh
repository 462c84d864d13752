#!/bin/sh
# wp.sh PHAR ARGUMENT...: runs WP-CLI in the live release, as PHP's account. thems-jobs sends this script with each
# command, so it need not be installed.
set -eu
umask 022
phar=$1 folder=${1%/*} release=$(realpath /srv/shop/current)
shift
if [ ! -f "$release/wp-load.php" ]; then
	echo "This web server has no release. Run: thems-jobs wordpress-update" >&2
	exit 4
fi
setting() { python3 -c "import json; site = json.load(open('/etc/thems-site/settings.json')); print($1)"; }
url=$(setting "site['address']") ca_file=$(setting "site['database'].get('ca_file', '')")
tls=${ca_file:+--ssl-ca=$ca_file --ssl-verify-server-cert}

# `wp db` starts MySQL's or MariaDB's programs. They get PHP's TLS settings, and a dump locks no tables.
wrap() {
	cat > "$folder/bin/.$$" <<-END
		#!/bin/sh
		[ -x /usr/bin/$2 ] || { echo "$2 is not installed yet. Run: thems-jobs provision" >&2; exit 4; }
		exec /usr/bin/$2 "\$@" ${tls:---skip-ssl} ${3:-}
	END
	chmod 755 "$folder/bin/.$$"
	mv "$folder/bin/.$$" "$folder/bin/$2"
	[ -L "$folder/bin/$1" ] || ln -sf "$2" "$folder/bin/$1"
}
mkdir -p "$folder/bin"
wrap mysql mariadb
wrap mysqlcheck mariadb-check
wrap mysqldump mariadb-dump "--single-transaction --skip-add-locks"

install -d -o shop -g shop -m 700 "$folder/home"
sandbox="runuser -u shop --" # until `provision` has installed the real one
[ -x /usr/local/sbin/thems-sandbox ] && sandbox="thems-sandbox shop"
# Errors go to standard error, so that they do not end up in an export.
# shellcheck disable=SC2086
exec $sandbox env -i -C "$folder/home" "HOME=$folder/home" "PATH=$folder/bin:$PATH" USER=shop \
	"TERM=${TERM:-dumb}" LANG=C.UTF-8 TMPDIR=/var/tmp PAGER=cat WP_CLI_DISABLE_AUTO_CHECK_UPDATE=1 \
	php -d display_errors=stderr -d 'error_reporting=E_ALL & ~E_DEPRECATED' "$phar" "--path=$release" "--url=$url" "$@"
