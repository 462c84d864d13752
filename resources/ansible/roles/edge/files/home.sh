#!/bin/sh
# thems-home PORT DIR: origin probe. It also keeps connections open, so that orders do not wait for a TLS handshake.
# DIR/home has the latency in seconds and the status (200: the origin trusts this edge). DIR/away: the origin is down.
set -u
url=http://127.0.0.1:$1/home missed=0
while sleep 3; do
	for _ in 1 2 3; do
		curl --silent --max-time 4 --output /dev/null "$url" &
	done
	result=$(curl --silent --max-time 4 --output /dev/null --write-out '%{time_total} %{http_code}' "$url")
	if [ "${result#* }" -gt 0 ] && [ "${result#* }" -lt 502 ]; then
		missed=0
		echo "$result" > "$2/home.new"
		mv "$2/home.new" "$2/home"
		rm -f "$2/away"
	elif [ "$missed" -eq 0 ]; then
		missed=1
	else
		touch "$2/away"
		rm -f "$2/home"
	fi
	wait
done
