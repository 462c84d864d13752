#!/bin/sh
# A graceful reload of PHP-FPM blocks new requests until the slowest running request has finished.
#
# `process_control_timeout` is needed so that a reload does not abort requests. With it, the master waits for all
# workers before it starts new ones, and new requests queue meanwhile. So a deployment that ends with
# `systemctl reload php-fpm` stalls the site for as long as the longest running import or export.
# Needs root, mmdebstrap and 250 MB of temporary space.
set -eu
version=8.4.27-1~deb13u1
root=$(mktemp -d)
cleanup() {
    if [ -s "$root/pid" ]; then kill "$(cat "$root/pid")"; sleep 1; fi
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="$(printf "php8.4-%s=$version," common cli opcache readline fpm)libfcgi-bin" trixie "$root"
cat >"$root/fpm.conf" <<'CONF'
[global]
pid = /pid
error_log = /log
process_control_timeout = 60s
[www]
user = www-data
listen = /socket
pm = static
pm.max_children = 4
CONF
# Not sleep(), which the signal would interrupt.
echo '<?php for ($end = microtime(true) + $_GET["seconds"]; microtime(true) < $end;) usleep(1000); echo "done";' >"$root/page.php"
ask() { # request a page that runs for $1 seconds, and print the response time
    began=$(date +%s)
    chroot "$root" env SCRIPT_FILENAME=/page.php REQUEST_METHOD=GET QUERY_STRING="seconds=$1" \
        cgi-fcgi -bind -connect /socket | grep -q done
    echo $(($(date +%s) - began))
}
chroot "$root" php-fpm8.4 --version | head -1
chroot "$root" php-fpm8.4 --daemonize --fpm-config /fpm.conf
before=$(ask 0)
ask 12 >"$root/slow" &
sleep 2
kill -USR2 "$(cat "$root/pid")" # what `systemctl reload php8.4-fpm` does
sleep 1
during=$(ask 0)
wait
echo "a quick page took $before s before the reload, and $during s during it; the slow one $(cat "$root/slow") s"
[ "$before" -le 3 ] && [ "$during" -ge 6 ]
