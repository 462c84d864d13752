#!/bin/bash
# HAProxy's integers have 64 bits, but req.cook_val, req.hdr_val and urlp_val wrap at 2^31, without an error. So a time in
# milliseconds that HAProxy itself put into a cookie comes back negative. Converting the text, as with add(0), keeps it.
# HAProxy 2.6.12 (Debian 12).
# Seen: 1798994840594 is read as -596456430 by all three, and correctly by req.cook(n),add(0).
set -euo pipefail
work=$(mktemp -d) pid=
trap '[ -z "$pid" ] || kill "$pid"; rm -rf "$work"' EXIT
cd "$work"
apt-get -qq download haproxy=2.6.12-1+deb12u4 liblua5.3-0 libopentracing-c-wrapper0 libopentracing1 2>/dev/null
for deb in *.deb; do dpkg -x "$deb" root; done
cat >haproxy.cfg <<END
frontend numbers
    mode http
    timeout client 5s
    bind $work/socket
    http-request return content-type text/plain lf-string "%[req.cook_val(n)] %[req.hdr_val(n)] %[urlp_val(n)] %[req.cook(n),add(0)]"
END
LD_LIBRARY_PATH="root/usr/lib/$(uname -m)-linux-gnu" root/usr/sbin/haproxy -db -f haproxy.cfg &
pid=$! n=1798994840594
seen=$(curl -sS --retry 9 --retry-all-errors --retry-delay 1 --unix-socket socket -H "Cookie: n=$n" -H "n: $n" "http://a/?n=$n")
echo "$n as a cookie, a header, a parameter, and converted: $seen"
[ "$seen" = "-596456430 -596456430 -596456430 $n" ] || { echo "This has changed."; exit 1; }
