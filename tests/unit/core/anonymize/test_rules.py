"""The site manifest's rules of anonymization."""

from pathlib import Path

import pytest

from thems_jobs import resources
from thems_jobs.config.site_file import read_manifest
from thems_jobs.config.yaml_loader import parse_as, read_document
from thems_jobs.core.schema.anonymize import Rules, group_keys, merge, validate
from thems_jobs.errors import UsageError

MANIFEST = "title: Shop\ntheme: plain\ncore: '*'\nthemes: {plain: '*'}\nanonymize: "


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        ("{tables: {letters: delete}}", "anonymize.tables.letters.*'delete'.*keep, empty, leave-out"),
        ("{tables: {letters: {email: fake}}}", "anonymize.tables.letters.email.*'fake'.*blank, hash"),
        ("{tables: {letters: [email]}}", "anonymize.tables.letters.*a mask for each column"),
        ("{tables: {usermeta: keep}}", "rules in anonymize.user_meta"),
        ("{options: {mine: hash}}", "anonymize.options.mine.*one of keep, drop"),
        ("{user_meta: {'*': keep}}", "a name, or a part of one"),
        ("{meta: {}}", "meta"),
    ],
)
def test_a_bad_rule_is_named(tmp_path: Path, rules: str, said: str) -> None:
    (file := tmp_path / "site.yaml").write_text(MANIFEST + rules)
    with pytest.raises(UsageError, match=said):
        read_manifest(file)


def test_the_built_in_rules_are_valid() -> None:
    document = read_document(resources.find_resource("wordpress", "anonymize.yaml"), "rules")
    assert [*validate(parse_as(document, Rules))] == []


def test_own_rules_come_first_and_add_columns() -> None:
    built_in = Rules({"users": {"email": "email"}}, user_meta={"*token*": "drop", "city": "name"})
    merged = merge(built_in, Rules({"users": {"vat": "hash"}}, user_meta={"gift_*": "keep", "city": "keep"}))
    assert merged.tables == {"users": {"email": "email", "vat": "hash"}}
    assert group_keys(merged.user_meta) == [("keep", ["city"]), ("keep", ["gift_*"]), ("drop", ["*token*"])]
