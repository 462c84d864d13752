"""An external store: a real MinIO with a DNS name, a region and a private CA, behind the roles' own configuration."""

import http.server
import io
import json
import os
import socketserver
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
import requests
import trustme
import yaml
from minio import Minio
from minio.commonconfig import ENABLED
from minio.versioningconfig import VersioningConfig

from tests.integration.roles.test_loopback_shop import NEEDS_FUSE, PICTURE
from tests.support.balancer_lab import ROLES, BalancerLab
from tests.support.edge_lab import Edge
from tests.support.loopback_shop import loopback_shop
from tests.support.page_cache_lab import NEW_S, SHOP
from tests.support.platform_files import with_external_store
from tests.support.ports import free_port
from tests.support.s3_server import KEY, add_minio_user, key_of, run_minio
from tests.support.uploads_machines import machine_with_uploads
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets, Objects, ReplicationEndpoint
from thems_jobs.clients.s3.connection import connect
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.external_buckets import add_bucket_steps
from thems_jobs.core.record import Record
from thems_jobs.core.roles.store import get_replica
from thems_jobs.core.s3_policies import build_user_policy
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import BucketConfig, Store
from thems_jobs.ops.external_buckets import configure_bucket, observe_buckets
from thems_jobs.ops.roles import balancer, web
from thems_jobs.ops.store_checks import check_balancers_reach_store, check_shop_key, check_store

pytestmark = pytest.mark.timeout(600)
PATH, REGION, USER = "/wp-content/uploads/", "eu-central-1", "website"
AUTHORITY = trustme.CA()


@dataclass
class External:
    """A MinIO, and the folder with the platform's secrets."""

    folder: Path
    address: str

    def load(self, user: str = USER, **store: Any) -> Platform:
        """Return a platform whose shop has this user's key. `store` overrides settings."""
        given = {"endpoint": f"https://{self.address}", "ca_file": "ca.pem", "region": REGION, **store}
        document = with_external_store(**given)
        document["shop"]["uploads"]["user"] = user
        document["shop"]["uploads"]["key_file"] = f"{user}-key"
        (self.folder / f"{user}-key").write_text(f"{key_of(user)}\n")
        (self.folder / "platform.yaml").write_text(yaml.safe_dump(document))
        return read_platform(self.folder / "platform.yaml", {})

    @property
    def store(self) -> Store:
        return self.load().store or pytest.fail("no store")

    @property
    def jobs(self) -> Minio:
        return connect(self.store, self.store.endpoint)

    def add_user(self, user: str, policy: dict[str, Any]) -> None:
        add_minio_user(self.address, user, policy, is_tls=True)

    def put(self, name: str, content: bytes) -> None:
        self.jobs.put_object("uploads", name, io.BytesIO(content), len(content), "image/jpeg")


def plan_buckets(store: Store) -> Plan:
    return add_bucket_steps(store.buckets, Facts(0.0, Record()).updated(observe_buckets(store)), Plan())


def provision_buckets(store: Store) -> list[str]:
    """Perform the planned steps, assert that none remain, and return the reasons that the plan gave."""
    plan = plan_buckets(store)
    assert [configure_bucket(store, step).error for step in plan.steps] == [None] * len(plan.steps)
    assert plan_buckets(store) == Plan()
    return [f"{change.kind}: {change.why}" for change in plan.changes]


@pytest.fixture(scope="module")
def external(tmp_path_factory: pytest.TempPathFactory) -> Iterator[External]:
    """Follows the guide: `doctor` prints the policy, an administrator sets it, and `provision` creates the buckets."""
    folder = tmp_path_factory.mktemp("external")
    (folder / "store-key").write_text(KEY)
    with run_minio(folder, AUTHORITY, REGION) as address:
        external = External(folder, address)
        (advice,) = check_shop_key(external.load())
        external.add_user(USER, json.loads(advice.remedy[advice.remedy.index("{") :]))
        provision_buckets(external.store)
        yield external


def build_store_variables(platform: Platform, folder: Path) -> dict[str, Any]:
    """Return the load balancers' variables for object storage, on free ports. Install the CA as the role does."""
    found = balancer.build_variables(platform, platform.balancing.balancer_tier)
    (folder / "store-ca.pem").write_text(found["balancer_store_ca"])
    local = {"balancer_uploads_port": free_port(), "balancer_uploads_for": ["127.0.0.1"]}
    own = {name: value for name, value in found.items() if name.startswith(("balancer_store", "balancer_media"))}
    return own | local | {"balancer_media_cache_mib": 16, "balancer_store_ca_file": folder / "store-ca.pem"}


@contextmanager
def run_dns(addresses: list[str]) -> Iterator[int]:
    """Answer each A query with the current `addresses`. Yield the UDP port."""

    class Answer(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            query, connection = self.request
            question = query[12 : query.index(0, 12) + 5]
            found = [*addresses] if question[-4:-2] == b"\0\1" else []
            header = query[:2] + bytes([0x81, 0x80, 0, 1, 0, len(found), 0, 0, 0, 0])
            records = (b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4" + bytes(map(int, ip.split("."))) for ip in found)
            connection.sendto(header + question + b"".join(records), self.client_address)

    with socketserver.UDPServer(("127.0.0.1", 0), Answer) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@contextmanager
def run_balancer(folder: Path, variables: dict[str, Any], addresses: list[str]) -> Iterator[BalancerLab]:
    """Run HAProxy with a DNS server that resolves every name to `addresses`."""
    with run_dns(addresses) as port:
        lab = BalancerLab(folder, **variables)
        lab.config.write_text(lab.config.read_text().replace("parse-resolv-conf", f"nameserver own 127.0.0.1:{port}"))
        lab.start()
        try:
            yield lab
        finally:
            lab.stop()


def fetch(lab: BalancerLab, name: str) -> requests.Response:
    return requests.get(f"http://127.0.0.1:{lab.port}{PATH}{name}", timeout=30)


def render_web_settings(platform: Platform, folder: Path) -> str:
    """Return WordPress' settings, as Ansible renders them from the role `web`."""
    variables = web.build_variables(platform, "web") | web.list_secrets(platform, "web")
    for path in variables["web_secrets"].values():
        if not Path(path).exists():
            Path(path).write_text("another secret")
    task = {"template": {"src": str(ROLES / "web/templates/settings.json.j2"), "dest": str(folder / "rendered.json")}}
    defaults = yaml.safe_load((ROLES / "web/defaults/main.yml").read_text())
    given = defaults | variables | {"ansible_python_interpreter": sys.executable}
    play = {"hosts": "localhost", "connection": "local", "gather_facts": False, "vars": given, "tasks": [task]}
    (folder / "play.yml").write_text(json.dumps([play]))
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), folder / "play.yml"], capture_output=True, text=True,
        env=os.environ | {"ANSIBLE_HOME": str(folder / "ansible"), "ANSIBLE_REMOTE_TMP": str(folder / "remote")},
        check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return (folder / "rendered.json").read_text()


@NEEDS_FUSE
@pytest.mark.nightly
def test_an_upload_in_wordpress_reaches_visitors_at_the_edge(external: External, tmp_path: Path) -> None:
    platform = external.load()
    settings = render_web_settings(platform, tmp_path)
    assert KEY not in settings, "a web server has the jobs' key"
    for name in ("shop", "balancer", "certificates"):
        (tmp_path / name).mkdir()
    AUTHORITY.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(tmp_path / "certificates" / "shop.pem")
    variables = build_store_variables(platform, tmp_path) | {
        "balancer_https_port": free_port(), "balancer_certificates": str(tmp_path / "certificates"),
        "balancer_trusted_proxies": ["127.0.0.1"],
    }  # fmt: skip
    uploads = json.loads(settings)["uploads"] | {"endpoint": f"http://127.0.0.1:{variables['balancer_uploads_port']}"}
    with ExitStack() as running:
        running.enter_context(run_balancer(tmp_path / "balancer", variables, ["127.0.0.1"]))
        edge = Edge(
            tmp_path / "us", f"127.0.0.1:{variables['balancer_https_port']}", AUTHORITY, edge_media_paths=[PATH]
        )
        running.callback(edge.stop)
        machine = running.enter_context(machine_with_uploads(tmp_path / "web", **uploads))
        shop = running.enter_context(loopback_shop(tmp_path / "shop"))
        shop.configure(uploads=uploads | {"folder": str(machine.folder)})
        name = shop.php(f"""
            file_put_contents($file = tempnam('{tmp_path}', 'hat'), hex2bin('{PICTURE.hex()}'));
            $id = media_handle_sideload(['name' => 'Hüte.png', 'tmp_name' => $file], 0);
            echo get_post_meta($id, '_wp_attached_file', true);
        """)
        assert external.jobs.get_object("uploads", name).data == PICTURE
        assert shop.php(f"echo file_put_contents('uploads://all/{name}', 'red');") == "3", "PHP's own S3 client"
        answer, content = edge.ask(PATH + name)
        assert (answer.status, content) == (200, "red")
        assert "includeSubDomains" not in answer.headers.get("Strict-Transport-Security", "")
        assert [header for header in answer.headers if header.lower().startswith(("x-ratelimit", "x-amz"))] == []
        machine.php(f"return file_put_contents(UPLOADS . '/{name}', 'blue');")
        eventually(lambda: edge.ask(PATH + name)[1] == "blue", "the old image is still served", 20 * NEW_S)
        machine.php(f"return rename(UPLOADS . '/{name}', UPLOADS . '/wc-orders.csv');")
        eventually(lambda: edge.ask(PATH + name)[0].status == 404, "the private file is still served", 20 * NEW_S)
    assert external.jobs.get_object("shop-files", "wc-orders.csv").data == b"blue"


@pytest.mark.parametrize(
    ("change", "status"),
    [({}, 200), ({"balancer_store_ca": ""}, 503), ({"balancer_store_tls_name": "s3.example.com"}, 503)],
    ids=["right", "a CA that the system does not trust", "another name"],
)
def test_haproxy_verifies_the_endpoint(external: External, tmp_path: Path, change: dict[str, str], status: int) -> None:
    external.put("logo.jpg", b"logo")
    with run_balancer(tmp_path, build_store_variables(external.load(), tmp_path) | change, ["127.0.0.1"]) as lab:
        eventually(lambda: fetch(lab, "logo.jpg").status_code == status, f"the status is not {status}", 20)
        log = tmp_path / "haproxy.log"
        eventually(lambda: status == 200 or "Layer6 invalid response" in log.read_text(), "TLS is not the reason", 30)
        await_check(external, lab, "reaches" if status == 200 else "Layer6 invalid response", ok=status == 200)


def await_check(external: External, lab: BalancerLab, text: str, ok: bool) -> None:
    """Wait until `doctor` says this about the load balancer."""
    platform = external.load()
    tier = platform.tiers["balancer"]
    tiers = {**platform.tiers, "balancer": replace(tier, health=replace(tier.health, port=lab.health_port))}

    def is_said() -> bool:
        (check,) = check_balancers_reach_store(replace(platform, tiers=tiers), {"shop-balancer-1": "127.0.0.1"})
        return check.ok == ok and text in check.measured

    eventually(is_said, f"doctor does not say {text!r}", 30)


def test_doctor_reports_a_name_that_only_the_control_node_resolves(external: External, tmp_path: Path) -> None:
    variables = build_store_variables(external.load(endpoint="https://s3.invalid"), tmp_path)
    with run_balancer(tmp_path, variables, []) as lab:
        await_check(external, lab, "the name does not resolve", ok=False)


@pytest.mark.parametrize("names", [["uploads", "shop-files"], ["uploads"]], ids=["first", "alone"])
def test_doctor_accepts_a_public_bucket(external: External, names: list[str]) -> None:
    store = replace(external.store, buckets={name: external.store.buckets[name] for name in names})
    assert [check.measured for check in check_store(replace(external.load(), store=store)) if not check.ok] == []


@contextmanager
def run_virtual_host(address: str, port: int) -> Iterator[None]:
    """Answer with the own IP address, but like a cloud service only for the right SNI and Host. MinIO ignores both."""

    class Answer(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_right = self.headers["Host"] == f"localhost:{port}"
            self.send_response(500 if not is_right else 200 if self.path.endswith(".jpg") else 403)
            self.send_header("Content-Length", str(len(address)))
            self.end_headers()
            self.wfile.write(address.encode())

        def log_message(self, *_: object) -> None:
            pass

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    AUTHORITY.issue_cert("localhost").configure_cert(tls)
    tls.sni_callback = lambda _, name, __: None if name == "localhost" else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    with http.server.ThreadingHTTPServer((address, port), Answer) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def test_haproxy_follows_dns_and_sends_the_endpoint_s_name(external: External, tmp_path: Path) -> None:
    port, addresses, names = free_port(), ["127.0.0.2"], (f"{number}.jpg" for number in range(10**6))
    variables = build_store_variables(external.load(endpoint=f"https://localhost:{port}"), tmp_path)
    with run_virtual_host("127.0.0.3", port), run_balancer(tmp_path, variables, addresses) as lab:
        with run_virtual_host("127.0.0.2", port):
            eventually(lambda: fetch(lab, next(names)).text == "127.0.0.2", "the name is not resolved", 30)
        addresses[:] = ["127.0.0.3"]
        eventually(lambda: fetch(lab, next(names)).text == "127.0.0.3", "the new IP address is not used", 60)
        eventually(lambda: fetch(lab, "forbidden").status_code == 404, "a 403 is not reported as missing", 30)


def test_doctor_accepts_the_policy_that_it_prints_and_leaves_nothing_behind(external: External) -> None:
    checks = [*check_store(external.load()), *check_shop_key(external.load())]
    assert [check.ok for check in checks] == [True, True], checks
    for bucket in external.store.buckets:
        assert [*external.jobs.list_objects(bucket, "thems-doctor/", recursive=True, include_version=True)] == []


OWN: list[dict[str, Any]] = json.loads(json.dumps(build_user_policy(["uploads", "shop-files"])))["Statement"]
EVERYTHING = {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}


@pytest.mark.parametrize(
    ("user", "statements", "faults"),
    [
        ("deleter", [*OWN[:2], OWN[3]], ["It can delete versions in uploads"]),
        ("owner", [*OWN, EVERYTHING], ["list backups", "suspend versioning in uploads", "change the lifecycle rules"]),
        ("reader", OWN[1:], ["it cannot write, read, list and delete objects in uploads (AccessDenied)"]),
    ],
)
def test_doctor_reports_a_wrong_policy_and_prints_the_right_one(
    external: External, user: str, statements: list[dict[str, Any]], faults: list[str]
) -> None:
    external.add_user(user, {"Version": "2012-10-17", "Statement": statements})
    (check,) = check_shop_key(external.load(user))
    assert (check.ok, check.needed) == (False, True)
    assert [fault for fault in faults if fault not in check.measured] == [], check.measured
    assert json.loads(check.remedy[check.remedy.index("{") :])["Statement"] == OWN


def test_doctor_reports_a_handmade_bucket_that_no_policy_protects(external: External) -> None:
    external.jobs.make_bucket("handmade")
    external.jobs.set_bucket_versioning("handmade", VersioningConfig(ENABLED))
    external.add_user("mover", build_user_policy(["uploads", "handmade"]))
    platform = external.load("mover")
    assert platform.shop
    assert platform.shop.uploads
    store = replace(
        external.store, buckets={**external.store.buckets, "handmade": BucketConfig(version_retention_days=9)}
    )
    shop = replace(platform.shop, uploads=replace(platform.shop.uploads, private_bucket="handmade"))
    (check,) = check_shop_key(replace(platform, store=store, shop=shop))
    assert (check.ok, check.measured) == (False, "Bucket handmade has no Object Lock.")


def test_versions_expire_after_a_day_where_versioning_cannot_be_suspended(external: External) -> None:
    for bucket in (BucketConfig(version_retention_days=9), BucketConfig()):
        Buckets(external.store, external.store.endpoint).ensure({"drafts": bucket})
    rules = external.jobs.get_bucket_lifecycle("drafts")
    assert rules
    assert [rule.noncurrent_version_expiration.noncurrent_days for rule in rules.rules] == [1]  # type: ignore[union-attr]


def test_locked_backups_and_a_replica_work_with_the_ca_and_the_region(external: External) -> None:
    backups = Objects(external.store, "backups", [external.store.endpoint])
    backups.write("night.tar", io.BytesIO(b"sealed"))
    backups.remove("night.tar")
    assert backups.list_sizes("night") == {"night.tar": 6}
    settings = {"endpoint": external.store.endpoint, "ca_file": "ca.pem", "region": REGION}
    settings |= {"user": USER, "key_file": f"{USER}-key"}
    store = external.load(endpoint="https://s3.example.com", region="us-east-1", replica=settings).store
    assert store
    assert (replica := get_replica(store))
    assert ReplicationEndpoint(replica, [replica.endpoint]).find_protection_gap("uploads") == ""


def test_each_change_of_a_bucket_is_planned_with_its_reason(external: External) -> None:
    def declare(name: str = "changing", **settings: Any) -> list[str]:
        return provision_buckets(replace(external.store, buckets={name: BucketConfig(**settings)}))

    assert declare() == ["create: private"]
    assert declare() == []
    assert declare(public=True) == ["repair: anyone can read its objects"]
    assert declare(version_retention_days=9) == [
        "repair: versioning is enabled; old versions expire after 9 d; its bucket policy is removed"
    ]
    assert declare(version_retention_days=2) == ["repair: old versions expire after 2 d, not 9 d"]
    assert declare() == ["repair: versioning is suspended; its lifecycle rules are removed"]
    assert declare("vault", version_retention_days=9) == [
        "create: versioning is enabled; old versions expire after 9 d"
    ]
    assert declare("vault") == ["repair: old versions expire after 1 d, not 9 d"]
    assert declare("vault", object_lock_days=3) == [
        "repair: new objects are locked for 3 d, irrevocably; its lifecycle rules are removed"
    ]


def test_an_approval_covers_one_retention_period_only(external: External) -> None:
    stores = (replace(external.store, buckets={"planned": BucketConfig(object_lock_days=days)}) for days in (3, 3000))
    assert len({plan_buckets(store).digest for store in stores}) == 2
    assert not external.jobs.bucket_exists("planned")


def test_bucket_problems_are_warnings_so_that_vms_are_still_repaired(external: External) -> None:
    too_late = replace(external.store, buckets={"releases": BucketConfig(object_lock_days=3)})
    for store, sentence in (
        (too_late, "Object Lock cannot be added"),
        (replace(external.store, user="nobody"), "(AccessDenied). Fix that"),
        (replace(external.store, endpoint="https://localhost:9"), "no endpoint responds"),
    ):
        plan = plan_buckets(store)
        assert (plan.steps, plan.refusals) == ((), ())
        assert sentence in plan.warnings[0]


@pytest.mark.parametrize(
    ("user", "has_lock", "more", "gap"),
    [
        ("copier", True, [], ""),
        ("unlocked", False, [], "needs Object Lock enabled"),
        ("suspender", True, [EVERYTHING], "the key can suspend versioning and change the lifecycle rules in"),
    ],
)
def test_replication_reports_what_doctor_would(
    external: External, user: str, has_lock: bool, more: list[dict[str, Any]], gap: str
) -> None:
    external.jobs.make_bucket(user, object_lock=has_lock)
    Buckets(external.store, external.store.endpoint).ensure({user: BucketConfig(version_retention_days=9)})
    external.jobs.put_object(user, "hat.jpg", io.BytesIO(b"hat"), 3)
    policy: dict[str, Any] = build_user_policy([user])
    external.add_user(user, policy | {"Statement": [*policy["Statement"], *more]})
    external.load(user)
    replica = replace(external.store, user=user, key_file=str(external.folder / f"{user}-key"))
    found = ReplicationEndpoint(replica, [replica.endpoint]).find_protection_gap(user)
    assert gap in found if gap else found == ""
    assert [one.object_name for one in external.jobs.list_objects(user, recursive=True)] == ["hat.jpg"]
