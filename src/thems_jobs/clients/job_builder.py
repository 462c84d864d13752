"""Rendering of the definitions in jobs/ to Jenkins XML. The only module that uses jenkins-job-builder."""

import logging
import os
import warnings
from pathlib import Path

from thems_jobs.core.jenkins.definitions import Definition, Definitions, format_marker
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


def read_definitions(folder: Path) -> Definitions:
    """Render all job definitions in a directory. The result has an error message for each invalid one.

    Raise UsageError if defaults.yaml or folder.yaml is missing or invalid.
    """
    files = {path.stem: path for path in find_files(folder, "*.yaml")}
    missing = [f"{name}.yaml is missing." for name in (COMMON, FOLDER) if name not in files]
    if missing:
        raise UsageError("config-invalid", str(folder), missing, REMEDY)
    try:
        root = _render(files[COMMON], files[FOLDER])
    except Exception as error:
        raise UsageError(
            "config-invalid", str(folder), [f"{FOLDER}.yaml: {_format_error(error, folder)}"], REMEDY
        ) from error
    jobs, broken = list[Definition](), dict[str, str]()
    for source in files.keys() - {COMMON, FOLDER}:
        try:
            job = _render(files[COMMON], files[source])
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


def _render(common: Path, path: Path) -> Definition:
    """Render the single job that `path` defines, with the defaults in `common`."""
    config = JJBConfig(os.devnull)  # ignore configuration in /etc or in the home directory
    config.validate()
    roots = Roots(config)
    load_files(config, roots, [common, path])
    registry = ModuleRegistry(config, [])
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
    return Definition(job.name, path.stem, job.output().decode())


def _format_error(error: Exception, folder: Path) -> str:
    """Return a rendering error on one line, without local paths."""
    lines = getattr(error, "lines", None) or str(error).splitlines() or [type(error).__name__]
    content = [line for line in lines if line.strip("^ ") and not line.startswith("    ")]  # no excerpts of the file
    return " ".join(" ".join(content).split()).replace(f"{folder.resolve()}/", "").rstrip(".:") + "."
