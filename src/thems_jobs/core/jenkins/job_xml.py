"""Normalization of a Jenkins job's config.xml, so that comparisons ignore what Jenkins adds, drops or reorders."""

import difflib
import re
from collections.abc import Iterator, Mapping
from xml.etree import ElementTree as Xml
from xml.sax.saxutils import escape, quoteattr

PIPELINE_TRIGGERS = "org.jenkinsci.plugins.workflow.job.properties.PipelineTriggersJobProperty"
# Fields that Jenkins or its plugins add with these values, or drop, by the class or tag of their parent element.
# Collected from files written by Jenkins 2.4xx to 2.5xx with git 5, workflow-job 1400 to 1571 and workflow-cps 3800 to
# 4331. None means any value, a tuple any of its values. Any other difference is drift.
IGNORED_FIELDS: Mapping[str, Mapping[str, str | tuple[str, ...] | None]] = {
    "flow-definition": {"actions": None, "keepDependencies": "false", "disabled": "false"},
    "org.jenkinsci.plugins.workflow.cps.CpsScmFlowDefinition": {"sandbox": None, "lightweight": "false"},
    "hudson.plugins.git.GitSCM": {
        "configVersion": "2", "doGenerateSubmoduleConfigurations": "false", "submoduleCfg": None, "gitTool": "Default",
        "disableSubmodules": "false", "recursiveSubmodules": "false", "remotePoll": "false",
    },
    "org.jenkinsci.plugins.workflow.libs.SCMSourceRetriever": {
        "clone": "false", "libraryPath": (".", "./"),  # after a restart, and after Save
    },
    "hudson.model.StringParameterDefinition": {"trim": "false"},
    "hudson.model.BooleanParameterDefinition": {"defaultValue": "false"},
    "org.jenkinsci.plugins.workflow.job.properties.DisableConcurrentBuildsJobProperty": {"abortPrevious": "false"},
    "properties": {PIPELINE_TRIGGERS: "", "hudson.model.ParametersDefinitionProperty": ""},
    "hudson.tasks.LogRotator": {
        "daysToKeep": "-1", "numToKeep": "-1", "artifactDaysToKeep": "-1", "artifactNumToKeep": "-1",
        "removeLastBuild": "false",
    },
}  # fmt: skip
ORDERED_ELEMENTS = ("parameterDefinitions",)  # the only elements whose child order matters: it shows in the form
SECRET_FIELD = re.compile(r"(<[\w.]*(?:token|password|passphrase|secret|apikey)\b[^>]*>)[^<]+", re.IGNORECASE)
# Secrets as Jenkins encrypts them, and those in URLs.
SECRET_TEXT = re.compile(r"\{A[A-Za-z0-9+/]{15,}={0,2}\}|(?<=://)[^/@\s<]+(?=@)")
HIDDEN = "********"
DIFF_CONTEXT_LINES = 2  # lines of context around a difference

_DECLARATION = re.compile(r"^\s*<\?xml[^>]*\?>")
_CONTROL = re.compile(r"&#(?:x0*(?:[0-8bcef]|1[0-9a-f])|0*(?:[0-8]|1[124-9]|2\d|3[01]));", re.IGNORECASE)


def read_xml(text: str) -> Xml.Element:
    """Parse a config.xml and return its root element. Raise ValueError if it is invalid.

    Jenkins writes XML 1.1. The parser refuses that version number, and the control characters that it allows.
    """
    body = _CONTROL.sub("\N{REPLACEMENT CHARACTER}", _DECLARATION.sub("", text))
    if "<!DOCTYPE" in body or "<!ENTITY" in body:
        raise ValueError("it declares entities, which Jenkins never does")
    try:
        return Xml.fromstring(body)  # noqa: S314 - no entities can be declared, see above
    except Xml.ParseError as error:
        raise ValueError(f"it is not XML ({error})") from error


def normalize(text: str) -> tuple[str, ...]:
    """Return a config.xml as canonical lines, equal for equivalent files. Raise ValueError if it is invalid."""
    return tuple(_lines(read_xml(text), 0))


def format_diff(live: tuple[str, ...], wanted: tuple[str, ...]) -> str:
    """Return a unified diff of two normalized files with secrets masked, or "" if they are equal."""
    before, after = ([_mask_secrets(line) for line in lines] for lines in (live, wanted))
    shown = "\n".join(difflib.unified_diff(before, after, "in Jenkins", "in git", n=DIFF_CONTEXT_LINES, lineterm=""))
    return shown or ("" if live == wanted else "(a secret differs, which is not shown)")


def get_field(text: str, name: str) -> str:
    """Return the text of a child of a config.xml's root element, or "" if there is none."""
    return read_xml(text).findtext(name, "").strip()


def normalize_element(text: str, tag: str) -> tuple[str, ...]:
    """Return the normalized lines of the first element with this tag, or () if it is missing or the XML is invalid."""
    try:
        found = next(read_xml(text).iter(tag), None)
    except ValueError:
        return ()
    return () if found is None else tuple(_lines(found, 0))


def _lines(element: Xml.Element, depth: int) -> Iterator[str]:
    """Yield an element's lines, with its children sorted unless their order matters."""
    indent, opening = "  " * depth, _opening(element)
    children = _children(element)
    text = (element.text or "").replace("\r\n", "\n").strip() if not len(element) else ""
    if children:
        yield f"{indent}<{opening}>"
        for child in children:
            yield from _lines(child, depth + 1)
        yield f"{indent}</{element.tag}>"
    elif text:
        first, *more = escape(text).split("\n")
        yield f"{indent}<{opening}>{first}" + ("" if more else f"</{element.tag}>")
        yield from (line.rstrip() for line in more[:-1])
        if more:
            yield f"{more[-1]}</{element.tag}>"
    else:
        yield f"{indent}<{opening}/>"


def _opening(element: Xml.Element) -> str:
    """Return the opening tag's content without `plugin`, a version attribute that Jenkins fills in."""
    attributes = (f" {key}={quoteattr(value)}" for key, value in sorted(element.attrib.items()) if key != "plugin")
    return element.tag + "".join(attributes)


def _children(element: Xml.Element) -> list[Xml.Element]:
    kept = [child for child in element if not _is_ignored(element, child)]
    return kept if element.tag in ORDERED_ELEMENTS else sorted(kept, key=lambda child: child.tag)


def _is_ignored(parent: Xml.Element, child: Xml.Element) -> bool:
    """Return whether Jenkins adds or drops this field by itself, or it is empty. Empty objects are not ignored."""
    known = IGNORED_FIELDS.get(parent.get("class", parent.tag), {})
    text, inner = (child.text or "").strip(), _children(child)
    if child.tag in known:
        values = known[child.tag]
        if values is None or (text in (values if isinstance(values, tuple) else (values,)) and not inner):
            return True
    is_object = "." in child.tag or parent.tag in ORDERED_ELEMENTS or parent.tag == "a"  # <a> holds an array's entries
    return not text and not inner and not set(child.attrib) - {"plugin"} and not is_object


def _mask_secrets(line: str) -> str:
    """Return the line with all secrets masked."""
    return SECRET_TEXT.sub(HIDDEN, SECRET_FIELD.sub(rf"\1{HIDDEN}", line))
