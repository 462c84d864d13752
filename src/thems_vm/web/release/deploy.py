"""Database migrations, the switch to a release, and its rollback."""

import json
import sys
from argparse import Namespace
from pathlib import Path

from thems_vm.web.release.layout import (
    BEFORE,
    CURRENT,
    PHP,
    RELEASES,
    SANDBOX,
    SETTINGS,
    SYNC_S,
    USER,
    WORDPRESS,
    Json,
    get_folder,
    run_patiently,
    set_link,
    try_mounts,
)
from thems_vm.web.release.opcache import prepare, swap
from thems_vm.web.release.status import show
from thems_vm.web.release.wordpress import run_smoke_test, run_wordpress
from thems_vm.web.results import HookWarnings, Releases

GO_BACK_RESULT, GO_BACK_S = Path("/run/thems-go-back.json"), 40  # a rollback waits this long for the plugins' hooks


def migrate(arguments: Namespace) -> Json:
    """Run a release's database migrations and smoke-test it locally. The live release does not change."""
    folder, data = get_folder(arguments.name), sys.stdin.read()
    try_mounts("record", folder.name)
    result = run_wordpress(folder, "schema", data) | run_wordpress(folder, "plugins")
    prepare(folder)
    run_smoke_test()
    return result


def reschedule(arguments: Namespace) -> HookWarnings:
    """For a rollback, run the plugins' hooks and restore WP-Cron events. Slow ones go on in the background."""
    php = [*PHP, WORDPRESS, get_folder(arguments.name), "go-back", arguments.undone]
    unit = [f"--unit={SANDBOX}-go-back", f"--uid={USER}", f"--setenv=THEMS_SITE={SETTINGS}", "--setenv=TMPDIR=/var/tmp"]
    GO_BACK_RESULT.unlink(missing_ok=True)
    output = [f"--property=StandardOutput=truncate:{GO_BACK_RESULT}", "--property=StandardError=journal"]
    run_patiently("timeout", GO_BACK_S, "systemd-run", "--collect", "--wait", *output, *unit, *php, ok=(0, 1, 124, 255))
    lines = GO_BACK_RESULT.read_text().splitlines() if GO_BACK_RESULT.exists() else []
    unfinished = f"they go on in the background. See their result with: thems-jobs ssh NAME sudo cat {GO_BACK_RESULT}"
    result = json.loads(lines[-1]) if lines else {"error": unfinished}
    warnings = [f"The hooks of the rollback: {result['error']}."] if "error" in result else result["warnings"]
    return HookWarnings(tuple(warnings))


def switch(arguments: Namespace) -> Releases:
    """Make a release live. It is smoke-tested first, unless `--known` is given."""
    folder = get_folder(arguments.name)
    if CURRENT.resolve() != folder:
        prepare(folder)
        if not arguments.known:
            run_smoke_test()
        set_link(BEFORE, RELEASES / CURRENT.resolve().name)
        set_link(CURRENT, folder)
        swap()
    try_mounts("sync", SYNC_S)
    return show(arguments)
