"""VM ownership: names, IP addresses, VMIDs and stamps."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.sample_platforms import make_platform, serving, sound_facts
from thems_jobs.core.facts import Phase, Stamp, UnmanagedVm
from thems_jobs.core.machines.identity import (
    build_tags,
    choose_vmids,
    find_free_names,
    find_tier,
    get_address,
    ownership_problem,
    read_stamp,
    resembles_managed_vm,
    write_stamp,
)
from thems_jobs.core.schema.platform import Tier, get_vmid_range, list_addresses

PLATFORM = make_platform()
STAMP = Stamp("shop", "shop-web-3", 1102, "web", Phase.SERVING, "debian@1", "digest", 5.0, "ssh-ed25519 AAAA")
OURS: dict[str, Any] = {"vmid": 1102, "name": "shop-web-3", "pool": "shop", "stamp": STAMP}


@pytest.mark.parametrize(
    ("name", "tier"),
    [
        ("shop-web-1", "web"), ("shop-web-12", "web"), ("shop-lb-2", "lb"), ("shop-web-0", None),
        ("shop-web-01", None), ("shop-web-", None), ("shop-web", None), ("shop-db-1", None), ("other-web-1", None),
        ("shop-web-1-2", None), ("shop-web-²", None), ("shop-web-٣", None), ("", None), ("-1", None), ("web-1", None),
    ],
)  # fmt: skip
def test_the_name_determines_the_tier(name: str, tier: str | None) -> None:
    assert find_tier(PLATFORM, name) == tier


def test_addresses_follow_the_number() -> None:
    assert get_address(PLATFORM, "shop-web-1") == "10.77.1.11"
    assert get_address(PLATFORM, "shop-web-50") == "10.77.1.60"
    for name in ("shop-web-51", "shop-web-99999999999999999999", "unrelated"):
        with pytest.raises(IndexError):
            get_address(PLATFORM, name)


def test_a_name_is_free_if_neither_it_nor_its_address_is_in_use() -> None:
    facts = sound_facts(PLATFORM, taken_addresses={"10.77.1.13": "a host responds there"})
    facts = replace(facts, unmanaged_vms=(UnmanagedVm(5, "shop-web-5", "", "no pool"),))
    assert find_free_names(PLATFORM, "web", facts, 2, frozenset({"shop-web-6"})) == ["shop-web-4", "shop-web-7"]


@given(st.frozensets(st.integers(1090, 1210)), st.integers(0, 120))
def test_vmids_are_free_distinct_and_in_the_range_of_the_tier(taken: frozenset[int], count: int) -> None:
    tier = PLATFORM.tiers["web"]
    chosen = choose_vmids(tier, taken, count)
    assert len(set(chosen)) == len(chosen) == min(count, len(set(get_vmid_range(tier)) - taken))
    assert not set(chosen) & taken
    assert set(chosen) <= set(get_vmid_range(tier))


@given(st.builds(Stamp, st.text(), st.text(), st.integers(), st.text(), st.sampled_from(Phase), st.text(), st.text(),
                 st.floats(allow_nan=False, allow_infinity=False), st.text()))  # fmt: skip
def test_a_stamp_survives_a_round_trip(stamp: Stamp) -> None:
    assert read_stamp(write_stamp(stamp)) == stamp


@given(st.text())
def test_no_description_raises_an_error(text: str) -> None:
    for candidate in (text, "{" + text, '{"phase": "serving", ' + text + "}"):
        read_stamp(candidate)


@pytest.mark.parametrize(
    "change", [{"vmid": "1102"}, {"phase": "retired"}, {"since": "soon"}, {"tier": None}, {"more": 1}, {"vmid": True}]
)
def test_a_stamp_of_the_wrong_shape_is_none(change: dict[str, Any]) -> None:
    data = json.loads(write_stamp(STAMP).partition("\n")[2]) | change
    assert read_stamp(json.dumps(data)) is None


@pytest.mark.parametrize("text", ["", "{", "[1]", "{}", "null", "[" * 8000, '{"a":' * 2000, "hello {world}"])
def test_text_that_is_not_a_stamp_gives_none(text: str) -> None:
    assert read_stamp(text) is None


def test_a_managed_vm_has_no_ownership_problem() -> None:
    assert ownership_problem(PLATFORM, **OURS) == ""


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"vmid": 5000}, "it has the stamp of shop-web-3 (1102)"),
        ({"name": "shop-web-4"}, "it was renamed; rename it back to shop-web-3"),
        ({"name": "Copy-of-VM-shop-web-3", "vmid": 5001}, "it has the stamp of shop-web-3 (1102)"),
        ({"stamp": None}, "it has no thems-jobs stamp"),
        ({"pool": "lab"}, "it is in pool 'lab'"),
        ({"pool": ""}, "it is in no pool"),
        ({"stamp": replace(STAMP, platform="other")}, "its stamp says platform 'other'"),
        ({"stamp": replace(STAMP, tier="lb")}, "its stamp says tier 'lb'"),
        ({"name": "shop-db-3", "stamp": replace(STAMP, machine="shop-db-3")}, "the platform file does not declare it"),
        ({"name": "shop-web-51", "stamp": replace(STAMP, machine="shop-web-51")}, "does not declare it"),
    ],
)
def test_clones_duplicate_names_and_foreign_vms_are_unmanaged(changes: dict[str, Any], reason: str) -> None:
    assert reason in ownership_problem(PLATFORM, **OURS | changes)


def test_vms_that_resemble_managed_ones_are_detected() -> None:
    assert resembles_managed_vm(PLATFORM, 1150, "postgres", "", ())
    assert resembles_managed_vm(PLATFORM, 5000, "shop-web-7", "", ())
    assert resembles_managed_vm(PLATFORM, 5000, "postgres", "shop", ("thems",))
    assert not resembles_managed_vm(PLATFORM, 5000, "postgres", "shop", ("db",))
    assert not resembles_managed_vm(PLATFORM, 5000, "postgres", "lab", ("thems",))


def test_tags_are_in_proxmox_order() -> None:
    assert build_tags(STAMP) == ("phase-serving", "thems", "tier-web")


def test_a_mistyped_huge_range_is_rejected_before_it_is_expanded() -> None:
    tier = PLATFORM.tiers["web"]
    with pytest.raises(ValueError, match="more than"):
        list_addresses(replace(tier.network, addresses="1.0.0.0-200.0.0.0"))
    for vmids in ("100-999999999", "100-" + "9" * 30):
        with pytest.raises(ValueError, match="more than"):
            get_vmid_range(replace(tier, vmids=vmids))


def test_the_vmid_and_the_address_follow_the_number_of_the_vm() -> None:
    tier: Tier = PLATFORM.tiers["web"]
    machine = serving(PLATFORM, "web", 3)
    assert (machine.vmid, machine.address) == (get_vmid_range(tier).start + 2, list_addresses(tier.network)[2])
