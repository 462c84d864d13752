"""Which WP-CLI commands are refused, and what the audit log shows of a command."""

import shlex

import pytest

from thems_jobs.core.chores import check_wp_command, redact_shell_command, redact_wp_command


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("plugin install hello --activate", "`plugins`"), ("--skip-plugins plugin --quiet upgrade --all", "`plugins`"),
        ("option update active_plugins []", "`plugins`"), ("theme activate x", "`theme`"),
        ("core update", "`core`"), ("config set WP_DEBUG true", "`constants`"),
        ("language plugin install --all de_DE", "`languages`"), ("core language install de_DE", "`languages`"),
        ("maintenance-mode activate", "thems-jobs maintenance"), ("cli update", "binaries.wp_cli"),
        ("@all user list", "@all"), ("user list --path=/srv/shop/next", "--path"),
    ],
)  # fmt: skip
def test_a_change_of_the_release_is_refused_with_advice(command: str, advice: str) -> None:
    (sentence,) = check_wp_command(command.split())
    assert advice in sentence


@pytest.mark.parametrize(
    "command",
    [
        "plugin list", "plugin install --help", "help plugin install", "core update-db", "theme mod set a b",
        "option update homepage 1", "db export -", "search-replace @a plugin", "cron event run --due-now",
        "wc product update 5 --user=admin", "config get DB_NAME",
    ],
)  # fmt: skip
def test_other_commands_run(command: str) -> None:
    assert check_wp_command(command.split()) == []


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("user update admin --user_pass=secret", "user update admin --user_pass=…"),
        ("user check-password admin secret", "user check-password admin …"),
        ("--quiet option update api_key secret", "--quiet option update api_key …"),
        ("db query 'UPDATE t SET a = 1'", "db query …"), ("search-replace old new", "search-replace … …"),
        ("license Key123", "license …"),
    ],
)  # fmt: skip
def test_the_audit_log_has_no_values(command: str, shown: str) -> None:
    assert " ".join(redact_wp_command(shlex.split(command))) == shown


def test_the_audit_log_has_only_the_program_of_a_shell_command() -> None:
    assert redact_shell_command(["sudo", "mariadb", "-psecret"]) == ["sudo", "mariadb", "…"]
    assert redact_shell_command(["TOKEN=secret curl"]) == ["…", "…"]
    assert redact_shell_command([]) == []
