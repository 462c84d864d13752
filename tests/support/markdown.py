"""Markdown for generated pages."""


def render_table(header: tuple[str, ...], rows: list[tuple[str, ...]]) -> list[str]:
    """Return the lines of a table, after an empty one."""
    cells = [
        [" ".join(cell.split()).replace("|", "\\|") for cell in row] for row in (header, ("---",) * len(header), *rows)
    ]
    return ["", *(f"| {' | '.join(row)} |" for row in cells)]
