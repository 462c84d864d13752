"""What outlives a restore, also after earlier restores and without a readable database."""

import pytest

from thems_jobs.core.roles.database.carry_over import CarryOver, merge_states, parse_carry_over, raise_counters

POINT, DAY, BIGINT = 1_000_000.0, 86400.0, 2**63


def raise_posts(states: list[CarryOver], wiped_at: float, largest: int = BIGINT) -> int | None:
    return raise_counters({"posts": (50, largest)}, merge_states(states, POINT, wiped_at), wiped_at).get("posts")


def read(at: float, posts: int, **more: object) -> CarryOver:
    return CarryOver(POINT + at, **{"since": POINT, "counters": {"posts": posts}, "is_exact": True, **more})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("states", "wiped_s", "counter"),
    [
        ([read(60, 70)], 90, 170),
        ([], 90, 10_050),
        ([], 2.5 * DAY, 30_050),
        ([read(60, 70)], 60 + 2 * DAY, 20_070),
        ([read(60, 1)], 90, 10_050),
        ([read(60, 900), read(500, 70)], 530, 1000),
        ([read(60, 900), read(70, 1000, is_exact=False)], 530, 11_000),
        ([read(-60, 900)], 90, 10_050),
    ],
    ids=[
        "read just before", "unreadable", "unreadable for days", "read by an abandoned restore", "a new cluster",
        "higher before an earlier restore", "lost after an earlier restore", "read before the recovery point",
    ],
)  # fmt: skip
def test_counters_go_above_every_id_that_may_be_in_use(states: list[CarryOver], wiped_s: float, counter: int) -> None:
    assert raise_posts(states, POINT + wiped_s) == counter


def test_a_narrow_column_is_not_filled_up() -> None:
    assert raise_posts([], POINT + 90, largest=2**7) is None


def test_a_partial_capture_survives_two_restores() -> None:
    captured, set_back = ({"reference": "7-a", "capture_units": units} for units in (6000, 0))
    states = [read(60, 70, payments=[captured]), read(120, 70, payments=[set_back])]
    assert merge_states(states, POINT, POINT + 130).payments == [captured]


def test_maintenance_mode_stays_on_only_if_the_replaced_database_had_it() -> None:
    closed = read(60, 70, in_maintenance=True)
    assert merge_states([closed], POINT, POINT + 90).in_maintenance
    assert merge_states([closed], POINT, POINT + 4500, backup_s=2400).in_maintenance, "a large database"
    assert not merge_states([closed], POINT, POINT + DAY, backup_s=2400).in_maintenance
    assert not merge_states([closed, read(80, 70)], POINT, POINT + 90).in_maintenance


@pytest.mark.parametrize("text", ["", "[]", '{"at": 1}'])
def test_a_damaged_entry_is_an_error(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        parse_carry_over(text)
