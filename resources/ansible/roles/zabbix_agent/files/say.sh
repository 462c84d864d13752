#!/bin/sh
# Zabbix agent checks. Each prints one line that describes the problem, or nothing if the VM is healthy.
# `thems-say services`: essential services that are down. `thems-say health URL STATUS`: a failing health check.
set -u

case "$1" in
services)
    # A crash-looping service is nearly always "activating", because it is restarted after a second.
    # shellcheck disable=SC2046 # several words
    systemctl list-units --all --plain --no-legend --state inactive,failed,activating \
        $(systemctl show --property Upholds --value thems.target) | cut -d ' ' -f 1 | paste -s -d ' ' -
    ;;
health)
    response=$(curl --silent --show-error --max-time 3 --write-out ' %{http_code}' "$2" 2>&1 | tr -s '\n' ' ')
    [ "${response##* }" = "$3" ] || echo "$response" | tail -c 300
    ;;
esac
