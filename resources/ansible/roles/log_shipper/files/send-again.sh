#!/bin/sh
# thems-send-again HOST:PORT CERTIFICATE_NAME: resend the spool files if the log server has crashed since the last
# check. Reports ignore duplicate entries.
set -eu
state_file=/var/lib/thems-logs/ended-hard
cd /etc/thems-logs
at=$(curl --silent --fail --max-time 5 --cacert ca.pem --cert certificate.pem --key key.pem \
    --connect-to "$2:${1#*:}:$1" "https://$2:${1#*:}/ended-hard")
# A new VM has no recorded time yet, but may have shipped entries since it got its certificate.
[ -e "$state_file" ] || [ "$at" -gt "$(stat --format=%Y certificate.pem)" ] || echo "$at" > "$state_file"
before=$(cat "$state_file" 2>/dev/null || true)
echo "$at" > "$state_file"
[ "$at" = "$before" ] || systemctl kill --kill-whom=main --signal=KILL thems-ship.service
