"""The generated reference pages and JSON Schemas match the source."""

from tests.support.generated_docs import REFERENCE, render_pages


def test_no_generated_page_is_stale() -> None:
    stale = [name for name, content in render_pages().items() if (REFERENCE / name).read_text() != content]
    assert not stale, "run: make generate"
