"""One repository in git: which tags it has, its files, and a change of ours brought back to it."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from thems_jobs.errors import StepFailed, Unreachable

TIMEOUT_S = 300
PUSH_ATTEMPTS = 5  # somebody else may push at the same moment
PUSH_REJECTED = re.compile(r"fetch first|non-fast-forward|cannot lock ref|stale info|failed to update ref")
STALE_LOCK = ".lock': File exists"  # a git that was killed has left its lock
AUTHOR = ("-c", "user.name=thems-jobs", "-c", "user.email=thems-jobs@localhost")


class Repository:
    """A repository, and a folder for its files, which may be lost. `key_file`: an SSH key; "" is the account's own."""

    def __init__(self, url: str, folder: Path, key_file: str = "") -> None:
        self.url, self.folder = url, folder
        login = f"ssh -i {shlex.quote(key_file)} -o IdentitiesOnly=yes -o BatchMode=yes" if key_file else "ssh"
        self._environment = {**os.environ, "GIT_SSH_COMMAND": login, "GIT_TERMINAL_PROMPT": "0", "LC_ALL": "C"}

    def list_tags(self) -> list[str]:
        """Return its tags. Raise Unreachable if it cannot be asked."""
        self.folder.mkdir(parents=True, exist_ok=True)
        return re.findall(
            r"refs/tags/(\S+)$", self._run_remote("ls-remote", "--tags", "--refs", self.url), re.MULTILINE
        )

    def fetch(self, what: str = "HEAD") -> Path:
        """Bring the folder to a tag, or to what the repository has now; return it. Raise Unreachable."""
        try:
            return self._fetched(what)
        except Unreachable as error:
            if STALE_LOCK not in error.detail:
                raise
            shutil.rmtree(self.folder)
            return self._fetched(what)

    def _fetched(self, what: str) -> Path:
        self.folder.mkdir(parents=True, exist_ok=True)
        self._run_remote("init", "--quiet")
        self._run_remote("fetch", "--quiet", "--depth", "1", self.url, what)
        self._run_remote("reset", "--quiet", "--hard", "FETCH_HEAD")
        self._run_remote("clean", "--quiet", "-ffdx")
        return self.folder

    def push(self, name: str, text: str, message: str) -> None:
        """Bring one file back, on top of whatever others have pushed meanwhile. Raise Unreachable or EffectFailed."""
        for _ in range(PUSH_ATTEMPTS):
            self.fetch()
            (self.folder / name).write_text(text)
            self._run_remote("add", "--", name)
            if not self._run_remote("status", "--porcelain"):
                return
            self._run_remote(*AUTHOR, "commit", "--quiet", "--message", message)
            branch = re.findall(
                r"^ref: (\S+)\s+HEAD$", self._run_remote("ls-remote", "--symref", self.url, "HEAD"), re.M
            )
            done = self._git("push", "--quiet", self.url, f"HEAD:{branch[0] if branch else 'refs/heads/main'}")
            if done.returncode == 0:
                return
            if not PUSH_REJECTED.search(done.stderr):
                break
        why = " ".join(done.stderr.split())[-300:]
        remedy = "The account needs to be allowed to push there. Then run the same command again."
        raise StepFailed(self.url, f"it did not take {name}: {why}.", remedy, "not-pushed")

    def _run_remote(self, *command: str) -> str:
        done = self._git(*command)
        if done.returncode:
            why = " ".join(done.stderr.split())[-300:] or f"git {command[0]} failed"
            raise Unreachable(self.url, f"{why.rstrip('.')}.", "Check its address and the key.")
        return done.stdout

    def _git(self, *command: str) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(
                ["git", *command], cwd=self.folder, env=self._environment, capture_output=True, text=True, check=False,
                stdin=subprocess.DEVNULL, timeout=TIMEOUT_S,
            )  # fmt: skip
        except (subprocess.TimeoutExpired, FileNotFoundError) as error:
            raise Unreachable(self.url, f"git gave no answer: {error}.") from error
