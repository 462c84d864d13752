"""The Ansible roles on lab VMs, through the product's clients: two web servers behind two load balancers."""

import http.client
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests

from tests.lab.real_lab import BASE_VMID, Lab, Machine
from tests.support.http_load import visitors
from tests.support.s3_server import KEY, USERS, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.ansible import Ansible, translate_error
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.haproxy.vip import Switchover
from thems_jobs.clients.haproxy_stats import fetch_response_stats
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.s3 import Buckets
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.canary import sum_stats
from thems_jobs.core.facts import BackendList
from thems_jobs.core.schema.store import BucketConfig
from thems_jobs.errors import StepFailed, Transient, Unreachable
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

ADDRESS = "10.77.9.250"  # VRRP
PHP = "$(basename /usr/lib/systemd/system/php*-fpm.service)"  # its unit name contains the version
PHPS = f"shop-php@1 shop-php@2 {PHP}"
VARIABLES = {
    "thems_platform": "roles",
    "thems_roles_digest": "of this test",
    "web_php_workers": 3,
    "web_demo_pages": True,
    "balancer_vrrp_address": ADDRESS,
    "vrrp_address": ADDRESS,
    "vrrp_prefix": 16,
    "vrrp_router_id": 79,
}


@dataclass
class Roles:
    """Two web servers and two load balancers, configured, with the clients for them."""

    web: list[Machine]
    balancers: list[Machine]
    keys: dict[str, str]
    ssh: Ssh
    ansible: Ansible
    lists: Balancers
    logs: Path

    def hosts(self, machines: list[Machine]) -> dict[str, tuple[str, str]]:
        return {machine.name: (machine.address, self.keys[machine.name]) for machine in machines}

    def variables(self, role: str) -> dict[str, object]:
        addresses = [machine.address for machine in self.balancers]
        return {**VARIABLES, "thems_role": role, "web_trusted_proxies": addresses, "vrrp_machines": addresses}

    def converge(self, force: bool = False) -> dict[str, str]:
        with ThreadPoolExecutor(2) as pool:
            runs = [
                pool.submit(self.ansible.converge, self.hosts(machines), self.variables(role), force)
                for role, machines in (("web", self.web), ("balancer", self.balancers))
            ]
        return {name: error for run in runs for name, error in run.result().items()}

    def does(self, machine: Machine, command: str) -> str:
        answer = self.ssh.run(machine.address, ["sudo", "sh", "-c", command], timeout_s=60)
        assert answer.code == 0, f"{command}: {answer.error}"
        return answer.output

    def views(self) -> dict[str, BackendList]:
        views = self.lists.fetch_states({machine.name: machine.address for machine in self.balancers})
        assert all(isinstance(view, BackendList) for view in views.values()), views
        return {name: view for name, view in views.items() if isinstance(view, BackendList)}

    def give_weight(self, *weights: int | None) -> None:
        wanted = {
            machine.name: (f"{machine.address}:80", weight) for machine, weight in zip(self.web, weights, strict=True)
        }
        self.lists.set_backends({machine.name: machine.address for machine in self.balancers}, wanted)

    def connections(self, machine: Machine) -> int:
        return sum(
            view.servers[machine.name].connections for view in self.views().values() if machine.name in view.servers
        )

    def await_all_up(self) -> None:
        eventually(
            lambda: all(server.up for view in self.views().values() for server in view.servers.values()), "down", 20
        )

    def holders(self) -> list[str]:
        return [name for name, view in self.views().items() if ADDRESS in view.holds]


@pytest.fixture(scope="module")
def configured(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Roles]:
    names = ("roles-web-1", "roles-web-2", "roles-balancer-1", "roles-balancer-2")
    machines = [lab.clone(BASE_VMID, name) for name in names]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(Machine.boot, machines))
    keys = {machine.name: " ".join(machine.read(HOST_KEY_PATH).split()[:2]) for machine in machines}
    logs = tmp_path_factory.mktemp("run")
    ssh = Ssh("thems", lab.layout.ssh_key, logs)
    roles = Roles(machines[:2], machines[2:], keys, ssh, Ansible(ssh, logs, 280), Balancers(ssh), logs)
    with use_network(lab.layout.netns):
        errors = roles.converge(force=True)
        assert errors == {}, errors
        roles.give_weight(100, 100)
    yield roles
    ssh.close()
    for machine in machines:
        lab.remove(machine)


@pytest.fixture
def roles(configured: Roles, lab: Lab) -> Iterator[Roles]:
    with use_network(lab.layout.netns):
        yield configured


def get(address: str, path: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    connection = http.client.HTTPConnection(address, 80, timeout=30)
    connection.request("GET", path, headers=headers or {})
    response = connection.getresponse()
    try:
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_converge_has_few_tasks_and_is_idempotent(roles: Roles) -> None:
    assert roles.converge() == {}
    logs = sorted(roles.logs.glob("ansible-converge-*.log"), key=lambda path: path.stat().st_mtime)[-2:]
    for log in logs:
        text = log.read_text()
        assert text.count("changed=0") == 2, text
        assert all(int(done) <= 6 for done in re.findall(r" ok=(\d+) ", text)), text


def test_a_web_server_serves_php(roles: Roles) -> None:
    machine = roles.web[0]
    status, body = get(machine.address, "/")
    assert (status, f"This is {machine.name}" in body) == (200, True)
    assert get(machine.address, "/slow.php?seconds=0.1")[1].startswith(machine.name)
    assert get(machine.address, "/any/shop/page")[1] == get(machine.address, "/")[1]
    status, body = get(machine.address, "/wp-content/hat.jpg")
    assert (status, f"This is {machine.name}" in body) == (404, False), "a missing image was handled by PHP"


def test_uploads_are_never_run(roles: Roles) -> None:
    machine = roles.web[0]
    names = ("evil.php", "evil.PHP", "evil.phtml", "evil.phar", "evil.php.jpg", ".user.ini")
    roles.does(
        machine,
        "cd /srv/shop/shared/uploads && for name in " + " ".join(names) + "; do echo '<?php echo 6 * 7;' > $name; done"
        " && echo picture > picture.jpg && ln -sfn /srv/shop/shared/uploads /srv/shop/releases/placeholder/elsewhere",
    )
    assert get(machine.address, "/wp-content/uploads/picture.jpg") == (200, "picture\n")
    for name in names:
        for path in (f"/wp-content/uploads/{name}", f"/wp-content//uploads/./{name}", f"/elsewhere/{name}"):
            status, body = get(machine.address, path)
            assert "42" not in body, path
            assert status in (200, 403, 404, 500), path  # 500: PHP refuses to run it
    assert get(machine.address, "/wp-content/uploads/evil.php")[0] == 403
    assert get(machine.address, "/elsewhere/evil.php") == (500, "")
    assert get(machine.address, "/wp-content/uploads/")[0] == 403  # nor listed
    roles.does(machine, "rm /srv/shop/releases/placeholder/elsewhere /srv/shop/shared/uploads/*")


def test_uploads_for_buyers_are_not_shown_and_scripts_in_images_do_not_run(roles: Roles) -> None:
    machine = roles.web[0]
    private = ("woocommerce_uploads/2026/12/book.pdf", "wc-logs/pay.log", "wc-product-export-1.csv")
    roles.does(
        machine,
        "cd /srv/shop/shared/uploads && mkdir -p woocommerce_uploads/2026/12 wc-logs && touch hat.svg "
        + " ".join(private),
    )
    for name in private:
        assert get(machine.address, f"/wp-content/uploads/{name}")[0] == 403, name
    shown = requests.get(f"http://{machine.address}/wp-content/uploads/hat.svg", timeout=10)
    assert "sandbox" in shown.headers["Content-Security-Policy"]
    roles.does(machine, "rm -r /srv/shop/shared/uploads/*")


def test_a_release_switch_applies_soon_and_never_mixes_releases(roles: Roles) -> None:
    machine = roles.web[1]
    for name in ("one", "two"):
        roles.does(
            machine,
            f"mkdir -p /srv/shop/releases/{name} && cd /srv/shop/releases/{name}"
            " && echo '<?php usleep(20000); $first = basename(__DIR__); require __DIR__ . \"/part.php\";' > index.php"
            f" && echo '<?php echo $first, \" {name}\";' > part.php",
        )

    def swap(name: str) -> None:
        roles.does(machine, f"cd /srv/shop && ln -sfn releases/{name} current.new && mv -T current.new current")

    swap("one")
    with visitors(machine.address, 80, 3) as visits:
        for number in range(6):
            name = ("two", "one")[number % 2]
            swap(name)
            shown = (200, f"{name} {name}")
            eventually(lambda shown=shown: get(machine.address, "/") == shown, f"{name} is not served", 10)
    assert visits.failures == []
    assert set(visits.answers) == {"one one", "two two"}
    swap("placeholder")
    eventually(lambda: get(machine.address, "/")[1] not in visits.answers, "the placeholder is not back", 10)


def test_uploads_in_object_storage_are_mounted_for_php_only(roles: Roles, tmp_path: Path) -> None:
    """The S3 service listens on the lab's gateway address."""
    machine, gateway = roles.web[0], "10.77.0.1"
    USERS["shop"].append("shop-files")
    (tmp_path / "key").write_text(KEY)
    files = dict.fromkeys(("key_file", "database_password_file", "store_key_file"), str(tmp_path / "key"))
    place = {"endpoint": f"http://{gateway}:8333", "user": "shop", "pictures": "uploads", "others": "shop-files"}
    site = {"address": "http://shop.example", "database": {"address": gateway, "name": "shop", "user": "shop"}}
    with s3_server(tmp_path) as endpoint:
        declared = {"uploads": BucketConfig(public=True), "shop-files": BucketConfig()}
        Buckets(store_in(tmp_path, KEY), f"http://{endpoint}").ensure(declared)
        command = ["socat", f"TCP-LISTEN:8333,bind={gateway},fork,reuseaddr", f"TCP:{endpoint}"]
        with subprocess.Popen(command) as passing:
            given = {**roles.variables("web"), "web_site": {**site, "uploads": place}, "web_secrets": files}
            assert roles.ansible.converge(roles.hosts([machine]), given) == {}
            folder = "/srv/shop/shared/store"
            eventually(lambda: roles.does(machine, f"mountpoint {folder}"), "there is no folder", within_s=30)
            php = f"echo file_put_contents('{folder}/hat.svg', 'hat'), filesize('{folder}/hat.svg');"
            assert roles.does(machine, f'runuser -u shop -- php -r "{php}"') == "33"
            assert requests.get(f"http://{endpoint}/uploads/hat.svg", timeout=9).text == "hat"
            roles.does(machine, "systemctl kill --signal=KILL thems-uploads")
            eventually(lambda: roles.does(machine, f"cat {folder}/hat.svg") == "hat", "it is not back", within_s=30)
            passing.terminate()
    USERS["shop"].remove("shop-files")


def test_health_is_ready_busy_or_not_ready(roles: Roles) -> None:
    machine = roles.web[1]
    check = WebCheck()
    check.check(machine.name, machine.address, 80, "/healthz")
    busy = [threading.Thread(target=get, args=(machine.address, "/slow.php?seconds=3")) for _ in range(6)]
    for thread in busy:
        thread.start()
    check.check(machine.name, machine.address, 80, "/healthz")  # all PHP workers are taken: slow, not dead
    for thread in busy:
        thread.join()
    roles.does(machine, "cd /srv/shop && mv current current.away")
    status, body = get(machine.address, "/healthz")
    assert (status, "no release" in body) == (503, True)
    with pytest.raises(Transient, match="returned 503, expected 200"):
        check.check(machine.name, machine.address, 80, "/healthz")
    roles.does(machine, "cd /srv/shop && mv current.away current")
    assert check.warm(machine.name, machine.address, 80)[-1] < 5


def test_a_stopping_web_server_finishes_its_requests(roles: Roles) -> None:
    machine = roles.web[1]
    with ThreadPoolExecutor(1) as pool:
        page = pool.submit(get, machine.address, "/slow.php?seconds=5")
        time.sleep(1)  # until the request is in progress
        roles.does(machine, f"systemctl stop apache2 {PHPS}")
        assert page.result()[0] == 200
    roles.does(machine, f"systemctl start {PHPS} apache2")
    eventually(lambda: get(machine.address, "/healthz")[0] == 200, "not back", within_s=20)


def test_responses_to_a_dead_load_balancer_block_no_php_worker(roles: Roles) -> None:
    server, balancer = roles.web[0], roles.balancers[0]
    page = "/srv/shop/current/large.php"  # a WooCommerce page has 200 kB
    roles.does(server, f"""echo '<?php sleep(3); echo str_repeat("a", 1000000);' > {page}""")
    fetch = f"python3 -c 'import urllib.request as u; u.urlopen(\"http://{server.address}/large.php\").read()'"
    fetches = f"systemd-run --collect --property=RuntimeMaxSec=60 {fetch}; " * 3  # one for each worker
    roles.does(balancer, f"{fetches} sleep 2; ip route add blackhole {server.address}")
    try:
        assert get(server.address, "/slow.php?seconds=0")[0] == 200
    finally:
        roles.does(balancer, f"ip route del blackhole {server.address}")
        roles.does(server, f"rm {page}")
    roles.await_all_up()


def test_logs_have_the_client_ip_and_ignore_a_forged_header(roles: Roles) -> None:
    machine = roles.web[0]
    roles.give_weight(100, 0)
    forged = {"X-Forwarded-For": "192.0.2.66"}
    eventually(lambda: get(ADDRESS, "/via-balancer", forged)[0] == 200, "no answer", within_s=10)
    get(machine.address, "/directly", forged)
    log = roles.does(machine, "cat /var/log/apache2/access.log").splitlines()
    assert [line.split()[0] for line in log if "/via-balancer" in line][-1] == "10.77.0.1"
    assert [line.split()[0] for line in log if "/directly" in line] == ["10.77.0.1"]
    assert not [line for line in log if "/healthz" in line]
    roles.give_weight(100, 100)


def test_draining_interrupts_no_slow_request(roles: Roles) -> None:
    first = roles.web[0]
    eventually(lambda: len(roles.holders()) == 1, "no single holder", within_s=15)
    roles.give_weight(100, 100)
    with visitors(ADDRESS, 80, 8, slow_every=3, slow_page="/slow.php?seconds=10") as visits:
        eventually(lambda: roles.connections(first) >= 1, "the web server has no connection", within_s=20)
        roles.give_weight(0, 100)
        eventually(lambda: roles.connections(first) == 0, "requests stay", within_s=40)
        roles.give_weight(None, 100)
        assert all(set(view.servers) == {roles.web[1].name} for view in roles.views().values())
    assert (visits.failures, visits.closed) == ([], 0)
    assert any("took 10" in answer for answer in visits.answers)
    roles.give_weight(100, 100)


def test_the_load_balancers_report_response_statistics_per_web_server(roles: Roles) -> None:
    hosts = {machine.name: machine.address for machine in roles.balancers}
    machines, began = {machine.name: machine.address for machine in roles.web}, time.time()
    eventually(lambda: len(roles.holders()) == 1, "no single holder", within_s=15)
    roles.await_all_up()
    fetch_response_stats(roles.ssh, hosts, machines, began)
    with visitors(ADDRESS, 80, 4) as visits:
        eventually(lambda: visits.answers.total() > 50, "too few responses", within_s=20)
    answers = [window for window in fetch_response_stats(roles.ssh, hosts, machines, began) if window]
    assert set(answers[-1]) == set(machines), "their logs could be read, too"
    everything = sum_stats(answers[-1].values())
    assert (everything.count, everything.failed) == (visits.answers.total(), 0)
    with pytest.raises(StepFailed, match="thems-answers"):
        fetch_response_stats(roles.ssh, machines, machines, began)


def test_a_load_balancer_refuses_to_go_below_the_minimum(roles: Roles) -> None:
    roles.await_all_up()
    hosts = {machine.name: machine.address for machine in roles.balancers}
    wanted = {roles.web[0].name: (f"{roles.web[0].address}:80", 0)}
    before = {name: view.generation for name, view in roles.views().items()}
    with pytest.raises(Transient, match="the minimum is 2"):
        roles.lists.set_backends(hosts, wanted, least_serving=2)
    with pytest.raises(Transient, match="changed concurrently"):
        Balancers(roles.ssh).set_backends(hosts, wanted, generations={roles.balancers[0].name: "another"})
    assert {name: view.generation for name, view in roles.views().items()} == before


def test_the_vip_moves_on_a_switchover_and_when_haproxy_hangs(roles: Roles) -> None:
    (holder,) = eventually(lambda: len(h := roles.holders()) == 1 and h, "no single holder", within_s=15)
    machine = next(machine for machine in roles.balancers if machine.name == holder)
    other = next(machine for machine in roles.balancers if machine.name != holder)
    roles.lists.switch_over(Switchover(ADDRESS, machine.name, machine.address, {other.name: other.address}, 20))
    eventually(lambda: roles.holders() == [other.name], "not handed over", within_s=10)
    roles.does(other, "systemctl kill --signal=SIGSTOP --kill-whom=all haproxy")  # hung, not dead
    hosts = {machine.name: machine.address}
    eventually(
        lambda: ADDRESS in getattr(roles.lists.fetch_states(hosts)[machine.name], "holds", ()),
        "not taken over",
        within_s=15,
    )
    roles.does(other, "systemctl kill --signal=SIGCONT --kill-whom=all haproxy")
    eventually(lambda: roles.holders() == [machine.name], "not one holder again", within_s=20)
    assert get(ADDRESS, "/healthz")[0] == 200


def test_a_rebooted_load_balancer_keeps_its_backend_list(configured: Roles, lab: Lab) -> None:
    machine = configured.balancers[1]
    with use_network(lab.layout.netns):
        configured.give_weight(100, 30)
    machine.do("shutdown")
    machine.boot()
    with use_network(lab.layout.netns):
        view = eventually(lambda: configured.views()[machine.name], "does not respond", within_s=30)
        weights = {name: server.weight for name, server in view.servers.items()}
        assert weights == {configured.web[0].name: 100, configured.web[1].name: 30}
        configured.give_weight(100, 100)
        eventually(lambda: len(configured.holders()) == 1, "not one holder", within_s=20)


def test_a_vm_with_another_host_key_is_rejected(roles: Roles, tmp_path: Path) -> None:
    first, second = roles.web
    ssh = Ssh("thems", roles.ssh.key_file, tmp_path)
    with pytest.raises(Unreachable, match="has not been read"):
        ssh.run(first.address, ["true"])
    ssh.trust_host_keys({first.address: roles.keys[second.name]})
    with pytest.raises(Unreachable, match="host key has changed"):
        ssh.run(first.address, ["true"])
    ssh.trust_host_keys({first.address: roles.keys[first.name]})
    gone = (tmp_path / "known_hosts").rename(tmp_path / "gone")
    with pytest.raises(Unreachable, match="known_hosts file is gone"):
        ssh.run(first.address, ["true"])
    gone.rename(tmp_path / "known_hosts")
    assert ssh.run(first.address, ["cat"], stdin="a 'b' $c\n").output == "a 'b' $c\n"
    assert ssh.run(first.address, ["sh", "-c", "echo oops >&2; exit 3"]).code == 3
    assert (ssh.is_reachable(first.address), ssh.is_reachable("10.77.9.249")) == (True, False)
    with pytest.raises(Unreachable, match="within 1 s"):
        ssh.run(first.address, ["sleep", "30"], timeout_s=1)
    wrong = Ansible(ssh, tmp_path, 60).converge(
        {first.name: (first.address, roles.keys[second.name])}, roles.variables("web")
    )
    assert "cannot be reached" in wrong[first.name]
    assert "verification failed" in wrong[first.name]
    assert translate_error(first.name, wrong[first.name], "", "converge-failed").reference == "converge-failed"
    ssh.close()


def test_ansible_errors_are_reported_per_vm(roles: Roles) -> None:
    broken, well = roles.balancers
    roles.does(broken, "mv /etc/keepalived /etc/keepalived.away && ln -s /nowhere /etc/keepalived")
    errors = roles.ansible.converge(roles.hosts([broken, well]), roles.variables("balancer"))
    roles.does(broken, "rm /etc/keepalived && mv /etc/keepalived.away /etc/keepalived")
    assert list(errors) == [broken.name]
    assert errors[broken.name].startswith("task 'Write the per-VM files' failed: "), errors
    assert "/etc/keepalived/keepalived.conf" in errors[broken.name]
    assert roles.ansible.converge(roles.hosts([broken, well]), roles.variables("balancer")) == {}


@pytest.mark.parametrize("long", [False, True])
def test_a_raw_task_that_fails_says_why(roles: Roles, tmp_path: Path, long: bool) -> None:
    playbook = tmp_path / "fails.yml"
    playbook.write_text("[{hosts: all, become: true, tasks: [{raw: systemctl start nonesuch}]}]")
    (error,) = roles.ansible.play(str(playbook), roles.hosts(roles.balancers[:1]), {}, long).values()
    assert "Unit nonesuch.service not found" in error
