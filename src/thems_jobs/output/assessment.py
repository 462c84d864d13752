"""The report of `import assess`, for the terminal and as a page for the shop's owner."""

from pathlib import Path

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from thems_jobs.core.importing.assessment import Assessment
from thems_jobs.output.report import create_environment, write_atomically
from thems_jobs.output.terminal import make_text

SIGNS = {"ok": ("✓", "green"), "note": ("→", "cyan"), "check": ("!", "yellow")}


def render_assessment(found: Assessment) -> RenderableType:
    """Render the figures, a table for each section, and the summary last."""
    figures = Table.grid(padding=(0, 2))
    for title, value in found.figures.items():
        figures.add_row(make_text(title, "dim"), make_text(value))
    parts: list[RenderableType] = [figures]
    for title, findings in found.sections.items():
        table = Table.grid(padding=(0, 1))
        for width in (1, 22, None):
            table.add_column(width=width, overflow="fold")
        for one in findings:
            table.add_row(Text(*SIGNS[one.level]), make_text(one.subject), make_text(one.short_text))
        parts += [Text(), Text(title, "bold"), table]
    return Group(*parts, Text(), make_text(found.summary, "bold"))


def write_assessment(found: Assessment, folder: Path) -> Path:
    """Write a self-contained assessment.html, and return its path."""
    page = create_environment().get_template("assessment.html.j2").render(found=found)
    write_atomically(folder / "assessment.html", page)
    return folder / "assessment.html"
