"""The timeline's colours: every kind of work has one, with and without the style sheet."""

from thems_jobs import resources
from thems_jobs.core.plan import Action
from thems_jobs.output.report_timeline import COLOURS


def test_every_colour_is_defined_for_the_light_and_the_dark_theme() -> None:
    style = resources.find_resource("report", "report.css").read_text()
    assert COLOURS.keys() == {*(action.about.work for action in Action), "failed"}
    for kind in COLOURS:
        assert f".k-{kind} {{ --colour: var(--bar-" in style, kind
        name = style.partition(f".k-{kind} {{ --colour: var(")[2].partition(")")[0]
        assert style.count(f"{name}: #") == 2, name
