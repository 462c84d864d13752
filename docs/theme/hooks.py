"""MkDocs hooks: https://www.mkdocs.org/dev-guide/plugins/#events."""

import json
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add two pages from the top of the repository."""
    for name in ("SECURITY.md", "CHANGELOG.md"):
        text = (Path(config.docs_dir).parent / name).read_text(encoding="utf-8")
        files.append(File.generated(config, name, content=text.replace("](docs/", "](")))


def on_page_markdown(markdown: str, **_: object) -> str:
    """Point links to those two pages at their place on the site."""
    return re.sub(r"\.\./(SECURITY\.md|CHANGELOG\.md)", r"\1", markdown)


def on_post_build(config: MkDocsConfig) -> None:
    """Index each runbook as one search result, so that its sections do not crowd out the how-to guides."""
    path = Path(config.site_dir, "search", "search_index.json")
    index = json.loads(path.read_bytes())
    index["docs"] = [entry for entry in index["docs"] if not re.match(r"runbooks/.*#", entry["location"])]
    for entry in index["docs"]:  # lunr ranks a match in the heading alone below passing mentions
        if not entry["location"].startswith("runbooks/"):
            entry["text"] += f" ({entry['title']})"
    path.write_text(json.dumps(index))
