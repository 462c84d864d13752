"""Renders the definitions in jobs/ to Jenkins' XML. The only module that uses jenkins-job-builder."""

import logging
import os
import warnings
from pathlib import Path

from thems_jobs.core.jenkins.definitions import Definition, Definitions, format_marker
from thems_jobs.errors import UsageError
from thems_jobs.resources import find_files

logging.getLogger().addHandler(logging.NullHandler())  # otherwise its logging calls would set up logging for everybody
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
    """Given the folder of the definitions, return them rendered, with a reason for each that cannot be.

    Raise UsageError if none can be, because the common part or the folder's definition is missing or broken.
    """
    files = {path.stem: path for path in find_files(folder, "*.yaml")}
    missing = [f"{name}.yaml is missing." for name in (COMMON, FOLDER) if name not in files]
    if missing:
        raise UsageError("wrong-file", str(folder), missing, REMEDY)
    try:
        root = _render(files[COMMON], files[FOLDER])
    except Exception as error:
        raise UsageError(
            "wrong-file", str(folder), [f"{FOLDER}.yaml: {_format_error(error, folder)}"], REMEDY
        ) from error
    jobs, broken = list[Definition](), dict[str, str]()
    for source in files.keys() - {COMMON, FOLDER}:
        try:
            job = _render(files[COMMON], files[source])
        except Exception as error:  # whatever the library does with a bad file, carry on with the others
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
    """Given two files of definitions, return the one job in them as XML."""
    config = JJBConfig(os.devnull)  # ignore configuration in /etc or in a home folder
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
    said = (description.text or "").replace(MAGIC_MANAGE_STRING, "").strip()
    description.text = f"{said}\n\n{format_marker(path.stem)}".strip()
    for parent in list(job.xml.iter()):
        for field in parent.findall("credentialsId"):
            if not field.text:  # Jenkins would look for a credential without a name, and complain in every build
                parent.remove(field)
    return Definition(job.name, path.stem, job.output().decode())


def _format_error(error: Exception, folder: Path) -> str:
    """Given why a file cannot be rendered, return that in one line, without this host's paths."""
    lines = getattr(error, "lines", None) or str(error).splitlines() or [type(error).__name__]
    said = [line for line in lines if line.strip("^ ") and not line.startswith("    ")]  # no excerpts of the file
    return " ".join(" ".join(said).split()).replace(f"{folder.resolve()}/", "").rstrip(".:") + "."
