"""Release artifacts: reading components, building archives and storing them."""

from thems_jobs.clients.releases.archives import Archives
from thems_jobs.clients.releases.components import Content, describe_component, read_folder, read_zip

__all__ = ["Archives", "Content", "describe_component", "read_folder", "read_zip"]
