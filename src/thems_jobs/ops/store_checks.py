"""`doctor`'s checks of object storage."""

import json
from collections.abc import Mapping
from dataclasses import replace

from thems_jobs.clients.haproxy_health import fetch_backend_problem
from thems_jobs.clients.s3 import Buckets, Objects, find_reachable_endpoint
from thems_jobs.clients.s3.contract import run_checks as run_s3_checks
from thems_jobs.clients.s3.shop_key import ShopKey
from thems_jobs.core.checks import Check, describe_error, report_next_step, report_unknown
from thems_jobs.core.facts import Facts
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.store import list_endpoints
from thems_jobs.core.s3_policies import build_user_policy
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError

RECREATE = "On MinIO, a policy is not enough. Move to a bucket that `provision` creates: docs/how-to/object-store.md."


def check_store(platform: Platform) -> list[Check]:
    """Check the required S3 features with a small test object, which is deleted afterwards."""
    store, name, required = platform.store, "object storage", "an S3 endpoint with the required features"
    if store is None:
        return []
    try:
        endpoint = find_reachable_endpoint(list_endpoints(platform))
        unlocked = (name for name, bucket in store.buckets.items() if bucket.object_lock_days is None)
        bucket = min(unlocked, key=lambda name: store.buckets[name].public, default="")  # a private one shows more
        if not bucket:
            measured = "No bucket is without Object Lock, so no test object was written."
            return [report_unknown(name, measured, required, "", needed=False)]
        if not Objects(store, bucket, [endpoint]).exists():
            return [report_next_step(name, f"{endpoint} has no bucket {bucket!r} yet.", required)]
    except ThemsError as error:
        remedy = "thems-jobs status" if store.cluster else error.remedy
        return [report_unknown(name, describe_error(error), required, remedy)]
    broken = {check: seen for check, seen in run_s3_checks(store, endpoint, bucket).items() if seen}
    remedy = "Check the S3 service's documentation for this feature, or use another service."
    return [
        Check(name, False, f"A test failed: {seen.rstrip('.')}.", f"{check.name} (for {check.needed_for})", remedy)
        for check, seen in broken.items()
    ] or [Check(name, True, f"{endpoint} supports the required features.", required)]


def check_balancers_reach_store(platform: Platform, balancers: Mapping[str, str]) -> list[Check]:
    """Check that these load balancers (IP address by name) reach `store.endpoint`; [] if they serve no media from it.

    They may have another DNS server, route and trust store than the control node.
    """
    store, port = platform.store, platform.tiers[platform.balancing.balancer_tier].health.port
    if store is None or store.cluster or not any(bucket.path for bucket in store.buckets.values()):
        return []
    remedy = "Check the VM's DNS server and route, and store.ca_file. Then run: thems-jobs provision"
    found = []
    for name, address in balancers.items():
        problem = fetch_backend_problem(address, port, "pictures")
        failure = f"It gets no media or uploads from {store.endpoint}: {problem.rstrip('.')}."
        measured = failure if problem else f"It reaches {store.endpoint}."
        found.append(Check(f"S3 from {name}", not problem, measured, "a connection", remedy if problem else ""))
    return found


def list_store_warnings(platform: Platform, facts: Facts) -> list[str]:
    """Return a sentence for each responding load balancer that does not reach `store.endpoint`."""
    balancers = {name: facts.machines[name].address for name in facts.get(BalancerFacts).reachable}
    checks = check_balancers_reach_store(platform, balancers)
    return [f"{check.name}: {check.measured} {check.remedy}" for check in checks if not check.ok]


def check_shop_key(platform: Platform) -> list[Check]:
    """Check that the shop's key at an external endpoint can store uploads, and neither destroy versions nor do more.

    Return [] if the shop has no such key. Raise Unreachable or Transient if the endpoint fails.
    """
    store, uploads = platform.store, platform.shop.uploads if platform.shop else None
    if store is None or uploads is None or store.cluster:
        return []
    name, required = "shop's S3 key", "access to the upload buckets only, and not to old versions"
    own = (uploads.public_bucket, uploads.private_bucket)
    set_policy = f"Give {uploads.user} this policy, and no other: {json.dumps(build_user_policy(own))}"
    if missing := [bucket for bucket in own if not Objects(store, bucket, [store.endpoint]).exists()]:
        return [report_next_step(name, f"It can be tested once the bucket {missing[0]} exists.", required, set_policy)]
    key = ShopKey(store, replace(store, user=uploads.user, key_file=uploads.key_file), store.endpoint)
    unlocked = [bucket for bucket in own if store.buckets[bucket].object_lock_days is None]  # else a test object stays
    faults = [fault for bucket in unlocked if (fault := key.find_missing_access(bucket))]
    remedy = f"Check shop.uploads.key_file, and run: thems-jobs provision. {set_policy}"
    found = [Check(name, False, f"A test failed: {'; '.join(faults).rstrip('.')}.", required, remedy)] if faults else []
    excess = [f"list {bucket}" for bucket in store.buckets if bucket not in own and key.can_list(bucket)]
    for bucket in unlocked:
        ways = key.list_ways_to_destroy(bucket) if store.buckets[bucket].version_retention_days else []
        excess += [f"{way} in {bucket}" for way in ways]
        if store.buckets[bucket].version_retention_days and Buckets(store, store.endpoint).lacks_version_guard(bucket):
            found.append(Check(name, False, f"Bucket {bucket} has no Object Lock.", required, RECREATE))
    if excess:
        found.append(Check(name, False, f"It can {'; '.join(excess)}.", required, set_policy))
    unversioned = [bucket for bucket in unlocked if not store.buckets[bucket].version_retention_days]
    note = f"; {' and '.join(unversioned)}: no versions are kept" if unversioned else ""
    return found or [Check(name, True, f"It stores uploads and cannot delete old versions{note}.", required)]
