"""The operator's customizations: configuration snippets, Ansible roles and hooks. See docs/how-to/customize.md."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.schema.platform import Platform

ALL_TIERS = "all"  # as Ansible's group
HOOKED_JOBS = (
    "accept-host-keys", "backup", "certificate", "galera-recover", "import", "load-test", "os-rollback", "os-upgrade",
    "provision", "restore", "restore-test", "scale", "staging", "template-build", "warm-pool", "wordpress-rollback",
    "wordpress-update",
)  # fmt: skip
ONE_AT_A_TIME = (
    "Any other snippets are removed. In each tier, serving VMs change one at a time, with a smoke test. "
    "That takes several times the estimate."
)
NOT_DYNAMIC = "A database setting that is not dynamic takes effect at a node's next restart."


@dataclass(frozen=True)
class Service:
    """A service that takes snippets. They are the files `*SUFFIX` in its directory, for the tiers with `role`.

    `protected` maps a pattern for the start of a line to the reason why a snippet may not have it. It guards against
    mistakes only: anyone who can commit a snippet can commit a role.
    """

    suffix: str
    role: str
    protected: Mapping[str, str]


_MYSQL = r"(loose[-_])?((skip|enable|disable)[-_])?"  # prefixes of an option's name
_SHARED_CACHES = "caches could show one customer's page to another"
SERVICES = {
    "php": Service(".ini", "web", {
        r"thems\.|user_ini\.|auto_(pre|ap)pend_file|allow_url_include|opcache\.preload|extension_dir":
            "it would let PHP run code outside a release",
        r"log_errors|error_log\b": "deployments and canaries watch the error log",
        r"realpath_cache_|opcache\.revalidate_path": "deployments rely on it to switch releases at once",
        r"display_(startup_)?errors": "customers would see paths and queries. Read them with: thems-jobs logs",
        r"(zend_)?extension\b": "name the extension in the platform file, which also installs it",
    }),
    "apache": Service(".conf", "web", {
        r"(Set|Add)Handler|ForceType|Action\b|Options|AllowOverride|(?!#).*(fcgi:|[\[,](H|handler)=)":
            "it could make Apache run or list uploaded files",
        r"ErrorLog": "deployments and canaries watch the error log",
        r"Header\s+(\w+\*?\s+){1,2}\"?Cache-Control|ExpiresDefault": _SHARED_CACHES,
        r"Require|</?Require|Allow\b|Satisfy|AuthMerging": "it would override the rules that protect paid downloads "
        "and hidden files. Deny requests in an HAProxy snippet",
        r"(Script)?Alias|DocumentRoot|Include": "it would reach files outside a release",
        r"RemoteIP": "rate limits and logs rely on the client's IP",
        r"Listen|<VirtualHost|User\b|Group\b": "health checks and the firewall rely on it",
    }),
    "mysql": Service(".cnf", "database", {
        r"\[(?!mysqld\])|!include": "a snippet has only the group [mysqld]",
        _MYSQL + r"(wsrep|pxc|gtid|server[-_]id|binlog[-_](format|do|ignore|row[-_]image)|log[-_](bin\b|slave|replica)"
        r"|innodb[-_]autoinc|default[-_]storage|read[-_]only|auto[-_]increment|(binlog[-_])?expire[-_]logs)":
            "replication and point-in-time recovery rely on it",
        _MYSQL + r"(sync[-_]binlog|innodb[-_](flush[-_](log|method)|doublewrite|force)|debug[-_]no[-_]sync)":
            "a power cut could lose orders",
        _MYSQL + r"(autocommit|completion[-_]type|init[-_]connect|(innodb|transaction|tx|super)[-_]read[-_]only)":
            "the shop's writes might not be committed",
        _MYSQL + r"(lower[-_]case[-_]table|innodb[-_](page[-_]size|data[-_](file[-_]path|home)|log[-_]group"
        r"|undo[-_]directory))": "it must match the existing data, or the node fails at its next restart",
        _MYSQL + r"(ssl|tls|require[-_]secure|grant[-_]tables|init[-_]file|secure[-_]file|local[-_]infile)":
            "it protects the data",
        _MYSQL + r"(datadir|port\b|socket|bind[-_]address|networking|user\b)": "the jobs and proxies rely on it",
        _MYSQL + r"(max[-_]connections|innodb[-_](buffer[-_]pool[-_]size|io[-_]capacity\b))":
            "it follows from the platform file, and capacity checks rely on it",
    }),
    "haproxy": Service(".cfg", "balancer", {
        r"(?!#|$|(acl|http-request|http-response|http-after-response|redirect)\s)":
            "a snippet has only the rules acl, http-request, http-response, http-after-response and redirect",
        r"acl\s+(?!\s|custom)": "start its name with custom, because HAProxy merges ACLs that have the same name",
        r"http-\S+\s+(allow|set-src|track-sc)": "it would bypass the rate limits",
        r"http-(after-)?response\s+\S+\s+\"?Cache-Control": _SHARED_CACHES,
        r"http-request\s+\w+-header\s+X-Forwarded-(For|Proto)\b":
            "the web servers take the client's IP and HTTPS from it",
    }),
}  # fmt: skip


@dataclass(frozen=True)
class Custom:
    """The contents of `custom_folder`. All names are paths relative to it, such as `php/uploads.ini`."""

    snippets: Mapping[str, str] = field(default_factory=dict)  # the text
    roles: Mapping[str, str] = field(default_factory=dict)  # a digest of its files
    hooks: Mapping[str, str] = field(default_factory=dict)  # a digest of the file

    def select(self, platform: Platform, tier: str) -> "Custom":
        """Return the snippets and roles of one tier."""
        role = platform.tiers[tier].role
        return Custom(
            {name: text for name, text in self.snippets.items() if SERVICES[name.split("/")[0]].role == role},
            {
                name: self.roles[name]
                for group in (ALL_TIERS, tier)
                for name in self.roles
                if name.split("/")[1] == group
            },
        )

    @property
    def names(self) -> list[str]:
        """The snippets and roles, in the order in which they are applied."""
        return [*self.snippets, *self.roles]


def find_protected(service: str, text: str) -> Iterator[tuple[int, str]]:
    """Yield (line number, sentence) for each line of a snippet that changes a setting on which safety depends."""
    for number, line in _split_directives(service, text):
        for pattern, reason in SERVICES[service].protected.items():
            if re.match(pattern, line, re.IGNORECASE):
                yield number, f"{line[:60]!r} is not allowed: {reason}."
                break


def _split_directives(service: str, text: str) -> Iterator[tuple[int, str]]:
    """Yield (number of its first line, directive). Only Apache continues a line that ends in a backslash."""
    lines = enumerate(text.splitlines(), 1)
    for number, first in lines:
        directive = first
        while service == "apache" and directive.endswith("\\") and (following := next(lines, None)):
            directive = directive[:-1] + following[1]
        yield number, directive.strip()


def add_to_plan(platform: Platform, custom: Custom, job: str, plan: Plan, facts: Facts) -> Plan:
    """Return the plan with the customizations that its steps apply and the hooks around them, as notes and digest."""
    converged = {step.target for step in plan.steps if step.action is Action.CONVERGE}
    notes, applied, is_rolling = list[str](), dict[str, str](), False
    for tier in platform.tiers:
        own = custom.select(platform, tier)
        if own.names and any(find_tier(platform, name) == tier for name in converged):
            notes.append(f"Tier {tier} gets {', '.join(own.names)}.")
            applied |= {**own.snippets, **own.roles}
            is_running = any(machine.name in converged and machine.running for machine in facts.list_machines(tier))
            notes += [NOT_DYNAMIC] if is_running and own.names[0].startswith("mysql/") else []
            is_rolling |= is_running
    notes += [ONE_AT_A_TIME] if is_rolling else []
    for when, name in {"First": f"hooks/pre-{job}", "Afterwards": f"hooks/post-{job}"}.items():
        if plan.steps and name in custom.hooks:
            notes.append(f"{when}, {name} runs.")
            applied[name] = custom.hooks[name]
    versions = tuple(f"{name} {hashlib.sha256(text.encode()).hexdigest()[:12]}" for name, text in applied.items())
    return replace(plan, notes=(*plan.notes, *notes), customizations=versions)
