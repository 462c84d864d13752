"""thems-php-log: a web server's error logs, for `thems-jobs logs` without a log server."""

import gzip
import json
import subprocess
import sys
from datetime import datetime, timedelta
from pathlib import Path

from tests.support.vm_programs import find_program


def test_php_messages_are_split_filtered_and_found_in_rotated_logs(tmp_path: Path) -> None:
    now = datetime.now().astimezone()

    def format_line(minutes_ago: int, *messages: str) -> str:
        text = "; ".join(f"PHP message: {message}" for message in messages)
        at = f"{now - timedelta(minutes=minutes_ago):%a %b %d %H:%M:%S.%f %Y}"
        return f"[{at}] [proxy_fcgi:error] [pid 1:tid 2] [client 10.0.0.1:0] AH01071: Got error '{text}'\n"

    def find(**query: object) -> list[str]:
        wanted = {"since": now.timestamp() - 3600, "text": "", "errors": False, "limit": 9, **query}
        command = [sys.executable, find_program("thems-php-log"), json.dumps(wanted), tmp_path]
        return [line["_msg"] for line in json.loads(subprocess.check_output(command))]

    (folder := tmp_path / "apache2").mkdir()
    (folder / "error.log").write_text(
        format_line(1, "PHP Notice: a", "PHP Fatal error: in /srv/shop/releases/ab/b.php")
    )
    rotated = format_line(90, "PHP Warning: old") + format_line(30, "PHP Warning: c")
    (folder / "error.log.2.gz").write_bytes(gzip.compress(rotated.encode()))
    assert find() == ["PHP Notice: a", "PHP Fatal error: in b.php", "PHP Warning: c"]
    assert find(errors=True, limit=1) == find(text="FATAL b.php") == ["PHP Fatal error: in b.php"]
