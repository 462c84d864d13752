"""Loading of the public TLS certificate from a PEM file that also holds its chain and private key."""

import hashlib
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from thems_jobs.config.yaml_loader import build_config_error, read_text
from thems_jobs.core.certificate import Certificate

SIZE_LIMIT = 64 * 1024  # bytes; a certificate with its chain and an RSA key has about 8,000


def read_certificate(path: Path) -> Certificate:
    """Return the public details of a certificate file. Raise UsageError if a load balancer could not use it."""
    pem = read_text(path, "certificate", SIZE_LIMIT).encode()
    try:
        certificate, key = parse_certificate(pem), load_pem_private_key(pem, None)
    except (ValueError, TypeError) as error:  # TypeError: the key needs a passphrase
        expected = "PEM with a certificate that has subject alternative names, its chain and an unencrypted key"
        raise build_config_error(path, [f"expected {expected}: {error}."]) from error
    if key.public_key() != x509.load_pem_x509_certificates(pem)[0].public_key():
        raise build_config_error(path, ["the private key belongs to another certificate."])
    return certificate


def parse_certificate(pem: bytes) -> Certificate:
    """Parse a PEM certificate chain. Raise ValueError if it is invalid or has no subject alternative names."""
    chain = x509.load_pem_x509_certificates(pem)
    try:
        names = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound as error:
        raise ValueError(str(error)) from error
    digest = hashlib.sha256(b"".join(sorted(one.tbs_certificate_bytes for one in chain))).hexdigest()
    return Certificate(
        tuple(names.get_values_for_type(x509.DNSName)), chain[0].not_valid_after_utc.timestamp(), digest[:12],
        chain[0].not_valid_before_utc.timestamp(),
    )  # fmt: skip
