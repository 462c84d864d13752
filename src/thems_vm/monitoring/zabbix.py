"""Zabbix schema and accounts: `schema` loads the local database, `accounts` creates or updates the accounts.

Both are idempotent and resume after an interruption.
"""

import argparse
import gzip
import json
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

from thems_vm.common.process import execute, run

SETTINGS = Path("/etc/thems-zabbix/accounts.json")
TABLES = Path("/usr/share/zabbix-server-mysql")
PARTS = ("schema", "images", "data")  # an empty table thems_PART marks each part as loaded
WAIT_S, POLL_S = 120, 0.5  # while the database and the web frontend start
ADMINISTRATOR, SUPER_ROLE, NO_FRONTEND = 1, "3", "3"  # Admin's user ID; Super admin role and type; gui_access off
# Lock the Admin account, whose default password is public: an empty hash never matches. Disable the example host.
HARDEN = (
    f"UPDATE users SET passwd = '' WHERE userid = {ADMINISTRATOR};"
    "UPDATE hosts SET status = 1 WHERE host = 'Zabbix server';"
)
# API methods that the Telegram notifier may call: it reads, comments on and acknowledges problems.
SENDER_METHODS = ["event.acknowledge", "event.get", "hanode.get"]


def main() -> None:
    commands = {"schema": load_schema, "accounts": ensure_accounts}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", choices=commands)
    commands[parser.parse_args().command]()


def query(statements: str) -> str:
    """Run SQL statements as the database's root user and return their output."""
    command = ["mariadb", "--batch", "--skip-column-names", "--default-character-set=utf8mb4"]
    return run(*command, given=statements, timeout_s=None)


def wait_for(service: str, *command: str) -> None:
    """Wait until a command succeeds. Exit after WAIT_S seconds."""
    until = time.monotonic() + WAIT_S
    while execute(*command, timeout_s=None).returncode:
        if time.monotonic() > until:
            sys.exit(f"{service} does not respond")
        time.sleep(POLL_S)


def load_schema() -> None:
    """Create the database and load Zabbix's SQL files. A partly loaded file is loaded again."""
    wait_for("the database", "mariadb-admin", "ping")
    tables = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'zabbix'"
    done = query(f"{tables} AND table_name LIKE 'thems%'").split()
    if f"thems_{PARTS[0]}" not in done:
        query(
            "DROP DATABASE IF EXISTS zabbix; CREATE DATABASE zabbix CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;"
            "CREATE USER IF NOT EXISTS zabbix@localhost IDENTIFIED VIA unix_socket;"
            "GRANT ALL ON zabbix.* TO zabbix@localhost;"
        )
    for part in [part for part in PARTS if f"thems_{part}" not in done]:
        with gzip.open(TABLES / f"{part}.sql.gz", "rt", encoding="utf-8") as file:
            begin = "USE zabbix; SET autocommit=0, unique_checks=0, foreign_key_checks=0;"
            query(
                f"{begin}\n{file.read()}\n{HARDEN if part == 'data' else ''}COMMIT; CREATE TABLE thems_{part} (id int);"
            )


def ensure_accounts() -> None:
    """Create or update the accounts, their API tokens and the operator's password."""
    settings = json.loads(SETTINGS.read_text())
    wait_for("the database", "mariadb-admin", "ping")
    set_token("thems-jobs", ADMINISTRATOR, settings["jobs_token"])
    wait_for("the Zabbix web frontend", "curl", "--silent", "--fail", "--output", "/dev/null", f"{settings['page']}/")
    call = Api(settings["page"], settings["jobs_token"])
    group = call.ensure("usergroup", "usrgrpid", {"name": "Programs"}, gui_access=NO_FRONTEND)
    rules = {"api.access": 1, "api.mode": 1, "api": SENDER_METHODS, "ui.default_access": 0, "actions.default_access": 0}
    rules["actions"] = [{"name": name, "status": 1} for name in ("acknowledge_problems", "add_problem_comments")]
    # Super admin type, so that it also sees problems in host groups created later. Do not change the stored name.
    role = call.ensure("role", "roleid", {"name": "Tells of problems"}, type=SUPER_ROLE, rules=rules)
    sender = call.ensure("user", "userid", {"username": "sender"}, roleid=role, usrgrps=[{"usrgrpid": group}])
    set_token("sender", int(sender), settings["sender_token"])
    operators = call.ensure("usergroup", "usrgrpid", {"name": "Operators"})
    password = {"passwd": settings["operator_password"], "roleid": SUPER_ROLE, "usrgrps": [{"usrgrpid": operators}]}
    call.ensure("user", "userid", {"username": "operator"}, **password)


def set_token(name: str, user: int, token: str) -> None:
    """Create or replace the API token `name` of a user ID."""
    query(
        f"USE zabbix; DELETE FROM token WHERE userid = {user} AND name = '{name}';"
        "INSERT INTO token (tokenid, name, description, userid, token, created_at)"
        f" SELECT COALESCE(MAX(tokenid), 0) + 1, '{name}', 'from the platform''s key', {user}, SHA2('{token}', 512),"
        " UNIX_TIMESTAMP() FROM token;"
    )


class Api:
    """A client for the local Zabbix API."""

    def __init__(self, page: str, token: str) -> None:
        self._url = f"{page}/api_jsonrpc.php"
        self._headers = {"Content-Type": "application/json-rpc", "Authorization": f"Bearer {token}"}

    def __call__(self, method: str, parameters: Any) -> Any:
        """Call an API method and return its result. Exit with Zabbix's message on an error."""
        body = json.dumps({"jsonrpc": "2.0", "method": method, "params": parameters, "id": 1}).encode()
        with urllib.request.urlopen(urllib.request.Request(self._url, body, self._headers), timeout=60) as response:
            reply = json.load(response)
        if "error" in reply:
            sys.exit(f"{method}: {reply['error']['message']} {reply['error']['data']}")
        return reply["result"]

    def ensure(self, kind: str, key: str, name: dict[str, str], **settings: Any) -> str:
        """Create or update the object that matches `name`, and return its ID; `key` is the name of its ID field."""
        if known := self(f"{kind}.get", {"filter": name, "output": [key]}):
            if settings:
                self(f"{kind}.update", {key: known[0][key], **settings})
            return str(known[0][key])
        return str(self(f"{kind}.create", {**name, **settings})[f"{key}s"][0])
