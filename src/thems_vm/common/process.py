"""Running other programs."""

import subprocess
from collections.abc import Container
from typing import Any

from thems_vm.common.errors import CommandFailed

ANY_CODE = range(-255, 256)


def execute(
    *command: object, given: str = "", timeout_s: float | None = 60, keep_cr: bool = False, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run a command with `given` on stdin, and capture its output. Raise CommandFailed after `timeout_s`.

    A carriage return ends a line, unless `keep_cr`. `options` are those of subprocess.Popen.
    """
    words, data = [str(word) for word in command], given.encode(errors="surrogateescape")
    pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
    try:
        done = subprocess.run(words, input=data, timeout=timeout_s, check=False, **pipes)
    except subprocess.TimeoutExpired:
        raise CommandFailed(f"{_name_command(words)} timed out after {timeout_s} s") from None
    texts = [(text or b"").decode(errors="replace") for text in (done.stdout, done.stderr)]
    output, errors = (text if keep_cr else text.replace("\r\n", "\n").replace("\r", "\n") for text in texts)
    return subprocess.CompletedProcess(words, done.returncode, output, errors)


def run(*command: object, ok: Container[int] = (0,), **options: Any) -> str:
    """Call `execute`, and return stdout. Raise CommandFailed with its last output unless the exit code is `ok`."""
    done = execute(*command, **options)
    if done.returncode not in ok:
        said = done.stderr.strip() or done.stdout.strip()
        raise CommandFailed(f"{_name_command(done.args)} exited with {done.returncode}: {said[-500:]}")
    return done.stdout


def _name_command(words: list[str]) -> str:
    """Return the program, and its subcommand if it has one."""
    program, *rest = words[words.index("--") + 1 :] if words[0] == "setpriv" else words
    return f"{program} {rest[0]}" if rest and rest[0].isalpha() else program
