#!/bin/sh
# Zabbix agent checks. Each describes what is wrong, and prints nothing if the VM is healthy.
# `thems-say services`: essential services that are down, or "?" if systemd does not respond.
# `thems-say health URL STATUS`: why the health check fails.
# `thems-say healed FOLDER`: a line "UNIT sentence" for each service that thems-heal has restarted lately.
set -u

case "$1" in
services)
    # A crash-looping service is nearly always "activating", because it is restarted after a second.
    # shellcheck disable=SC2086 # several words
    if wanted=$(systemctl show --property Upholds --value thems.target 2>/dev/null) &&
        down=$(systemctl list-units --all --plain --no-legend --state inactive,failed,activating $wanted 2>/dev/null)
    then
        echo "$down" | cut -d ' ' -f 1 | paste -s -d ' ' -
    else
        echo "?"
    fi
    ;;
health)
    response=$(curl --silent --max-time 3 --write-out ' %{http_code}' "$2" | tr -s '\r\n' '  ')
    status=${response##* } body=${response% *}
    case "$status $body" in
    "$3 "*) ;;
    "000 "*) echo "no response" ;;
    *"<"* | "$status ") echo "HTTP $status" ;; # an error page says no more than its status
    *) echo "HTTP $status: ${body% }" | fold -s -w 200 | head -n 1 ;;
    esac
    ;;
healed)
    for file in "$2"/*; do
        [ ! -f "$file" ] || printf '%s %s\n' "${file##*/}" "$(head -n 1 "$file" 2>/dev/null)"
    done
    ;;
esac
