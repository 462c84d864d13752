#!/bin/bash
# thems-http-200 PORT PATH: succeed if localhost responds with 200. keepalived runs this every second, and curl would
# use ten times as much CPU.
exec 3<>"/dev/tcp/127.0.0.1/$1" || exit 1
printf 'GET %s HTTP/1.0\r\n\r\n' "$2" >&3
read -r -t 1 _ status _ <&3 && [ "$status" = 200 ]
