#!/bin/sh
# mariadb-backup --galera-info saves ib_buffer_pool, but it is restored only if innodb_buffer_pool_filename is set.
#
# That file lists the pages that InnoDB loads at startup. So by default, a Galera node starts with an empty buffer pool
# after a state transfer (SST), although its donor has sent the file. Setting the option to its default value helps.
# Needs root, mmdebstrap, 700 MB of temporary space and about a minute.
set -eu
version=1:11.8.9+ds-0+deb13u1
root=$(mktemp -d)
cleanup() {
    [ ! -s "$root/data/pid" ] || kill "$(cat "$root/data/pid")" || true
    wait
    umount "$root/proc" 2>/dev/null || true
    rm -rf --one-file-system "$root"
}
trap cleanup EXIT
mmdebstrap --quiet --variant=apt --include="mariadb-server=$version,mariadb-backup=$version" trixie "$root"
mkdir -p "$root/proc" && mount -t proc proc "$root/proc"

ask() { chroot "$root" mariadb --no-defaults --socket=/data/socket -BN -e "$1"; }
backup() { chroot "$root" mariadb-backup --no-defaults --target-dir=/backup "$@" 2>"$root/log" || { tail "$root/log"; exit 2; }; }
has_file() { if [ -e "$root/$1/ib_buffer_pool" ]; then echo yes; else echo no; fi; }

chroot "$root" mariadb-install-db --no-defaults --user=root --datadir=/data --force >/dev/null 2>&1
chroot "$root" mariadbd --no-defaults --user=root --datadir=/data --socket=/data/socket --pid-file=/data/pid \
    --skip-networking >/dev/null 2>&1 &
for _ in $(seq 300); do ask "DO 0" 2>/dev/null && break; sleep 0.2; done
echo "version: $(ask "SELECT VERSION()")"
echo "the server's default innodb_buffer_pool_filename: $(ask "SELECT @@innodb_buffer_pool_filename")"

ask "SET GLOBAL innodb_buffer_pool_dump_now = ON"
for _ in $(seq 300); do [ "$(has_file data)" = yes ] && break; sleep 0.2; done
backup --backup --galera-info --socket=/data/socket --user=root # as in an SST
backup --prepare
backup --copy-back --datadir=/default
backup --copy-back --datadir=/explicit --innodb-buffer-pool-filename=ib_buffer_pool
echo "ib_buffer_pool is in the backup: $(has_file backup)"
echo "restored with default options: $(has_file default)"
echo "restored with the option set to its default: $(has_file explicit)"
[ "$(has_file backup) $(has_file default) $(has_file explicit)" = "yes no yes" ]
