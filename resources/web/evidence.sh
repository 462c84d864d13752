#!/bin/sh
# Writes a web server's state, logs and PHP's writable directories to standard output, as a tar.gz. Runs as root.
folder=$(mktemp -d /var/lib/thems-evidence.XXXXXX) || exit
trap 'rm -r "$folder"' EXIT
cd "$folder" || exit
ps -eww -o user,pid,ppid,lstart,args > processes.txt 2>&1
ss -tunap > sockets.txt 2>&1
nft list set inet thems php_rejected > rejected-connections.txt 2>&1
journalctl --no-pager --output=short-iso > journal.txt 2>&1
# It reads every file of the shop. On a busy VM, it would use up the caller's two minutes before anything is saved.
timeout 60 thems-release changes > modified-files.json 2>&1
checked=$?
tar --create --gzip --sparse --ignore-failed-read --one-file-system --warning=no-file-ignored ./* /var/log/apache2 \
	/var/log/php* /tmp /var/tmp /dev/shm /srv/shop/shared/local /var/lib/thems-wp/home /var/spool/cron 2> .tar
[ $? -le 1 ] || { cat .tar >&2; exit 1; } # 1: a log has grown meanwhile
[ $checked != 124 ] || { echo "only modified-files.json is missing, because that check took too long." >&2; exit 1; }
