"""`thems-errors` on Apache and PHP logs, and how its errors are merged into the response statistics."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

import pytest

from thems_jobs.clients.haproxy_stats import Window, merge_errors, parse_errors
from thems_jobs.core.canary import ResponseStats
from thems_jobs.errors import StepFailed
from thems_jobs.programs import build_script

AT = 1_766_000_000
APACHE = """\
[{apache}.1 2026] [core:notice] [pid 7:tid 7] AH00094: Command line: '/usr/sbin/apache2'
[{apache}.2 2026] [proxy_fcgi:error] [pid 7:tid 9] [client 10.0.0.9:4711] AH01071: Got error 'PHP message: \
PHP Deprecated: old in /srv/a.php on line 3; PHP message: PHP Fatal error:  Uncaught Error: Call to undefined function \
Hats\\\\new() in /srv/a.php:12\\nStack trace:\\n#0 {{main}}', referer: http://shop.example/?mail=anna@example.com
[{apache}.3 2026] [core:error] [pid 8:tid 9] (13)Permission denied: [client 10.0.0.8:1] AH00035: access to /a denied
"""
FPM = """\
[{fpm}] NOTICE: ready to handle connections
[{fpm}] WARNING: [pool shop] child 12 said into stderr: "NOTICE: PHP message: PHP Deprecated:  old in /srv/a.php"
[{fpm}] WARNING: [pool shop] child 12 exited on signal 11 (SIGSEGV) after 3.2 seconds from start
"""


@pytest.fixture
def logs(tmp_path: Path) -> Path:
    """Logs with the same errors at AT and a minute later."""
    (tmp_path / "apache2").mkdir()
    moments = [datetime.fromtimestamp(at) for at in (AT, AT + 60)]  # noqa: DTZ006 - logs use local time
    text = "".join(APACHE.format(apache=f"{moment:%a %b %d %H:%M:%S}") for moment in moments)
    (tmp_path / "apache2" / "error.log").write_text(text.replace("2026]", f"{moments[0].year}]"))
    (tmp_path / "php8.4-fpm.log").write_text("".join(FPM.format(fpm=f"{m:%d-%b-%Y %H:%M:%S}") for m in moments))
    return tmp_path


def errors(logs: Path, since: float) -> Mapping[str, list[int]]:
    """Return the script's output, {error: Unix times}, with a fake systemctl that reports no failed unit."""
    program = build_script("thems-errors")
    (logs / "systemctl").write_text("#!/bin/sh\n")
    (logs / "systemctl").chmod(0o755)
    command = [sys.executable, "-", str(since), str(logs)]
    environment = {**os.environ, "PATH": f"{logs}:{os.environ['PATH']}"}
    done = subprocess.run(command, input=program, capture_output=True, text=True, check=True, env=environment)
    found: dict[str, list[int]] = json.loads(done.stdout)
    return found


def test_errors_are_normalized_and_notices_ignored(logs: Path) -> None:
    both = [AT, AT + 60]
    assert errors(logs, AT) == {
        "PHP Fatal error: Uncaught Error: Call to undefined function Hats\\\\new() in /srv/a.php:#": both,
        "(#)Permission denied: AH00035: access to /a denied": both,
        "[pool shop] child # exited on signal # (SIGSEGV) after #.# seconds from start": both,
    }
    assert {tuple(seconds) for seconds in errors(logs, AT + 30).values()} == {(AT + 60,)}
    assert errors(logs, time.time()) == {}
    assert errors(logs / "apache2", AT) == {}, "a VM without logs"


def test_errors_are_assigned_to_their_time_window(logs: Path) -> None:
    noted = parse_errors("web-1", json.dumps(errors(logs, AT)))
    answers = {name: ResponseStats({100: 5}) for name in ("web-1", "web-2", "web-3")}
    counts = []
    for began_at in (AT - 30, AT, AT + 30):
        window = merge_errors(Window(began_at, began_at + 30, answers), {"web-1": noted, "web-2": {}})
        assert window.keys() == {"web-1", "web-2"}, "a VM with unreadable logs cannot be compared"
        counts.append([len(window[name].errors) for name in ("web-1", "web-2")])
    assert counts == [[0, 0], [3, 0], [0, 0]]


def test_malformed_output_is_reported() -> None:
    with pytest.raises(StepFailed, match="unexpected response to thems-errors"):
        parse_errors("web-1", '["no"]')
