"""ACME client (RFC 8555): obtains TLS certificates from a CA such as Let's Encrypt.

For each domain, the CA requests http://NAME/.well-known/acme-challenge/TOKEN (HTTP-01). Every load balancer responds
with the token and the account key's thumbprint, so no challenge files need to be deployed.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path

import requests
from acme import challenges, crypto_util, errors, messages
from acme.client import ClientNetwork, ClientV2
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from josepy.b64 import b64encode
from josepy.errors import Error as JoseError
from josepy.jwa import ES256, RS256
from josepy.jwk import JWK, JWKEC, JWKRSA

from thems_jobs.config.yaml_loader import build_config_error, read_text
from thems_jobs.core.schema.platform import AcmeConfig
from thems_jobs.errors import SHAPE_ERRORS, StepFailed, Unreachable
from thems_jobs.tls import TlsAdapter, create_context

KEY_LIMIT = 16 * 1024  # bytes
DNS_REMEDY = "Each domain must resolve to this platform and be reachable on port 80."
TIMEOUT_S = 30
ISSUE_S = 180.0  # for the CA to validate all domains and issue the certificate


def read_account_key(config: AcmeConfig) -> JWK:
    """Return the ACME account key. Raise UsageError if the file contains no private key."""
    path = Path(config.account_key_file)
    try:
        key = JWK.load(read_text(path, "account key", KEY_LIMIT).encode())
    except JoseError:
        key = None
    if not isinstance(key, JWKEC | JWKRSA):  # josepy loads anything else as a symmetric key
        raise build_config_error(path, ["expected a private key as PEM: openssl ecparam -name prime256v1 -genkey"])
    return key


def compute_thumbprint(config: AcmeConfig) -> str:
    """Return the account key's thumbprint (RFC 7638), which the load balancers append to each challenge token."""
    return str(b64encode(read_account_key(config).thumbprint()).decode())


def request_certificate(config: AcmeConfig, names: Sequence[str]) -> str:
    """Order a certificate for domains that resolve to the platform. Return the new private key and the chain as PEM.

    Raise Unreachable if the CA does not respond, or StepFailed with its reason if it rejects the order.
    """
    account = read_account_key(config)
    algorithm = ES256 if isinstance(account, JWKEC) else RS256
    network = ClientNetwork(account, alg=algorithm, user_agent="thems-jobs", timeout=TIMEOUT_S)
    network.session.mount("https://", TlsAdapter(create_context(config.ca_file)))
    key = ec.generate_private_key(ec.SECP256R1()).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    try:
        client = ClientV2(ClientV2.get_directory(config.directory_url, network), network)
        _log_in(client)
        order = client.new_order(crypto_util.make_csr(key, list(names)))
        for name in order.authorizations:
            _answer_challenge(client, name, account)
        order = client.poll_and_finalize(order, datetime.now() + timedelta(seconds=ISSUE_S))  # noqa: DTZ005 - acme uses naive times
    except errors.ValidationError as error:
        raise _refused(config.directory_url, _describe_failure(error), DNS_REMEDY) from error
    except messages.Error as error:
        raise _refused(
            config.directory_url, f"the CA rejected the order: {error.detail or error.description}"
        ) from error
    except errors.TimeoutError as error:
        raise Unreachable(config.directory_url, f"no certificate was issued within {ISSUE_S:g} s.") from error
    except (errors.Error, JoseError, requests.RequestException, *SHAPE_ERRORS) as error:
        raise Unreachable(config.directory_url, f"no valid response to the ACME order: {error}") from error
    return key.decode() + order.fullchain_pem


def _log_in(client: ClientV2) -> None:
    """Use the existing ACME account, or register it on first use."""
    try:
        client.new_account(messages.NewRegistration.from_data(terms_of_service_agreed=True))
    except errors.ConflictError as existing:
        client.net.account = messages.RegistrationResource(uri=existing.location, body=messages.Registration())


def _answer_challenge(client: ClientV2, name: messages.AuthorizationResource, account: JWK) -> None:
    """Start the HTTP-01 challenge for a domain, unless its authorization is still valid."""
    if name.body.status == messages.STATUS_VALID:
        return
    for challenge in name.body.challenges:
        if isinstance(challenge.chall, challenges.HTTP01):
            client.answer_challenge(challenge, challenge.response(account))
            return
    raise _refused(name.uri, f"the CA offers no HTTP-01 challenge for {name.body.identifier.value}.")


def _refused(subject: str, detail: str, remedy: str = "") -> StepFailed:
    return StepFailed(subject, detail, remedy, reference="acme-failed")


def _describe_failure(error: errors.ValidationError) -> str:
    """Return the CA's error for each domain that failed validation."""
    found = [
        f"{name.body.identifier.value}: {challenge.error.detail}"
        for name in error.failed_authzrs
        for challenge in name.body.challenges
        if challenge.error
    ]
    return f"the HTTP-01 challenge failed. {'; '.join(found)}"
