"""Loading of the platform file, and checks of the files that it references."""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, is_dataclass, replace
from pathlib import Path
from typing import Any, TypeVar, get_type_hints

import yaml
from cryptography import x509

from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.config.yaml_loader import Document, KeyPath, parse_as, read_document, read_text
from thems_jobs.core import preset
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.roles.store import is_minio
from thems_jobs.core.schema.local_file import LocalFile
from thems_jobs.core.schema.platform import ConfigError, Platform, Preset
from thems_jobs.core.validation import validate
from thems_jobs.errors import UsageError

SECRET_LIMIT = 64 * 1024  # bytes; a token has 36, a long RSA key about 4,000
# Characters that proxysql.cnf cannot express: passwords are quoted, and admin credentials are NAME:PASSWORD;…
FORBIDDEN_CHARS, FORBIDDEN_ADMIN_CHARS = '"', '":;'
MMDB_MARKER = b"\xab\xcd\xefMaxMind.com"  # starts the metadata section (MaxMind DB File Format Specification)
MINIO_KEY_LENGTH = 8
LOG_BINARIES = ("victoria-logs", "vlagent")
FROM_PRESET = re.compile(r"^tiers\.[^.]+\.(template\.(?=storage|image)|(?=network\.(?!addresses)))")

Section = TypeVar("Section")


@dataclass(frozen=True)
class _PresetOnly:
    preset: Preset


def read_platform(path: Path, environment: Mapping[str, str] = os.environ) -> Platform:
    """Load a platform file, and make its paths absolute. Raise UsageError with its errors, or `custom_folder`'s.

    `THEMS_*_FILE` variables in `environment`, which Jenkins sets for its credentials, override the file's paths.
    """
    platform = parse_platform(read_document(path, "platform file"), environment)
    read_custom(platform)
    return platform


def parse_platform(document: Document, environment: Mapping[str, str] = os.environ) -> Platform:
    """Do what `read_platform` does, for a file that is parsed already."""
    document = expand_preset(document)
    platform = parse_as(document, Platform)
    _raise_errors(document, validate(platform))
    return _resolve_paths(platform, document.path.resolve().parent, environment)


def expand_preset(document: Document) -> Document:
    """Return a platform file with the defaults of its `preset`, if it has one. Raise UsageError if that is invalid."""
    if (given := preset.get_key(document.data, "preset")) is None:
        return document
    chosen = parse_as(replace(document, data={"preset": given}), _PresetOnly).preset
    _raise_errors(document, preset.validate(chosen))
    return replace(document, data=preset.apply_preset(chosen, document.data))


def format_expanded(path: Path) -> str:
    """Return a valid platform file as YAML that needs no `preset`, because it has all of its defaults."""
    data = expand_preset(read_document(path, "platform file")).data
    return yaml.safe_dump({key: data[key] for key in data if key != "preset"}, sort_keys=False, width=120)


def _raise_errors(document: Document, errors: list[ConfigError]) -> None:
    """Raise UsageError if there are errors. One in a value that all tiers got from the preset is reported once."""
    for index, error in enumerate(errors):
        if ("preset",) in document.lines and _parse_key_path(error) not in document.lines:
            errors[index] = replace(error, path=FROM_PRESET.sub("preset.", error.path))
    if errors:
        raise document.build_error([document.format_error(one, _parse_key_path(one)) for one in dict.fromkeys(errors)])


def get_path_fields(section: object) -> dict[str, LocalFile]:
    """Return the LocalFile markers of a section, or of its class, by field name."""
    shape = section if isinstance(section, type) else type(section)
    marks = {
        name: [mark for mark in getattr(hint, "__metadata__", ()) if isinstance(mark, LocalFile)]
        for name, hint in get_type_hints(shape, include_extras=True).items()
    }
    return {name: found[0] for name, found in marks.items() if found}


def list_required_files(section: object) -> dict[str, str]:
    """Return the paths of the files that a section requires, by field name. Subsections are not included."""
    return {
        name: path
        for name, mark in get_path_fields(section).items()
        if mark.label and mark.used(section) and (path := getattr(section, name))
    }


def _resolve_paths(section: Section, base: Path, environment: Mapping[str, str]) -> Section:
    """Return the section with each path taken from `environment`, or else resolved against `base`."""
    changes = dict[str, Any]()
    for name, mark in get_path_fields(section).items():
        if (path := getattr(section, name)) and mark.used(section):
            changes[name] = environment.get(mark.variable) or str(base / path)
    for name, value in vars(section).items():
        if is_dataclass(value):
            changes[name] = _resolve_paths(value, base, environment)
    return replace(section, **changes)  # type: ignore[type-var]


def _parse_key_path(error: ConfigError) -> KeyPath:
    """Split the error's key, such as proxmox.nodes[2], into its parts."""
    place: list[str | int] = []
    for part in error.path.split("."):
        name, bracket, index = part.partition("[")
        place.append(name)
        if bracket:
            place.append(int(index.rstrip("]")))
    return tuple(place)


def _walk_required_files(section: object) -> Iterator[tuple[Path, str]]:
    """Yield (path, label) for each file that a section and its subsections require."""
    marks = get_path_fields(section)
    for name, path in list_required_files(section).items():
        yield Path(path), marks[name].label
    for value in vars(section).values():
        if is_dataclass(value):
            yield from _walk_required_files(value)


def walk_secret_files(section: object) -> Iterator[tuple[Path, str]]:
    """Yield (path, label) for each secret of a section and its subsections: the files that Jenkins binds."""
    for name, mark in get_path_fields(section).items():
        if mark.variable and mark.used(section) and (path := getattr(section, name)):
            yield Path(path), mark.label
    for value in vars(section).values():
        if is_dataclass(value):
            yield from walk_secret_files(value)


def read_ca_expiries(section: object, path: str = "") -> dict[str, float]:
    """Return the earliest expiry (Unix time) in each `ca_file` of a platform, by dotted key. Skip unreadable files."""
    expiries = dict[str, float]()
    for name, file in list_required_files(section).items():
        if name == "ca_file":
            with suppress(OSError, ValueError):  # the client that uses the file reports the error
                chain = x509.load_pem_x509_certificates(Path(file).read_bytes())
                expiries[f"{path}{name}"] = min(one.not_valid_after_utc.timestamp() for one in chain)
    for name, value in vars(section).items():
        if is_dataclass(value):
            expiries |= read_ca_expiries(value, f"{path}{name}.")
    return expiries


def list_own_ca_files(platform: Platform, directory: Path) -> list[Path]:
    """Return the CA certificates that a platform requires from its own directory, and so from its repository."""
    named = dict.fromkeys(path for path, label in _walk_required_files(platform) if "CA certificate" in label)
    return [path for path in named if path.is_relative_to(directory.resolve())]


def check_files(platform: Platform) -> None:
    """Read every file that the platform references. Raise UsageError naming each one that is unusable."""
    problems = []
    for path, label in _walk_required_files(platform):
        try:
            if not read_text(path, label, SECRET_LIMIT).strip():
                problems.append(f"{path}: the {label} file is empty.")
        except UsageError as error:
            problems += [f"{path}: {sentence}" for sentence in error.problems]
    if not problems:
        problems = (
            _check_proxysql_passwords(platform)
            + _check_uploads_key(platform)
            + _check_minio_key(platform)
            + _check_store_ca(platform)
            + _check_certificate(platform)
            + _check_log_binaries(platform)
            + _check_geoip_file(platform)
        )
    if problems:
        raise UsageError("unreadable-file", "secrets", problems, f"{_describe_remedy(platform)}Nothing was changed.")


def _describe_remedy(platform: Platform) -> str:
    """Return what to do about missing files that `init` creates, otherwise ""."""
    if not platform.preset or all(path.exists() for path, _ in _walk_required_files(platform)):
        return ""
    if not Path(platform.ssh.key_file).parent.exists():
        return "Git does not have the secrets: restore them from your copy. "
    return "Restore lost secrets from your copy. For a part that you are adding, run: thems-jobs init --new-secrets. "


def _check_uploads_key(platform: Platform) -> list[str]:
    """Return a sentence if the web servers would get the jobs' S3 secret key."""
    store, uploads = platform.store, platform.shop.uploads if platform.shop else None
    if store is None or uploads is None or not uploads.key_file:
        return []
    keys = {read_text(Path(path), "S3 secret key", SECRET_LIMIT).strip() for path in (store.key_file, uploads.key_file)}
    same = f"{uploads.key_file}: this is the jobs' S3 secret key, which web servers must not get. Create another key."
    return [same] if len(keys) == 1 else []


def _check_minio_key(platform: Platform) -> list[str]:
    """Return a sentence if MinIO would not start with the secret key. A rotation to it would stop all nodes."""
    if platform.store is None or not is_minio(platform):
        return []
    path = platform.store.key_file
    short = f"{path}: MinIO needs a secret key of at least {MINIO_KEY_LENGTH} characters. Use: openssl rand -hex 32"
    return [short] if len(read_text(Path(path), "S3 secret key", SECRET_LIMIT).strip()) < MINIO_KEY_LENGTH else []


def _check_store_ca(platform: Platform) -> list[str]:
    """Return a sentence if the load balancers would get no certificate from `store.ca_file`."""
    store = platform.store
    if store is None or not store.ca_file or not any(bucket.path for bucket in store.buckets.values()):
        return []
    wrong = f"{store.ca_file}: store.ca_file must contain the PEM certificate of the S3 endpoint's CA."
    return [] if "ca_file" in read_ca_expiries(store) else [wrong]


def _check_certificate(platform: Platform) -> list[str]:
    """Return the problems with the public TLS certificate, if it comes from a file."""
    https = platform.balancing.https
    if https is None or not https.certificate_file:
        return []
    path = Path(https.certificate_file)
    try:
        certificate = read_certificate(path)
    except UsageError as error:
        return [f"{path}: {sentence}" for sentence in error.problems]
    return [
        f"{path}: the certificate is for {', '.join(certificate.names)}, not for the shop's domain {host}."
        for host in list_certificate_domains(platform)
        if not certificate.covers(host)
    ]


def _check_geoip_file(platform: Platform) -> list[str]:
    """Return the problems with the GeoIP database, if the edges use one."""
    dns = platform.edges.dns if platform.edges else None
    if dns is None:
        return []
    path = Path(dns.geoip_file)
    if not path.is_file():
        return [f"{path}: the GeoIP database is missing. docs/how-to/edge-caches.md says where to get one."]
    if MMDB_MARKER not in path.read_bytes():
        return [f"{path}: this is not a MaxMind database (.mmdb). If it is compressed, unpack it."]
    return []


def _check_log_binaries(platform: Platform) -> list[str]:
    """Return a sentence for each missing VictoriaLogs binary."""
    folder = Path(platform.logs.binaries_folder) if platform.logs else Path()
    return [
        f"{folder / name}: this binary is missing. docs/how-to/binaries.md says how to get it."
        for name in LOG_BINARIES
        if platform.logs and platform.logs.binaries_folder and not (folder / name).is_file()
    ]


def _check_proxysql_passwords(platform: Platform) -> list[str]:
    """Return a sentence for each password that proxysql.cnf cannot express."""
    cluster = platform.database.cluster if platform.database else None
    if cluster is None or cluster.proxy != "proxysql":
        return []
    passwords = dict.fromkeys((cluster.password_file, cluster.application.password_file), FORBIDDEN_CHARS)
    passwords |= {cluster.proxysql_password_file or "": FORBIDDEN_ADMIN_CHARS}
    return [
        f"{path}: a password for ProxySQL must not contain any of {' '.join(forbidden)}"
        for path, forbidden in passwords.items()
        if path and {*forbidden} & {*read_text(Path(path), "password", SECRET_LIMIT)}
    ]
