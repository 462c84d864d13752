"""thems-snippets with the real parsers of PHP, Apache, HAProxy and MariaDB, and a real MariaDB server."""

import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.binlog_archiver import write_script
from tests.support.custom_examples import EXAMPLES
from tests.support.vm_programs import find_program
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(
    not all(map(shutil.which, ("php", "apache2", "haproxy", "mariadbd"))), reason="a service is not installed"
)

MODULES = "/usr/lib/apache2/modules"


def run(folder: Path, snippets: Mapping[str, str], *arguments: object) -> subprocess.CompletedProcess[str]:
    (folder / "apache.conf").write_text(
        f"LoadModule mpm_event_module {MODULES}/mod_mpm_event.so\nLoadModule headers_module {MODULES}/mod_headers.so\n"
        f"ServerName shop\nErrorLog {folder}/error.log\n"
    )
    write_script(folder / "apache2ctl", f'exec apache2 -f {folder}/apache.conf "$@"')
    environment = {
        **os.environ,
        "PATH": f"{folder}:{os.environ['PATH']}",
        "THEMS_SNIPPETS_APPLIED": f"{folder}/applied",
    }
    command = [find_program("thems-snippets"), *map(str, arguments)]
    return subprocess.run(
        command, input=json.dumps(snippets), env=environment, capture_output=True, text=True, check=False
    )


def test_the_documented_snippets_pass(tmp_path: Path) -> None:
    snippets = {name: text for name, text in EXAMPLES.items() if not name.startswith(("roles/", "hooks/"))}
    assert len(snippets) == 4
    done = run(tmp_path, snippets, "check", shutil.which("mariadbd"))
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("php/a.ini", "memory_limit = 1G\npost_max_size = (\n", "2: syntax error"),
        ("php/a.ini", "; more\nupload_max_filesise = 1G", "2: PHP has no setting upload_max_filesise."),
        ("apache/a.conf", "\nHeadr set A b\n", "2: Invalid command 'Headr'"),
        ("apache/a.conf", "\n<Location /a>\n", "2: "),
        ("haproxy/a.cfg", "# no\nhttp-request dny", "2: 'http-request' does not take 'dny'"),
        ("haproxy/a.cfg", "\n\nhttp-request deny if custom-office", "3: error detected while parsing"),
        ("mysql/a.cnf", "long_query_time = 1", "1: expected [mysqld]"),
        ("mysql/a.cnf", "[mysqld]\nlong_query_time = 1\nlong_query_tmie = 1", "3: unknown variable"),
        # MariaDB exits with 0 for these two. It would start without InnoDB, or with the log off.
        ("mysql/a.cnf", "[mysqld]\ninnodb_lock_wait_timeout = 5s", "2: Unknown suffix 's'"),
        ("mysql/a.cnf", "[mysqld]\nslow_query_log = enabled", "2: option 'slow_query_log': boolean value"),
    ],
)
def test_a_bad_snippet_is_named_with_its_line(tmp_path: Path, name: str, text: str, said: str) -> None:
    done = run(tmp_path, {name: text}, "check", shutil.which("mariadbd"))
    assert done.returncode == 2
    assert done.stderr.startswith(f"{name}:{said}"), done.stderr


def test_dynamic_variables_follow_the_option_file(tmp_path: Path) -> None:
    options, socket = tmp_path / "my.cnf", f"--socket={tmp_path}/socket"
    write_script(tmp_path / "server", f'exec mariadbd --defaults-file={options} "$@"')
    write_script(tmp_path / "client", f'exec mariadb --no-defaults {socket} --skip-column-names "$@"')

    def apply(text: str) -> str:
        options.write_text(f"[mysqld]\nlong_query_time = 2\n{text}")
        done = run(tmp_path, {"mysql/a.cnf": text} if text else {}, "apply", tmp_path / "server", tmp_path / "client")
        assert (done.returncode, done.stderr) == (0, "")
        query = "SELECT @@long_query_time, @@sort_buffer_size, @@init_connect, @@ft_min_word_len"
        return subprocess.run([tmp_path / "client", "-e", query], capture_output=True, text=True, check=False).stdout

    assert apply("[mysqld]\nlong_query_time = 3") == "", "a stopped server is no error"
    (tmp_path / "data").mkdir()
    command = ["mariadbd", "--no-defaults", f"--datadir={tmp_path}/data", socket, "--skip-networking", "--user=root"]
    with subprocess.Popen(
        [*command, "--skip-grant-tables", "--long-query-time=2"], stderr=subprocess.DEVNULL
    ) as server:
        try:
            assert eventually(lambda: apply(""), "MariaDB does not start", 120) == "2.000000\t2097152\t\t4\n"
            text = (
                "[mysqld]\nlong-query-time = 0.5\nsort_buffer_size = 1M\ninit_connect = \"DO 'a'\"\nft_min_word_len = 3"
            )
            assert apply(text) == "0.500000\t1048576\tDO 'a'\t4\n"
            assert apply("") == "2.000000\t2097152\t\t4\n"
        finally:
            server.terminate()
