"""The site manifest, its lock file, and the versions in both."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import Lock, Locked
from thems_jobs.core.shop.manifest import Component, Manifest, validate
from thems_jobs.core.shop.versions import allows, is_constraint, select_allowed, sort_key

OLD = Lock(
    {
        "wordpress": Locked("6.9", "https://wordpress.org/6.9.zip", "aa", php="7.4"),
        "plugins/woocommerce": Locked("10.6.2", "https://wordpress.org/wc.zip", "bb", wordpress="6.8"),
        "plugins/gift-cards": Locked("1.0", "plugins/gift-cards", "cc", plugins=("woocommerce",)),
    },
    "d" * 64,
)


def test_versions_are_ordered_as_wordpress_orders_them() -> None:
    versions = ["10.0", "9.10.1", "9.9", "1.0-dev", "1.0-beta2", "1.0-RC1", "1.0", "1.0.0", "1.0pl1", "1.0-beta10"]
    expected = ["1.0-dev", "1.0-beta2", "1.0-beta10", "1.0-RC1", "1.0", "1.0.0", "1.0pl1", "9.9", "9.10.1", "10.0"]
    assert sorted(versions, key=sort_key) == expected


@pytest.mark.parametrize(
    ("constraint", "chosen"),
    [
        ("*", "11.0.1"), ("10.6.2", "10.6.2"), ("10.*", "10.9.4"), ("10.6.*", "10.6.2"), (">=10, <11", "10.9.4"),
        ("!=11.0.1", "11.0.1-beta1"), ("<=9", ""), ("12.*", ""),
    ],
)  # fmt: skip
def test_the_newest_version_that_is_allowed_is_chosen(constraint: str, chosen: str) -> None:
    assert is_constraint(constraint)
    there = ["9.9", "10.6.2", "10.9.4", "11.0.1", "11.0.1-beta1", "10.6.1"]
    assert (select_allowed(there, constraint) or [""])[-1] == chosen


@pytest.mark.parametrize("text", ["", "newest", ">10.*", "10.2 11", "^10.2", "~1"])
def test_other_notations_are_no_constraints(text: str) -> None:
    assert not is_constraint(text)


def test_a_star_does_not_mean_other_numbers_that_begin_alike() -> None:
    assert not allows("10.2.*", "10.20.1")
    assert allows("10.2.*", "10.2")


def test_every_validation_error_in_a_manifest_is_named() -> None:
    site = Manifest(
        title="Shop", theme="storefrnt", core=Component("newest"), language="polish",
        maintenance_window="2-5",
        plugins={"Woo Commerce": Component(), "ours": Component(folder="ours", zip="https://example.com/ours.zip")},
        themes={"storefront": Component(zip="http://example.com/theme.zip")},
    )  # fmt: skip
    paths = {error.path for error in validate(site)}
    assert paths == {
        "theme", "language", "maintenance_window", "core.version", "plugins.Woo Commerce", "plugins.ours",
        "themes.storefront.zip",
    }  # fmt: skip


def test_a_lock_file_has_a_line_per_component_and_survives_a_round_trip() -> None:
    text = lockfile.write(OLD)
    assert lockfile.read(text) == OLD
    assert [line.split(":")[0].strip('"') for line in text.splitlines()[1:-1]] == [*sorted(OLD.parts), "release"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("[]", "the top level must be a JSON object"),
        ("{}", "the top level lacks the key 'release'"),
        ('{"release": "", "before": []}', "before must be a JSON object"),
        ('{"release": "", "wordpress": "6.9"}', "wordpress must be a JSON object"),
        ('{"release": "", "wordpress": {"colour": "red"}}', "wordpress lacks the key 'version'"),
        ('{"release": "", "a": {"version": "", "source": "", "sha256": "", "b": 1}}', "a has the unknown key 'b'"),
        ('{"release": "", "a": {"version": "", "source": "", "sha256": "", "plugins": 1}}', "a.plugins must be a"),
        ("half a li", "Expecting value: line 1"),
    ],
)
def test_an_invalid_lock_file_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=f"not a valid lock file: {reason}"):
        lockfile.read(text)


def test_a_rollback_restores_the_previous_components_and_blocks_the_newer_versions() -> None:
    woocommerce = Locked("10.9.4", "https://wordpress.org/wc2.zip", "b2")
    hats, cards = Locked("1", "https://wordpress.org/hats.zip", "ee"), Locked("1.0", "plugins/gift-cards", "c2")
    changed = {"plugins/woocommerce": woocommerce, "plugins/hats": hats, "plugins/gift-cards": cards}
    updated = lockfile.record_previous_versions(OLD, Lock({**OLD.parts, **changed}, "e" * 64))
    assert lockfile.read(lockfile.write(updated)) == updated
    assert lockfile.record_previous_versions(updated, updated) == updated, "a killed run can be resumed"
    back = lockfile.roll_back_lock(updated, OLD.release)
    assert (back.parts, back.release) == (OLD.parts, OLD.release)
    assert [*back.left_out] == ["plugins/woocommerce 10.9.4"]
    now = Lock({**updated.parts, "plugins/woocommerce": OLD.parts["plugins/woocommerce"]})
    assert set(lockfile.unfixed_changes(updated, now)) == {"plugins/hats", "plugins/gift-cards"}, (
        "only a person can change these"
    )
    assert not lockfile.unfixed_changes(updated, OLD)
    known = replace(updated, left_out={"plugins/hats 1": "PHP cannot parse it"})
    assert [*lockfile.roll_back_lock(known, OLD.release).left_out] == ["plugins/hats 1"], (
        "the others were not the reason"
    )
    assert not lockfile.unfixed_changes(known, now)


def test_changes_read_like_a_change_log() -> None:
    parts = {
        **OLD.parts,
        "plugins/woocommerce": Locked("10.9.4", "https://wordpress.org/wc2.zip", "ee"),
        "plugins/gift-cards": Locked("1.0", "plugins/gift-cards", "ff"),
        "themes/storefront": Locked("4.6.1", "https://wordpress.org/s.zip", "gg"),
    }
    del parts["wordpress"]
    assert lockfile.describe_changes(OLD, Lock(parts)) == (
        "gift-cards 1.0 (changed)", "woocommerce 10.6.2 → 10.9.4", "storefront 4.6.1 (new)", "wordpress 6.9 (removed)"
    )  # fmt: skip
    assert lockfile.describe_changes(OLD, OLD) == ()


def test_the_same_version_with_another_checksum_is_refused_unless_the_component_is_local() -> None:
    parts = {key: Locked(part.version, part.source, "other") for key, part in OLD.parts.items()}
    refused = lockfile.check_checksums(OLD, Lock(parts))
    assert {refusal.subject for refusal in refused} == {"wordpress", "plugins/woocommerce"}


def test_components_with_unmet_requirements_are_refused() -> None:
    assert lockfile.check_requirements(OLD.parts) == []
    parts = {key: part for key, part in OLD.parts.items() if key != "plugins/woocommerce"}
    parts["plugins/new"] = Locked("1", "new", "hh", wordpress="7.0")
    required = {refusal.subject: refusal.required for refusal in lockfile.check_requirements(parts)}
    assert required == {"plugins/gift-cards": "the plugin woocommerce", "plugins/new": "WordPress 7.0 or newer"}


@pytest.mark.parametrize("count", range(1, 9))
def test_bisecting_finds_the_component_that_breaks_a_release_in_a_few_tests(count: int) -> None:
    suspects = [f"plugins/{number}" for number in range(count)]
    for wrong in suspects:
        trials = list[Sequence[str]]()

        def breaks(taken: Sequence[str], wrong: str = wrong, trials: list[Sequence[str]] = trials) -> bool:
            trials.append(taken)
            return wrong in taken

        assert lockfile.bisect(suspects, breaks) == wrong
        assert len(trials) <= 2 + 3, "none, all, and the halves"


@pytest.mark.parametrize("suspects", [[], ["plugins/a"], ["plugins/a", "plugins/b", "plugins/c"]])
@pytest.mark.parametrize("failures", range(6))
def test_bisecting_blames_no_component_for_an_outage_whenever_it_ends(suspects: list[str], failures: int) -> None:
    outage = iter([True] * failures)
    assert not lockfile.bisect(suspects, lambda _: next(outage, False))
    assert lockfile.bisect(suspects, lambda _: True) == ""
    assert lockfile.bisect(suspects, lambda _: False) is None


def test_unchanged_updated_and_new_components_pass_the_checksum_gate() -> None:
    newer = Locked("7.0", "https://wordpress.org/7.0.zip", "other")
    assert lockfile.check_checksums(OLD, Lock({**OLD.parts, "wordpress": newer, "plugins/new": newer})) == []


def test_exactly_the_required_wordpress_version_is_enough() -> None:
    assert lockfile.check_requirements({**OLD.parts, "plugins/new": Locked("1", "new", "hh", wordpress="6.9")}) == []
