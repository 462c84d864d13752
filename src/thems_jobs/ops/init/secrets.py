"""The secrets that a platform can generate for itself, and file writes that a kill cannot leave half done."""

import errno
import fcntl
import os
import secrets
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pyrage
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.store import get_store_cluster
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed

CA_DAYS = 7300


@dataclass(frozen=True)
class Secret:
    """A secret's file and the function that generates its text. A CA's key also has the path of its certificate."""

    path: Path
    generate: Callable[[], str]
    certificate: Path | None = None


def list_secrets(platform: Platform) -> list[Secret]:
    """Return the platform's secrets, except those that another system issues, such as API tokens."""
    database, store, shop = get_cluster_config(platform), get_store_cluster(platform), platform.shop
    acme = platform.balancing.https.acme if platform.balancing.https else None
    random = [
        *((database.password_file, database.application.password_file) if database else ()),
        database and database.proxy == "proxysql" and database.proxysql_password_file,
        *((shop.key_file, shop.administrator.password_file) if shop else ()),
        store and platform.store and platform.store.key_file,
        platform.zabbix and platform.zabbix.key_file,
    ]
    found = [Secret(Path(platform.ssh.key_file), _generate_ssh_key)]
    found += [Secret(Path(path), _generate_password) for path in random if path and isinstance(path, str)]
    if acme:
        found.append(Secret(Path(acme.account_key_file), _generate_ec_key))
    if database and database.backup and database.backup.bucket:
        found.append(Secret(Path(database.backup.encryption_key_file), _generate_age_key))
    authorities = [one for one in (database, store, platform.logs) if one]
    return found + [Secret(Path(one.ca_key_file), _generate_ec_key, Path(one.ca_file)) for one in authorities]


def list_jenkins_secrets(platform: Platform) -> list[Secret]:
    """Return the passwords of the accounts in jenkins/casc.yaml. Jenkins would take a newline as part of them."""
    token = Path(platform.jenkins.token_file)
    return [Secret(path, partial(secrets.token_hex, 24)) for path in (token.with_name("jenkins-admin-password"), token)]


def create_secret(secret: Secret) -> None:
    """Write a secret unless it exists. Write a CA's certificate if it is missing or belongs to a lost key."""
    if not secret.path.exists():
        if secret.certificate:
            secret.certificate.unlink(missing_ok=True)
        write_file(secret.path, secret.generate(), private=True)
    if secret.certificate:
        write_file(secret.certificate, _sign_ca(secret.path, secret.certificate.stem))


def replace_password(path: Path) -> None:
    """Give a secret's file a new random text. Raise StepFailed."""
    write_file(path.resolve(), _generate_password(), private=True, replaces=True)


def write_file(path: Path, text: str, *, private: bool = False, replaces: bool = False) -> None:
    """Write a whole file or none. A `private` one has mode 0600, and is new unless it `replaces`. Raise StepFailed."""
    try:
        path.parent.mkdir(0o700 if private else 0o777, parents=True, exist_ok=True)
        with ExitStack() as stack:
            stack.callback(os.close, folder := os.open(path.parent, os.O_RDONLY))
            fcntl.flock(folder, fcntl.LOCK_EX)  # against a second `init`
            if private and not replaces and path.exists():
                raise FileExistsError(errno.EEXIST, "it exists")
            new = path.with_name(f".{path.name}.new")
            new.unlink(missing_ok=True)  # left by a kill
            with open(new, "x", encoding="utf-8", opener=partial(os.open, mode=0o600 if private else 0o666)) as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
            new.replace(path)
            os.fsync(folder)
    except OSError as error:
        raise StepFailed(str(path), f"it cannot be written ({error.strerror}).", "Fix that.") from error


def make_directory(path: Path) -> None:
    """Create a directory that only its owner can read. Raise StepFailed."""
    try:
        path.mkdir(0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise StepFailed(str(path), f"it cannot be created ({error.strerror}).", "Fix that.") from error


def _generate_password() -> str:
    return secrets.token_hex(24) + "\n"


def _generate_ssh_key() -> str:
    key = ed25519.Ed25519PrivateKey.generate()
    return key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()


def _generate_ec_key() -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def _generate_age_key() -> str:
    return f"{pyrage.x25519.Identity.generate()}\n"


def _sign_ca(key_file: Path, name: str) -> str:
    """Return a self-signed CA certificate as PEM. It has the extensions that Python 3.13's strict mode requires."""
    try:
        key = load_pem_private_key(key_file.read_bytes(), None)
    except (OSError, ValueError, TypeError):
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise StepFailed(str(key_file), "it is not a key that `init` made.", "Restore its certificate from your copy.")
    subject, now = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)]), datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=False, content_commitment=False, key_encipherment=False, data_encipherment=False,
        key_agreement=False, key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    builder = (
        x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))  # the VMs' clocks may be behind
        .not_valid_after(now + timedelta(days=CA_DAYS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()
