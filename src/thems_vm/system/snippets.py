"""Check the operator's configuration snippets with each service's own parser, and apply those of the database.

`check [SERVER]` reads {"php/uploads.ini": TEXT, ...} on stdin. It changes nothing. A mistake is printed as
`NAME:LINE: reason` on stderr, with exit code 2.
`apply SERVER CLIENT` reads the same, once the database's configuration has these snippets. It sets the dynamic
variables that they name, or named last time, to their configured values.
"""

import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from thems_vm.common.errors import INVALID, CommandFailed, Failure
from thems_vm.common.files import write_durably
from thems_vm.common.process import execute, run

APPLIED = Path(os.environ.get("THEMS_SNIPPETS_APPLIED", "/etc/mysql/thems/custom-variables"))
REASON_LIMIT = 200  # characters; HAProxy lists every keyword that it knows
# PHP ignores unknown settings. The command line's PHP does not know those of FPM.
PHP_CHECK = r"""
$found = @parse_ini_file($argv[1]);
if ($found === false) { echo error_get_last()['message']; exit; }
foreach (file($argv[1]) as $index => $line) {
    $name = trim(explode('=', $line)[0]);
    if (array_key_exists($name, $found) && !array_key_exists($name, ini_get_all())
        && !preg_match('/^(cgi|fastcgi)\./', $name)) {
        echo "PHP has no setting $name in $argv[1] on line ", $index + 1; exit;
    }
}
"""
FRONTEND = "defaults\n mode http\n timeout client 1s\nfrontend shop\n bind :1\n"
OPTION = re.compile(r"\s*(?:loose[-_])?(?:(?:skip|enable|disable)[-_])?(\w[\w-]*)")
# With a wrong value, MariaDB 10.11 and 11.8 exit with 0 if it is InnoDB's, and only warn if it is a boolean.
MYSQL_MISTAKE = re.compile(r"(?:\[ERROR\] |\[Warning\] (?=.*option '))(?:\[[\w-]+\] )*(.+)")
NOT_SETTABLE = ("ERROR 1238 ", "ERROR 1193 ")  # a read-only variable; an option without a variable

Mistake = tuple[int, str]  # line number, reason


def check_php(file: Path, _server: str) -> Iterator[Mistake]:
    if said := run("php", "-d", "display_startup_errors=0", "-r", PHP_CHECK, file).strip():
        found = re.match(r"(.*) in \S+ on line (\d+)", said, re.DOTALL)
        yield (int(found[2]), found[1]) if found else (1, said)


def check_apache(file: Path, _server: str) -> Iterator[Mistake]:
    done = execute("apache2ctl", "-t", "-c", f"Include {file}")
    if done.returncode:
        found = re.search(rf"line (\d+) of {re.escape(str(file))}:\s+(.+)", done.stderr)
        if found is None:
            raise CommandFailed(f"Apache rejects its configuration even without the snippet: {done.stderr.strip()}")
        yield int(found[1]), found[2].replace(f"{file}:", "line ")


def check_haproxy(file: Path, _server: str) -> Iterator[Mistake]:
    file.write_text(f"{FRONTEND}{file.read_text()}\n")
    done = execute("haproxy", "-c", "-f", file)
    if done.returncode:
        found = re.search(rf"\[ALERT\].*{re.escape(str(file))}:(\d+)\]? ?: (.+)", done.stderr)
        reason = re.sub(r" expects .*, but got", " does not take", found[2]) if found else done.stderr.strip()
        yield int(found[1]) - FRONTEND.count("\n") if found else 1, reason


def check_mysql(file: Path, server: str) -> Iterator[Mistake]:
    """The server names no line, so it is given one at a time."""
    has_group = False
    for number, line in enumerate(map(str.strip, file.read_text().splitlines()), 1):
        has_group = has_group or line.startswith("[")
        if not line or line.startswith(("#", ";", "[")):
            continue
        if not has_group:
            yield number, "expected [mysqld] before the first setting"
        file.write_text(f"[mysqld]\n{line}\n")
        mode = ("--help", "--verbose") if "mariadb" in server else ("--validate-config",)
        done = execute(server, f"--defaults-file={file}", f"--datadir={file.parent}", *mode)
        if (found := MYSQL_MISTAKE.search(done.stderr)) or done.returncode:
            yield number, found[1].removeprefix(f"{server}: ") if found else done.stderr.strip()


CHECKS = {"php": check_php, "apache": check_apache, "haproxy": check_haproxy, "mysql": check_mysql}


def check(snippets: Mapping[str, str], server: str) -> None:
    """Raise Failure with the first mistake."""
    for name, text in snippets.items():
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, Path(name).name)
            file.write_text(text)
            for number, reason in CHECKS[name.split("/")[0]](file, server):
                line = min(number, len(text.splitlines()))  # an unclosed expression is reported after the last
                raise Failure(INVALID, f"{name}:{line}: {reason[:REASON_LIMIT].rstrip('.')}.")


def apply(snippets: Mapping[str, str], server: str, client: str) -> None:
    """Set the variables in a running server. A stopped one reads them at its start."""
    lines = [line for text in snippets.values() for line in text.splitlines()]
    names = {found[1].replace("-", "_") for found in map(OPTION.match, lines) if found}
    touched = names | set(APPLIED.read_text().split() if APPLIED.exists() else ())
    if not touched:
        return
    write_durably(APPLIED, " ".join(sorted(touched)))  # first, in case this is killed
    if execute(client, "--connect-timeout=2", given="SELECT 1").returncode == 0:
        values = read_configured(server)
        for name in sorted(touched & values.keys()):
            done = execute(client, given=f"SET GLOBAL {name} = {format_value(values[name])}")
            if done.returncode and not any(error in done.stderr for error in NOT_SETTABLE):
                raise CommandFailed(f"{name} cannot be set: {done.stderr.strip().splitlines()[-1]}")
    write_durably(APPLIED, " ".join(sorted(names)))


def read_configured(server: str) -> dict[str, str]:
    """Return the value that each variable would have after a restart, as the server prints it."""
    with tempfile.TemporaryDirectory() as folder:  # the running server's files stay untouched
        text = run(
            server, f"--datadir={folder}", "--skip-log-bin", "--loose-wsrep-provider=none", "--help", "--verbose"
        )
    rows = re.findall(r"^([a-z][\w-]+) +(.*)$", text.rpartition("\n-----")[2], re.MULTILINE)
    return {name.replace("-", "_"): value for name, value in rows}


def format_value(value: str) -> str:
    """Return a printed value as SQL."""
    if value == "(No default value)":
        return "DEFAULT"
    is_bare = re.fullmatch(r"TRUE|FALSE|-?\d+(\.\d+)?(e[-+]?\d+)?", value)
    return value if is_bare else "'{}'".format(value.replace("\\", "\\\\").replace("'", "''"))


def main() -> int:
    command, server, client, *_ = (*sys.argv[1:], "", "")
    try:
        snippets = json.load(sys.stdin)
        if command == "check":
            check(snippets, server)
        else:
            apply(snippets, server, client)
    except Failure as error:
        print(error, file=sys.stderr)
        return error.code
    return 0
