"""The command fetch-binaries: fill the control node's cache before a job needs it."""

import typer

from thems_jobs.cli import execute
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

app = typer.Typer(rich_markup_mode=None)


@app.command("fetch-binaries", epilog="Example: thems-jobs fetch-binaries")
@add_shared_options("platform_file")
def fetch_binaries(invocation: Invocation) -> None:
    """Download or build SeaweedFS, MinIO and VictoriaLogs.

    Fetches those that the platform needs and that are not cached yet. Reads no secrets and changes no VM.
    """
    from thems_jobs.clients.binaries import Binaries
    from thems_jobs.ops.binaries import list_binaries

    needed = list_binaries(execute.load_platform(invocation))
    for binary in needed:
        print(f"✓ {binary.name}: {Binaries().fetch(binary)}", flush=True)
    if not needed:
        print("This platform has no binaries to fetch.")
