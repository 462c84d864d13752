"""Loading of the operator's customizations from `custom_folder`."""

import hashlib
import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import yaml

from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.custom import ALL_TIERS, HOOKED_JOBS, SERVICES, Custom, find_protected
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError

SNIPPET_LIMIT = 64 * 1024  # bytes
NAME = re.compile(r"[\w.-]+", re.ASCII)
ROLE_YAML = ("tasks", "handlers", "defaults", "vars", "meta")
HOOKS = {f"{when}-{job}" for when in ("pre", "post") for job in HOOKED_JOBS}


def read_custom(platform: Platform) -> Custom:
    """Return the customizations; none if `custom/` is missing. Raise UsageError with a sentence per mistake."""
    root = Path(platform.custom_folder)
    try:
        if problems := list(_find_problems(platform, root)):
            raise UsageError(
                "config-invalid", str(root), problems, "See docs/how-to/customize.md. Nothing was changed."
            )
        snippets = [path for service in SERVICES for path in _list(root / service)]
        roles = [role for group in _list(root / "roles") for role in _list(group)]
        return Custom(
            {str(path.relative_to(root)): read_text(path, "snippet", SNIPPET_LIMIT) for path in snippets},
            {str(role.relative_to(root)): _digest_files(role) for role in roles},
            {f"hooks/{hook.name}": hashlib.sha256(hook.read_bytes()).hexdigest() for hook in _list(root / "hooks")},
        )
    except OSError as error:
        raise UsageError("unreadable-file", str(error.filename), [f"it cannot be read ({error.strerror})."]) from error


def _list(folder: Path) -> list[Path]:
    """Return a directory's entries by name, without hidden files and READMEs; none if it is missing."""
    found = folder.iterdir() if folder.exists() else ()
    return sorted(path for path in found if not path.name.startswith((".", "README")))


def _find_problems(platform: Platform, root: Path) -> Iterator[str]:
    """Yield a sentence for each mistake. A file that nothing would read is one."""
    if root.name != Platform.custom_folder and not root.exists():  # the next run would remove all snippets
        yield f"custom_folder: {root} does not exist. Correct the key, or remove it."
    for folder in _list(root):
        if folder.name not in (*SERVICES, "roles", "hooks") or not folder.is_dir():
            yield f"{folder}: expected one of the directories {', '.join(SERVICES)}, roles and hooks."
            continue
        for path in _list(folder):
            if not NAME.fullmatch(path.name):
                yield f"{path}: expected a name of letters, digits, dots, dashes and underscores."
            elif folder.name == "roles":
                yield from _check_roles(platform, path)
            elif folder.name == "hooks":
                yield from _check_hook(path)
            else:
                yield from _check_snippet(platform, path)


def _check_snippet(platform: Platform, path: Path) -> Iterator[str]:
    service = SERVICES[path.parent.name]
    if path.suffix != service.suffix or not path.is_file():
        yield f"{path}: expected a file whose name ends in {service.suffix}."
    elif all(tier.role != service.role for tier in platform.tiers.values()):
        yield f"{path}: no tier has the role {service.role}, so no VM would get it."
    else:
        found = find_protected(path.parent.name, read_text(path, "snippet", SNIPPET_LIMIT))
        yield from (f"{path}:{number}: {sentence}" for number, sentence in found)


def _check_roles(platform: Platform, group: Path) -> Iterator[str]:
    if group.name not in (ALL_TIERS, *platform.tiers) or not group.is_dir():
        yield f"{group}: expected a directory named {ALL_TIERS}, or after a tier: {', '.join(platform.tiers)}."
        return
    for role in _list(group):
        if not NAME.fullmatch(role.name) or not any(role.glob("tasks/main.y*ml")):
            yield f"{role}: expected an Ansible role, with tasks/main.yml."
        for file in sorted(file for folder in ROLE_YAML for file in role.glob(f"{folder}/*.y*ml")):
            if mistake := _find_yaml_mistake(file.read_bytes()):
                yield f"{file}:{mistake}"


@cache
def _find_yaml_mistake(content: bytes) -> str:
    """Return "LINE: sentence", or "". Nothing is constructed, so Ansible's own tags are accepted."""
    try:
        yaml.compose(content, yaml.CSafeLoader)
    except yaml.MarkedYAMLError as error:
        return f"{error.problem_mark.line + 1 if error.problem_mark else 1}: invalid YAML: {error.problem}."
    except yaml.YAMLError:
        return "1: expected text in UTF-8."
    return ""


def _check_hook(path: Path) -> Iterator[str]:
    if path.name not in HOOKS:
        yield f"{path}: expected pre-JOB or post-JOB, where JOB is one of {', '.join(HOOKED_JOBS)}."
    elif not path.exists():
        yield f"{path}: it links to {path.readlink()}, which does not exist."
    elif not (path.is_file() and os.access(path, os.X_OK)):
        yield f"{path}: expected an executable file. Run chmod +x on it, and commit that."
    elif not path.read_bytes().startswith((b"#!", b"\x7fELF")):
        yield f"{path}:1: expected a shebang, such as #!/bin/sh."
    elif re.match(rb"#!.*\r", path.read_bytes()):
        yield f"{path}:1: found Windows line endings, so its interpreter would not be found. Convert them."


def _digest_files(role: Path) -> str:
    """Return a digest of a role's files. It is the same in every checkout, so what git and Python add is left out."""
    total = hashlib.sha256()
    for path in sorted(role.rglob("*")):
        name = path.relative_to(role)
        if path.is_file() and not {".git", "__pycache__"} & {*name.parts}:
            total.update(os.fsencode(name) + b"\0" + hashlib.sha256(path.read_bytes()).digest())
    return total.hexdigest()[:12]
