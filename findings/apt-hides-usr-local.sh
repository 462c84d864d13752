#!/bin/sh
# Maintainer scripts find programs in /usr/local when dpkg runs them directly, but not under apt-get.
#
# Image builds often shadow a program that packages call with a faster or quieter wrapper in /usr/local. `command -v`
# and dpkg find it. But apt-get silently gives dpkg its own PATH (DPkg::Path), so the wrapper is never called.
# Needs root, mmdebstrap and 300 MB of temporary space.
set -eu
package=cron version=3.0pl1-197
root=$(mktemp -d)
trap 'rm -rf --one-file-system "$root"' EXIT
mmdebstrap --quiet --variant=apt --include=init-system-helpers --customize-hook='cp -r "$1/var/lib/apt/lists" "$1/lists"' \
    trixie "$root"
rm -rf "$root/var/lib/apt/lists"
mv "$root/lists" "$root/var/lib/apt/lists"

cat >"$root/usr/local/sbin/update-rc.d" <<'WRAPPER'
#!/bin/sh
echo "$@" >>/called
exec /usr/sbin/update-rc.d "$@"
WRAPPER
chmod +x "$root/usr/local/sbin/update-rc.d"

inside() { DEBIAN_FRONTEND=noninteractive PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin chroot "$root" "$@"; }
calls_of() { # count the wrapper's calls during this command
    : >"$root/called"
    inside "$@" >"$root/said" 2>&1 || { cat "$root/said"; exit 1; }
    wc -l <"$root/called"
}
echo "version: apt $(inside dpkg-query -Wf '${Version}' apt), $package $version"
echo "a shell finds: $(inside sh -c 'command -v update-rc.d')"
inside sh -c "cd /tmp && apt-get download -qq -oAPT::Sandbox::User=root $package=$version"
by_apt=$(calls_of apt-get install -y --no-install-recommends "$package=$version")
by_dpkg=$(calls_of sh -c "dpkg --install /tmp/$package*.deb")
by_apt_told=$(calls_of apt-get -o DPkg::Path=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin install -y --reinstall "/tmp/$(ls "$root/tmp")")
echo "wrapper calls: by apt-get $by_apt times, by dpkg $by_dpkg, by apt-get with another DPkg::Path $by_apt_told"
if [ "$by_apt" -ne 0 ] || [ "$by_dpkg" -eq 0 ] || [ "$by_apt_told" -eq 0 ]; then
    echo "This has changed."
    exit 1
fi
