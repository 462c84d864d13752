#!/bin/bash
# When a VRRP master stops, two backups of equal priority take over at the same moment. One steps down at once, but its
# gratuitous ARP may be the last. Neighbours then send to a host without the VIP until the winner repeats its own, five
# seconds later. With vrrp_higher_prio_send_advert, the loser makes the winner repeat it at once.
# keepalived 2.2.7 (Debian 12); first seen with 2.3.3. Needs root.
# Seen, on two busy cores: a wrong ARP entry after 11 of 120 failovers by default, and after none with that option.
set -euo pipefail
if [ $# -eq 0 ]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    (cd "$work" && apt-get -qq download keepalived=1:2.2.7-1+b2 libnl-3-200 libnl-genl-3-200 libnftnl11 libsnmp40 \
        libsensors5 libpci3 libwrap0 2>/dev/null && for deb in *.deb; do dpkg -x "$deb" root; done)
    measure() { unshare --net --mount --pid --fork --mount-proc bash "$0" "$work" "$1"; }
    default=$(measure false) fixed=$(measure true)
    echo "failovers that left a wrong ARP entry, of 120: $default by default, $fixed with vrrp_higher_prio_send_advert"
    [ "$default" -gt 0 ] && [ "$fixed" -eq 0 ] || { echo "This has changed."; exit 1; }
    exit
fi
work=$1 advert=$2 arch=$(uname -m)-linux-gnu
mount -t tmpfs none /run
start() {
    LD_LIBRARY_PATH="$work/root/lib/$arch:$work/root/usr/lib/$arch" nsenter --net="/run/netns/$1" \
        "$work/root/usr/sbin/keepalived" -nPG -f "/run/$1.conf" -p "/run/$1.pid" -r "/run/$1.vrrp" >&2 &
}
has_vip() { [ -n "$(nsenter --net="/run/netns/$1" ip -o address show to "$vip")" ]; }
fail_over() { # 15 times, in a network of its own
    net=$1 vip=10.0.$1.100
    ip link add "br$net" up type bridge && ip address add "10.0.$net.254/24" dev "br$net"
    for n in 1 2 3; do
        host=h$net-$n
        ip link add "$host" up master "br$net" type veth peer name eth0 address "02:00:00:00:00:0$n" netns "$host"
        ip -n "$host" address add "10.0.$net.$n/24" dev eth0 && ip -n "$host" link set eth0 up
        printf '%s\n' "global_defs {" "vrrp_higher_prio_send_advert $advert" "}" "vrrp_instance a {" "interface eth0" \
            "virtual_router_id 1" "priority 100" "unicast_src_ip 10.0.$net.$n" "unicast_peer {" \
            $(seq -f "10.0.$net.%g" 3 | grep -v "$n$") "}" "virtual_ipaddress {" "$vip/24" "}" "}" >"/run/$host.conf"
        start "$host"
    done
    for _ in {1..15}; do
        sleep 6
        for n in 1 2 3; do ! has_vip "h$net-$n" || old=h$net-$n; done
        ip neighbour replace "$vip" dev "br$net" lladdr "02:00:00:00:00:0${old: -1}" nud reachable
        kill "$(cat "/run/$old.pid")"
        sleep 3
        mac=$(awk -v vip="$vip" '$1 == vip { print $4 }' /proc/net/arp)
        [ -n "$mac" ]
        has_vip "h$net-${mac: -1}" && echo right || echo wrong
        start "$old"
    done >>/run/results
}
for host in h{1..8}-{1..3}; do ip netns add "$host"; done
for net in {1..8}; do fail_over "$net" & sleep 1; done
wait
[ "$(wc -l </run/results)" -eq 120 ]
grep -c wrong /run/results || true
