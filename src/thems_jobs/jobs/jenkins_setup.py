"""For `jobs-sync`: where a platform's builds get their platform file, their secrets and thems-jobs itself."""

import logging
import re
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from thems_jobs import __version__, resources
from thems_jobs.clients.git import query_checkout
from thems_jobs.config import backup_folders
from thems_jobs.config.jenkins_files import get_credential_id, list_secret_files
from thems_jobs.config.platform_file import read_platform
from thems_jobs.config.site_file import get_secret_variable, locate_secret, read_manifest
from thems_jobs.core.jenkins.pipeline import Setup
from thems_jobs.core.schema.jenkins import JenkinsConfig
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import extras
from thems_jobs.errors import UsageError
from thems_jobs.ops.shop.repository import SiteFiles

EXAMPLE_GIT = "//git.example.com/"  # the placeholder in jobs/defaults.yaml
LOCK_ON_AGENT = (
    "Hourly updates will write site.lock.json only on the agent, so that in git falls behind. To have them push it, "
    "set shop.repository: docs/how-to/deploy-wordpress.md."
)
NO_APPROVERS = (
    "jenkins.approvers is not set. Unless the controller sets THEMS_APPROVERS, everyone who may start a job may also "
    "approve its plan, even a restore."
)
FOLDER_NAME = re.compile(r"[A-Za-z0-9][\w.-]*", re.ASCII)


def build_fork_setup(defaults: Mapping[str, str]) -> Setup | None:
    """Return the setup of a fork whose jobs/defaults.yaml has its `git-url`, or None if that is still the example.

    Its jobs run in the fork, and the controller's configuration names the platform file and holds the credentials.
    """
    url, branch = defaults.get("git-url", EXAMPLE_GIT), defaults.get("git-branch", "main")
    if EXAMPLE_GIT in url:
        return None
    variables = {
        "THEMS_FOLDER": defaults.get("jenkins-folder", "shop"), "THEMS_PLATFORM_REPOSITORY": url,
        "THEMS_PLATFORM_BRANCH": branch, "THEMS_REPOSITORY": url, "THEMS_PACKAGE_VERSION": f"refs/heads/{branch}",
        "THEMS_REPOSITORY_CREDENTIALS": defaults.get("git-credentials", ""),
    }  # fmt: skip
    return Setup(variables)


def set_approvers(setup: Setup, config: JenkinsConfig | None) -> Setup:
    """Return the setup with the platform file's approvers. Without any, leave the controller's variable in effect."""
    if config is None or not config.approvers:
        return setup
    return replace(setup, variables={**setup.variables, "THEMS_APPROVERS": ",".join(config.approvers)})


def describe_backup_risks(platform: Platform, platform_file: Path) -> tuple[str, ...]:
    """Return a sentence if the jobs would keep backups or the audit log only on the agent."""
    names = ", ".join(backup_folders.list_agent_only(platform, platform_file.resolve().parent))
    return (f"Only on the Jenkins agent, and lost with it: {names}. {backup_folders.REMEDY}",) if names else ()


def build_setup(platform: Platform, platform_file: Path, environment: Mapping[str, str]) -> Setup:
    """Return a platform's setup. Raise UsageError if agents could not fetch what they need.

    What the `jenkins` section omits comes from the checkouts; in a build, from that build's `environment`.
    """
    config, directory = platform.jenkins, platform_file.resolve().parent
    folder = config.folder_name or platform.name
    known = environment if environment.get("THEMS_PLATFORM_REPOSITORY") else {}
    source, problems = _locate_platform(config, directory, platform_file.name, known)
    package, more = _locate_package(config, known)
    problems += more
    if not FOLDER_NAME.fullmatch(folder):
        problems.append(f"jenkins.folder_name: found {folder!r}, expected letters, digits and dashes.")
    for key, url in (("repository", source["THEMS_PLATFORM_REPOSITORY"]), ("package_repository", package[0])):
        if re.match(r"https?://[^/]*@|\w+://[^/@]*:[^/@]*@", url):
            problems.append(
                f"The git URL on {urlsplit(url).hostname} contains a login, which every job would show: set "
                f"jenkins.{key} to the URL without it, and jenkins.git_credentials."
            )
    if problems:
        raise UsageError("config-invalid", str(platform_file), problems, "Nothing was changed.")
    if not package[0] and not known:
        logging.getLogger(__name__).warning(
            "Install thems-jobs %s on the agents' PATH, or set jenkins.package_repository.", __version__
        )
    if platform.shop and not platform.shop.repository and not known:
        logging.getLogger(__name__).warning(LOCK_ON_AGENT)
    files = list_secret_files(platform) | _list_constant_files(platform)
    variables = {
        "THEMS_FOLDER": folder, **source, "THEMS_PLATFORM": platform_file.name,
        "THEMS_REPOSITORY": package[0], "THEMS_PACKAGE_VERSION": package[1],
        "THEMS_REPOSITORY_CREDENTIALS": config.git_credentials,
        "THEMS_SECRETS": " ".join(f"{variable}={get_credential_id(variable)}" for variable in files),
    }  # fmt: skip
    secrets = {get_credential_id(variable): path for variable, path in files.items()}
    is_other_user = environment.get("THEMS_JENKINS_USER", config.user) != config.user  # never upload a person's token
    secrets["thems-jenkins-token"] = (read_platform(platform_file, {}).jenkins if is_other_user else config).token_file
    return Setup(variables, folder, platform.time_zone, secrets)


def _list_constant_files(platform: Platform) -> dict[str, str]:
    """Return {variable: path} of the site manifest's secret constants. Raise Unreachable if git fails."""
    if platform.shop is None:
        return {}
    site = SiteFiles(platform.shop)
    with site.lock_folder() if platform.shop.repository else nullcontext():
        manifest = site.fetch_manifest()
        paths = extras.list_secret_files(read_manifest(manifest).constants if manifest.exists() else {}).values()
    return {get_secret_variable(path): locate_secret(path, platform.shop.key_file) for path in paths}


def _locate_platform(
    config: JenkinsConfig, directory: Path, name: str, known: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """Return the variables that say where the platform file is in git, and a sentence for each problem."""
    origin = known.get("THEMS_PLATFORM_REPOSITORY") or query_checkout(directory, "remote", "get-url", "origin")
    current = known.get("THEMS_PLATFORM_BRANCH") or query_checkout(directory, "branch", "--show-current")
    url, branch, problems = config.repository or origin, config.branch or current, []
    prefix = query_checkout(directory, "rev-parse", "--show-prefix")
    if not url:
        problems.append(
            "Jenkins fetches this directory from git, but it has no remote: commit it and run "
            "`git remote add origin URL && git push -u origin HEAD`, or set jenkins.repository."
        )
    elif not branch:
        problems.append("This directory is on no git branch: check one out, or set jenkins.branch.")
    elif url == origin and not known and not query_checkout(directory, "rev-parse", f"origin/{branch}:{prefix}{name}"):
        problems.append(f"{name} is not on the branch {branch} of origin: commit it and run `git push -u origin HEAD`.")
    variables = {"THEMS_PLATFORM_REPOSITORY": url, "THEMS_PLATFORM_BRANCH": branch, "THEMS_PLATFORM_DIRECTORY": prefix}
    return variables, problems


def _locate_package(config: JenkinsConfig, known: Mapping[str, str]) -> tuple[tuple[str, str], list[str]]:
    """Return the URL and version of thems-jobs for the agents ("" if they have it installed), and the problems."""
    url, version = known.get("THEMS_REPOSITORY", ""), known.get("THEMS_PACKAGE_VERSION", "")
    checkout, problems = resources.find_checkout(), []
    if checkout and not known:
        url = query_checkout(checkout, "remote", "get-url", "origin")
        version = query_checkout(checkout, "rev-parse", "HEAD")
        is_pushed = query_checkout(checkout, "branch", "--remotes", "--contains", "HEAD")
        if url and not is_pushed and not config.package_version:
            problems.append(
                f"Agents install this commit of thems-jobs, but it is not pushed: push it from {checkout}, or set "
                "jenkins.package_version."
            )
    url, version = config.package_repository or url, config.package_version or version
    if url and not version:
        problems.append("jenkins.package_version: found nothing, expected a branch, tag or commit.")
    return (url, version if url else ""), problems
