#!/bin/bash
# With proxy_cache and proxy_intercept_errors, nginx caches only the status of a redirect that error_page handles. Any
# location with the same cache key, such as error_page's named location, then returns 301 without a Location header.
set -euo pipefail
work=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$work/env" --override-channels --channel conda-forge nginx=1.30.0 >/dev/null
mkdir "$work/logs"
cat >"$work/nginx.conf" <<CONF
daemon off;
user $(id -un) $(id -gn);
pid $work/pid;
error_log stderr crit;
events {}
http {
    access_log off;
    client_body_temp_path $work/body; proxy_temp_path $work/proxy; fastcgi_temp_path $work/f; uwsgi_temp_path $work/u; scgi_temp_path $work/s;
    proxy_cache_path $work/cache keys_zone=pages:1m;
    server { listen unix:$work/shop; location / { return 301 http://shop/new/; } }
    server {
        listen unix:$work/front;
        proxy_cache pages;
        proxy_cache_valid 301 1m;
        add_header X-Cache \$upstream_cache_status always;
        location / { proxy_intercept_errors on; error_page 301 = @again; proxy_cache_key \$uri; proxy_pass http://unix:$work/shop; }
        location @again { proxy_cache_key \$arg_prefix\$uri; proxy_pass http://unix:$work/shop; }
    }
}
CONF
"$work/env/bin/nginx" -v 2>&1
"$work/env/bin/nginx" -p "$work" -e stderr -c "$work/nginx.conf" &
server=$!
ask() { curl --silent --retry 20 --retry-all-errors --retry-delay 1 --head --unix-socket "$work/front" "http://shop$1" | tr -d '\r'; }
own=$(ask "/old/?prefix=own") # @again uses a separate cache key
same=$(ask /old/)             # ... or the same one
echo "--- a separate cache key:" "$own" "--- the same cache key:" "$same"
grep -q '^Location: http://shop/new/' <<<"$own"
grep -q ' 301 ' <<<"$same"
! grep -qi '^Location' <<<"$same" || { echo "This has changed: the redirect has a Location header."; exit 1; }
