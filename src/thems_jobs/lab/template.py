"""The Debian root filesystems that lab VMs start from. Each is built once and cached."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from thems_jobs.lab.errors import LabError

# Image name: Debian release. The previous release serves to test distribution upgrades. The image names contain no
# release name, so platform files stay valid when the releases change.
SUITES = {"debian": "trixie", "debian-previous": "bookworm"}

BASE_PACKAGES = (
    "systemd", "systemd-sysv", "dbus", "openssh-server", "sudo", "python3", "ca-certificates", "curl",
    "iproute2", "iptables", "iputils-ping", "procps", "less", "nano", "rsync", "socat", "rsyslog", "cron", "logrotate",
    "cloud-init",
)  # fmt: skip
SHOP_PACKAGES = (
    "apache2", "php-fpm", "php-mysql", "php-curl", "php-gd", "php-mbstring", "php-xml", "php-zip", "php-intl",
    "php-bcmath", "php-gmp", "php-imagick", "php-soap", "icc-profiles-free",
    "mariadb-server", "galera-4", "mariadb-backup", "haproxy", "nginx", "keepalived",
    "etcd-server", "nftables", "fuse3", "python3-fusepy", "binutils", "tcc", "goaccess", "age",
)  # fmt: skip

# Of the packages' services, only sshd (and systemd's own units) runs; roles enable the others.
DISABLED_UNITS = (
    "apache2.service", "apache-htcacheclean.service", "php*-fpm.service", "mariadb.service", "haproxy.service",
    "nginx.service", "keepalived.service", "rsyslog.service", "rsync.service", "cron.service", "etcd.service",
    "nftables.service",
)  # fmt: skip
# Units that need hardware, a console or a network route that a lab VM does not have.
MASKED_UNITS = (
    "console-getty.service", "getty@.service", "systemd-networkd-wait-online.service",
    "systemd-timesyncd.service", "apt-daily.timer", "apt-daily-upgrade.timer", "e2scrub_all.timer", "fstrim.timer",
    "dpkg-db-backup.timer", "man-db.timer",
)  # fmt: skip

# The lab handles guest agent calls from outside while this unit is active: from multi-user.target until shutdown,
# like the agent of a real guest.
AGENT_UNIT = """\
[Unit]
Description=QEMU Guest Agent (simulated: the lab handles calls from outside while this unit is active)
[Service]
Type=oneshot
RemainAfterExit=yes
RuntimeDirectory=lab-agent
ExecStart=/bin/true
[Install]
WantedBy=multi-user.target
"""

# As in Debian's cloud image, APT's sources are kept. The lab sets the IP address from outside: cloud-init writes the
# network configuration, but systemd-networkd is off. An RSA host key would cost each first boot another second.
CLOUD_CONFIG = """\
datasource_list: [NoCloud, None]
apt: {preserve_sources_list: true}
ssh_genkeytypes: [ed25519]
system_info: {network: {renderers: [networkd]}}
"""

# Runs inside the finished tree (chroot). Each VM creates its host keys and machine-id at its first boot.
# Manuals and locales are removed here: with path-exclude, mmdebstrap filters each package in Python (20 s).
# Debian 12's ssh prefers the key exchange sntrup761, which costs it 0.2 CPU seconds for each connection.
FINISH_SCRIPT = f"""\
set -e
cat > /etc/systemd/system/qemu-guest-agent.service <<'UNIT'
{AGENT_UNIT}UNIT
systemctl -q enable qemu-guest-agent.service ssh.service
for folder in /etc/php/*; do
  phpenmod -m -r -v "${{folder##*/}}" $(cd "$folder/mods-available" && ls | sed 's/[.]ini$//')
done
cd /usr/lib/systemd/system  # PHP's unit has its version in its name
systemctl -q disable {" ".join(DISABLED_UNITS)} 2>/dev/null
systemctl -q mask {" ".join(MASKED_UNITS)}
rm -f /etc/ssh/ssh_host_* /etc/apt/apt.conf.d/99mmdebstrap /etc/resolv.conf /etc/hostname /var/lib/dbus/machine-id
: > /etc/resolv.conf
: > /etc/machine-id
printf 'UseDNS no\\nPasswordAuthentication no\\nKexAlgorithms curve25519-sha256\\n' > /etc/ssh/sshd_config.d/10-lab.conf
cat > /etc/cloud/cloud.cfg.d/90-lab.cfg <<'CONFIG'
{CLOUD_CONFIG}CONFIG
rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /usr/share/doc/* /usr/share/man/* /usr/share/locale/*
"""

ENVIRONMENT = {
    "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8",
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
}  # fmt: skip
# Wrappers that shadow Debian's tools during package installation. The PHP packages call these tools hundreds of
# times, which would take a third of the build time.
WRAPPERS = {
    # A new file needs no prompt, so skip ucf, which would start debconf.
    "ucf": """\
if [ $# -eq 2 ] && [ ! -e "$2" ]; then cp -p "$1" "$2" && md5sum "$2" >> /var/lib/ucf/hashfile && exit; fi
exec /usr/bin/ucf "$@"
""",
    "ucfr": """\
[ "$1" = --force ] || exec /usr/bin/ucfr "$@"
printf '%s \\t %s\\n' "$2" "$3" >> /var/lib/ucf/registry
""",
    # FINISH_SCRIPT enables all modules at once.
    "phpenmod": "exit 0\n",
    "phpquery": 'case " $* " in *" -m "*) exit 1 ;; esac\nexec /usr/sbin/phpquery "$@"\n',
    # Its package calls it twice.
    "update-ca-certificates": '[ "$1" = --hooksdir ] || exec /usr/sbin/update-ca-certificates "$@"\n',
}


def compute_recipe_digest() -> str:
    """Return a digest (16 hex digits) of all inputs of the root filesystem build."""
    recipe = (BASE_PACKAGES, SHOP_PACKAGES, WRAPPERS, FINISH_SCRIPT)
    return hashlib.sha256(repr(recipe).encode()).hexdigest()[:16]


def template_root(cache: Path, suite: str, report: Callable[[str], None]) -> Path:
    """Return the cached root filesystem of a Debian release, building it first if necessary.

    The tree is never written again: VMs use it through overlays. Raise LabError if the build fails.
    """
    build = partial(bootstrap, suite=suite, report=report, packages=BASE_PACKAGES + SHOP_PACKAGES, script=FINISH_SCRIPT)
    return build_once(cache / f"{suite}-{compute_recipe_digest()}", build, report)


def build_once(root: Path, build: Callable[[Path], None], report: Callable[[str], None]) -> Path:
    """Return `root`, a directory in the cache. If it is missing, `build` makes it under a temporary name."""
    cache = root.parent
    cache.mkdir(mode=0o700, parents=True, exist_ok=True)  # keeps other users away from its setuid binaries
    if root.is_dir():  # skip the lock: its holder may be building another release
        return root
    with (cache / "lock").open("w") as lock:  # labs that share a cache build it once
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            report("template: another lab is building it, waiting")
            fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.is_dir():
            for leftover in cache.glob("*.partial"):
                shutil.rmtree(leftover)
            build(root.with_suffix(".partial"))
            root.with_suffix(".partial").rename(root)
    return root


def bootstrap(target: Path, suite: str, report: Callable[[str], None], packages: Sequence[str], script: str) -> None:
    """Install Debian with these packages in `target`, and run the shell script in it. Raise LabError on failure."""
    sources = list_debian_sources(suite)
    # In the cache, not in /tmp: the next build removes what a killed one left.
    with tempfile.TemporaryDirectory(dir=target.parent, suffix=".partial") as scratch:
        finish = Path(scratch) / "finish"
        finish.write_text(f"#!/bin/sh\nexec chroot \"$1\" /bin/sh -s <<'FINISH'\n{script}FINISH\n")
        finish.chmod(0o755)
        wrappers = Path(scratch) / "quick"
        wrappers.mkdir()
        for name, text in WRAPPERS.items():
            (wrappers / name).write_text(f"#!/bin/sh\n{text}")
            (wrappers / name).chmod(0o755)
        options = Path(scratch) / "apt.conf"
        options.write_text(_apt_options())
        source_list = Path(scratch) / "sources.list"
        source_list.write_text("".join(f"{line}\n" for line in sources))
        # mmdebstrap mounts /proc and others in the tree. Its private mount and PID namespaces end with this process,
        # so nothing stays mounted or running if either is killed.
        command = [
            "setpriv", "--pdeathsig", "KILL",
            "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private",
            "mmdebstrap", "--mode=root", "--variant=apt", f"--include={','.join(packages)}",
            f"--aptopt={options}", f'--essential-hook=cp {wrappers}/* "$1/usr/local/bin"',
            f'--customize-hook=cd "$1/usr/local/bin" && rm {" ".join(WRAPPERS)}', f"--customize-hook={finish}",
            "--skip=check/empty",
            "--dpkgopt=force-unsafe-io",
            suite, str(target), str(source_list),
        ]  # fmt: skip
        _run_showing_progress(command, scratch, report)


def _run_showing_progress(command: list[str], scratch: str, report: Callable[[str], None]) -> None:
    """Run mmdebstrap, reporting its phases with the seconds so far. Raise LabError with its last lines if it fails."""
    began = time.monotonic()
    tail: list[str] = []
    environment = {**os.environ, **ENVIRONMENT, "TMPDIR": scratch}
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        errors="replace", env=environment,
    ) as build:  # fmt: skip
        assert build.stdout is not None  # noqa: S101 (for the type checker: stdout is a pipe)
        try:
            for line in build.stdout:
                tail = [*tail[-14:], line.rstrip()]
                if line.startswith("I: ") and not line.startswith("I: automatically"):
                    report(f"template: {line[3:].strip()} ({time.monotonic() - began:.0f} s)")
        except BaseException:
            build.kill()  # it would finish otherwise
            raise
    if build.returncode != 0:
        raise LabError(
            f"the template could not be built: mmdebstrap exited with {build.returncode}; its last lines:\n  "
            + "\n  ".join(tail)
            + "\nCheck that `apt-get update` works on this host, then run `thems-jobs lab up` again."
        )


def list_debian_sources(suite: str) -> list[str]:
    """Return sources.list lines for a release, using this host's Debian mirrors.

    Raise LabError if the host has none.
    """
    fields = "$(ORIGIN)|$(CODENAME)|$(REPO_URI)|$(COMPONENT)"
    listing = subprocess.run(
        ["apt-get", "indextargets", "--format", fields, "Created-By: Packages"],
        capture_output=True, text=True, check=False,
    ).stdout  # fmt: skip
    sources = build_sources(suite, listing)
    if not any(f" {suite} " in line for line in sources):
        raise LabError(
            "no Debian mirror in this host's apt sources: the lab builds its VMs from the host's mirror, so the host "
            "must run Debian 12 or 13 and have its package lists (run `apt-get update`)"
        )
    return sources


def build_sources(suite: str, listing: str) -> list[str]:
    """Return sources.list lines for a release from the host's sources, given as ORIGIN|CODENAME|URI|COMPONENT lines.

    A mirror that has updates for the host's release is assumed to have them for this release too.
    """
    archives: dict[tuple[str, str], list[str]] = {}
    for line in listing.splitlines():
        origin, codename, uri, component = line.split("|")
        _, dash, part = codename.partition("-")
        if origin == "Debian" and part in ("", "updates", "security"):
            components = archives.setdefault((uri, f"{suite}{dash}{part}"), [])
            if component not in components:
                components.append(component)
    return [f"deb {uri} {release} {' '.join(components)}" for (uri, release), components in archives.items()]


def _apt_options() -> str:
    """Return the host's apt download settings (proxies, retries, date checks) plus those of the build."""
    dump = subprocess.run(["apt-config", "dump", "Acquire"], capture_output=True, text=True, check=True).stdout
    wanted = ("Acquire::http", "Acquire::https", "Acquire::Retries", "Acquire::Check-", "Acquire::ForceIPv")
    lines = [line for line in dump.splitlines() if line.startswith(wanted)]
    lines += [
        'Acquire::Languages "none";', 'APT::Install-Recommends "false";',
        f'DPkg::Path "{ENVIRONMENT["PATH"]}";',  # apt's default omits /usr/local, where the wrappers are
        "#clear DPkg::Pre-Install-Pkgs;",  # skips debconf's scan of all packages for prompts
    ]  # fmt: skip
    return "\n".join([*lines, ""])
