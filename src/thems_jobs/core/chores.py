"""Rules for an operator's commands: which WP-CLI commands are refused, and what the audit log may show of them."""

import re
from collections.abc import Sequence

DEPLOY = "in the site manifest, then run: thems-jobs wordpress-update"
_CHANGE = "install|uninstall|update|update-all|upgrade|delete|activate|deactivate|toggle|enable|disable|auto-updates"
_SET = "option (add|set|update|delete|patch \\w+)"
# What to do instead, by a pattern for the first words of a command. The patterns include WP-CLI's old spellings.
INSTEAD = {
    f"plugin ({_CHANGE})|{_SET} active_plugins": f"Edit `plugins` {DEPLOY}",
    f"theme ({_CHANGE})|{_SET} (template|stylesheet)": f"Edit `theme` {DEPLOY}",
    "core (update|upgrade|download|install|multisite-\\w+|install-network)": f"Edit `core` {DEPLOY}",
    "config (create|set|delete|edit)|core config": f"Edit `constants` {DEPLOY}",
    "config shuffle-salts": "Replace the file shop.key_file, then run: thems-jobs provision",
    "(language \\w+|core language) (install|uninstall|update)": f"Edit `languages` {DEPLOY}",
    f"{_SET} (home|siteurl)": "Edit shop.url in the platform file, then run: thems-jobs provision",
    "maintenance-mode": "Run: thems-jobs maintenance on|off|status",
    "scaffold|(plugin|theme) scaffold": f"Write the code elsewhere, name it {DEPLOY}",
    "cli update": "Name another release in binaries.wp_cli in the platform file",
    "package (install|update|uninstall)": f"Add the package as a plugin {DEPLOY}",
}
OTHER_SITE = re.compile(r"--(path|ssh|http)(=|$)")
# Commands whose third word is a subcommand, or names a user, option or plugin. It is never a value.
NAMING = ("user", "option", "post", "plugin", "theme", "cron", "wc", "transient", "language", "action-scheduler")
FREE_TEXT = ("eval", "eval-file", "search-replace")  # their second word is a value
COMMAND, WORD = re.compile(r"[a-z][a-z_-]{0,30}"), re.compile(r"[\w.-]{1,40}")
HIDDEN = "…"


def list_wp_words(arguments: Sequence[str]) -> list[str]:
    """Return the positional arguments of a WP-CLI command. Its flags may stand anywhere, and have the form --a=b."""
    return [word for word in arguments if not word.startswith("--")]


def check_wp_command(arguments: Sequence[str]) -> list[str]:
    """Return one sentence for each reason to refuse a WP-CLI command; [] if it may run."""
    words = list_wp_words(arguments)
    aliases = [word for word in words[:1] if word.startswith("@")]
    others = [*aliases, *(word.partition("=")[0] for word in arguments if OTHER_SITE.match(word))]
    found = [f"{word}: wp always runs in the shop's live release. Leave it out." for word in others]
    command = " ".join(words[len(aliases) :])
    for pattern, instead in {} if "--help" in arguments else INSTEAD.items():
        if match := re.match(f"({pattern})( |$)", command):
            found.append(f"wp {match[1]}: this has no effect here, or would change the read-only release. {instead}")
    return found


def redact_wp_command(arguments: Sequence[str]) -> list[str]:
    """Return a WP-CLI command with its subcommands and flag names, but without values: any of them may be a secret."""
    first = next(iter(list_wp_words(arguments)), "")
    # What each positional argument must look like to be shown.
    forms = [COMMAND, COMMAND, WORD][: 3 if first in NAMING else 1 if first in FREE_TEXT else 2]
    shown = []
    for word in arguments:
        if word.startswith("--"):
            name, equals, _ = word.partition("=")
            shown.append(name + (equals and f"={HIDDEN}") if WORD.fullmatch(name) else HIDDEN)
        else:
            shown.append(word if forms and forms.pop(0).fullmatch(word) else HIDDEN)
    return shown


def redact_shell_command(arguments: Sequence[str]) -> list[str]:
    """Return the program that a shell command starts, also behind sudo, without its arguments."""
    words = " ".join(arguments).split()
    count = 2 if words[:1] == ["sudo"] else 1
    shown = [word if re.fullmatch(r"[\w/][\w./-]*", word) else HIDDEN for word in words[:count]]
    return [*shown, HIDDEN] if words[count:] else shown
