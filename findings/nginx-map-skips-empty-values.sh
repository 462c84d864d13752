#!/bin/bash
# nginx never tests an empty value against the regular expressions of a map. "~^(mark=[^&]*&?)*$" matches an empty query
# string, as grep confirms, yet the map returns its default. A map of cacheable URLs then misses the main pages.
set -euo pipefail
work=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$work/env" --override-channels --channel conda-forge nginx=1.30.0 >/dev/null
mkdir "$work/logs"
fits='^(mark=[^&]*&?)*$'
cat >"$work/nginx.conf" <<CONF
daemon off;
user $(id -un) $(id -gn);
pid $work/pid;
error_log stderr crit;
events {}
http {
    access_log off;
    client_body_temp_path $work/body; proxy_temp_path $work/proxy; fastcgi_temp_path $work/f; uwsgi_temp_path $work/u; scgi_temp_path $work/s;
    map \$args \$found { default default; "~$fits" fits; }
    server { listen unix:$work/front; location / { return 200 "\$found"; } }
}
CONF
"$work/env/bin/nginx" -v 2>&1
"$work/env/bin/nginx" -p "$work" -e stderr -c "$work/nginx.conf" &
server=$!
ask() { curl --silent --retry 20 --retry-all-errors --retry-delay 1 --unix-socket "$work/front" "http://shop$1"; }
marked=$(ask "/?mark=1") plain=$(ask /)
echo "/?mark=1: $marked; /: $plain; grep: $(echo | grep -cE "$fits") line fits"
[ "$marked" = fits ]
[ "$plain" = default ] || { echo "This has changed: empty values are now tested."; exit 1; }
