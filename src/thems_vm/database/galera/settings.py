"""The paths and limits that the modules of thems-galera share."""

import re
from pathlib import Path
from typing import Any

THEMS = Path("/etc/mysql/thems")
DATA = Path("/var/lib/mysql")
STATE = DATA / "grastate.dat"
SCRATCH = Path("/var/lib/mysql-thems-backup")  # working directory for backup and restore; safe to delete
REPLAYED = "thems-replayed.json"  # in the scratch directory, once `replay` has succeeded there
LAST_WIPE = THEMS / "emptied.json"  # the last wipe: for which backup, and when
OWNER = "mysql"  # runs a temporary server and its clients, because the shop has written their data
REPLAY_ACCOUNT = "thems_replay"  # an administrator of the temporary server, only while a binlog is replayed
METADATA_FILE = "thems-backup.json"  # in every backup: its source member and last transaction
NIL_UUID = "00000000-0000-0000-0000-000000000000"
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
QUERY_S = 5
RECOVER_S = 600  # InnoDB crash recovery reads the entire redo log

UNPRIVILEGED = ["setpriv", f"--reuid={OWNER}", f"--regid={OWNER}", "--clear-groups", "--no-new-privs",
                "--pdeathsig", "KILL", "--"]  # fmt: skip

Settings = dict[str, Any]  # see galera.json.j2
State = dict[str, Any]  # of a state file
