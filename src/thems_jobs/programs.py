"""The programs of `thems_vm`, packed to be installed on a VM, sent to one over SSH, or run on the control node."""

import io
import re
import sys
import zipfile
from collections.abc import Mapping
from pathlib import Path

import thems_vm

ROOT = Path(thems_vm.__file__).parents[1]
# The module with each program's `main`, below thems_vm.
PROGRAMS = {
    "clustercheck": "database.clustercheck.cli", "thems-binlog": "database.binlog.cli",
    "thems-galera": "database.galera.cli", "thems-proxysql": "database.proxysql",
    "thems-answers": "balancer.answers", "thems-balancer": "balancer.backends.cli", "thems-demand": "balancer.demand",
    "thems-memory": "balancer.purge", "thems-purge": "balancer.purge_log",
    "thems-errors": "web.errors", "thems-local-uploads": "web.local_uploads", "thems-mounts": "web.mounts",
    "thems-php-log": "web.php_log", "thems-release": "web.release.cli", "thems-uploads": "web.uploads.cli",
    "thems-minio": "store.minio", "thems-store": "store.seaweedfs.cli",
    "thems-alerts": "monitoring.alerts.cli", "thems-shop-check": "monitoring.shop_check",
    "thems-watch": "monitoring.watchdog", "thems-zabbix": "monitoring.zabbix",
    "thems-heal": "system.heal", "thems-packages": "system.packages.cli", "thems-snippets": "system.snippets",
}  # fmt: skip
IMPORT = re.compile(r"^from (thems_vm[\w.]*) import ", re.MULTILINE)
INSTALLED = re.compile(r"\{\{ thems_programs \}\}/([\w-]+)")  # how an Ansible task names a zipapp
LOADER = """import sys, types
for name, text in {sources!a}.items():
    sys.modules[name] = types.ModuleType(name)
    exec(compile(text, name, "exec"), vars(sys.modules[name]))
sys.exit(sys.modules[name].main())
"""


def collect_sources(program: str) -> dict[str, str]:
    """Return the text of each module that a program uses, by name. Each follows those that it imports."""
    sources = dict[str, str]()

    def add(module: str) -> None:
        if module not in sources:
            text = (ROOT / f"{module.replace('.', '/')}.py").read_text(encoding="utf-8")
            for imported in IMPORT.findall(text):
                add(imported)
            sources[module] = text

    add(f"thems_vm.{PROGRAMS[program]}")
    return sources


def build_zipapp(sources: Mapping[str, str]) -> bytes:
    """Return an executable zip archive that runs the last of these modules. The same sources give the same bytes.

    The standard library's `zipapp` would store the files' times.
    """
    files = {f"{module.replace('.', '/')}.py": text for module, text in sources.items()}
    files |= {f"{folder}/__init__.py": "" for name in files for folder in Path(name).parents[:-1]}
    files["__main__.py"] = _format_start([*sources][-1])
    packed = io.BytesIO()
    packed.write(b"#!/usr/bin/python3\n")
    with zipfile.ZipFile(packed, "w") as archive:
        for name, text in sorted(files.items()):
            archive.writestr(zipfile.ZipInfo(name), text)
    return packed.getvalue()


def write_zipapps(folder: Path) -> Path:
    """Create a directory with all programs, and return it."""
    folder.mkdir()
    for program in PROGRAMS:
        (folder / program).write_bytes(build_zipapp(collect_sources(program)))
    return folder


def build_script(program: str) -> str:
    """Return a program as one Python script in ASCII, for a VM on which it is not installed."""
    return LOADER.format(sources=collect_sources(program))


def build_command(program: str) -> list[str]:
    """Return the command line that runs a program on the control node."""
    start = _format_start(f"thems_vm.{PROGRAMS[program]}")
    return [sys.executable, "-I", "-c", f"import sys; sys.path.append({str(ROOT)!r})\n{start}"]


def _format_start(module: str) -> str:
    return f"from {module} import main\nraise SystemExit(main())\n"
