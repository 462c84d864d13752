"""The command fetch-binaries: fill the control node's cache before a job needs it."""

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("fetch-binaries", epilog="Example: thems-jobs fetch-binaries")
@add_shared_options("platform_file")
def fetch_binaries(invocation: Invocation) -> None:
    """Download or build the upstream binaries.

    Fetches SeaweedFS, MinIO, VictoriaLogs and WP-CLI, if needed and not cached. Reads no secrets and changes no VM.
    """
    from thems_jobs.clients.binaries import Binaries
    from thems_jobs.core.binaries import WP_CLI, select_source
    from thems_jobs.errors import ThemsError
    from thems_jobs.ops.binaries import list_binaries

    platform = execute.load_platform(invocation)
    needed = list_binaries(platform)
    for binary in needed:
        print(f"✓ {binary.name}: {Binaries().fetch(binary)}", flush=True)
    if platform.shop:
        try:
            print(f"✓ {WP_CLI.name}: {Binaries().fetch(select_source(platform, WP_CLI))}")
        except ThemsError as error:
            print(f"! {error} Only thems-jobs wp needs it.")
    elif not needed:
        print("This platform has no binaries to fetch.")
