"""Gets certificates from an authority that speaks ACME (RFC 8555), such as Let's Encrypt.

For every name, the authority visits http://NAME/.well-known/acme-challenge/TOKEN. All balancers answer with the token
and the thumbprint of our account's key, so nothing needs to be brought there first.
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
from josepy.errors import Error as NoKey
from josepy.jwa import ES256, RS256
from josepy.jwk import JWK, JWKEC, JWKRSA

from thems_jobs.config.yaml_loader import build_config_error, read_text
from thems_jobs.core.schema.platform import AcmeConfig
from thems_jobs.errors import SHAPE_ERRORS, StepFailed, Unreachable
from thems_jobs.tls import TlsAdapter, create_context

KEY_LIMIT = 16 * 1024  # bytes
DNS_REMEDY = "Each name must lead to this platform, port 80."
TIMEOUT_S = 30
ISSUE_S = 180.0  # until the authority has visited all names and signed


def read_account_key(authority: AcmeConfig) -> JWK:
    """Return the key of our account. Raise UsageError if its file has none."""
    path = Path(authority.key_file)
    try:
        key = JWK.load(read_text(path, "account key", KEY_LIMIT).encode())
    except NoKey:
        key = None
    if not isinstance(key, JWKEC | JWKRSA):  # anything else would be taken as a password
        raise build_config_error(path, ["expected a private key as PEM: openssl ecparam -name prime256v1 -genkey"])
    return key


def compute_thumbprint(authority: AcmeConfig) -> str:
    """Return what balancers add to each token of the authority."""
    return str(b64encode(read_account_key(authority).thumbprint()).decode())


def request_certificate(authority: AcmeConfig, names: Sequence[str]) -> str:
    """Given names that lead to our balancers, return a new private key and a certificate with its chain, as PEM.

    Raise Unreachable if the authority does not answer, or EffectFailed with its reason if it refuses.
    """
    account = read_account_key(authority)
    algorithm = ES256 if isinstance(account, JWKEC) else RS256
    network = ClientNetwork(account, alg=algorithm, user_agent="thems-jobs", timeout=TIMEOUT_S)
    network.session.mount("https://", TlsAdapter(create_context(authority.ca_file)))
    key = ec.generate_private_key(ec.SECP256R1()).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    try:
        client = ClientV2(ClientV2.get_directory(authority.url, network), network)
        _log_in(client)
        order = client.new_order(crypto_util.make_csr(key, list(names)))
        for name in order.authorizations:
            _answer_challenge(client, name, account)
        order = client.poll_and_finalize(order, datetime.now() + timedelta(seconds=ISSUE_S))  # noqa: DTZ005 - as it compares
    except errors.ValidationError as error:
        raise _refused(authority.url, _describe_failure(error), DNS_REMEDY) from error
    except messages.Error as error:
        raise _refused(authority.url, f"it refuses: {error.detail or error.description}") from error
    except errors.TimeoutError as error:
        raise Unreachable(authority.url, f"there is no certificate after {ISSUE_S:g} s.") from error
    except (errors.Error, NoKey, requests.RequestException, *SHAPE_ERRORS) as error:
        raise Unreachable(authority.url, f"no useful answer to the ACME order: {error}") from error
    return key.decode() + order.fullchain_pem


def _log_in(client: ClientV2) -> None:
    """Use our account, or make it at the first time."""
    try:
        client.new_account(messages.NewRegistration.from_data(terms_of_service_agreed=True))
    except errors.ConflictError as known:
        client.net.account = messages.RegistrationResource(uri=known.location, body=messages.Registration())


def _answer_challenge(client: ClientV2, name: messages.AuthorizationResource, account: JWK) -> None:
    """Ask the authority to visit a name, unless it has done so lately."""
    if name.body.status == messages.STATUS_VALID:
        return
    for challenge in name.body.challenges:
        if isinstance(challenge.chall, challenges.HTTP01):
            client.answer_challenge(challenge, challenge.response(account))
            return
    raise _refused(name.uri, f"the authority does not visit {name.body.identifier.value} by HTTP.")


def _refused(subject: str, detail: str, remedy: str = "") -> StepFailed:
    return StepFailed(subject, detail, remedy, reference="authority-refused")


def _describe_failure(error: errors.ValidationError) -> str:
    """Return what the authority found at each name that it could not visit."""
    found = [
        f"{name.body.identifier.value}: {challenge.error.detail}"
        for name in error.failed_authzrs
        for challenge in name.body.challenges
        if challenge.error
    ]
    return f"it did not find our answer. {'; '.join(found)}"
