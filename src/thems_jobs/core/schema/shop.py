"""The `shop` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile


@dataclass(frozen=True)
class Administrator:
    """The first WordPress account."""

    name: str
    """Login name."""
    email: str
    """Email address."""
    password_file: Annotated[str, LocalFile(variable="THEMS_SHOP_ADMINISTRATOR_FILE")]
    """File with the password. If it does not exist, the first deployment creates it with a generated password."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Uploads:
    """The buckets for WordPress uploads."""

    public_bucket: str
    """Public bucket from `store.buckets` for media, with `path: /wp-content/uploads/`."""
    private_bucket: str
    """Private bucket from `store.buckets` for other uploads, such as downloads that only buyers may access."""
    user: str
    """S3 user with access to both buckets: one of `store.cluster.users`, or an access key ID at `store.endpoint`."""
    url: str = ""
    """Separate base URL for media, such as `https://static.example.com`. It must resolve to the load balancers."""
    key_file: Annotated[str, LocalFile("shop's S3 secret key", "THEMS_UPLOADS_KEY_FILE")] = ""
    """File with the secret key of `user`. Required with `store.endpoint`; not allowed with `store.cluster`."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class SiteRepository:
    """The git repository of the site manifest."""

    url: str
    """`ssh://` or `https://` URL of the repository, without a password."""
    key_file: Annotated[str, LocalFile("SSH key for the site repository", "THEMS_SITE_KEY_FILE")] = ""
    """SSH private key with push access."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class VulnerabilityFeedConfig:
    """The source of vulnerability reports."""

    url: str
    """`https://` URL of a feed in the format of Wordfence Intelligence."""
    key_file: Annotated[str, LocalFile("vulnerability feed API key", "THEMS_ADVISORIES_KEY_FILE")] = ""
    """File with the API key."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class SmtpLogin:
    """The shop's account at the SMTP relay."""

    user: str
    """User name."""
    password_file: Annotated[str, LocalFile("SMTP password", "THEMS_MAIL_PASSWORD_FILE")]
    """File with the password."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class ShopConfig:
    """The WordPress site."""

    url: str
    """Public URL without a path, such as `https://shop.example.com`. It must lead to the load balancers."""
    manifest: Annotated[str, LocalFile(used=lambda shop: shop.repository is None)]
    """Path of the site manifest, inside `repository` if that is set. The lock file is written next to it."""
    key_file: Annotated[str, LocalFile("shop key", "THEMS_SHOP_KEY_FILE")]
    """File with a random secret from which WordPress' keys and salts are derived. Changing it logs all users out."""
    administrator: Administrator
    """The first account of a new shop."""
    cache_folder: Annotated[str, LocalFile()]
    """Directory on the control node for downloads and built releases. It needs no backup."""
    repository: SiteRepository | None = None
    """Git repository to fetch the manifest from and push the lock file to. If omitted, both are local files."""
    release_bucket: str = ""
    """Dedicated private bucket from `store.buckets` for the latest 20 releases. If omitted, a new web server gets its
    release from another one."""
    uploads: Uploads | None = None
    """Shared uploads; requires `store`. If omitted, each upload stays on the web server that received it."""
    vulnerability_feed: VulnerabilityFeedConfig | None = None
    """Feed of vulnerabilities (CVEs). Security fixes are deployed without delay. If omitted, nothing is checked."""
    smtp_relay: str = ""
    """`HOST:PORT` of the SMTP relay. If omitted, the shop sends no email."""
    smtp_login: SmtpLogin | None = None
    """SMTP authentication. If omitted, the relay must accept email from the web servers' IP addresses."""
    staging_urls: tuple[str, ...] = ()
    """One URL for each staging site that may exist at a time, such as `https://staging.example.com`. They must lead to
    the load balancers, and the public certificate includes them."""
    __pydantic_config__ = STRICT
