"""A lab that starts as an empty cluster: the options for `thems-jobs init`, and changes to the file that it writes."""

import hashlib
import json
import ssl
from typing import Any

import yaml

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import API_PORT, ARCHIVE_PORT, BALANCERS, ROUTER_ADDRESS, LabLayout

BUILD = "20261201-2300"
IMAGE = f"debian-13-genericcloud-amd64-{BUILD}.qcow2"
ADDRESSES = f"{BALANCERS[0]}-10.77.0.73"  # a preset's first address is the load balancers' VIP
ANSWERS = f"--email admin@shop.example --addresses {ADDRESSES} --size lab"


def write_init_options(layout: LabLayout, example: str, endpoint: str) -> None:
    """Write the options that `init` needs only in the lab. `example` is the platform file of other labs."""
    layout.example_platform.write_text(example)
    certificate = ssl.PEM_cert_to_DER_cert(layout.certificate.read_text())
    options: dict[str, Any] = {
        "password-file": str(layout.root_password),
        "fingerprint": hashlib.sha256(certificate).digest().hex(":").upper(),
        "without": ["store", "monitoring"],
        "backups": "backups",
    }
    if layout.fake_machines.is_dir():  # simulated VMs can be load balancers and web servers only
        absent = [f"{key}=null" for key in ("database", "shop", "tiers.db", "tiers.proxy")]
        options |= {
            "url": endpoint, "domain": "http://shop.localhost", "image": "local:import/debian-genericcloud.qcow2",
            "set": [f"reach.simulated={layout.fake_machines.name}", *absent],
        }  # fmt: skip
    else:
        options |= {
            "url": f"https://{ROUTER_ADDRESS}:{API_PORT}", "domain": yaml.safe_load(example)["shop"]["url"],
            "image-mirror": _publish_image(layout),
            "set": [
                f"reach.netns={layout.netns.name}", f"shop.manifest={layout.site.name}/site.yaml",
                f"shop.smtp_relay={ROUTER_ADDRESS}:25", f"balancing.rate_limit_allowlist=[{ROUTER_ADDRESS}]",
                "tiers.web.demo_pages=true",
            ],
        }  # fmt: skip
    layout.init_options.write_text(json.dumps(options, indent=2) + "\n")


def _publish_image(layout: LabLayout) -> str:
    """Imitate Debian's directory of cloud images, with a placeholder. Return its URL."""
    folder, content = layout.apt_repository / "cloud" / BUILD, b"This stands for the lab's root filesystem.\n"
    folder.mkdir(parents=True)
    (folder / IMAGE).write_bytes(content)
    (folder / "SHA512SUMS").write_text(f"{hashlib.sha512(content).hexdigest()}  {IMAGE}\n")
    return f"http://{ROUTER_ADDRESS}:{ARCHIVE_PORT}/cloud"


def format_commands(layout: LabLayout) -> list[str]:
    """Return the shell lines from an empty lab to an open shop."""
    init = f"thems-jobs init --parameters {layout.init_options.name} {ANSWERS}"
    inside = [init] if layout.fake_machines.is_dir() else ["thems-jobs lab site", f"thems-jobs lab enter {init}"]
    return [f"cd {layout.directory}", *inside, "thems-jobs up"]


def read_platform(layout: LabLayout) -> dict[str, Any]:
    """Return the keys of the platform file. Raise LabError if `init` has not written it yet."""
    if not layout.platform.exists():
        raise LabError(f"the lab has no platform yet. Run: {' && '.join(format_commands(layout)[:-1])}")
    return dict(yaml.safe_load(layout.platform.read_text()))


def change_platform(layout: LabLayout, settings: dict[str, Any], part: str = "") -> bool:
    """Set dotted keys in the platform file of `init`, and add a `part` that it leaves out. Return whether it changed.

    Its comments are lost.
    """
    before, platform = read_platform(layout), read_platform(layout)
    platform["preset"]["without"] = [name for name in platform["preset"].get("without", ()) if name != part]
    set_keys(platform, settings)
    if "shop.url" in settings:  # so that `init` can still be repeated
        options = json.loads(layout.init_options.read_text()) | {"domain": settings["shop.url"]}
        layout.init_options.write_text(json.dumps(options, indent=2) + "\n")
    layout.platform.write_text(yaml.safe_dump(platform, sort_keys=False))
    return bool(platform != before)


def set_keys(platform: dict[str, Any], settings: dict[str, Any]) -> None:
    """Set dotted keys in a parsed platform file, and create the sections that it lacks."""
    for path, value in settings.items():
        section, (*parents, key) = platform, path.split(".")
        for name in parents:
            section = section.setdefault(name, {})
        section[key] = value
