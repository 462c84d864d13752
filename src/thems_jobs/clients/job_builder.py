"""Rendering of the definitions in jobs/ to Jenkins XML. The only module that uses jenkins-job-builder."""

import logging
import os
import warnings
from functools import cache
from pathlib import Path
from xml.etree import ElementTree as Xml

from thems_jobs import resources
from thems_jobs.core.jenkins.definitions import LIBRARIES, TIMER, Definition, Definitions, format_marker
from thems_jobs.core.jenkins.pipeline import Setup, build_script
from thems_jobs.errors import UsageError
from thems_jobs.resources import find_files

logging.getLogger().addHandler(logging.NullHandler())  # stops its logging calls from configuring the root logger
with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # it imports something deprecated from setuptools, which causes a warning
    from jenkins_jobs.config import JJBConfig
    from jenkins_jobs.constants import MAGIC_MANAGE_STRING
    from jenkins_jobs.loader import load_files
    from jenkins_jobs.registry import ModuleRegistry
    from jenkins_jobs.roots import Roots
    from jenkins_jobs.xml_config import XmlJobGenerator

COMMON, FOLDER = "defaults", "folder"  # files that do not define jobs
REMEDY = "Nothing was changed."
INLINE = "org.jenkinsci.plugins.workflow.cps.CpsFlowDefinition"
RESOURCES = ("bootstrap/launch.sh", "jenkins/secrets.txt")  # what the steps read when they are part of the job


def read_defaults(folder: Path) -> dict[str, str]:
    """Return the global values in defaults.yaml, such as `git-url`. Raise UsageError if it is missing or invalid."""
    path = folder / f"{COMMON}.yaml"
    if not path.is_file():
        raise UsageError("config-invalid", str(folder), [f"{path.name} is missing."], REMEDY)
    try:
        values = _load(path).defaults["global"].params
        return {
            name: str(values[name] or "") for name in ("jenkins-folder", "git-url", "git-branch", "git-credentials")
        }
    except Exception as error:
        problem = f"{path.name}: {_format_error(error, folder)}"
        raise UsageError("config-invalid", str(folder), [problem], REMEDY) from error


def read_definitions(folder: Path, setup: Setup | None = None) -> Definitions:
    """Render all job definitions in a directory. The result has an error message for each invalid one.

    Raise UsageError if defaults.yaml or folder.yaml is missing or invalid.
    """
    setup = setup or Setup()
    files = {path.stem: path for path in find_files(folder, "*.yaml")}
    missing = [f"{name}.yaml is missing." for name in (COMMON, FOLDER) if name not in files]
    if missing:
        raise UsageError("config-invalid", str(folder), missing, REMEDY)
    try:
        root = _render(files[COMMON], files[FOLDER], setup)
    except Exception as error:
        raise UsageError(
            "config-invalid", str(folder), [f"{FOLDER}.yaml: {_format_error(error, folder)}"], REMEDY
        ) from error
    jobs, broken = list[Definition](), dict[str, str]()
    for source in files.keys() - {COMMON, FOLDER}:
        try:
            job = _render(files[COMMON], files[source], setup)
        except Exception as error:  # the library raises many types; continue with the other files
            broken[source] = _format_error(error, folder)
            continue
        if job.name == f"{root.name}/{source}":
            jobs.append(job)
        else:
            broken[source] = (
                f"it defines {job.name}; the file must be named after its job, and the job must be in {root.name}."
            )
    return Definitions(root, tuple(sorted(jobs, key=lambda job: job.name)), broken)


@cache
def _create_registry() -> ModuleRegistry:
    """Return the library's modules. Loading them for each job would take a third of the rendering time."""
    config = JJBConfig(os.devnull)  # ignore configuration in /etc or in the home directory
    config.validate()
    return ModuleRegistry(config, [])


def _load(*paths: Path) -> Roots:
    roots = Roots(config := _create_registry().jjb_config)
    load_files(config, roots, list(paths))
    return roots


def _render(common: Path, path: Path, setup: Setup) -> Definition:
    """Render the single job that `path` defines, with the defaults in `common`."""
    roots, registry = _load(common, path), _create_registry()
    if setup.folder_name:
        roots.defaults["global"].params["jenkins-folder"] = setup.folder_name
    registry.set_macros(roots.macros)
    jobs = roots.generate_jobs()
    if len(jobs) != 1:
        raise ValueError(f"it defines {len(jobs)} jobs, expected one")
    registry.amend_job_dicts(jobs)
    (job,) = XmlJobGenerator(registry).generateXML(jobs)
    description = job.xml.find("description")
    content = (description.text or "").replace(MAGIC_MANAGE_STRING, "").strip()
    description.text = f"{content}\n\n{format_marker(path.stem)}".strip()
    for parent in list(job.xml.iter()):
        for field in parent.findall("credentialsId"):
            if not field.text:  # Jenkins would warn about an empty credential ID in every build
                parent.remove(field)
        for library in parent.findall(LIBRARIES) if setup.folder_name else ():
            parent.remove(library)
    for spec in job.xml.iterfind(f".//{TIMER}/spec") if setup.time_zone else ():
        spec.text = spec.text if spec.text.startswith("TZ=") else f"TZ={setup.time_zone}\n{spec.text}"
    if (script := job.xml.findtext("definition/scriptPath", "")).startswith("jobs/"):
        _inline_script(job.xml.find("definition"), path.with_name(Path(script).name).read_text(), setup)
    return Definition(job.name, path.stem, job.output().decode())


def _inline_script(definition: Xml.Element, jenkinsfile: str, setup: Setup) -> None:
    """Replace a job's reference to its Jenkinsfile in git with a script that needs neither git nor the library."""
    steps = {path.stem: path.read_text() for path in find_files(resources.find_steps_dir(), "*.groovy")}
    texts = {name: resources.find_resource(name).read_text() for name in RESOURCES}
    definition.clear()
    definition.attrib.update({"class": INLINE, "plugin": "workflow-cps"})
    Xml.SubElement(definition, "script").text = build_script(jenkinsfile, steps, texts, setup.variables)
    Xml.SubElement(definition, "sandbox").text = "true"


def _format_error(error: Exception, folder: Path) -> str:
    """Return a rendering error on one line, without local paths."""
    lines = getattr(error, "lines", None) or str(error).splitlines() or [type(error).__name__]
    content = [line for line in lines if line.strip("^ ") and not line.startswith("    ")]  # no excerpts of the file
    return " ".join(" ".join(content).split()).replace(f"{folder.resolve()}/", "").rstrip(".:") + "."
