#!/bin/sh
# Builds a plain WordPress in a new directory from Debian's packages, for hosts that cannot reach wordpress.org.
# Usage: from-debian.sh FOLDER
set -eu

folder=$1
[ ! -e "$folder" ] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get -q -o APT::Sandbox::User=root download wordpress wordpress-theme-twentytwentythree libphp-phpmailer php-getid3 \
    libjs-cropper libjs-jquery-ui libjs-lodash libjs-underscore >/dev/null
for package in *.deb; do dpkg-deb -x "$package" root; done
# Debian symlinks libraries from other packages and ships its own configuration. Undo both.
rm root/usr/share/wordpress/wp-config.php root/usr/share/wordpress/.htaccess
ln -sf /etc/ssl/certs/ca-certificates.crt root/usr/share/wordpress/wp-includes/certificates/ca-bundle.crt
for link in $(find root/usr/share/wordpress root/var/lib/wordpress -type l -lname '/usr/*'); do
    ln -sf "$work/root$(readlink "$link")" "$link"
done
mkdir -p "$(dirname "$folder")" plain
cp -rL root/usr/share/wordpress/. plain
cp -rL root/var/lib/wordpress/wp-content/themes plain/wp-content/
mv plain "$folder"
