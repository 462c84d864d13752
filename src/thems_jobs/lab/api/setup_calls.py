"""API handlers that only a cluster's first setup needs: certificates, DNS, VNets, content types and downloads."""

import hashlib
import ipaddress
import re
import urllib.request
from typing import Any
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding

from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.errors import make_parameter_error, make_server_error
from thems_jobs.lab.api.formats import split_list
from thems_jobs.lab.api.settings import Image
from thems_jobs.lab.api.tasks import Task

IMPORT_NAME = re.compile(r"[A-Za-z0-9._+=-]+\.(ova|qcow2|raw|vmdk)")
LAB_NETWORKS = (ipaddress.ip_network("127.0.0.0/8"), ipaddress.ip_network("10.77.0.0/16"))
DOWNLOAD_S = 30.0
NETWORK_FAILURE, SERVER_ERROR = 4, 8  # exit codes of wget, which Proxmox runs


def get_dns(call: Call) -> dict[str, str]:
    """GET nodes/{node}/dns."""
    return call.cluster.dns[call.node]


def list_certificates(call: Call) -> list[dict[str, Any]]:
    """GET nodes/{node}/certificates/info. All nodes of the lab share one certificate."""
    files = call.cluster.settings.node_certificates.items()
    return [_describe(name, x509.load_pem_x509_certificate(path.read_bytes())) for name, path in files]


def _describe(name: str, certificate: x509.Certificate) -> dict[str, Any]:
    names = [one.value for one in certificate.extensions if isinstance(one.value, x509.SubjectAlternativeName)]
    return {
        "filename": name,
        "fingerprint": certificate.fingerprint(hashes.SHA256()).hex(":").upper(),
        "issuer": f"/{certificate.issuer.rfc4514_string()}",
        "subject": f"/{certificate.subject.rfc4514_string()}",
        "notbefore": int(certificate.not_valid_before_utc.timestamp()),
        "notafter": int(certificate.not_valid_after_utc.timestamp()),
        "pem": certificate.public_bytes(Encoding.PEM).decode(),
        "public-key-bits": 256,
        "public-key-type": "id-ecPublicKey",
        "san": [str(entry.value) for extension in names for entry in extension],
    }


def list_vnets(call: Call) -> list[dict[str, Any]]:
    """GET cluster/sdn/vnets. One that is not applied yet has its zone under `pending`."""
    settings = call.cluster.settings
    rows: list[dict[str, Any]] = [{"vnet": name, "zone": zone} for name, zone in settings.vnets.items()]
    if call.params.get("pending"):
        rows += [{"vnet": name, "state": "new", "pending": {"zone": zone}} for name, zone in settings.new_vnets.items()]
    return [
        {"type": "vnet", "digest": None, **row}
        for row in rows
        if call.has_privileges(f"/sdn/zones/{row.get('pending', row)['zone']}/{row['vnet']}", "SDN.Audit")
    ]


def change_storage(call: Call) -> dict[str, str]:
    """PUT storage/{storage}. `content` replaces the whole list."""
    spec = call.cluster.volumes.get_spec(call.params["storage"])
    if "content" in call.params:
        call.cluster.contents[spec.name] = ",".join(split_list(call.params["content"]))
        call.cluster.save_storages()
    return {"storage": spec.name, "type": spec.kind}


def download_url(call: Call) -> str:
    """POST nodes/{node}/storage/{storage}/download-url. It really downloads, but only from inside the lab.

    Whatever the file contains, it then boots as the lab's Debian. Most errors appear only in the task.
    """
    params, cluster, node = call.params, call.cluster, call.node
    storage, name = cluster.volumes.get_spec(params["storage"]).name, params["filename"]
    if "import" not in cluster.contents[storage].split(","):
        raise make_server_error(f"storage '{storage}' is not configured for content-type '{params['content']}'")
    if not IMPORT_NAME.fullmatch(name):
        raise make_parameter_error({"filename": "invalid filename or wrong extension"})

    def work(_task: Task) -> None:
        if (node, name) in cluster.downloads and "checksum" not in params:
            raise make_server_error(f"refusing to override existing file '/var/lib/vz/import/{name}'")
        found = hashlib.new(params.get("checksum-algorithm", "sha256"), _fetch(params["url"])).hexdigest()
        if params.get("checksum", found).lower() != found:
            raise make_server_error(f"checksum mismatch: got '{found}' != expect '{params['checksum']}'")
        cluster.downloads[node, name] = Image(cluster.settings.downloaded_disk, node=node)
        cluster.save_storages()

    return call.fork("download", name, work)


def _fetch(url: str) -> bytes:
    try:
        address = ipaddress.ip_address(urlsplit(url).hostname or "")
        if any(address in network for network in LAB_NETWORKS):
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=DOWNLOAD_S) as response:
                return bytes(response.read())
        code = NETWORK_FAILURE
    except (OSError, ValueError) as error:
        code = SERVER_ERROR if hasattr(error, "code") else NETWORK_FAILURE
    raise make_server_error(f"download failed: exit code {code}")
