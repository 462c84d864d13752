"""The `init` command: its questions, its plan and its progress."""

import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute, prompts
from thems_jobs.cli.options import DEFAULT_PLATFORM, add_shared_options
from thems_jobs.errors import ThemsError
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.jobs.init import Answers, Draft
    from thems_jobs.ops.init.discovery import Cluster
    from thems_jobs.ops.init.steps import SetupStep

EXAMPLES = """
\b
Examples:
  thems-jobs init
  thems-jobs init pve1.example.com --domain shop.example.com --addresses 192.0.2.64/26 --size small
  thems-jobs init pve1.example.com --addresses '10.20.0.0/24 via 10.20.0.1 vlan 20' --dry-run
"""

app = typer.Typer(rich_markup_mode=None)


def _text(metavar: str, text: str) -> typer.models.OptionInfo:
    return typer.Option(metavar=metavar, help=text, show_default=False)  # type: ignore[no-any-return]


@app.command(epilog=EXAMPLES)
@add_shared_options("platform_file", "plan", "yes", "parameters")
def init(
    invocation: Invocation,
    url: Annotated[str, typer.Argument(help="One Proxmox node's name or URL.", show_default=False)] = "",
    user: Annotated[str, typer.Option(metavar="LOGIN", help="An administrator, or an API token's ID.")] = "root@pam",
    password_file: Annotated[Path | None, _text("FILE", "Read the password from FILE. It is never stored.")] = None,
    fingerprint: Annotated[str, _text("SHA256", "Accept only the node certificate with this fingerprint.")] = "",
    ca_file: Annotated[Path | None, _text("FILE", "Verify the nodes' certificates with this CA.")] = None,
    domain: Annotated[str, _text("NAME", "Question 1: the shop's domain.")] = "",
    email: Annotated[str, _text("ADDRESS", "Question 2: the email address of the shop's administrator.")] = "",
    addresses: Annotated[str, _text("BLOCK", "Question 3: at least 32 free IP addresses.")] = "",
    size: Annotated[str, _text("small|large", "Question 4: the size of the VMs.")] = "",
    storage: Annotated[str, _text("NAME", "Question 5: the storage. [default: shared, with most room]")] = "",
    backups: Annotated[str, _text("DIR", "Question 6: a mounted share for backups and the audit log.")] = "",
    name: Annotated[str, _text("PREFIX", "Name of the pool and prefix of the VMs. [default: shop]")] = "",
    bridge: Annotated[str, _text("NAME", "Bridge or VNet. [default: the one with the block's subnet]")] = "",
    node: Annotated[list[str] | None, _text("NAME", "Use only this node; repeatable. [default: all]")] = None,
    dns: Annotated[list[str] | None, _text("IP", "The VMs' DNS server; repeatable. [default: the nodes']")] = None,
    control_network: Annotated[
        list[str] | None, _text("CIDR", "May reach the VMs' SSH; repeatable. [default: this host's subnet]")
    ] = None,
    image: Annotated[str, _text("VOLUME", "A cloud image on the nodes. [default: download Debian 13]")] = "",
    image_mirror: Annotated[str, _text("URL", "A mirror of Debian 13's cloud images.")] = "",
    without: Annotated[list[str] | None, _text("PART", "Leave out https, store or monitoring; repeatable.")] = None,
    settings: Annotated[
        list[str] | None, typer.Option("--set", metavar="KEY=VALUE", help="Add a key to the platform file; repeatable.")
    ] = None,
    no_ha: Annotated[bool, typer.Option("--no-ha", help="Do not put the record VM under Proxmox HA.")] = False,
    new_secrets: Annotated[
        bool, typer.Option("--new-secrets", help="Create missing secrets for an existing platform file.")
    ] = False,
) -> None:
    """Set up a new platform in this directory.

    Logs in to Proxmox, asks six questions and shows a plan. It creates no VM that runs: `up` does that.
    Run it again to create whatever an existing platform file still needs. It never overwrites a secret.
    """
    from thems_jobs.clients.cloud_images import MIRROR
    from thems_jobs.clock import SystemClock
    from thems_jobs.jobs import init as job
    from thems_jobs.ops.init.discovery import discover

    nodes, servers, *lists = (tuple(values or ()) for values in (node, dns, without, settings, control_network))
    answers = job.Answers(domain, email, addresses, size, storage, backups, name, bridge, nodes, servers, image, *lists)
    path, mirror = (invocation.platform_file or DEFAULT_PLATFORM).absolute(), (image_mirror or MIRROR).rstrip("/")
    login = prompts.LoginOptions(url, user, password_file, fingerprint, ca_file)
    existing = job.read_draft(path, answers) if path.exists() else None
    execute.raise_usage_errors([*job.validate(answers), *prompts.list_unanswered(login, answers, existing)])
    admin, url = prompts.log_in(login, existing.platform if existing else None)
    if (draft := existing) is None:
        with prompts.show_progress("Looking at the cluster"):
            cluster = discover(admin, url, answers.node, ca_file.read_text() if ca_file else "")
        job.check_cluster(answers, cluster)
        answers = _ask(answers, cluster)
        with prompts.show_progress("Checking the addresses and the capacity"):
            draft = job.draft_platform(answers, cluster, path, mirror)
    steps = job.plan(draft, admin, SystemClock(), mirror=mirror, with_ha=not no_ha, new_secrets=new_secrets)
    _apply(draft, steps, invocation)


def _ask(answers: "Answers", cluster: "Cluster") -> "Answers":
    """Return the answers with those to the open questions. Without a terminal, only the storage can be open."""
    from thems_jobs.core import init_choices as choices
    from thems_jobs.jobs.init import choose_free_network, parse_backups
    from thems_jobs.output import init as output

    usable = choices.list_storages(cluster.resources.storages, cluster.nodes)
    domain = answers.domain or prompts.ask("The shop's domain", choices.parse_domain)
    email = answers.email or prompts.ask("The email address of its administrator", choices.parse_email)
    addresses = answers.addresses or prompts.ask(
        "Free IP addresses", lambda text: choose_free_network(text, answers, cluster),
        output.describe_block_question(cluster.bridges),
    )  # fmt: skip
    size = answers.size or prompts.ask("Size", choices.parse_size, output.describe_sizes(answers.without), "small")
    storage = answers.storage
    if not storage and len(usable) > 1 and sys.stdin.isatty():
        storage = prompts.ask(
            "Storage", lambda text: choices.choose_storage(text, usable), output.describe_storages(usable),
            usable[0].name,
        )  # fmt: skip
    backups = answers.backups or prompts.ask("Directory for backups", parse_backups, output.BACKUPS_QUESTION)
    return replace(
        answers, domain=domain, email=email, addresses=addresses, size=size, storage=storage, backups=backups
    )


def _apply(draft: "Draft", steps: "Sequence[SetupStep]", invocation: Invocation) -> None:
    """Show the plan, perform it if it is approved, and end with the checks of `doctor`."""
    from thems_jobs.output import init as output

    console = errors.create_console(sys.stdout)
    rows = [(step.subject, step.detail) for step in steps]
    console.print(output.render_plan(draft.platform, draft.files.get(draft.path, ""), rows, draft.warnings))
    if invocation.plan_only:
        console.print("Nothing was changed.")
        return
    if steps and not (invocation.yes or prompts.confirm("Apply this plan?")):
        console.print("Not approved, nothing was changed. To skip the question, use --yes.", style="bold yellow")
        raise typer.Exit(errors.REFUSED)
    for step in steps:
        try:
            with prompts.show_progress(step.subject, done=True):
                step.perform()
        except ThemsError as error:
            errors.print_error(error)
            console.print("Halted. Run the same command again: it continues here.", style="bold red")
            raise typer.Exit(errors.HALTED) from error
    _finish(draft)


def _finish(draft: "Draft") -> None:
    """Check the new setup with the jobs' own token, print what is not in order and what comes next, and exit."""
    from thems_jobs.core.checks import Result, has_passed
    from thems_jobs.jobs.doctor import run_checks
    from thems_jobs.jobs.readiness import add_readiness
    from thems_jobs.ops.init.steps import format_path
    from thems_jobs.output import first_day, terminal

    platform, console = draft.platform, errors.create_console(sys.stdout)
    with prompts.show_progress("Running doctor"), execute.connect(platform) as (clients, _):
        checks = run_checks(platform, draft.path.resolve().parent, clients.proxmox, clients)
        checks = add_readiness(platform, clients, checks)
    if draft.path in draft.files:
        secrets = format_path(Path(platform.ssh.key_file).parent)
        console.print(terminal.make_text("\n".join(["", *first_day.describe_setup(platform, secrets)])))
    console.print(terminal.render_checks(checks, hidden=(Result.OK, Result.NEXT_STEP, Result.WAIVED)))
    raise typer.Exit(errors.OK if has_passed(checks) else errors.DEGRADED)
