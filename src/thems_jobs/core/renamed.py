"""Old names and their replacements. An old name still works, with a warning that gives the new one."""

from collections.abc import Sequence

# Old command -> new command. The words of a subcommand are separated by a space.
COMMANDS = {
    "make-ready": "warm-pool",
    "forget": "purge",
    "store-copy": "store-replicate",
    "node": "node-check",
    "zabbix-sync --page": "dashboard",
    "zabbix-sync --web-ui": "dashboard",
    "lab pages": "lab page-cache",
    "lab monitor": "lab log-server",
    "lab visitors": "lab traffic",
    "lab fault cut": "lab fault partition",
    "lab fault half-node": "lab fault degraded-node",
}

# Command (by its new name) -> old flag -> new flag.
FLAGS = {
    "certificate": {"--nightly": "--scheduled"},
    "jobs-sync apply": {"--disable-left": "--disable-orphans"},
    "jobs-sync plan": {"--disable-left": "--disable-orphans"},
    "lab up": {"--pretended": "--simulated"},
    "logs": {"--count": "--limit", "--page": "--web-ui"},
    "os-upgrade": {"--nightly": "--scheduled"},
    "provision": {"--avoid": "--exclude-node"},
    "restore": {"--anew": "--force"},
    "restore-test": {"--nightly": "--scheduled"},
    "store-replicate": {
        "--back": "--from-replica",
        "--delete": "--max-delete",
        "--lately": "--incremental",
        "--minutes": "--loop-minutes",
    },
    "template build": {"--anew": "--force"},
    "wordpress-update": {
        "--anew": "--force",
        "--hourly": "--scheduled",
        "--looks-right": "--accept-visual-changes",
        "--untried": "--skip-staging",
    },
}

# Old step name -> new step name. The record's measured durations are translated when it is read.
STEPS = {
    "forget": "drop-claim",
    "reserve": "reserve-vmid",
    "settle": "clear-reservations",
    "configure": "set-hardware",
    "accept": "add-password",
    "revoke": "revoke-password",
    "certify": "issue-certificate",
    "install": "unpack-release",
    "try": "test-release",
    "switch": "activate-release",
    "watch": "watch-errors",
    "prepare": "download-packages",
    "revert": "revert-packages",
    "prove": "verify-backup",
    "halt": "stop-db",
    "empty": "wipe-db",
    "load": "restore-db",
    "admit": "add-backend",
    "await-up": "await-healthy",
    "widen": "raise-weight",
    "withdraw": "drain",
    "restore": "undrain",
    "retire": "remove-backend",
    "await-successor": "await-failover",
    "sign-off": "flush-logs",
    "await-lines": "await-logs",
    "hold": "hold-for-logs",
    "keep": "retain",
    "stand-by": "park",
    "recall": "wake",
    "discard": "destroy-idle",
    "set-aside": "revert-template",
    "grow": "resize-disk",
    "await-grow": "await-resize",
}

# Old runbook reference -> new reference.
REFERENCES = {
    "addresses-used-up": "ip-range-exhausted",
    "authority-refused": "acme-failed",
    "await-boot-deadline": "boot-timeout",
    "await-drain-deadline": "drain-timeout",
    "await-lines-deadline": "log-shipping-timeout",
    "await-soak-deadline": "canary-timeout",
    "await-successor-deadline": "failover-timeout",
    "await-sync-deadline": "galera-sync-timeout",
    "await-up-deadline": "health-check-timeout",
    "await-upgrade-deadline": "first-boot-timeout",
    "canary-errors": "canary-log-errors",
    "canary-failures": "canary-5xx-rate",
    "canary-refusals": "canary-4xx-rate",
    "canary-visits": "canary-low-traffic",
    "certificate-ends": "certificate-expiring",
    "claim-of-another": "claim-conflict",
    "copy-would-shrink": "replica-delete-limit",
    "database-release": "database-version-mismatch",
    "definition-broken": "job-definition-invalid",
    "effect-failed": "step-failed",
    "event-near": "event-imminent",
    "foreign-machine": "unmanaged-vm",
    "job-moved": "job-changed-concurrently",
    "job-of-other-kind": "job-type-conflict",
    "no-web-machine": "no-web-server",
    "not-pushed": "git-push-failed",
    "not-serving": "platform-degraded",
    "nothing-to-go-back-to": "no-rollback-target",
    "package-altered": "checksum-mismatch",
    "part-unknown": "plugin-not-found",
    "release-looks-different": "visual-regression",
    "release-taken-back": "release-rolled-back",
    "requirement-unmet": "version-conflict",
    "restore-not-named": "backup-not-specified",
    "store-copies-missing": "store-under-replicated",
    "store-machine-away": "store-node-down",
    "trial-impossible": "staging-baseline-failed",
    "unknown-server": "unknown-backend",
    "vmids-used-up": "vmid-range-exhausted",
    "vrrp-holder": "vip-holder",
    "wrong-file": "config-invalid",
    **{
        f"await-{task}-deadline": "proxmox-task-timeout"
        for task in ("clone", "convert", "copy", "create", "destroy", "grow", "stop", "unlock")
    },
}

# Kind of file -> old key -> new name of its last part. The other parts have their new names; * stands for any name.
CONFIG_KEYS = {
    "platform": {
        "keep_old_hours": "rollback_retention_hours",
        "reach.pretended": "simulated",
        "balancing.address": "vip",
        "balancing.admit_weight": "initial_weight",
        "balancing.page_memory_s": "page_cache_ttl_s",
        "balancing.limits": "rate_limits",
        "balancing.rate_limits.password": "password_reset",
        "balancing.unlimited": "rate_limit_allowlist",
        "balancing.in_front": "trusted_proxies",
        "balancing.https.authority": "acme",
        "balancing.https.acme.key_file": "account_key_file",
        "balancing.https.acme.url": "directory_url",
        "balancing.https.names": "extra_domains",
        "balancing.https.only_s": "hsts_max_age_s",
        "tiers.*.ready": "warm_pool",
        "database.cluster.address": "vip",
        "database.cluster.backup.fresh_s": "max_age_s",
        "database.cluster.backup.key_file": "encryption_key_file",
        "store.copy": "replica",
        "store.cluster.names_folder": "metadata_backup_folder",
        "store.buckets.*.old_versions_days": "version_retention_days",
        "store.buckets.*.locked_days": "object_lock_days",
        "logs.address": "vip",
        "logs.kept_days": "retention_days",
        "logs.programs": "binaries_folder",
        "shop.address": "url",
        "shop.site": "manifest",
        "shop.folder": "cache_folder",
        "shop.bucket": "release_bucket",
        "shop.uploads.address": "url",
        "shop.uploads.pictures": "public_bucket",
        "shop.uploads.others": "private_bucket",
        "shop.advisories": "vulnerability_feed",
        "shop.mail_relay": "smtp_relay",
        "shop.mail_login": "smtp_login",
        "zabbix.address": "url",
        "zabbix.telegram.address": "url",
        "zabbix.mail_to": "watchdog_email",
        "edges.home": "origin",
        "edges.disk_gib": "cache_gib",
        "edges.dns.countries_file": "geoip_file",
        "messages": "notifications",
        "notifications.addresses_file": "urls_file",
        "notifications.about": "outcomes",
        "timeouts.up_s": "health_check_s",
        "timeouts.patience_s": "gate_s",
        "timeouts.turn_s": "lock_wait_s",
        "timeouts.sync_s": "state_transfer_s",
        "timeouts.backup_s": "proxmox_backup_s",
    },
    "site": {
        "pages": "smoke_test_pages",
        "wait_hours": "min_release_age_hours",
        "quiet_hours": "maintenance_window",
    },
}

# Removed key of the platform file -> the keys that replace it. A removed key is an error.
REMOVED_CONFIG_KEYS = {"database.cluster.backup.keep": "keep_daily, keep_weekly and keep_monthly"}


def translate_arguments(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Replace old commands and flags in a command line, given without the program name.

    Return the new arguments and the replacements made (old name -> new name). Arguments after `--` are not changed.
    """
    words, replaced = list(arguments), dict[str, str]()
    for old, new in COMMANDS.items():
        command, _, last = old.rpartition(" ")
        if last.startswith("--") and words[:1] == [command] and last in words:  # a flag that became a command
            words.insert(1, words.pop(words.index(last)))
        if words[: len(old.split())] == old.split():
            words[: len(old.split())], replaced[old] = new.split(), new
    flags = FLAGS.get(" ".join(words[:2])) or FLAGS.get(" ".join(words[:1]), {})
    for index, word in enumerate(words[: words.index("--")] if "--" in words else words):
        flag, equals, value = word.partition("=")
        if flag in flags:
            words[index], replaced[flag] = flags[flag] + equals + value, flags[flag]
    return words, replaced
