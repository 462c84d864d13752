#!/bin/sh
# Installs the Debian packages that the lab and the tests need. A temporary policy-rc.d prevents services from starting.
# Exits immediately if all are installed. Without root, it lists the missing packages and exits with 0.
# Usage: debian-packages.sh [--only] [PACKAGE...]    (--only: install just these, not the lab's packages)
set -eu

lab="systemd-container mmdebstrap iproute2 openssh-client openssl util-linux mount ca-certificates"
if [ "${1:-}" = --only ]; then
    shift
    lab=
fi
packages="$lab $*"

missing=
for package in $packages; do
    case $(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null || true) in
    installed) ;;
    *) missing="$missing $package" ;;
    esac
done
# The lab finds this host's Debian mirror in apt's lists, so download them if the image has none.
if [ -z "$missing" ] && { [ -z "$lab" ] || ls /var/lib/apt/lists/*_Packages* >/dev/null 2>&1; }; then
    exit 0
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "MISSING: Debian packages that only root can install; steps that need them will fail:$missing" >&2
    echo "         To install them: sudo apt-get install$missing" >&2
    exit 0
fi

policy=/usr/sbin/policy-rc.d
mark="thems-jobs installs packages"
kept=
if grep -qsF "$mark" "$policy"; then rm -f "$policy"; fi # an earlier run was killed
if [ -e "$policy.thems-jobs" ]; then mv "$policy.thems-jobs" "$policy"; fi # ... and had moved the host's own policy
restore() {
    rm -f "$policy"
    if [ -n "$kept" ]; then mv "$kept" "$policy"; fi
}
trap restore EXIT
trap 'exit 130' INT TERM
if [ -e "$policy" ] || [ -L "$policy" ]; then
    kept=$policy.thems-jobs
    mv "$policy" "$kept"
fi
printf '#!/bin/sh\n# %s\nexit 101\n' "$mark" >"$policy"
chmod 755 "$policy"

export DEBIAN_FRONTEND=noninteractive
apt-get -q update
if [ -n "$missing" ]; then
    # shellcheck disable=SC2086 # one word per package
    apt-get -q -y --no-install-recommends install $missing
fi
