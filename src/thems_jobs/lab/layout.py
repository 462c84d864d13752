"""The files in a lab directory, and the lab's fixed addresses and ports."""

import hashlib
import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

DEFAULT_DIRECTORY = Path("/var/lib/thems-lab")
ROUTER_ADDRESS = "10.77.0.1"
API_PORT = 8006
ARCHIVE_PORT = 8079  # the APT repository, at ROUTER_ADDRESS
BALANCERS = ("10.77.0.10", 80)  # the load balancers' VIP and HTTP port
FUSE = Path("/run/lab/fuse")  # the VMs' /dev/fuse, needed to mount the upload buckets
# The shop's URL is the same inside and outside the lab. The ports match lab.yaml; a second lab picks free ones.
SHOP_NAME = "shop.localhost"
SHOP_PORT = 8077  # on the host's loopback, for a browser
SHOP_HTTPS_PORT = 8078  # on the host's loopback and on the load balancers, once they terminate TLS
# The shop's URL in the platform file. The baseline versions of benchmarks call the key `address`.
ADDRESS = re.compile(rf"(?:(?<=^  url: )|(?<=^  address: ))https?://{SHOP_NAME}:\d+$", re.MULTILINE)
FROM_INIT = (".gitignore", "README.md", "events.yaml", "certs", "jenkins", "secrets")  # what `thems-jobs init` writes


def find_resource(*parts: str) -> Path:
    """Return the path of a file below resources/, in the installed package or in the checkout."""
    package = Path(__file__).parent.parent
    packaged = package / "resources"
    return (packaged if packaged.is_dir() else package.parent.parent / "resources").joinpath(*parts)


@dataclass(frozen=True)
class LabLayout:
    """The paths in a lab directory. All are absolute. Running labs depend on the file names."""

    directory: Path

    @property
    def group(self) -> str:
        """The name of the lab's cgroup, derived from the directory so that it is known without a process record."""
        return f"thems-lab-{hashlib.sha256(str(self.directory).encode()).hexdigest()[:10]}"

    @property
    def cache(self) -> Path:
        """The default cache of root filesystems and templates. `lab down` keeps it."""
        return self.directory / "cache"

    @property
    def state(self) -> Path:
        """The API's state: VM configurations, tasks and disks."""
        return self.directory / "state"

    @property
    def images(self) -> Path:
        """The disk images available for import: NAME appears as local:import/NAME.qcow2."""
        return self.state / "images"

    @property
    def settings(self) -> Path:
        """What the lab was started with, for a restore from a snapshot: its nodes, its storage and the shop's ports."""
        return self.state / "settings.json"

    def read_settings(self) -> dict[str, Any]:
        """Return the content of `settings`; {} for a lab of an earlier version."""
        return dict(json.loads(self.settings.read_text())) if self.settings.exists() else {}

    @property
    def fake_machines(self) -> Path:
        """One file per running VM of a simulated lab. Other labs do not have this directory."""
        return self.directory / "pretended"  # running labs have this name

    @property
    def log(self) -> Path:
        """The directory of the supervisor's log and the VMs' console logs."""
        return self.directory / "log"

    @property
    def supervisor_log(self) -> Path:
        """The log of the supervisor, including the API and the hypervisor."""
        return self.log / "world.log"

    @property
    def process(self) -> Path:
        """The supervisor's process record: PID, start time in clock ticks, and the host's boot id."""
        return self.directory / "process.json"

    @property
    def lock(self) -> Path:
        """The lock file of `lab up` and `lab down`. It also marks the directory as a lab directory."""
        return self.directory / "lock"

    @property
    def netns(self) -> Path:
        """The lab's network namespace: a link into /proc, so nothing outlives the lab."""
        return self.directory / "netns"

    @property
    def control(self) -> Path:
        """The API's control socket (faults, latencies)."""
        return self.directory / "control"

    @property
    def endpoint(self) -> Path:
        """The file with the API's URL on the host."""
        return self.directory / "endpoint"

    @property
    def platform(self) -> Path:
        """The platform file for thems-jobs."""
        return self.directory / "platform.yaml"

    @property
    def init_options(self) -> Path:
        """The parameter file for `thems-jobs init`. Only a lab that started empty has it."""
        return self.directory / "init.json"

    @property
    def example_platform(self) -> Path:
        """In a lab that started empty, the platform file that it would have had otherwise."""
        return self.state / "example.yaml"

    @property
    def has_preset(self) -> bool:
        """Whether the platform file is that of `thems-jobs init`."""
        return self.init_options.exists()

    @property
    def secrets(self) -> Path:
        """The directory of the platform's secrets."""
        return self.directory / "secrets" if self.has_preset else self.directory

    @property
    def certificates(self) -> Path:
        """The directory of the platform's CA certificates."""
        return self.directory / "certs" if self.has_preset else self.directory

    @property
    def database_vip(self) -> str:
        """The VIP of the database proxies."""
        return "10.77.0.11" if self.has_preset else "10.77.0.20"

    @property
    def shop(self) -> str:
        """The shop's current URL, read from the platform file."""
        found = ADDRESS.search(self.platform.read_text()) if self.platform.exists() else None
        return found[0] if found else f"http://{SHOP_NAME}:{SHOP_PORT}"

    @property
    def shop_on_host(self) -> str:
        """The shop's URL with the IP address at which it listens on the host, in place of its name."""
        return self.shop.replace(SHOP_NAME, self.read_settings().get("loopback", "127.0.0.1"))

    @property
    def database_ca(self) -> Path:
        """The CA certificate of the database nodes."""
        return self.certificates / "database-ca.pem"

    @property
    def database_ca_key(self) -> Path:
        """The key of the database CA, which signs the certificate of each new database node."""
        return self.secrets / "database-ca.key"

    @property
    def database_passwords(self) -> tuple[Path, ...]:
        """The password files of two database accounts: that of the jobs, then that of the shop."""
        return self.secrets / "database-password", self.secrets / "shop-database-password"

    @property
    def store_ca(self) -> Path:
        """The CA certificate of the object storage nodes."""
        return self.certificates / "store-ca.pem"

    @property
    def store_ca_key(self) -> Path:
        """The key of the object storage CA."""
        return self.secrets / "store-ca.key"

    @property
    def store_key(self) -> Path:
        """The secret from which the S3 users' keys are derived."""
        return self.secrets / "store-key"

    @property
    def store_metadata(self) -> Path:
        """The directory for backups of the object metadata."""
        return self.directory / "store-names"

    @property
    def acme_folder(self) -> Path:
        """The directory of the ACME CA. `lab https` creates it."""
        return self.directory / "authority"

    @property
    def shop_key(self) -> Path:
        """The secret from which the WordPress keys are derived."""
        return self.secrets / "shop-key"

    @property
    def administrator_password(self) -> Path:
        """The password of the WordPress administrator. The first wordpress-update writes it."""
        return self.secrets / "administrator-password"

    @property
    def site(self) -> Path:
        """The directory of the site manifest."""
        return self.directory / "site"

    @property
    def mail(self) -> Path:
        """The Maildir with all email that the shop has sent."""
        return self.directory / "mail"

    @property
    def apt_repository(self) -> Path:
        """The APT repository that the VMs use."""
        return self.directory / "archive"

    @property
    def releases(self) -> Path:
        """The shop's release archives."""
        return self.directory / "releases"

    @property
    def logs_ca(self) -> Path:
        """The CA certificate for log shipping. `lab log-server` creates it."""
        return self.certificates / "logs-ca.pem"

    @property
    def logs_ca_key(self) -> Path:
        """The key of the log shipping CA."""
        return self.secrets / "logs-ca.key"

    @property
    def zabbix_key(self) -> Path:
        """The secret from which those of Zabbix agents and accounts are derived. `lab zabbix` creates it."""
        return self.secrets / "zabbix-key"

    @property
    def telegram_token(self) -> Path:
        """The token of the fake Telegram bot. `lab zabbix` creates it."""
        return self.secrets / "telegram-token"

    @property
    def telegram_chat(self) -> Path:
        """The messages of the fake Telegram chat, one line of JSON each."""
        return self.log / "telegram.jsonl"

    @property
    def token(self) -> Path:
        """The secret of the API token."""
        return self.secrets / "token"

    @property
    def root_password(self) -> Path:
        """The password of root@pam in the lab's API."""
        return self.directory / "root-password"

    @property
    def api_ca(self) -> Path:
        """The CA certificate of the API."""
        return self.directory / "ca.pem"

    @property
    def certificate(self) -> Path:
        """The API's certificate."""
        return self.directory / "api.pem"

    @property
    def certificate_key(self) -> Path:
        """The key of the API's certificate."""
        return self.directory / "api.key"

    @property
    def ssh_key(self) -> Path:
        """The operators' private SSH key. The public key has the suffix .pub."""
        return self.secrets / "ssh_key"

    @property
    def backups(self) -> Path:
        """The database backups of this lab. They cannot be used with another lab."""
        return self.directory / "backups"

    @property
    def generated_paths(self) -> tuple[Path, ...]:
        """The paths that `lab up` and the jobs create and `lab down` removes: everything except cache and lock."""
        return (
            self.endpoint, self.process, self.netns, self.control, self.platform, self.token, self.root_password,
            self.api_ca, self.certificate, self.certificate_key, self.ssh_key, self.ssh_key.with_suffix(".pub"),
            self.database_ca, self.database_ca_key, *self.database_passwords,
            self.logs_ca, self.logs_ca_key, self.zabbix_key, self.telegram_token,
            self.store_ca, self.store_ca_key, self.store_key, self.store_metadata, self.acme_folder,
            self.shop_key, self.administrator_password, self.site, self.releases, self.mail, self.apt_repository,
            self.backups, self.state, self.log, self.fake_machines, *(self.directory / name for name in FROM_INIT),
            self.init_options,
        )  # fmt: skip
