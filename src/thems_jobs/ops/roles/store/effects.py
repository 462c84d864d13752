"""The side effects of the role `store`: those of the platform's flavour."""

from collections.abc import Mapping
from typing import Any

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Step
from thems_jobs.core.roles.store import is_minio
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.store import list_secrets, minio, observe_role, seaweedfs


def _get_flavour(platform: Platform) -> Effects:
    return minio.EFFECTS if is_minio(platform) else seaweedfs.EFFECTS


def _perform(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    return _get_flavour(platform).steps[step.action](platform, clients, facts, step)


EFFECTS = Effects(
    observe=observe_role,
    secrets=list_secrets,
    variables=lambda platform, tier: _get_flavour(platform).variables(platform, tier),
    binaries=lambda platform: _get_flavour(platform).binaries(platform),
    check=lambda platform, *rest: _get_flavour(platform).check(platform, *rest),
    set_weight=lambda platform, *rest: _get_flavour(platform).set_weight(platform, *rest),
    steps=dict.fromkeys((*seaweedfs.EFFECTS.steps, *minio.EFFECTS.steps), _perform),
)
