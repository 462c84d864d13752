"""Text around a stamp or the record is ignored and kept. Damage is never mistaken for a note."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from thems_jobs.core import notes, record
from thems_jobs.core.facts import ImageStamp, Phase, Promotion, Stamp, TemplateStage
from thems_jobs.core.machines.identity import read_stamp, write_stamp
from thems_jobs.core.machines.image import read_image_stamp, write_image_stamp
from thems_jobs.core.record import Claim, Record


@dataclass(frozen=True)
class Kind:
    """Two values of what a kind of VM stores. `read` returns None if it is damaged."""

    old: Any
    new: Any
    read: Callable[[str], Any]
    write: Callable[[Any, str], str]


def read_record(text: str) -> Record | None:
    try:
        return record.read(text, "shop")
    except ValueError:
        return None


STAMP = Stamp("shop", "shop-web-1", 1100, "web", Phase.BUILDING)
IMAGE = ImageStamp("shop", "shop-web", 1199, "web", TemplateStage.SEALED)
CLAIM = Claim("show", {"web": 4}, 2e9, "anna", f"``` {record.HEADING.format(name='shop')} {{}}")
KINDS = {
    "stamp": Kind(STAMP, replace(STAMP, phase=Phase.SERVING, host_key="key"), read_stamp, write_stamp),
    "template": Kind(IMAGE, replace(IMAGE, promotion=Promotion.UNDONE), read_image_stamp, write_image_stamp),
    "record": Kind(
        Record(seconds={"clone": 3}), Record(claims=(CLAIM,)), read_record,
        lambda value, text: record.write(value, "shop", text),
    ),
}  # fmt: skip
every_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
NOTES = [
    "Ticket 4711", "a {brace", "a brace}", "{placeholder}", '{"ticket": 4711}', "{}", '{"vmid": 7, "claims": 1}',
    '```json\n{"a": {"b": 1}}\n```', "```", "# Właściciel: Анна\r\n\r\n- 100% ok",
    *(f"Before the change:\n```\n{kind.write(kind.new, '')}\n```" for kind in KINDS.values()),
]  # fmt: skip


@every_kind
@pytest.mark.parametrize("note", NOTES)
@pytest.mark.parametrize("layout", ["{note}\n{own}", "{own}\n{note}", "{own}{note}", "{note}\r\n\r\n{own}\r\n{note}"])
def test_a_note_is_ignored_and_kept(kind: Kind, note: str, layout: str) -> None:
    old, new = (layout.format(note=note, own=kind.write(value, "")) for value in (kind.old, kind.new))
    assert kind.read(old) == kind.old
    assert kind.write(kind.new, old) == new


@every_kind
@given(above=st.text(), below=st.text())
def test_any_text_is_a_note(kind: Kind, above: str, below: str) -> None:
    text = kind.write(kind.new, f"{above}\n{kind.write(kind.old, '')}\n{below}")
    assert (kind.read(text), text) == (kind.new, f"{above}\n{kind.write(kind.new, '')}\n{below}")


@every_kind
@pytest.mark.parametrize("between", ["\r\n", "\nTicket 4711\n", '\n{"ticket": 1}\n', "\n{urgent}\n", "\n```json\n"])
def test_text_may_follow_the_heading(kind: Kind, between: str) -> None:
    text = kind.write(kind.old, "").replace("\n", between)
    assert kind.read(text) == kind.old
    assert kind.write(kind.new, text) == between.lstrip() + kind.write(kind.new, "")


@every_kind
def test_damage_is_not_hidden_by_a_quoted_copy(kind: Kind) -> None:
    own, copy = kind.write(kind.new, ""), f"\n```\n{kind.write(kind.old, '')}\n```"
    for damaged in (own[:-1], own.replace('":', '"', 1), own.replace('",', '"},', 1), f"{own}\n{own}"):
        assert kind.read(damaged) is None
        assert kind.read(damaged + copy) is None


def test_a_stray_brace_does_not_turn_the_claims_into_a_note() -> None:
    text = record.write(Record(claims=(CLAIM,), asks=(record.Lease("t", "anna", 1),)), "shop")
    assert read_record(text.replace(',"claims"', '},"claims"')) is None


def test_a_record_that_was_overwritten_is_reset_only_on_request() -> None:
    assert read_record("Do not delete") is None
    assert read_record("Do not delete\n{}") == Record()


def test_a_note_above_does_not_hide_that_a_record_is_another_platform_s() -> None:
    with pytest.raises(ValueError, match="platform ware"):
        record.read("Ticket 4711\n" + record.write(Record(), "ware"), "shop")


@every_kind
@pytest.mark.parametrize("layout", ["{note}\n{own}", "{own}\n{note}"])
def test_a_note_that_fills_the_description_loses_its_end(kind: Kind, layout: str) -> None:
    own = kind.write(kind.old, "")
    text = layout.format(own=own, note="Ticket 4711".ljust(notes.LIMIT - len(own) - 1, "ż"))
    assert kind.write(kind.old, text) == text
    text = kind.write(kind.new, text)
    assert kind.read(text) == kind.new
    assert notes.LIMIT - len(notes.CUT) < len(text) <= notes.LIMIT
    assert "Ticket 4711" in text
    assert kind.write(kind.new, text).count(notes.CUT) == 1
