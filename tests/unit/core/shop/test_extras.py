"""Validation of the site manifest's constants, files, redirects, languages and packages."""

import re
from pathlib import Path

import pytest

from thems_jobs import resources
from thems_jobs.config.site_file import read_manifest
from thems_jobs.core.shop.extras import OWNED_CONSTANTS
from thems_jobs.errors import UsageError

START = "title: Shop\ntheme: Divi\nthemes: {Divi: }\n"


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("constants: {DB_HOST: hunter2}", "the platform file names the database"),
        ("constants: {A-B: 1}", "letters, digits and underscores"),
        ("constants: {KEY: {file: hunter2}}", "secrets do not belong in git"),
        ("constants: {KEY: {value: hunter2}}", "{file: PATH}"),
        ("constants: {KEY: }", "found nothing"),
        ("drop_ins: {db.php: db.php}", "read/write splitting"),
        ("drop_ins: {cache.php: cache.php}", "object-cache.php"),
        ("drop_ins: {object-cache.php: {plugin: redis, path: a.php}}", "one of the manifest's plugins"),
        ("mu_plugins: {thems-site.php: a.php}", "does not start with thems-"),
        ("mu_plugins: {tweaks: tweaks}", "loads no directory"),
        ("root_files: {wp-admin/a.txt: a.txt}", "belong to WordPress"),
        ("root_files: {.htaccess: a.txt}", "no effect"),
        ("root_files: {a/../b: a.txt}", "not hidden"),
        ("root_files: {a.txt: /etc/a.txt}", "a relative path"),
        ("root_files: {healthz: a.txt}", "the platform"),
        ("redirects: {'/?p=1': /new/}", "without a query string"),
        ("redirects: {/wp-admin/*: /new/}", "belong to WordPress"),
        ('redirects: {/old: "/new\\nline"}', "without spaces"),
        ("redirects: {/old: //example.com}", "http(s)://"),
        ("redirects: {/old: /new/*}", "if the source has it too"),
        ("redirects: {/old: /old/}", "loop"),
        ("redirects: {/old/*: /old/new/*}", "loop"),
        ("redirects: {/old: /a, /old/: /b}", "a second redirect"),
        ("redirects: {/old: {to: /new, status: 200}}", "301, 302"),
        ("packages: [apache2-]", "Debian packages"),
        ("languages: [german]", "de_DE_formal"),
        ("plugins: {a..b: }", "a slug"),
    ],
)
def test_a_mistake_gets_one_sentence(tmp_path: Path, text: str, sentence: str) -> None:
    (path := tmp_path / "site.yaml").write_text(START + text)
    with pytest.raises(UsageError) as raised:
        read_manifest(path)
    assert re.findall(r"line (\d+),", error := str(raised.value)) == ["4"]
    assert sentence in error
    assert "hunter2" not in error


def test_wp_config_leaves_every_constant_to_the_manifest_unless_it_is_refused() -> None:
    text = resources.find_resource("wordpress", "release", "wp-config.php").read_text()
    fixed = set(re.findall(r"define\('(\w+)'", text)) - set(re.findall(r"defined\('(\w+)'", text))
    assert "DB_HOST" in fixed
    assert fixed <= OWNED_CONSTANTS.keys()
