"""The lab's site manifest."""

from pathlib import Path

import pytest

from thems_jobs.config.site_file import read_manifest
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.site import PARTS, write_site


def test_parts_replace_the_manifest_of_the_demo_but_not_one_with_woocommerce(tmp_path: Path) -> None:
    (site := tmp_path / "site").mkdir()
    (site / "site.yaml").write_text("title: Demo")
    with pytest.raises(LabError, match="lacks wordpress"):
        write_site(site, tmp_path)
    for name in PARTS.values():
        (tmp_path / name).mkdir()
    write_site(site, tmp_path)
    assert read_manifest(site / "site.yaml").plugins["woocommerce"].folder == str(tmp_path / "woocommerce")
    assert "nothing was changed" in write_site(site, tmp_path)
    assert (site / "site.before.yaml").read_text() == "title: Demo"
