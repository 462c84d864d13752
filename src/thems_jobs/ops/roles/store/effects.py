"""The side effects of the role `store`: those of the platform's flavour."""

import secrets
from collections.abc import Mapping
from io import BytesIO
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.clients.s3 import Objects
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Step
from thems_jobs.core.roles.store import is_minio, list_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.store import list_secrets, minio, observe_role, seaweedfs

TEST_OBJECT, TEST_OBJECT_BYTES = "thems-smoke-test", 1 << 20  # as large as a photo: small ones are kept with metadata


def _get_flavour(platform: Platform) -> Effects:
    return minio.EFFECTS if is_minio(platform) else seaweedfs.EFFECTS


def _perform(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    return _get_flavour(platform).steps[step.action](platform, clients, facts, step)


def run_smoke_test(platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> str:
    """Upload, download and delete an object through one storage VM. Raise ThemsError if that fails."""
    if not is_minio(platform):  # SeaweedFS' S3 gateway hides a faulty filer: it falls back to the other nodes'
        clients.store.check_filer(machine.name, machine.address)
    store, content = platform.store, secrets.token_bytes(TEST_OBJECT_BYTES)
    unlocked = {name: one for name, one in store.buckets.items() if one.object_lock_days is None} if store else {}
    if store is None or not unlocked:
        return ""
    bucket = min(unlocked, key=lambda name: (unlocked[name].public, bool(unlocked[name].version_retention_days)))
    objects = Objects(
        store, bucket, [url for url in list_endpoints(platform) if urlsplit(url).hostname == machine.address]
    )
    objects.write(TEST_OBJECT, BytesIO(content))
    with objects.open_object(TEST_OBJECT) as download:
        is_intact = download.read(TEST_OBJECT_BYTES + 1) == content
    objects.remove(TEST_OBJECT)
    if not is_intact:
        raise Transient(machine.name, "a downloaded object differs from what was uploaded.")
    return "it stored an upload, and returned it unchanged"


EFFECTS = Effects(
    observe=observe_role,
    secrets=list_secrets,
    smoke_test=run_smoke_test,
    variables=lambda platform, tier: _get_flavour(platform).variables(platform, tier),
    binaries=lambda platform: _get_flavour(platform).binaries(platform),
    check=lambda platform, *rest: _get_flavour(platform).check(platform, *rest),
    set_weight=lambda platform, *rest: _get_flavour(platform).set_weight(platform, *rest),
    steps=dict.fromkeys((*seaweedfs.EFFECTS.steps, *minio.EFFECTS.steps), _perform),
)
