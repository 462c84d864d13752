#!/bin/sh
# On PHP 8.2, code that normally works can fail after OPcache is warmed with opcache_compile_file().
#
# A class may normally be used above its declaration, as in the main file of many WordPress plugins. In code cached by
# opcache_compile_file(), it is declared only when execution reaches that line, so every later request fails with
# "Class not found". All other classes are redeclared on every request, which cost a sixth more CPU in our measurement.
# Deployments should warm OPcache by requesting pages instead. PHP 8.4 finds the class.
# Needs root, mmdebstrap and 250 MB of temporary space.
set -eu
version=8.2.37-1~deb12u1
root=$(mktemp -d)
cleanup() {
    if [ -s "$root/pid" ]; then kill "$(cat "$root/pid")" 2>/dev/null || true; sleep 1; fi
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="$(printf "php8.2-%s=$version," common cli opcache readline fpm)libfcgi-bin" bookworm "$root"
cat >"$root/fpm.conf" <<'CONF'
[global]
pid = /pid
error_log = /log
[www]
user = www-data
listen = /socket
pm = static
pm.max_children = 1
CONF
echo '<?php echo (new Hat)->price(); class Hat { function price() { return "9 EUR"; } }' >"$root/plugin.php"
echo '<?php echo opcache_compile_file("/plugin.php") ? "compiled" : "not compiled";' >"$root/warm-up.php"
ask() {
    chroot "$root" env SCRIPT_FILENAME="/$1" REQUEST_METHOD=GET cgi-fcgi -bind -connect /socket | grep -m 1 -oE '9 EUR|^compiled|Class .* not found|HTTP.*|Status.*'
}
start() {
    chroot "$root" php-fpm8.2 --daemonize --fpm-config /fpm.conf -d opcache.file_update_protection=0 -d display_errors=1 -d html_errors=0
}
chroot "$root" php-fpm8.2 --version | head -1
start
without=$(ask plugin.php)
kill "$(cat "$root/pid")"
sleep 2
start
ask warm-up.php
with=$(ask plugin.php)
echo "response without warm-up: $without; after warm-up: $with"
[ "$without" = "9 EUR" ] && [ "$with" != "9 EUR" ]
