"""Loading of the list of known plugins."""

from thems_jobs import resources
from thems_jobs.config.yaml_loader import parse_as, read_document
from thems_jobs.core.shop.known_plugins import KnownPlugins


def read_known_plugins() -> KnownPlugins:
    """Load the list of known plugins that comes with thems-jobs."""
    path = resources.find_resource("wordpress", "known-plugins.yaml")
    return parse_as(read_document(path, "list of known plugins"), KnownPlugins)
