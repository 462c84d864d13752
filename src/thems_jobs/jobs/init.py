"""The `init` command: write a new platform's directory, and set up Proxmox for it.

The secrets are written first, then the platform file: a secret that an existing file lacks has thus been lost.
Everything else follows from the file, so a second run creates only what is missing.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from string import Template
from typing import Any
from urllib.parse import urlsplit

import yaml

from thems_jobs import resources
from thems_jobs.clients import cloud_images
from thems_jobs.clients.proxmox.admin import PORT, ProxmoxAdmin
from thems_jobs.clock import Clock
from thems_jobs.config.backup_folders import list_backup_folders
from thems_jobs.config.jenkins_files import build_jenkins_files
from thems_jobs.config.platform_file import parse_platform, read_platform
from thems_jobs.config.yaml_loader import parse_document
from thems_jobs.core import init_choices as choices
from thems_jobs.core import preset
from thems_jobs.core.machines.sizing import check_totals, check_upgrade_room, subtract_thin_templates
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.roles.web import warn_local_uploads
from thems_jobs.core.schema.platform import Network, Platform, list_addresses
from thems_jobs.core.times import is_zone
from thems_jobs.core.validation import ENDPOINT
from thems_jobs.errors import UsageError
from thems_jobs.ops.init import steps
from thems_jobs.ops.init.discovery import Cluster, fetch_resources, find_own_subnets, probe_addresses
from thems_jobs.ops.init.steps import SetupStep

DEFAULT_NAME = "shop"
FIRST_ACCOUNT = "owner"  # password guessers try admin
PROXMOX_CA = f"{preset.CERTIFICATES}/proxmox-ca.pem"
IGNORED = (f"/{preset.SECRETS}/", f"/{preset.BACKUPS}/", "/releases/")
HEADER = """\
# A thems-jobs platform. `preset` supplies every key that is not here: thems-jobs validate --print
# To override one, add it. All keys are described in docs/reference/configuration.md. Apply with: thems-jobs up
"""
EXAMPLES = """\
# Email from the shop: add `smtp_relay: mail.example.com:25` to `shop`.
# Alerts:
# zabbix:
#   telegram: {token_file: secrets/telegram-token, chat: -1001234567890}
# jenkins: {url: "https://jenkins.example.com/", approvers: [anna, ben]}
# Other sizes:
# tiers:
#   web: {baseline: 4, memory_mib: 4096, warm_pool: 2}
"""


@dataclass(frozen=True)
class Answers:
    """The unparsed options that describe a new platform. The first six are the questions; "" is no answer."""

    domain: str = ""
    email: str = ""
    addresses: str = ""
    size: str = ""
    storage: str = ""
    backups: str = ""
    name: str = ""
    bridge: str = ""
    node: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    image: str = ""
    without: tuple[str, ...] = ()
    set: tuple[str, ...] = ()
    control_network: tuple[str, ...] = ()


@dataclass(frozen=True)
class Draft:
    """A platform, its file, and for a new one the files that describe it, in the order in which to write them."""

    platform: Platform
    path: Path
    files: Mapping[Path, str] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()


def parse_backups(text: str) -> str:
    """Return a directory for backups: an existing one, or the preset's default. Raise ValueError."""
    if text != preset.BACKUPS and not Path(text).is_absolute():
        raise ValueError(f"found {text!r}, expected the absolute path of a mounted share, or `backups` for a trial.")
    if text != preset.BACKUPS and not os.path.isdir(text):  # noqa: PTH112 - must not raise
        raise ValueError(f"{text} is not a directory on this host; mount the share and create it first.")
    return text


PARSERS: Mapping[str, Callable[[str], object]] = {
    "domain": choices.parse_domain, "email": choices.parse_email, "addresses": choices.parse_block,
    "size": choices.parse_size, "backups": parse_backups,
}  # fmt: skip


def parse_url(text: str) -> str:
    """Return https://HOST:PORT for a host name or for any URL of the web interface. Raise ValueError."""
    try:
        parts = urlsplit(text if "://" in text else f"https://{text}")
        url = f"{parts.scheme}://{parts.netloc}{'' if parts.port else f':{PORT}'}"
    except ValueError:
        url = ""
    if not ENDPOINT.fullmatch(url):
        raise ValueError("expected one node's URL, without a login, such as https://pve1.example.com:8006.")
    return url


def validate(answers: Answers) -> list[str]:
    """Return a sentence for each given answer that is wrong on any cluster."""
    errors = list[str]()
    for name, parse in PARSERS.items():
        if text := getattr(answers, name):
            _attempt(errors, f"--{name}", parse, text)
    if answers.name:
        _attempt(errors, "--name", choices.parse_name, answers.name)
    for text in answers.without:
        _attempt(errors, "--without", choices.parse_part, text)
    for text in answers.set:
        _attempt(errors, "--set", _parse_setting, text)
    return errors


def check_cluster(answers: Answers, cluster: Cluster) -> None:
    """Raise UsageError for all that no answer to a question can fix, so that nobody answers them in vain."""
    errors, storages = list[str](), cluster.resources.storages
    _attempt(errors, "--name", _check_name, answers.name or DEFAULT_NAME, cluster)
    _attempt(errors, "--bridge", choices.select_bridges, cluster.bridges, answers.bridge)
    _attempt(
        errors, "--storage", choices.choose_storage, answers.storage, choices.list_storages(storages, cluster.nodes)
    )
    _attempt(errors, "--dns", choices.choose_dns_servers, answers.dns, cluster.dns)
    if not answers.image:
        _attempt(errors, "--image", choices.choose_image_storage, storages, cluster.nodes)
    if errors:
        raise UsageError("init-input", "", errors, "Nothing was changed.")


def _attempt(errors: list[str], flag: str, choose: Callable[..., object], *arguments: object) -> None:
    """Call `choose`. If it raises ValueError, add its sentence to `errors`."""
    try:
        choose(*arguments)
    except ValueError as error:
        errors.append(f"{flag}: {error}")


def _parse_setting(text: str) -> preset.Settings:
    """Return KEY=VALUE as nested mappings. The key is dotted, and the value is YAML."""
    found = re.fullmatch(r"([\w-]+(?:\.[\w-]+)*)=(.+)", text)
    try:
        value: Any = yaml.safe_load(found[2]) if found else None
    except yaml.YAMLError:
        found = None
    if not found:
        raise ValueError(f"found {text!r}, expected KEY=VALUE, such as shop.smtp_relay=mail.example.com:25.")
    for name in reversed(found[1].split(".")):
        value = {name: value}
    return dict(value)


def read_draft(path: Path, answers: Answers) -> Draft:
    """Return an existing platform. Raise UsageError if it is invalid, or if an answer contradicts it."""
    platform = read_platform(path, {})
    shop, chosen = platform.shop, platform.preset
    agrees: dict[str, Callable[[], object]] = {
        "name": lambda: answers.name == platform.name,
        "domain": lambda: shop and choices.parse_domain(answers.domain) == shop.url,
        "email": lambda: shop and answers.email == shop.administrator.email,
        "addresses": lambda: IPv4Address(platform.balancing.vip) in choices.parse_block(answers.addresses),
        "size": lambda: chosen and answers.size == chosen.size,
        "storage": lambda: chosen and answers.storage == chosen.storage,
        "backups": lambda: chosen and path.resolve().parent / answers.backups == Path(chosen.backup_folder),
    }
    differing = [] if validate(answers) else [key for key in agrees if getattr(answers, key) and not agrees[key]()]
    if differing:
        problems = [f"it exists, and --{key} differs from it." for key in differing]
        raise UsageError("init-input", str(path), problems, "Edit the file, or use an empty directory.")
    unused = "The platform file exists, so the options that describe a new platform are not applied again."
    return Draft(platform, path, warnings=(unused,) if answers != Answers() else ())


def choose_free_network(text: str, answers: Answers, cluster: Cluster) -> Network:
    """Return the network for an address block. Raise ValueError if it is invalid, too small or in use."""
    network = choices.choose_network(choices.parse_block(text), choices.select_bridges(cluster.bridges, answers.bridge))
    addresses = list_addresses(network)
    known = {address: cluster.addresses[address] for address in addresses if address in cluster.addresses}
    if taken := known or ({} if _is_simulated(answers) else probe_addresses(addresses)):
        raise ValueError(choices.describe_conflicts(taken))
    return network


def _is_simulated(answers: Answers) -> bool:
    return any(setting.startswith("reach.simulated=") for setting in answers.set)


def draft_platform(answers: Answers, cluster: Cluster, path: Path, mirror: str) -> Draft:
    """Return a new platform for answers that `validate` and `check_cluster` accept.

    Raise UsageError if the address block is not free, a key from --set is wrong, or the cluster has too little room.
    """
    try:
        network = choose_free_network(answers.addresses, answers, cluster)
    except ValueError as error:
        raise UsageError("init-input", "--addresses", [str(error)], "Nothing was changed.") from error
    settings = _build_settings(answers, cluster, network, mirror)
    text = "\n".join([HEADER, *(_format_section(key, value) for key, value in settings.items()), EXAMPLES])
    try:
        platform = parse_platform(parse_document(text, path, "platform file"), {})
    except UsageError as error:  # its line numbers are those of a file that nobody has seen
        problems = [re.sub(r"^line \d+, ", "", problem) for problem in error.problems]
        raise UsageError("init-input", "the new platform file", problems, error.remedy) from error
    files = {**({path.parent / PROXMOX_CA: cluster.ca} if cluster.ca else {}), path: text}
    warnings = (*_check_room(platform, cluster), *_list_warnings(cluster), *warn_local_uploads(platform))
    return Draft(platform, path, files, warnings)


def _build_settings(answers: Answers, cluster: Cluster, network: Network, mirror: str) -> preset.Settings:
    storages = cluster.resources.storages
    storage = choices.choose_storage(answers.storage, choices.list_storages(storages, cluster.nodes))
    image = answers.image or (
        f"{choices.choose_image_storage(storages, cluster.nodes)}:import/{cloud_images.find_latest_image(mirror)}"
    )
    network = replace(network, dns=choices.choose_dns_servers(answers.dns, cluster.dns))
    url = choices.parse_domain(answers.domain)
    without = [*dict.fromkeys((*answers.without, *(("https",) if url.startswith("http:") else ())))]
    settings: preset.Settings = {
        "name": answers.name or DEFAULT_NAME,
        "time_zone": _find_time_zone(),
        "preset": {
            "size": answers.size, **({"without": without} if without else {}), "storage": storage, "image": image,
            "first_vmid": choices.choose_first_vmid([vm.vmid for vm in cluster.resources.vms]),
            "backup_folder": answers.backups, "network": preset.format_network(network),
        },
        "proxmox": {
            "endpoints": [*cluster.endpoints], "nodes": [*cluster.nodes],
            **({"ca_file": PROXMOX_CA} if cluster.ca else {}),
        },
        "shop": {"url": url, "administrator": {"name": FIRST_ACCOUNT, "email": answers.email}},
    }  # fmt: skip
    if control := answers.control_network or (() if _is_simulated(answers) else find_own_subnets(network)):
        settings["firewall"] = {"control_networks": [*control]}
    for setting in answers.set:
        settings = preset.merge(settings, _parse_setting(setting))
    return settings


def _check_name(name: str, cluster: Cluster) -> None:
    """Raise ValueError if the cluster has a pool, user or VM that a platform of this name would take for its own."""
    tiers = "|".join((*preset.SLOTS, "record"))
    taken = [f"pool {name}"] if name in cluster.pools else []
    taken += [f"user {user}" for user in cluster.users if user == f"thems-{name}@pve"]
    taken += [
        f"VM {vm.name}" for vm in cluster.resources.vms if re.fullmatch(rf"{re.escape(name)}-({tiers})(-\d+)?", vm.name)
    ]
    if taken:
        raise ValueError(f"the cluster already has {taken[0]}; choose another name, or run this in its directory.")


def _format_section(key: str, value: object) -> str:
    """Return a top-level key as YAML: lists on one line, and mappings on one line for each key."""

    class Dumper(yaml.SafeDumper):
        pass

    Dumper.add_representer(list, lambda dumper, items: dumper.represent_sequence("tag:yaml.org,2002:seq", items, True))
    text = yaml.dump({key: value}, Dumper=Dumper, sort_keys=False, width=1000)
    return text if isinstance(value, dict) or key == "time_zone" else text.rstrip()


def _find_time_zone() -> str:
    """Return this host's time zone, or UTC."""
    names = os.environ.get("TZ", "").lstrip(":"), os.path.realpath("/etc/localtime").partition("/zoneinfo/")[2]
    return next((name for name in names if name and is_zone(name)), "UTC").removeprefix("Etc/")


def _check_room(platform: Platform, cluster: Cluster) -> list[str]:
    """Return the warnings about thin storage. Raise UsageError if the baseline or its OS upgrades do not fit.

    Thin storage may be overcommitted, but `up` needs the full size of the templates to be free, then that of the VMs.
    """
    nodes, storages = cluster.resources.nodes, cluster.resources.storages
    check, left = partial(check_totals, platform, nodes), subtract_thin_templates(platform, storages)
    built = dict.fromkeys(platform.tiers, cluster.nodes)
    provisioned = {name: cluster.nodes * tier.baseline for name, tier in platform.tiers.items()}
    shortfalls, is_too_small = check(storages), bool(check(left, templates=built) or check(storages, vms=provisioned))
    lacking = [one for one in shortfalls if not one.is_warning] or (shortfalls if is_too_small else [])
    replaced = [name for name, tier in platform.tiers.items() if not RULES[tier.role].keeps_data]
    staged = [name for name, tier in platform.tiers.items() if tier.role == "database"]
    if lacking := lacking or check_upgrade_room(platform, nodes, storages, replaced, staged):
        remedy = " ".join(dict.fromkeys(one.remedy for one in lacking))
        raise UsageError("init-input", "--size", [one.sentence for one in lacking], f"{remedy} Nothing was changed.")
    return [one.sentence for one in shortfalls]


def _list_warnings(cluster: Cluster) -> list[str]:
    warnings = [f"Node {name} is offline and is left out. Add it to proxmox.nodes later." for name in cluster.offline]
    if len(cluster.nodes) < steps.HA_NODES:
        warnings.append("With fewer than three nodes, the shop may not survive the loss of one.")
    if len(cluster.endpoints) < min(2, len(cluster.nodes)):
        warnings.append(f"This host reaches only {cluster.endpoints[0]}: no job can run while that node is down.")
    return warnings


def plan(
    draft: Draft, admin: ProxmoxAdmin, clock: Clock, *, mirror: str, with_ha: bool, new_secrets: bool
) -> list[SetupStep]:
    """Return the steps for all that is missing. Raise UsageError if an existing platform has lost secrets."""
    platform, found = draft.platform, fetch_resources(admin)
    has_vms = any(vm.pool == platform.proxmox.pool and vm.vmid != platform.proxmox.record_vmid for vm in found.vms)
    is_new = draft.path in draft.files
    if not is_new and not new_secrets and (lost := steps.list_lost_secrets(platform, with_token=has_vms)):
        raise UsageError(
            "init-input", "secrets", [f"the platform file exists, but {_list_paths(lost)} missing."],
            "Restore from your copy: new secrets open no existing backup or VM, and end all logins. For a new "
            "platform or part, or if there is no copy, use --new-secrets. Nothing was changed.",
        )  # fmt: skip
    others = _build_files(draft) if platform.preset else {}
    if (ca_file := platform.proxmox.ca_file) and not draft.files and not Path(ca_file).exists():
        others[Path(ca_file)] = admin.fetch_certificates("localhost")[0]
    return [
        *(steps.plan_ignore_file(draft.path.with_name(".gitignore"), IGNORED) if platform.preset else ()),
        *steps.plan_secrets(platform),
        *steps.plan_files(draft.files),
        *steps.plan_files({path: text for path, text in others.items() if not path.exists()}),
        *steps.plan_directories(list_backup_folders(platform).values()),
        *steps.plan_access(platform, admin),
        *steps.plan_record(platform, admin, found, clock, with_ha=with_ha),
        *steps.plan_images(platform, admin, found, clock, mirror),
    ]


def _list_paths(paths: Sequence[Path]) -> str:
    return ", ".join(map(steps.format_path, paths)) + (" is" if len(paths) == 1 else " are")


def _build_files(draft: Draft) -> dict[Path, str]:
    """Return the text of the directory's other files, by path."""
    platform, folder, shop = draft.platform, draft.path.parent, draft.platform.shop

    def render(name: str) -> str:
        text = resources.find_resource("init", name).read_text(encoding="utf-8")
        host = urlsplit(shop.url).hostname if shop else platform.name
        return Template(text).substitute(host=host, vip=platform.balancing.vip)

    files = {folder / name: render(name) for name in ("README.md", "events.yaml")}
    if shop and not shop.repository:
        files[Path(shop.manifest)] = render("site.yaml")
    return files | {folder / "jenkins" / name: text for name, text in build_jenkins_files(platform).items()}
