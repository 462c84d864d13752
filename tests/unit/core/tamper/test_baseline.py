"""What counts as a change, and what a deployment or a person accepts. tests/integration has a real shop."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from thems_jobs.core.tamper.baseline import Baseline, accept, compare, find_last_clean, parse_baseline
from thems_jobs.core.tamper.php_values import unserialize
from thems_jobs.core.tamper.scripts import list_scripts

SITE = "https://shop.example.com"
ANNA = {"privileged user anna": frozenset({"role editor"})}
BEN = {"privileged user ben": frozenset({"role editor"})}
ROLE = {"privileged role seo": frozenset({"edit_pages"})}
CHAT, ADS = (list_scripts(f'<script src="https://{name}.example/a.js"></script>', SITE) for name in ("chat", "ads"))
CLEAN = compare(Baseline("", "wp_", "one", ANNA, has_scripts=False), ANNA, CHAT, "one", 100)


def list_subjects(baseline: Baseline) -> list[str]:
    return [change.subject for change in baseline.changes]


def test_a_change_keeps_its_period_until_it_is_undone() -> None:
    hacked = compare(compare(CLEAN, ANNA | BEN, CHAT, "one", 200), ANNA | BEN, CHAT | ADS, "one", 300)
    assert [(change.after, change.before) for change in hacked.changes] == [(100, 200), (200, 300)]
    assert find_last_clean(hacked.changes) == 100
    assert compare(hacked, ANNA, CHAT, "one", 400).changes == ()


def test_a_removed_user_is_a_change_when_it_returns() -> None:
    assert list_subjects(compare(compare(CLEAN, {}, CHAT, "one", 200), ANNA, CHAT, "one", 300)) == [*ANNA]


def test_a_script_may_come_and_go() -> None:
    assert compare(compare(CLEAN, ANNA, {}, "one", 200), ANNA, CHAT, "one", 300).changes == ()


def test_a_deployment_brings_scripts_and_roles_but_no_users() -> None:
    under_way = compare(CLEAN, ANNA | ROLE, None, "two", 200)
    assert under_way.changes == ()
    assert list_subjects(compare(under_way, ANNA | ROLE | BEN, CHAT | ADS, "two", 300)) == [*BEN]
    assert list_subjects(compare(CLEAN, ANNA | ROLE, CHAT, "one", 200)) == [*ROLE]


def test_neither_a_deployment_nor_an_unreadable_page_ends_a_change() -> None:
    hacked = compare(CLEAN, ANNA, CHAT | ADS, "one", 200)
    assert compare(hacked, ANNA, None, "one", 300).changes == hacked.changes
    assert compare(hacked, ANNA, CHAT | ADS, "two", 300).changes == hacked.changes != ()


def test_a_deployment_does_not_bring_a_script_that_is_in_the_database() -> None:
    assert list_subjects(compare(CLEAN, ANNA, CHAT | ADS, "two", 200, [*CHAT, *ADS])) == [*ADS]


def test_an_id_accepts_only_what_was_shown() -> None:
    hacked = compare(CLEAN, ANNA | BEN, CHAT, "one", 200)
    ids, promoted = [hacked.changes[0].id], ANNA | dict.fromkeys(BEN, frozenset({"role editor", "role administrator"}))
    assert compare(accept(hacked, ids), ANNA | BEN, CHAT, "one", 300).changes == ()
    assert list_subjects(accept(compare(hacked, promoted, CHAT, "one", 300), ids)) == [*BEN]


def test_during_a_deployment_only_a_stored_script_is_reported() -> None:
    page = {**CHAT, **ADS}
    assert compare(CLEAN, {**ANNA, **ROLE}, page, None, 200) == CLEAN
    during = compare(CLEAN, ANNA, page, None, 200, stored=page)
    assert (list_subjects(during), during.release) == ([*ADS], "one")
    assert compare(during, ANNA, page, None, 300, stored=page) == compare(during, ANNA, {}, None, 300) == during
    assert compare(during, ANNA, page, "two", 400).changes == during.changes


def test_the_stored_format_is_read() -> None:
    text = """{"accepted": {"role a": ["x"]}, "checked_at": 5, "has_scripts": true, "prefix": "wp_", "release": "r",
        "shop": "",
        "changes": [{"after": 1, "before": 2, "is_new": true, "subject": "webhook 1", "traits": ["a\\t0"]}]}"""
    assert parse_baseline(text).changes[0].describe("UTC").startswith("new webhook 1 (a), at 1970-01-01 00:00 UTC")
    with pytest.raises(ValueError, match="no baseline"):
        parse_baseline("[]")


@pytest.mark.parametrize(
    ("html", "count"),
    [
        ('<script src="/wp-content/plugins/a/b.min.js?ver=2"></script>', 0),
        ('<script type="application/ld+json">{"a": 1}</script>', 0),
        ('<svg><use xlink:href="#icon"/></svg><a href="//example.net">a</a>', 0),
        ('<script src="/wp-content/uploads/a.js"></script>', 1),
        ('<script src="//example.net/wp-content/plugins/a/b.js"></script>', 1),
        ('<iframe src="https://example.net/form"></iframe><base href="https://example.net/">', 2),
        ('<img src="a.png" onload="show(1)"><script type="module">run()</script>', 2),
        ('<svg><script href="https://a.example/a.js"></script></svg>', 1),
        ('<!-- <script src="https://a.example/a.js"></script> -->', 1),
        ('<style><img onerror="run()"></style>', 1),
        ("""<script>write('<script src="https://a.example/a.js" onload="b()">')</script>""", 1),
        ('<script src="https://a.example/a.js"', 1),
        ('<a href="javascript:void(0);">a</a><form action="/checkout/"></form><meta content="3 days">', 0),
        ('<meta http-equiv="refresh" content="600"><meta property="og:url" content="https://a.example/">', 0),
        ('<a href="javascript:run()">a</a><button formaction="//a.example/">', 2),
        ('<form action="https://a.example/"></form><meta http-equiv="refresh" content="0;url=https://a.example/">', 2),
    ],
)
def test_all_code_but_the_release_s_files_is_listed(html: str, count: int) -> None:
    assert len(list_scripts(html, SITE)) == count


def test_an_inline_script_changes_with_its_code_and_origins_but_not_with_its_data() -> None:
    def name(code: str, copies: int = 1) -> object:
        return list_scripts(f"<script>{code}</script>" * copies, SITE)

    assert name('var a = {"nonce": "1f", "on": true}') == name('var a = {"nonce": "2e", "list": [1, 2.5]}')
    assert name("var a = 1") != name("var a = b()")
    assert name("s.src = 'https://a.example/x'") != name("s.src = 'https://b.example/x'")
    assert name("load('A')") != name("load('A')", copies=2)


def test_php_s_format_is_read_by_bytes() -> None:
    assert unserialize('a:2:{s:4:"żó";b:1;i:0;a:1:{s:1:"a";N;}}') == {"żó": "1", "0": {"a": ""}}
    assert [unserialize(text) for text in ('s:1:"a";', "a:1:{", 'a:1:{i:0;O:1:"a":0:{}}', "a:0:{}x")] == [None] * 4


@given(st.text('asibN:;{}"019<>/ script=\\'))
def test_no_text_raises(text: str) -> None:
    unserialize(text)
    list_scripts(text, SITE)
