"""Formats and names that running platforms store, pinned by the samples in tests/data/stored/.

A failure here means that an upgrade would break running platforms. Fix the code; never regenerate a sample.
"""

import json
import re
import subprocess
import sys
from dataclasses import fields, replace
from pathlib import Path

import pytest

from tests.support.vm_programs import find_program
from thems_jobs import resources
from thems_jobs.clients.backups import Backups, Folder, bucket
from thems_jobs.clients.s3.replication import SOURCE_ETAG_HEADER
from thems_jobs.clients.zabbix import TIER, VMID
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core import record, replication
from thems_jobs.core.facts import ImageStamp, Phase, Promotion, Stamp, TemplateStage, format_build
from thems_jobs.core.jenkins.definitions import MARKER, format_marker
from thems_jobs.core.machines.identity import TEMPLATE_TAG, build_tags, read_stamp, write_stamp
from thems_jobs.core.machines.image import read_image_stamp, write_image_stamp
from thems_jobs.core.monitoring import hosts, templates
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.record import Approval, Claim, Intent, Lease, Record, ReleaseState
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.runs import approval, claims
from thems_jobs.core.schema.zabbix import derive_secret
from thems_jobs.core.shop import lockfile
from thems_jobs.ops.ansible_vars import collect_variables
from thems_jobs.ops.monitoring.logs import build_log_entry
from thems_vm.system.results import PendingUpgrade

ROOT = Path(__file__).parents[3]
STORED = ROOT / "tests/data/stored"
BACKUP = "shop-db-1-20010909T014640Z"
AT = 1_000_000_000.0  # the time in all samples; never compared with the clock


def read_sample(name):
    return (STORED / name).read_text(encoding="utf-8")


def load_samples(name):
    return json.loads(read_sample(name))


def test_vm_stamps_and_tags():
    phases = (Phase.BUILDING, Phase.SERVING, Phase.DRAINING, Phase.SENDING, Phase.KEPT, Phase.READY)
    for phase, sample in zip(phases, load_samples("vm-stamps.json"), strict=True):
        stamp = Stamp(
            platform="shop", machine="shop-db-1", vmid=301, tier="db", phase=phase, image=format_build("shop-db", AT),
            converged="aaa+bbb", since=AT, host_key="ssh-ed25519 AAAA", data="u:7" if phase is Phase.READY else "",
        )  # fmt: skip
        assert read_stamp(sample["description"]) == stamp
        assert write_stamp(stamp) == sample["description"]
        assert ";".join(build_tags(stamp)) == sample["tags"]


def test_the_stamp_of_a_temporary_vm():
    stamp = Stamp("shop", "shop-web-3", 103, "web", Phase.BUILDING, temporary=True)
    assert '"temporary": true' in write_stamp(stamp)
    assert read_stamp(write_stamp(stamp)) == stamp


def test_template_stamps_and_tag():
    makings = (TemplateStage.MADE, TemplateStage.BAKED, TemplateStage.SEALING, TemplateStage.SEALED)
    promotions = (Promotion.DONE, Promotion.PENDING, Promotion.REJECTED, Promotion.UNDONE)
    for making, promotion, sample in zip(makings, promotions, load_samples("template-stamps.json"), strict=True):
        stamp = ImageStamp("shop", "shop-db", 300, "db", making, "aaa", AT, "local:import/debian.qcow2", promotion)
        assert read_image_stamp(sample) == stamp
        assert write_image_stamp(stamp) == sample
    assert TEMPLATE_TAG == "thems-template"


def test_record():
    text = read_sample("record.txt")
    expected = Record(
        lease=Lease(token="t1", holder="ann@a", until=AT + 60, since=AT, work="os-upgrade web", gives_way=True),
        asks=(Lease(token="t2", holder="bob@b", until=AT + 90, since=AT + 30, work="scale"),),
        claims=(Claim("gala", {"web": 6}, AT + 600, claims.CALENDAR, "sale", "0a1b2c3d", AT + 900),),
        intents={"shop-web-3": Intent(vmid=203, attempt=2, at=AT)},
        approved=Approval(digest="0123456789ab", by="ann", at=AT, changes={}),
        delivered=ReleaseState(release="r3", before="r2", undone="r1", tried="r4", locks_s=1.5, since=AT),
    )
    assert record.read(text, "shop") == expected
    assert record.write(expected, "shop") == text
    with pytest.raises(ValueError, match="shop"):  # the owner is parsed from the heading
        record.read(text, "other")


def test_step_names_and_approved_changes_in_the_record():
    """Old step names may be translated on read, but every step keeps its measured duration."""
    text = read_sample("record-steps.txt")
    found = record.read(text, "shop")
    assert sorted(found.seconds.values()) == sorted(json.loads(text.partition("\n")[2])["seconds"].values())
    assert set(found.seconds) <= set(Action)
    assert (found.seconds[Action.SET_HARDWARE], found.seconds[Action.DRAIN]) == (7.5, 42.5)
    assert found.approved.changes == {
        "up": ("shop-db-4", "shop-web-3"), "down": ("shop-db-4",), "claims": ("gala: ended",), "left": ("shop-db-5",),
    }  # fmt: skip
    assert (approval.list_temporary_vms(found.approved), approval.list_leftover_vms(found.approved)) == (
        {"shop-db-4"},
        {"shop-db-5"},
    )
    assert set(approval.approve(Plan(), "", AT, "").changes) == {"up", "down", "claims"}


def test_lock_file():
    text = read_sample("site.lock.json")
    hats = lockfile.Locked("2.0", "https://example.com/hats.zip", "aa", wordpress="6.5", php="8.1", plugins=("caps",))
    ours = lockfile.Locked(version="1.0", source="this package", sha256="bb")
    parts = {
        "plugins/hats": hats,
        f"{lockfile.LANGUAGES}plugins/hats": replace(hats, plugins=()),
        lockfile.BUNDLED_KEY: ours,
    }
    before = {"plugins/hats": replace(hats, version="1.9"), "themes/new": None}
    expected = lockfile.Lock(parts, "r3", {"plugins/hats 2.1": lockfile.ROLLED_BACK_REASON}, "8.4", before)
    assert lockfile.read(text) == expected
    assert lockfile.write(expected) == text


def test_an_existing_backup_is_found(tmp_path):
    text = read_sample(f"{BACKUP}.json")
    (tmp_path / f"{BACKUP}.tar.gz").write_bytes(b"data")
    Folder(tmp_path).write_metadata(BACKUP, json.loads(text))
    assert (tmp_path / f"{BACKUP}.json").read_text() == text
    [found] = Backups(Folder(tmp_path), "shop-db-", RetentionPolicy()).list_backups()
    assert (found.name, found.member, found.uuid, found.seqno, found.size) == (BACKUP, "shop-db-1", "u", 7, 4)
    assert (found.at, found.proved_at) == (AT, AT + 60)
    assert (bucket.BACKUP_SUFFIX, bucket.METADATA_SUFFIX) == (".tar.gz.age", ".json")


def test_a_new_backup_has_the_same_name_format_and_metadata(tmp_path):
    summary = '{"member": "shop-db-1", "uuid": "u", "seqno": 7, "stopped": false, "version": "11.8"}'
    command, pipe = ["sh", "-c", 'printf data; echo "$0" >&2', summary], subprocess.PIPE
    backups = Backups(Folder(tmp_path), "shop-db-", RetentionPolicy())
    saved = backups.save("shop-db-1", lambda: subprocess.Popen(command, stdout=pipe, stderr=pipe))
    backups.mark_verified(saved, 12)
    assert re.fullmatch(r"shop-db-1-\d{8}T\d{6}Z\.tar\.gz", Path(saved.path).name)
    written, sample = json.loads((tmp_path / f"{saved.name}.json").read_text()), read_sample(f"{BACKUP}.json")
    times = {key: json.loads(sample)[key] for key in ("at", "proved_at", "seconds") if key in written}
    assert written | times == json.loads(sample)


def test_replica_marker():
    text, expected = read_sample("whole.json").encode(), replication.SyncMarker(AT, 9, 10, {"uploads": 10})
    assert replication.read_sync_marker(text) == expected
    assert replication.write_sync_marker(expected) == text
    assert (replication.SYNC_MARKER_KEY, replication.METADATA_BACKUP_PREFIX) == (
        "thems-copy/whole.json",
        "thems-copy/names/",
    )
    assert SOURCE_ETAG_HEADER == "x-amz-meta-thems-etag"


def test_replica_writer():
    text, expected = b'{"site": "3f2a", "at": 1798000000, "ready": true}', replication.Writer("3f2a", 1798000000)
    assert (replication.parse_writer(text), replication.serialize_writer(expected)) == (expected, text)
    assert (replication.SITE_KEY, replication.WRITER_KEY) == ("thems-copy/site", "thems-copy/writer.json")


def test_run_log_fields_and_outcomes():
    for sample in load_samples("run-log-entries.json"):
        code, entry = ExitCode(sample["exit"]), sample["entry"]
        run = Outcome("thems-jobs backup", "shop", "Started by timer", AT - 5, AT, code, "Text.", "", Plan(), {})
        assert build_log_entry(run) == entry


def test_zabbix_template_names_item_keys_and_uuids():
    export = templates.build_export()["zabbix_export"]
    found = {group["name"]: group["uuid"] for group in export["template_groups"]}
    for template in export["templates"]:
        found[template["template"]] = template["uuid"]
        for item in template["items"]:
            found[f"{template['template']}/{item['key']}"] = " ".join(
                part["uuid"] for part in (item, *item.get("triggers", ())[:1])
            )
    assert load_samples("zabbix-uuids.json").items() <= found.items()


def test_zabbix_host_tags_and_derived_secrets():
    assert (hosts.OWNER_TAG, hosts.DIGEST_TAG, TIER, VMID) == ("thems-jobs", "made-from", "tier", "vmid")
    assert derive_secret("key", "agent shop-db-1") == "a57f015344e0733fc862e15fd568267ff827405afa1d9c2888bd324650a39d40"


def test_jenkins_jobs_are_recognized_by_their_description():
    old = "Text. Defined in git: jobs/backup.yaml. Changes made here show up as drift in Jobs sync."
    assert MARKER.search(old)[1] == MARKER.search(format_marker("backup"))[1] == "backup"


def test_thems_release_subcommands():
    """The program derives them from the names of its functions."""
    program = find_program("thems-release")
    usage = subprocess.check_output([sys.executable, program, "--help"], text=True)
    expected = "show,events,mails,payments,changes,renew,install,give,attempt,migrate,switch,go-back"
    assert set(expected.split(",")) <= set(re.search(r"\{(.*?)\}", usage)[1].split(","))


def test_package_update_fields_are_the_json_keys_of_thems_packages():
    assert [field.name for field in fields(PendingUpgrade)] == [
        "installed",
        "version",
        "security",
        "since",
        "version_since",
    ]


@pytest.mark.parametrize("group", load_samples("names.json"), ids=lambda group: group["what"])
def test_stored_names_are_still_in_use(group):
    """Each name occurs in a file that matches the group's globs, so files and roles can be moved."""
    files = [path for glob in group["in"] for path in ROOT.glob(glob) if path.is_file() and path.suffix != ".pyc"]
    text = "\n".join(path.read_text(encoding="utf-8", errors="replace") for path in files)
    assert [name for name in group["names"] if not re.search(rf"{re.escape(name)}(?!(?<=\w)[\w-])", text)] == []


def test_haproxy_keeps_the_old_name_of_the_password_reset_bucket() -> None:
    """Deployed releases send that name in X-Costly."""
    limits = collect_variables(read_platform(resources.find_resource("platforms", "lab.yaml"), {}), "balancer")[
        "balancer_rate_limits"
    ]
    assert limits["password"] == DEFAULT_RATE_LIMITS["password_reset"]
    assert "password_reset" not in limits
