"""Git client: lists tags, checks out a revision and pushes a changed file."""

import os
import re
import shlex
import shutil
import subprocess
from functools import partial
from pathlib import Path
from typing import Literal

from thems_jobs.errors import StepFailed, Unreachable

TIMEOUT_S = 300
QUERY_S = 20  # for a question about one local file
PUSH_ATTEMPTS = 5  # a concurrent push may win the race
PUSH_REJECTED = re.compile(r"fetch first|non-fast-forward|cannot lock ref|stale info|failed to update ref")
STALE_LOCK = ".lock': File exists"  # left by a killed git process
AUTHOR = ("-c", "user.name=thems-jobs", "-c", "user.email=thems-jobs@localhost")


def query_checkout(directory: Path, *arguments: str) -> str:
    """Return the output of a git command that reads a local checkout; "" if it fails, as outside a checkout."""
    try:
        done = subprocess.run(
            ["git", *arguments], cwd=directory, capture_output=True, text=True, check=True, timeout=30
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.strip()


def is_unpushed(path: Path) -> bool:
    """Return whether a file has changes that its upstream branch lacks, committed or not. False without one."""
    path = path.resolve()
    ask = partial(query_checkout, path.parent, "--no-optional-locks", "--literal-pathspecs")
    return bool(ask("rev-parse", "--verify", "@{upstream}")) and bool(
        ask("status", "--porcelain", "--", path.name) or ask("rev-list", "@{upstream}..HEAD", "--", path.name)
    )


def list_tracked_files(directory: Path) -> frozenset[Path]:
    """Return the real paths of the tracked files in the checkout around `directory`; none outside a checkout.

    Links are left out, and so are the files of other checkouts inside this one.
    """
    top = query_checkout(directory, "rev-parse", "--show-toplevel")
    names = query_checkout(Path(top), "ls-files", "-z").split("\0") if top else []
    paths = (Path(top).resolve() / name for name in names)
    return frozenset(path for path in paths if os.path.realpath(path) == str(path) and path.is_file())


class Repository:
    """A remote repository with a disposable working tree. `key_file` is an SSH key; "" uses the user's default."""

    def __init__(self, url: str, folder: Path, key_file: str = "") -> None:
        self.url, self.folder = url, folder
        login = f"ssh -i {shlex.quote(key_file)} -o IdentitiesOnly=yes -o BatchMode=yes" if key_file else "ssh"
        self._environment = {**os.environ, "GIT_SSH_COMMAND": login, "GIT_TERMINAL_PROMPT": "0", "LC_ALL": "C"}

    def list_tags(self) -> list[str]:
        """Return the remote's tags. Raise Unreachable if git fails."""
        self.folder.mkdir(parents=True, exist_ok=True)
        return re.findall(
            r"refs/tags/(\S+)$", self._run_remote("ls-remote", "--tags", "--refs", self.url), re.MULTILINE
        )

    def list_branches(self) -> list[str]:
        """Return the remote's branches. Raise Unreachable if git fails."""
        self.folder.mkdir(parents=True, exist_ok=True)
        return re.findall(r"refs/heads/(\S+)$", self._run_remote("ls-remote", "--heads", self.url), re.MULTILINE)

    def fetch(self, ref: str = "HEAD") -> Path:
        """Check out a ref and return the working tree. Raise Unreachable if git fails."""
        try:
            return self._check_out(ref)
        except Unreachable as error:
            if STALE_LOCK not in error.detail:
                raise
            shutil.rmtree(self.folder)
            return self._check_out(ref)

    def _check_out(self, ref: str) -> Path:
        self.folder.mkdir(parents=True, exist_ok=True)
        self._run_remote("init", "--quiet")
        self._run_remote("fetch", "--quiet", "--depth", "1", self.url, ref)
        self._run_remote("reset", "--quiet", "--hard", "FETCH_HEAD")
        self._run_remote("clean", "--quiet", "-ffdx")
        return self.folder

    def push(self, name: str, text: str, message: str) -> None:
        """Commit one file on top of the remote HEAD and push it. Raise Unreachable or StepFailed on failure."""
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
        reason = " ".join(done.stderr.split())[-300:]
        remedy = "Grant the account push access, then run the same command again."
        raise StepFailed(self.url, f"the push of {name} was rejected: {reason}.", remedy, "git-push-failed")

    def _run_remote(self, *command: str) -> str:
        done = self._git(*command)
        if done.returncode:
            reason = " ".join(done.stderr.split())[-300:] or f"git {command[0]} failed"
            raise Unreachable(self.url, f"{reason.rstrip('.')}.", "Check the repository URL and the SSH key.")
        return done.stdout

    def _git(self, *command: str) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(
                ["git", *command], cwd=self.folder, env=self._environment, capture_output=True, text=True, check=False,
                stdin=subprocess.DEVNULL, timeout=TIMEOUT_S,
            )  # fmt: skip
        except (subprocess.TimeoutExpired, FileNotFoundError) as error:
            raise Unreachable(self.url, f"git timed out or is not installed: {error}.") from error


def find_file_state(path: Path) -> Literal["tracked", "untracked", "ignored", ""]:
    """Return what git does with a file; "" if it is in no checkout. Raise Unreachable if git cannot say."""
    path = path.resolve()
    if not any(os.path.exists(folder / ".git") for folder in path.parents):  # noqa: PTH110 - never raises
        return ""
    if _ask_about(path, "--literal-pathspecs", "ls-files", "--error-unmatch"):
        return "tracked"
    return "ignored" if _ask_about(path, "check-ignore") else "untracked"


def _ask_about(path: Path, *command: str) -> bool:
    """Run a git command that exits with 0 for yes and 1 for no, in the file's own checkout."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    try:
        done = subprocess.run(
            ["git", *command, "--", f"./{path.name}"], cwd=path.parent, env=environment, capture_output=True,
            errors="replace", check=False, stdin=subprocess.DEVNULL, timeout=QUERY_S,
        )  # fmt: skip
    except (subprocess.TimeoutExpired, OSError) as error:
        raise Unreachable(str(path), f"git timed out or is not installed: {error}.", "apt install git") from error
    if done.returncode > 1:
        reason = done.stderr.strip().partition("\n")[0]
        raise Unreachable(str(path), f"git cannot read its checkout ({reason}).", "Run doctor as the checkout's owner.")
    return done.returncode == 0
