"""Where a lab keeps its files, and the names derived from its folder."""

import hashlib
import re
from dataclasses import dataclass
from pathlib import Path

DEFAULT_DIRECTORY = Path("/var/lib/thems-lab")
ROUTER_ADDRESS = "10.77.0.1"
API_PORT = 8006
ARCHIVE_PORT = 8079  # of the router: packages for the machines
BALANCERS = ("10.77.0.10", 80)  # the VRRP address that visitors use
FUSE = Path("/run/lab/fuse")  # the machines' device for file systems in programs, such as that of uploads in a store
# The shop's address, inside the lab and outside. lab.yaml has the same ports; a lab beside another one takes free ones.
SHOP_NAME = "shop.localhost"
SHOP_PORT = 8077  # on the host's loopback, for a browser
SHOP_HTTPS_PORT = 8078  # the same, once the balancers speak HTTPS: there, too
ADDRESS = re.compile(rf"(?<=^  address: )https?://{SHOP_NAME}:\d+$", re.MULTILINE)  # in the platform file


def find_resource(*parts: str) -> Path:
    """Given a path below resources/, return where it is: in the installed package, or in the checkout."""
    package = Path(__file__).parent.parent
    packaged = package / "resources"
    return (packaged if packaged.is_dir() else package.parent.parent / "resources").joinpath(*parts)


@dataclass(frozen=True)
class LabLayout:
    """The folder of a lab. All paths are absolute."""

    directory: Path

    @property
    def group(self) -> str:
        """Name of its control group, which can be found without a record of its process."""
        return f"thems-lab-{hashlib.sha256(str(self.directory).encode()).hexdigest()[:10]}"

    @property
    def cache(self) -> Path:
        """The template's root filesystem, unless another folder is given; `lab down` keeps it."""
        return self.directory / "cache"

    @property
    def state(self) -> Path:
        """What the API keeps: configs, tasks, disks."""
        return self.directory / "state"

    @property
    def images(self) -> Path:
        """The disks that are offered for import: NAME as local:import/NAME.qcow2."""
        return self.state / "images"

    @property
    def fake_machines(self) -> Path:
        """Notes on the machines of a lab that only pretends to have some; other labs have no such folder."""
        return self.directory / "pretended"

    @property
    def log(self) -> Path:
        """Logs: the world's and the machines' consoles."""
        return self.directory / "log"

    @property
    def supervisor_log(self) -> Path:
        """The log of the API and of whatever starts the machines."""
        return self.log / "world.log"

    @property
    def process(self) -> Path:
        """Which process to kill: pid, its start in clock ticks, the host's boot id."""
        return self.directory / "process.json"

    @property
    def lock(self) -> Path:
        """Locked by `lab up` and `lab down` while they work; it also marks the folder as a lab's."""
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
        """The API's address for use on the host."""
        return self.directory / "endpoint"

    @property
    def platform(self) -> Path:
        """The platform file for thems-jobs."""
        return self.directory / "platform.yaml"

    @property
    def shop(self) -> str:
        """The shop's address, as the platform file has it now."""
        found = ADDRESS.search(self.platform.read_text()) if self.platform.exists() else None
        return found[0] if found else f"http://{SHOP_NAME}:{SHOP_PORT}"

    @property
    def database_ca(self) -> Path:
        """Certificate that signs the database machines' certificates."""
        return self.directory / "database-ca.pem"

    @property
    def database_ca_key(self) -> Path:
        """Its key: every new database machine gets a certificate."""
        return self.directory / "database-ca.key"

    @property
    def database_passwords(self) -> tuple[Path, ...]:
        """Passwords of the jobs' and of the shop's accounts in the database."""
        return self.directory / "database-password", self.directory / "shop-database-password"

    @property
    def store_ca(self) -> Path:
        """Certificate that signs the certificates of the object store's machines."""
        return self.directory / "store-ca.pem"

    @property
    def store_ca_key(self) -> Path:
        """Its key."""
        return self.directory / "store-ca.key"

    @property
    def store_key(self) -> Path:
        """The secret from which those of the store's users are made."""
        return self.directory / "store-key"

    @property
    def store_metadata(self) -> Path:
        """Where backups save which names the store has."""
        return self.directory / "store-names"

    @property
    def acme_folder(self) -> Path:
        """Folder of the authority that issues visitors' certificate, once `lab https` has asked for one."""
        return self.directory / "authority"

    @property
    def shop_key(self) -> Path:
        """What WordPress' keys are made from."""
        return self.directory / "shop-key"

    @property
    def administrator_password(self) -> Path:
        """Password of the shop's administrator, from the first wordpress-update on."""
        return self.directory / "administrator-password"

    @property
    def site(self) -> Path:
        """Folder of the list of what the shop consists of."""
        return self.directory / "site"

    @property
    def mail(self) -> Path:
        """All mails that the shop has sent."""
        return self.directory / "mail"

    @property
    def apt_repository(self) -> Path:
        """The packages that the machines can get."""
        return self.directory / "archive"

    @property
    def releases(self) -> Path:
        """The shop's releases, as archives."""
        return self.directory / "releases"

    @property
    def logs_ca(self) -> Path:
        """Certificate that signs those with which machines send their logs; `lab monitor` makes it."""
        return self.directory / "logs-ca.pem"

    @property
    def logs_ca_key(self) -> Path:
        """Its key."""
        return self.directory / "logs-ca.key"

    @property
    def zabbix_key(self) -> Path:
        """What the secrets of Zabbix' agents and accounts are made from; `lab zabbix` makes it."""
        return self.directory / "zabbix-key"

    @property
    def token(self) -> Path:
        """Secret of the API token."""
        return self.directory / "token"

    @property
    def root_password(self) -> Path:
        """Password of root@pam of the lab's API."""
        return self.directory / "root-password"

    @property
    def api_ca(self) -> Path:
        """Certificate that signed the API's."""
        return self.directory / "ca.pem"

    @property
    def certificate(self) -> Path:
        """The API's certificate."""
        return self.directory / "api.pem"

    @property
    def certificate_key(self) -> Path:
        """Its key."""
        return self.directory / "api.key"

    @property
    def ssh_key(self) -> Path:
        """The operators' key; the public one is next to it, in .pub."""
        return self.directory / "ssh_key"

    @property
    def backups(self) -> Path:
        """Database backups made by runs on this lab; they only fit this lab's database."""
        return self.directory / "backups"

    @property
    def generated_paths(self) -> tuple[Path, ...]:
        """Everything that `lab up` and runs on the lab create here and `lab down` removes: all but cache and lock."""
        return (
            self.endpoint, self.process, self.netns, self.control, self.platform, self.token, self.root_password,
            self.api_ca, self.certificate, self.certificate_key, self.ssh_key, self.ssh_key.with_suffix(".pub"),
            self.database_ca, self.database_ca_key, *self.database_passwords,
            self.logs_ca, self.logs_ca_key, self.zabbix_key,
            self.store_ca, self.store_ca_key, self.store_key, self.store_metadata, self.acme_folder,
            self.shop_key, self.administrator_password, self.site, self.releases, self.mail, self.apt_repository,
            self.backups, self.state, self.log, self.fake_machines,
        )  # fmt: skip
