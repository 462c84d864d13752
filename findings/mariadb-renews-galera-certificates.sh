#!/bin/sh
# Since MariaDB 11.8, a Galera member rejects the documented way to reload a renewed certificate. FLUSH SSL works.
#
# `SET GLOBAL wsrep_provider_options = 'socket.ssl_reload=1'` worked up to 10.11. From 11.8 on the server loads its plugin
# `wsrep_provider` by default and rejects the statement (error 1210). With scheduled renewals, this surfaces months
# after the upgrade. Needs root, mmdebstrap, openssl and 600 MB of temporary space.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d)
cleanup() {
    if [ -s "$root/pid" ]; then kill "$(cat "$root/pid")" && while [ -s "$root/pid" ]; do sleep 1; done; fi
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,galera-4,openssl" trixie "$root"

sign() { # issue a new certificate with this common name
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 9 -subj "/CN=$1" \
        -keyout "$root/tls/key.pem" -out "$root/tls/new.pem" 2>/dev/null
    mv "$root/tls/new.pem" "$root/tls/certificate.pem"
    chmod 644 "$root"/tls/*
}
ask() { chroot "$root" mariadb --no-defaults --socket=/data/socket -BN -e "$1" 2>&1 || true; }
replicates_as() { openssl s_client -connect 127.0.0.1:45670 </dev/null 2>/dev/null | openssl x509 -noout -subject; }

mkdir "$root/tls" "$root/data"
sign old
chroot "$root" chown mysql /data
touch "$root/pid" && chroot "$root" chown mysql /pid
chroot "$root" mariadb-install-db --no-defaults --user=mysql --datadir=/data --auth-root-authentication-method=normal \
    --force >/dev/null 2>&1
tls="socket.ssl_ca=/tls/certificate.pem;socket.ssl_cert=/tls/certificate.pem;socket.ssl_key=/tls/key.pem"
chroot "$root" mariadbd --no-defaults --user=mysql --datadir=/data --socket=/data/socket --pid-file=/pid \
    --skip-networking --binlog-format=ROW --wsrep-on=ON --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
    --wsrep-cluster-address=gcomm:// --wsrep-node-address=127.0.0.1 \
    --ssl-cert=/tls/certificate.pem --ssl-key=/tls/key.pem \
    --wsrep-provider-options="gmcast.listen_addr=ssl://127.0.0.1:45670;$tls" >"$root/log" 2>&1 &
for _ in $(seq 60); do
    [ "$(ask "SELECT 1")" = 1 ] && break
    sleep 1
done

echo "version: $(ask "SELECT VERSION()")"
before=$(replicates_as)
sign new
refused=$(ask "SET GLOBAL wsrep_provider_options = 'socket.ssl_reload=1'")
between=$(replicates_as)
ask "FLUSH SSL"
after=$(replicates_as)
printf 'SET GLOBAL wsrep_provider_options: %s\nreplication port: %s, then %s, after FLUSH SSL %s\n' \
    "$refused" "$before" "$between" "$after"
case "$refused/$between/$after" in
*1210*/*old/*new) ;;
*) echo "This has changed."; exit 1 ;;
esac
