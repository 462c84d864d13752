#!/bin/sh
# PowerDNS's pickclosest() picks a random server, and logs nothing, if the GeoIP database has no `accuracy_radius`.
#
# GeoLite2 has that field. Other free city databases in the same format, such as DB-IP's, have only latitude and
# longitude. After switching to one of them, half of all clients are served from the other side of the world.
# Needs root, mmdebstrap, python3 and 300 MB of temporary space.
set -eu
version=4.9.18-0+deb13u1 port=45353
root=$(mktemp -d)
cleanup() {
    [ -z "${server:-}" ] || kill "$server" 2>/dev/null || true
    wait
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --aptopt='APT::Install-Recommends "false"' trixie "$root" \
    --include="pdns-server=$version,pdns-backend-geoip=$version,pdns-backend-bind=$version"
python3 -m venv "$root/venv"
"$root/venv/bin/pip" install --quiet --disable-pip-version-check mmdb_writer==0.2.7 dnspython==2.8.0
chroot "$root" pdns_server --version 2>&1 | sed -n 's/.*\(PowerDNS Authoritative Server [0-9.]*\).*/\1/p'

cat >"$root/zone" <<'ZONE'
example.com. 60 IN SOA ns.example.com. root.example.com. 1 3600 600 86400 60
example.com. 60 IN NS ns.example.com.
www.example.com. 0 IN LUA A "pickclosest({'192.0.2.1', '198.51.100.1'})"
ZONE
echo 'zone "example.com" { type master; file "/zone"; };' >"$root/named.conf"

# One server (192.0.2.1) and the client (203.0.113.0/24) are in Warsaw, the other server in New York. Count the answers.
answers() {
    "$root/venv/bin/python" - "$root/places.mmdb" "$1" <<'PYTHON'
import sys
from netaddr import IPSet
from mmdb_writer import MMDBWriter
writer = MMDBWriter(4, "GeoLite2-City", float_type="f64", int_type="u16")
for network, latitude, longitude in (("192.0.2.0/24", 52.2, 21.0), ("203.0.113.0/24", 52.2, 21.0), ("198.51.100.0/24", 40.7, -74.0)):
    place = {"latitude": latitude, "longitude": longitude} | ({"accuracy_radius": 20} if sys.argv[2] == "with" else {})
    writer.insert_network(IPSet([network]), {"location": place})
writer.to_db_file(sys.argv[1])
PYTHON
    chroot "$root" pdns_server --config-dir=/nowhere --socket-dir=/run --daemon=no --guardian=no --local-address=127.0.0.1 \
        --local-port=$port --launch=bind,geoip --bind-config=/named.conf --geoip-database-files=mmdb:/places.mmdb \
        --enable-lua-records=yes --edns-subnet-processing=yes --cache-ttl=0 --query-cache-ttl=0 >"$root/log" 2>&1 &
    server=$!
    "$root/venv/bin/python" - $port <<'PYTHON'
import collections, sys, time
import dns.edns, dns.message, dns.query
question = dns.message.make_query("www.example.com", "A", use_edns=0, options=[dns.edns.ECSOption("203.0.113.0", 24)])
def ask():
    answer = dns.query.udp(question, "127.0.0.1", port=int(sys.argv[1]), timeout=2).answer
    return str(answer[0][0]) if answer else "none"
for _ in range(30):
    try:
        ask()
        break
    except (OSError, dns.exception.Timeout):
        time.sleep(1)
print(*(f"{address}: {times}" for address, times in sorted(collections.Counter(ask() for _ in range(60)).items())), sep=", ")
PYTHON
    kill "$server" 2>/dev/null
    wait "$server" 2>/dev/null || true
    server=
}
with=$(answers with)
without=$(answers without)
printf '60 queries from a client in Warsaw. With accuracy_radius: %s\nWithout: %s\n' "$with" "$without"
[ "$with" = "192.0.2.1: 60" ] || { echo "This has changed."; exit 1; }
case "$without" in
"192.0.2.1: "*", 198.51.100.1: "*) ;;
*) echo "This has changed."; exit 1 ;;
esac
