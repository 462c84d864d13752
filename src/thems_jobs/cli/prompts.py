"""The questions of `init`, its login, and progress for work that has no steps."""

import getpass
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import typer

from thems_jobs.cli import errors
from thems_jobs.errors import Unreachable, UsageError

if TYPE_CHECKING:
    import ssl

    from thems_jobs.clients.proxmox.admin import ProxmoxAdmin
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.jobs.init import Answers, Draft

WHERE_TO_COMPARE = "in Proxmox under the node's System > Certificates"
PASSWORD_LIMIT = 4096  # bytes


@dataclass(frozen=True)
class LoginOptions:
    """The unparsed options of the login. "" and None are not given."""

    url: str
    user: str
    password_file: Path | None
    fingerprint: str
    ca_file: Path | None


def ask(question: str, check: Callable[[str], object], explanation: str = "", default: str = "") -> str:
    """Ask until `check` raises no ValueError, and return the answer. Exit at the end of the input."""
    if explanation:
        print(f"\n{explanation}", file=sys.stderr)
    while True:
        answer = _read(f"{question}{f' [{default}]' if default else ''}: ") or default
        try:
            check(answer)
        except ValueError as error:
            print(f"  ✗ {error}", file=sys.stderr)
        else:
            return answer


def confirm(question: str) -> bool:
    """Return whether the user types yes. Without a terminal, return False."""
    return sys.stdin.isatty() and _read(f"\n{question} Type yes: ").lower() in ("yes", "y")


def _read(prompt: str, *, secret: bool = False) -> str:
    try:
        if secret:
            return getpass.getpass(prompt, sys.stderr)
        print(prompt, end="", file=sys.stderr, flush=True)
        return input().strip()
    except (EOFError, SystemExit):  # Ctrl-D, Ctrl-C
        print("\nAborted, nothing was changed.", file=sys.stderr)
        raise typer.Exit(errors.ABORTED) from None


@contextmanager
def show_progress(text: str, *, done: bool = False) -> Iterator[None]:
    """Show a spinner during the block, or one line in a log. With `done`, print a tick afterwards."""
    from thems_jobs.output.terminal import make_text

    console = errors.create_console(sys.stderr)
    if not console.is_terminal and not done:
        console.print(make_text(f"{text} …"))
    with console.status(make_text(text)) if console.is_terminal else nullcontext():
        yield
    if done:
        console.print(make_text("✓ ", "green") + make_text(text))


def list_unanswered(login: LoginOptions, answers: "Answers", existing: "Draft | None") -> list[str]:
    """Return a sentence for each answer that is missing and cannot be asked for, because there is no terminal."""
    from thems_jobs.jobs.init import PARSERS

    needed = {"--password-file": login.password_file}
    new = {} if existing else {"URL": login.url, **{f"--{name}": getattr(answers, name) for name in PARSERS}}
    missing = [] if sys.stdin.isatty() else [flag for flag, value in (needed | new).items() if not value]
    return [f"{flag}: found nothing, and there is no terminal to ask on." for flag in missing]


def log_in(options: LoginOptions, platform: "Platform | None") -> "tuple[ProxmoxAdmin, str]":
    """Verify the node's certificate, then log in. Return the session and its URL. Raise UsageError for wrong input."""
    from thems_jobs.clients.proxmox.admin import ProxmoxAdmin
    from thems_jobs.config.yaml_loader import read_text
    from thems_jobs.jobs.init import parse_url
    from thems_jobs.ops.init.discovery import check_access
    from thems_jobs.tls import create_context

    try:
        given = options.url or ("" if platform else ask("One Proxmox node's name or URL", parse_url))
        urls = (parse_url(given),) if given else platform.proxmox.endpoints if platform else ()
    except ValueError as error:
        _reject("URL", str(error))
    ca_file = platform.proxmox.ca_file if platform else None
    is_new = platform is None or bool(ca_file and not Path(ca_file).exists())  # `init` then fetches the CA
    tls = create_context(options.ca_file or (None if is_new else ca_file))
    url, seen = _find_responding(urls)
    pinned = _verify(url, seen, tls, options.fingerprint, is_known=not is_new)
    if options.password_file:
        password = read_text(options.password_file, "password", PASSWORD_LIMIT).removesuffix("\n")
    else:
        password = _read(f"Password of {options.user} (it is not stored): ", secret=True)
    with show_progress(f"Logging in to {url}"):
        admin = ProxmoxAdmin(url, options.user, password, tls, pinned)
        check_access(admin, options.user)
    return admin, url


def _find_responding(urls: tuple[str, ...]) -> tuple[str, str]:
    """Return the first URL that responds, and its certificate's fingerprint. Raise Unreachable if none does."""
    from thems_jobs.clients.proxmox.admin import fetch_fingerprint

    try:
        return urls[0], fetch_fingerprint(urls[0])
    except Unreachable:
        if len(urls) == 1:
            raise
    return _find_responding(urls[1:])


def _verify(url: str, seen: str, tls: "ssl.SSLContext", expected: str, *, is_known: bool) -> str:
    """Return the fingerprint to pin, or "" if `tls` trusts the certificate. Raise UsageError if neither will do."""
    from thems_jobs.clients.proxmox.admin import fetch_fingerprint

    if expected:
        if re.sub(r"[\s:]", "", expected).upper() != seen.replace(":", ""):
            _reject(url, f"its certificate has the fingerprint {seen}, not the one given; no password was sent.")
        return seen
    if fetch_fingerprint(url, tls):
        return ""
    if is_known:
        _reject(url, f"its certificate has changed: proxmox.ca_file does not verify {seen}; no password was sent.")
    if not sys.stdin.isatty():
        _reject(url, f"its fingerprint is {seen}; compare it {WHERE_TO_COMPARE}, and pass --fingerprint.")
    print(f"The certificate of {url} has the fingerprint\n  {seen}\nCompare it {WHERE_TO_COMPARE}.", file=sys.stderr)
    if not confirm("Is it the same?"):
        _reject(url, "its certificate was not confirmed; no password was sent.")
    return seen


def _reject(subject: str, sentence: str) -> NoReturn:
    raise UsageError("init-input", subject, [sentence], "Nothing was changed.")
