"""The directory `custom`: what is refused, and which tiers a change concerns."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.custom_examples import EXAMPLES, PAGE, write_custom
from tests.support.platform_files import whole_example
from tests.support.sources import SOURCE
from thems_jobs.config.custom_folder import read_custom
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.custom import HOOKED_JOBS, add_to_plan
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.runs.approval import approve, check_approval
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import compute_tier_digest

ROLE = "roles/web/mine/tasks/main.yml"


def load(folder: Path, files: dict[str, str]) -> Platform:
    write_custom(folder, files)
    (folder / "platform.yaml").write_text(whole_example())
    return read_platform(folder / "platform.yaml", {})


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("php/a.ini", "; ok\nthems.installed_only = Off", "a.ini:2: 'thems.installed_only = Off' is not allowed: it"),
        ("apache/a.conf", "<Location />\n  require all granted\n</Location>", "a.conf:2: 'require all granted' is not"),
        ("mysql/a.cnf", "[mysqld]\nloose-innodb-flush-log-at-trx-commit=2", "a power cut could lose orders"),
        ("mysql/a.cnf", "[mysqld]\nskip_log_bin", "a.cnf:2: 'skip_log_bin' is not allowed: replication"),
        ("mysql/a.cnf", "[sst]\nencrypt = 0", "a.cnf:1: '[sst]' is not allowed"),
        ("haproxy/a.cfg", "\nbackend mine", "a.cfg:2: 'backend mine' is not allowed"),
        ("haproxy/a.cfg", "acl  known src 192.0.2.1", "start its name with custom"),
        ("haproxy/a.cfg", "http-request del-header X-Forwarded-Proto", "the client's IP and HTTPS"),
        ("php/a.ini", "log_errors = Off", "watch the error log"),
        ("php/a.ini", "opcache.preload = /a.php", "outside a release"),
        ("apache/a.conf", "# fcgi://\nProxyPass /a fcgi://localhost/", "a.conf:2: 'ProxyPass"),
        ("mysql/a.cnf", "[mysqld]\nexpire_logs_days = 1", "point-in-time recovery"),
        ("mysql/a.cnf", "[mysqld]\nrequire_secure_transport = OFF", "it protects the data"),
        ("mysql/a.cnf", "[mysqld]\ninnodb_flush_method = nosync", "a power cut could lose orders"),
        ("mysql/a.cnf", "[mysqld]\nautocommit = 0", "might not be committed"),
        ("mysql/a.cnf", "[mysqld]\ninnodb-read-only", "might not be committed"),
        ("mysql/a.cnf", "[mysqld]\ninnodb_page_size = 4k", "must match the existing data"),
        ("mysql/a.cnf", "[mysqld]\nlower_case_table_names = 1", "must match the existing data"),
        ("apache/a.conf", "ErrorLog /dev/null", "watch the error log"),
        ("apache/a.conf", 'Header always set Cache-Control "public"', "one customer's page"),
        ("apache/a.conf", "Header set \\\n A b\nHeader set \\\n Cache-Control private", "a.conf:3"),
        ("php/a.ini", "; a comment \\\nlog_errors = On", "a.ini:2"),
        ("haproxy/a.cfg", "http-response set-header cache-control public", "one customer's page"),
        ("php/a.ini", "extension_dir = /opt", "outside a release"),
        (ROLE, "- name: !unsafe a\n- name: a: b", "main.yml:2: invalid YAML: mapping values"),
        ("hooks/pre-scale", "#!/bin/sh\r\n", "Windows line endings"),
        ("php/a.conf", "", "expected a file whose name ends in .ini"),
        ("php/a b.ini", "", "expected a name of letters"),
        ("nginx/a.conf", "", "expected one of the directories php, apache, mysql, haproxy, roles and hooks"),
        ("roles/mine/tasks/main.yml", "[]", "roles/mine: expected a directory named all, or after a tier"),
        ("roles/web/mine/main.yml", "[]", "expected an Ansible role"),
        ("hooks/post-deploy", "#!/bin/sh", "expected pre-JOB or post-JOB"),
        ("hooks/pre-scale", "exit 0", "chmod +x"),
    ],
)
def test_a_mistake_gets_one_sentence(tmp_path: Path, name: str, text: str, said: str) -> None:
    with pytest.raises(UsageError) as raised:
        load(tmp_path, {name: text, "README.md": "", "php/.gitkeep": ""})
    (problem,) = raised.value.problems
    assert said in problem


def test_settings_that_only_resemble_protected_ones_are_allowed(tmp_path: Path) -> None:
    text = "[mysqld]\n# wsrep_on\nlog_bin_trust_function_creators = 1\ninnodb_io_capacity_max = 900\nuserstat = ON\n"
    assert read_custom(load(tmp_path, {"mysql/a.cnf": text})).names == ["mysql/a.cnf"]


@pytest.mark.parametrize(
    ("name", "roles"),
    [
        ("php/a.ini", {"web"}),
        ("haproxy/a.cfg", {"balancer"}),
        (ROLE, {"web"}),
        ("roles/web/mine/__pycache__/a.pyc", set()),
        ("hooks/pre-scale", set()),
    ],
)
def test_a_change_concerns_only_its_tiers_in_any_checkout(tmp_path: Path, name: str, roles: set[str]) -> None:
    before, after = load(tmp_path / "a", {ROLE: "[]"}), load(tmp_path / "b", {ROLE: "[]", name: "#!/bin/sh"})
    changed = {tier for tier in before.tiers if compute_tier_digest(before, tier) != compute_tier_digest(after, tier)}
    assert {before.tiers[tier].role for tier in changed} == roles


def test_a_plan_names_what_its_steps_apply(tmp_path: Path) -> None:
    platform, facts = load(tmp_path, dict(EXAMPLES)), Facts(0.0, Record())
    custom, plan = read_custom(platform), Plan((Step(Action.CONVERGE, "shop-web-1"),))
    assert [*add_to_plan(platform, custom, "wordpress-update", plan, facts).notes] == [
        "Tier web gets php/uploads.ini, apache/headers.conf, roles/all/company.",
        "Afterwards, hooks/post-wordpress-update runs.",
    ]
    assert add_to_plan(platform, custom, "wordpress-update", Plan(), facts) == Plan()


@pytest.mark.parametrize(
    ("name", "is_applied"), [("php/a.ini", True), (ROLE, True), ("hooks/pre-scale", True), ("mysql/a.cnf", False)]
)
def test_an_approval_is_for_the_contents_that_the_plan_applies(tmp_path: Path, name: str, is_applied: bool) -> None:
    def plan(text: str) -> str:
        platform, steps = load(tmp_path, {name: text}), Plan((Step(Action.CONVERGE, "shop-web-1"),))
        return add_to_plan(platform, read_custom(platform), "scale", steps, Facts(0.0, Record())).digest

    assert (plan("#!/bin/sh") != plan("#!/bin/bash")) == is_applied


def test_a_halted_run_is_not_resumed_with_a_snippet_that_nobody_approved(tmp_path: Path) -> None:
    def plan(text: str, *vms: str) -> Plan:
        platform, steps = load(tmp_path, {"php/a.ini": text}), tuple(Step(Action.CONVERGE, vm) for vm in vms)
        return add_to_plan(platform, read_custom(platform), "provision", Plan(steps), Facts(0.0, Record()))

    whole = plan("memory_limit = 256M", "shop-web-1", "shop-web-2")
    approved = approve(whole, "ada", 0.0, whole.digest)
    assert check_approval(plan("memory_limit = 256M", "shop-web-2"), whole.digest, approved) == []
    (refusal,) = check_approval(plan("memory_limit = 1M", "shop-web-2"), whole.digest, approved)
    assert "custom/php/a.ini has changed" in str(refusal)
    (unstarted,) = check_approval(plan("memory_limit = 1M", "shop-web-1", "shop-web-2"), whole.digest, None)
    assert "git log -p custom/" in unstarted.remedy


def test_every_job_that_changes_something_has_hooks() -> None:
    text = "".join(path.read_text() for path in (SOURCE / "jobs").glob("*.py"))
    assert set(re.findall(r'build_job\(\s*"([a-z-]+)"', text)) - {"galera-health"} == set(HOOKED_JOBS)
    assert all(f"`{job}`" in PAGE.read_text() for job in HOOKED_JOBS)


def test_hooks_that_cannot_start_are_refused(tmp_path: Path) -> None:
    hooks = tmp_path / "custom" / "hooks"
    hooks.mkdir(parents=True)
    (hooks / "post-scale").symlink_to("gone")
    (hooks / "pre-scale").touch(0o755)
    with pytest.raises(UsageError) as raised:
        load(tmp_path, {})
    link, script = raised.value.problems
    assert "links to gone" in link
    assert "expected a shebang" in script


def test_a_mistyped_folder_does_not_remove_all_snippets(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="costum does not exist"):
        read_custom(replace(load(tmp_path, {}), custom_folder=str(tmp_path / "costum")))
