"""The `jenkins` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated, Literal

from thems_jobs.core.schema.local_file import STRICT, LocalFile

RoutineJob = Literal[
    "zabbix-sync", "galera-health", "store-replicate", "event-calendar", "return-to-baseline", "warm-pool",
    "binlog-collect", "autoscale", "tamper",
]  # fmt: skip


@dataclass(frozen=True)
class JenkinsConfig:
    """The Jenkins controller, and where its agents get the platform file and thems-jobs."""

    url: str = ""
    """URL of the controller. `--jenkins-url` overrides it."""
    user: str = "jobs-sync"
    """Account with which `jobs-sync` signs in."""
    token_file: Annotated[str, LocalFile(variable="THEMS_JENKINS_TOKEN_FILE")] = "secrets/jenkins-token"  # noqa: S105
    """File with an API token of that account, or its password."""
    folder_name: str = ""
    """Jenkins folder for the jobs and their credentials. Each platform needs its own. If omitted, `name`."""
    repository: str = ""
    """URL of the git repository that has this file. If omitted, the remote `origin` of its checkout."""
    branch: str = ""
    """Branch of `repository` that the jobs follow. If omitted, the current branch."""
    package_repository: str = ""
    """URL of the git repository from which agents install thems-jobs. If omitted, the remote `origin` of the checkout
    from which `jobs-sync` runs. Without such a checkout, agents run the `thems-jobs` that is installed on them."""
    package_version: str = ""
    """Branch, tag or commit of `package_repository`. If omitted, the commit from which `jobs-sync` runs."""
    git_credentials: str = ""
    """Id of a Jenkins credential that can read both repositories. If omitted, the agent's account needs access."""
    approvers: tuple[str, ...] = ()
    """Jenkins users and groups who may approve a plan, besides administrators. If omitted, the controller's
    `THEMS_APPROVERS`; if that is not set either, everyone who may build."""
    skip: tuple[RoutineJob, ...] = ()
    """Jobs that `routine` does not run."""
    __pydantic_config__ = STRICT
