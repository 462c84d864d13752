"""Reads a platform file and the secrets it points to. All mistakes are reported together."""

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import is_dataclass, replace
from pathlib import Path
from typing import Any, TypeVar, get_type_hints

from cryptography import x509

from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.config.yaml_loader import KeyPath, parse_as, read_document, read_text
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.schema.local_file import LocalFile
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.validation import validate
from thems_jobs.errors import UsageError

SECRET_LIMIT = 64 * 1024  # bytes; a token has 36, a long RSA key about 4,000
# Characters that ProxySQL's file cannot express: passwords are quoted there, the administrator's as NAME:PASSWORD;…
UNWRITABLE, UNWRITABLE_ADMIN = '"', '":;'
MMDB_MARKER = b"\xab\xcd\xefMaxMind.com"  # in each of MaxMind's databases
LOG_PROGRAMS = ("victoria-logs", "vlagent")

Section = TypeVar("Section")


def read_platform(path: Path, environment: Mapping[str, str] = os.environ) -> Platform:
    """Given a platform file, return the platform with absolute paths. Raise UsageError with all mistakes.

    Secrets that Jenkins binds to files override those named in the platform file.
    """
    document = read_document(path, "platform file")
    platform = parse_as(document, Platform)
    found = validate(platform)
    if found:
        raise document.build_error([document.format_error(mistake, _parse_key_path(mistake)) for mistake in found])
    return _resolve_paths(platform, path.resolve().parent, environment)


def get_path_fields(section: object) -> dict[str, LocalFile]:
    """Given a section of the platform file, or its type, return the marks of its fields that are paths, by name."""
    shape = section if isinstance(section, type) else type(section)
    marks = {
        name: [mark for mark in getattr(hint, "__metadata__", ()) if isinstance(mark, LocalFile)]
        for name, hint in get_type_hints(shape, include_extras=True).items()
    }
    return {name: found[0] for name, found in marks.items() if found}


def list_required_files(section: object) -> dict[str, str]:
    """Given a section, return the paths of all files that must be there, by field."""
    return {
        name: path
        for name, mark in get_path_fields(section).items()
        if mark.what and mark.used(section) and (path := getattr(section, name))
    }


def _resolve_paths(section: Section, home: Path, environment: Mapping[str, str]) -> Section:
    """Given a section as the file has it, return it with absolute paths, or those that Jenkins has bound."""
    changes = dict[str, Any]()
    for name, mark in get_path_fields(section).items():
        if (path := getattr(section, name)) and mark.used(section):
            changes[name] = environment.get(mark.variable) or str(home / path)
    for name, value in vars(section).items():
        if is_dataclass(value):
            changes[name] = _resolve_paths(value, home, environment)
    return replace(section, **changes)  # type: ignore[type-var]


def _parse_key_path(mistake: ConfigError) -> KeyPath:
    """Given a mistake with a path such as nodes[2], return its place in the document."""
    place: list[str | int] = []
    for part in mistake.path.split("."):
        name, bracket, index = part.partition("[")
        place.append(name)
        if bracket:
            place.append(int(index.rstrip("]")))
    return tuple(place)


def _walk_required_files(section: object) -> Iterator[tuple[Path, str]]:
    """Given a section, return each file that must be there, and what people call it."""
    marks = get_path_fields(section)
    for name, path in list_required_files(section).items():
        yield Path(path), marks[name].what
    for value in vars(section).values():
        if is_dataclass(value):
            yield from _walk_required_files(value)


def read_ca_expiries(section: object, path: str = "") -> dict[str, float]:
    """Given a platform, return when each authority that it names ends, as unix time, by its place in the file."""
    ends = dict[str, float]()
    for name, file in list_required_files(section).items():
        if name == "ca_file":
            with suppress(OSError, ValueError):  # who uses it says what is wrong with it
                known = x509.load_pem_x509_certificates(Path(file).read_bytes())
                ends[f"{path}{name}"] = min(one.not_valid_after_utc.timestamp() for one in known)
    for name, value in vars(section).items():
        if is_dataclass(value):
            ends |= read_ca_expiries(value, f"{path}{name}.")
    return ends


def check_files(platform: Platform) -> None:
    """Given a platform, read every file it points to. Raise UsageError naming each one that cannot be used."""
    wrong = []
    for path, what in _walk_required_files(platform):
        try:
            if not read_text(path, what, SECRET_LIMIT).strip():
                wrong.append(f"{path}: the {what} file is empty.")
        except UsageError as error:
            wrong += [f"{path}: {sentence}" for sentence in error.mistakes]
    if not wrong:
        wrong = (
            _check_proxysql_passwords(platform)
            + _check_certificate(platform)
            + _check_log_binaries(platform)
            + _check_geoip_file(platform)
        )
    if wrong:
        raise UsageError("unreadable-file", "secrets", wrong, "Nothing was changed.")


def _check_certificate(platform: Platform) -> list[str]:
    """Return what is wrong with visitors' certificate, if it comes from a file."""
    https = platform.balancing.https
    if https is None or not https.certificate_file:
        return []
    path = Path(https.certificate_file)
    try:
        certificate = read_certificate(path)
    except UsageError as error:
        return [f"{path}: {sentence}" for sentence in error.mistakes]
    return [
        f"{path}: the certificate is for {', '.join(certificate.names)}, not for the shop's name {host}."
        for host in list_certificate_domains(platform)
        if not certificate.covers(host)
    ]


def _check_geoip_file(platform: Platform) -> list[str]:
    """Return what is wrong with the database that says which address is in which country, if edges need one."""
    dns = platform.edges.dns if platform.edges else None
    if dns is None:
        return []
    path = Path(dns.countries_file)
    if not path.is_file():
        return [f"{path}: there is no such database of countries. docs/edges.md says where to get one."]
    if MMDB_MARKER not in path.read_bytes():
        return [f"{path}: this is no database in MaxMind's format (.mmdb). If it is packed, unpack it."]
    return []


def _check_log_binaries(platform: Platform) -> list[str]:
    """Return a sentence for each program that keeps or sends logs and is not there."""
    folder = Path(platform.logs.programs) if platform.logs else Path()
    return [
        f"{folder / name}: there is no such program. docs/logs.md says how to get it."
        for name in LOG_PROGRAMS
        if platform.logs and not (folder / name).is_file()
    ]


def _check_proxysql_passwords(platform: Platform) -> list[str]:
    """Return a sentence for each password that ProxySQL's file cannot express."""
    cluster = platform.database.cluster if platform.database else None
    if cluster is None or cluster.proxy != "proxysql":
        return []
    passwords = {cluster.password_file: UNWRITABLE, cluster.application.password_file: UNWRITABLE}
    passwords |= {cluster.proxysql_password_file or "": UNWRITABLE_ADMIN}
    return [
        f"{path}: a password for ProxySQL must not contain any of {' '.join(never)}"
        for path, never in passwords.items()
        if path and {*never} & {*read_text(Path(path), "password", SECRET_LIMIT)}
    ]
