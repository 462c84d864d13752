"""Random days between nightly OS upgrades. `make test` simulates one, THEMS_SWEEP=whole a year for each size."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.simulation.nights import DAY_S, EVENT, HOUR_S, WARM_POOL, set_up_shop
from tests.support.sampling import WHOLE


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("size", "storage", "settings", "nights"),
    [
        ("lab", "shared-thin", (), 365), ("small", "local-thin", (), 365), ("large", "shared-thick", (), 365),
        ("small", "shared-thin", WARM_POOL, 60),
    ] if WHOLE else [("lab", "local-thin", WARM_POOL, 1)],
)  # fmt: skip
def test_no_sequence_of_nights_and_events_uses_anything_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: str, storage: str, settings: Sequence[str], nights: int
) -> None:
    shop = set_up_shop(tmp_path, monkeypatch, size, storage, has_events=True, settings=settings)
    shop.upgrade(["web"])
    shop.start_event(EVENT, DAY_S + HOUR_S)
    for _ in range(nights):
        shop.pass_random_day()
    print(shop.steps)
