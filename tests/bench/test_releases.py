"""CPU time of a page after many releases, with WooCommerce (WOOCOMMERCE=FOLDER) or as many generated files."""

from contextlib import ExitStack
from pathlib import Path
from statistics import median

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.support.loopback_shop import loopback_shop
from tests.support.release_machine import WebMachine
from tests.support.woocommerce import WOOCOMMERCE

AIM_MORE, AIM_BEFORE = 1.05, 0.45
PAGES, ROUNDS, FILES = 3, 21, 1650
# As large in OPcache as an average WooCommerce class.
CLASS = "<?php class Part{number} {{ {methods} }}"
METHOD = """function f{0}(array $given) {{
    foreach ($given as $key => $value) {{ $said[$key . '{0}'] = [$value, {0}, 'of {0}' => strlen($value)]; }}
    return $said;
}}"""
INDEX = """<?php
for ($n = 0; $n < {files}; $n++) {{
    require __DIR__ . "/part$n.php";
    (new ("Part$n"))->f1(['a' => 'b']);
}}"""


def generate_shop() -> dict[str, bytes]:
    """Return a shop whose front page loads as many files as WooCommerce's."""
    methods = " ".join(METHOD.format(number) for number in range(30))
    parts = {f"part{n}.php": CLASS.format(number=n, methods=methods).encode() for n in range(FILES)}
    return {"index.php": INDEX.format(files=FILES).encode(), **parts}


def real(folder: Path, running: ExitStack) -> dict[str, bytes]:
    """Return the released WooCommerce's files, with its settings and a database."""
    shop = running.enter_context(loopback_shop(folder))
    files = {str(path.relative_to(shop.release)): path for path in shop.release.rglob("*") if path.is_file()}
    return {name: path.read_bytes() for name, path in files.items()}


def cpu_s(machine: WebMachine) -> float:
    """Return the CPU seconds of one front page, with a warm OPcache."""
    master = int((machine.shop / "current.sock").resolve().with_suffix(".pid").read_text())

    def used() -> int:
        children = Path(f"/proc/{master}/task/{master}/children").read_text().split()
        return sum(int(Path(f"/proc/{child}/schedstat").read_text().split()[0]) for child in children)  # nanoseconds

    machine.front_page()
    before = used()
    for _ in range(PAGES):
        machine.front_page()
    return (used() - before) / 1e9 / PAGES


def usual(*machines: WebMachine) -> list[float]:
    """Return each server's median. They are measured in turns, so that other load affects all alike."""
    rounds = [[cpu_s(machine) for machine in machines] for _ in range(ROUNDS)]
    return [median(taken) for taken in zip(*rounds, strict=True)]


@pytest.mark.timeout(3000)
def test_the_tenth_release_costs_as_little_as_the_first(tmp_path: Path, tell: Tell) -> None:
    with ExitStack() as running:
        files = real(tmp_path / "real", running) if WOOCOMMERCE else generate_shop()
        tenth, first = (WebMachine(tmp_path / name) for name in ("tenth", "first"))
        before = WebMachine(tmp_path / "before", knows_paths=False)
        for machine in (tenth, first, before):
            running.callback(machine.stop)
            if WOOCOMMERCE:
                (machine.home / "settings.json").write_bytes((tmp_path / "real" / "settings.json").read_bytes())
        for number in range(10):
            release = tenth.archives.build((files | {"number.php": b"<?php // %d" % number}).items())
            for machine in (tenth, *([before] if number > 5 else []), *([first] if number == 9 else [])):
                archive = tenth.archives.open(release)
                assert archive is not None
                with archive:
                    machine.do("install", release, "--known", given=archive.read())
                if machine is before:  # the earlier method: only a symlink changes, and all releases share one OPcache
                    (machine.shop / "current").unlink()
                    (machine.shop / "current").symlink_to(f"releases/{release}")
                else:
                    machine.do("switch", release, "--known")
                machine.front_page()
        ten, one, three = usual(tenth, first, before)
    tell(
        f"a page's CPU after ten releases: {ten * 1000:.0f} ms = {ten / one:.2f} × after one; aim ≤ {AIM_MORE:g}; "
        f"{ten / three:.2f} × after three with a shared OPcache; aim ≤ {AIM_BEFORE:g}"
    )
    assert ten <= AIM_MORE * NOISE * one
    assert ten <= AIM_BEFORE * three
