"""The files that configure a Jenkins controller for a platform, and the secrets that become its credentials."""

import json
import re
from dataclasses import is_dataclass

from thems_jobs import resources
from thems_jobs.config.platform_file import get_path_fields, list_required_files
from thems_jobs.core.schema.platform import Platform


def build_jenkins_files(platform: Platform) -> dict[str, str]:
    """Return casc.yaml and plugins.txt as {file name: text}. They contain no secret and no path of this host."""
    config, files = platform.jenkins, resources.find_resource("jenkins")
    credentials = "".join(f"#   {get_credential_id(variable)}\n" for variable in list_secret_files(platform))
    casc = (files / "casc.yaml").read_text()
    for example, own in {
        '"https://jenkins.example.com/"': json.dumps(config.url or "https://jenkins.example.com/"),
        '"jobs-sync"': json.dumps(config.user),
        '"shop(/.*)?"': json.dumps(f"{re.escape(config.folder_name or platform.name)}(/.*)?"),
        '"shop/': json.dumps(f"{re.escape(config.folder_name or platform.name)}/")[:-1],
        "#   thems-proxmox-token\n#   thems-ssh-key\n": credentials,
    }.items():
        casc = casc.replace(example, own)
    return {"casc.yaml": casc, "plugins.txt": (files / "plugins.txt").read_text()}


def list_secret_files(section: object) -> dict[str, str]:
    """Return the secrets that a platform, or one of its sections, uses: {THEMS_*_FILE variable: path}."""
    marks = get_path_fields(section)
    found = {marks[name].variable: path for name, path in list_required_files(section).items() if marks[name].variable}
    for value in vars(section).values():
        if is_dataclass(value):
            found |= list_secret_files(value)
    return found


def get_credential_id(variable: str) -> str:
    """Return the id of the credential for a variable: thems-ssh-key for THEMS_SSH_KEY_FILE."""
    return variable.removesuffix("_FILE").lower().replace("_", "-")
