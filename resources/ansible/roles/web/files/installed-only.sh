#!/bin/sh
# Builds and tests the PHP extension installed_only, and prints its path. Does nothing if it is up to date.
# Usage: installed-only.sh [DIRECTORY]   (default: PHP's extension directory)
set -e
source=$(dirname "$0")/installed-only.c
own=$(php -r 'echo PHP_EXTENSION_DIR;')
built=${1:-$own}/installed_only.so
if [ -n "$(find "$built" -newer "$source" 2>/dev/null)" ]; then exit; fi

scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
api=$(basename "$own")
tcc -c -DAPI="$api" -DBUILD="\"API$api,NTS\"" -DBUILDER="$(id -u)" -o "$scratch/object" "$source"
ld -shared -z noexecstack -o "$scratch/new.so" "$scratch/object"

echo '<?php return 7;' > "$scratch/page.php"
try="\$page = '$scratch/page.php'; exit((include \$page) === 7 && !(@include \"php://filter/resource=\$page\") ? 0 : 1);"
php -d extension="$scratch/new.so" -r "$try" || { echo "installed-only.c is incompatible with this PHP (API $api)" >&2; exit 1; }
install -m 644 "$scratch/new.so" "$built"
echo "$built"
