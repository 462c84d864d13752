"""The platform's own part of a release, on disk."""

from pathlib import Path

from thems_jobs.ops.shop.build_release import read_bundled_files


def write_bundled_files(release: Path) -> Path:
    """Write wp-config.php, db.php and the must-use plugins into a directory. Return the path of wp-config.php."""
    for name, content in read_bundled_files().items():
        (release / name).parent.mkdir(parents=True, exist_ok=True)
        (release / name).write_bytes(content)
    return release / "wp-config.php"
