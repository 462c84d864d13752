"""Images of 100 kB per CPU second: from the load balancer's cache, from object storage, and from Apache."""

import io
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.bench.per_core import per_cpu_second
from tests.support.balancer_lab import BalancerLab
from tests.support.ports import free_port
from tests.support.processes import running
from tests.support.s3_server import HEALTH_PATH, WEED, login, s3_server, store_in
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig

AIM = 1 / 3  # of what Apache does
SIZE, LARGE = 100_000, 100 << 20  # bytes
PATH = "/wp-content/uploads/"
CONFIG = """
ServerRoot {folder}
PidFile {folder}/pid
Listen 127.0.0.1:{port}
LoadModule mpm_event_module {modules}/mod_mpm_event.so
LoadModule authz_core_module {modules}/mod_authz_core.so
ErrorLog {folder}/error.log
DocumentRoot {folder}/pages
"""


@contextmanager
def apache(folder: Path, picture: bytes) -> Iterator[str]:
    """Serve an image from disk as a web server does; yield its URL."""
    (folder / "pages").mkdir(parents=True)
    (folder / "pages" / "hat.jpg").write_bytes(picture)
    port = free_port()
    (folder / "apache.conf").write_text(CONFIG.format(folder=folder, port=port, modules="/usr/lib/apache2/modules"))
    with running("apache2", "-DFOREGROUND", "-f", folder / "apache.conf"):
        eventually((folder / "pid").exists, "Apache does not start", 10)
        yield f"http://127.0.0.1:{port}/hat.jpg"


@pytest.mark.timeout(300)
def test_cached_images(tmp_path: Path, tell: Tell) -> None:
    missing = [program for program in ("wrk", "apache2", "haproxy") if not shutil.which(program)]
    if missing:
        pytest.skip(f"needs {', '.join(missing)}: run make bench")
    picture = os.urandom(SIZE)
    for folder in ("store", "balancer"):
        (tmp_path / folder).mkdir()
    with apache(tmp_path / "apache", picture) as plain, s3_server(tmp_path / "store") as endpoint:
        Buckets(store_in(tmp_path), f"http://{endpoint}").ensure({"uploads": BucketConfig(public=True, path=PATH)})
        jobs = login(endpoint, "thems")
        jobs.put_object("uploads", "hat.jpg", io.BytesIO(picture), SIZE)
        balancer = BalancerLab(
            tmp_path / "balancer", balancer_media={PATH: "uploads"}, balancer_store_nodes=[endpoint],
            balancer_store_health_path=HEALTH_PATH,
        )  # fmt: skip
        balancer.start()
        try:
            memory = per_cpu_second(f"http://127.0.0.1:{balancer.port}{PATH}hat.jpg", "haproxy")
        finally:
            balancer.stop()
        disk = per_cpu_second(plain, "apache2")
        store = per_cpu_second(f"http://{endpoint}/uploads/hat.jpg", "weed" if WEED else "minio")
        began = time.monotonic()
        jobs.put_object("uploads", "large", io.BytesIO(bytes(LARGE)), LARGE)
        up_s, began = time.monotonic() - began, time.monotonic()
        assert len(jobs.get_object("uploads", "large").read()) == LARGE
        down_s = time.monotonic() - began
    tell(
        f"images: {memory:.0f} cache hits per CPU second = {memory / disk:.2f} × Apache ({disk:.0f}) "
        f"= {memory / store:.0f} × the store ({store:.0f}); aim ≥ {AIM:.2f} × Apache"
    )
    tell(f"100 MB into the store: {up_s:.1f} s, and out of it: {down_s:.1f} s")
    assert memory / disk >= AIM
