#!/bin/sh
# Turns this VM into a typical single-server shop: Apache, PHP and MariaDB, with Debian's default settings.
# rented.sh RELEASE ADDRESS; the release's archive is on standard input.
set -eu
php=$(ls /etc/php)
rm "/etc/php/$php/fpm/conf.d/90-shop.ini"
cat > "/etc/php/$php/fpm/shop.conf" <<'POOL'
[global]
error_log = /var/log/php-shop-fpm.log
[shop]
user = shop
group = shop
listen = /run/php/shop-${THEMS_PHP}.sock
listen.owner = www-data
listen.group = www-data
pm = dynamic
pm.max_children = 5
pm.start_servers = 2
pm.min_spare_servers = 1
pm.max_spare_servers = 3
POOL
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --user=mysql > /dev/null
systemctl restart mariadb "php$php-fpm" shop-php@1 shop-php@2 apache2
mariadb -e "CREATE DATABASE shop; CREATE USER shop@localhost IDENTIFIED BY 'rented'; GRANT ALL ON shop.* TO shop@localhost"
cat > /etc/thems-site/settings.json <<SITE
{"address": "$2", "key": "rented", "mail_relay": "127.0.0.1:25",
 "database": {"address": "localhost", "name": "shop", "user": "shop", "password": "rented"}}
SITE
thems-release install "$1"
echo '{"title": "Rented", "language": "", "administrator": {"name": "admin", "email": "a@example.com", "password": "rented"}}' |
	thems-release migrate "$1"
thems-release switch "$1"
