"""A lab platform with object storage: its secrets, and clients that use it continuously."""

import io
import itertools
import json
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import urllib3
from minio import Minio
from minio.error import MinioException, S3Error

from tests.lab.shop import Shop, Vm
from tests.support.waiting import eventually
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import LabLayout
from thems_jobs.netns import enter_network
from thems_jobs.tls import create_context

PAUSE_S = 0.2  # between a client's requests, because clients share the cores with the VMs
FAILURES = (MinioException, urllib3.exceptions.HTTPError, OSError, ValueError)


def read_key(shop: Shop) -> str:
    """Return the jobs' S3 secret."""
    return shop.layout.store_key.read_text().strip()


def new_authority(shop: Shop, name: str = "store") -> Path:
    """Replace the CA of `store`, `database` or `logs` as documented; return its certificate."""
    certificate, key = getattr(shop.layout, f"{name}_ca"), getattr(shop.layout, f"{name}_ca_key")
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
         "-days", "900", "-subj", f"/CN={name}", "-keyout", key, "-out", certificate],
        check=True, capture_output=True,
    )  # fmt: skip
    return Path(certificate)


def move_backups_to_bucket(layout: LabLayout) -> None:
    """Change the platform file to the backups that `init` sets up with object storage: encrypted, in a bucket."""
    subprocess.run(["age-keygen", "--output", layout.secrets / "backup-key"], check=True, capture_output=True)
    change_platform(layout, {"database.cluster.backup": {}})


def store_told(shop: Shop, vm: Vm) -> dict[str, Any]:
    """Return the output of `thems-store show` on a node."""
    told: dict[str, Any] = json.loads(shop.ssh(vm, "sudo", "thems-store", "show"))
    return told


def store_is_whole(shop: Shop) -> bool:
    """Return whether all storage nodes are ready. Assert that MinIO is healed, or every volume has two replicas."""
    try:
        seen = [store_told(shop, vm) for vm in shop.tier("store")]
    except LabError:  # one is starting
        return False
    assert all(machine["ready"] for machine in seen), seen
    if seen[0].get("flavour") == "minio":
        assert seen[0]["healed"], seen[0]["problem"]
        return True
    volumes = [volume for machine in seen for volume in machine["copies"]]
    alone = {volume for volume in volumes if volumes.count(volume) < 2}
    assert not alone, f"volumes on one VM only: {alone}"
    return True


def content_of(name: str) -> bytes:
    """Return an object's content. It is deterministic, because a write that seemed to fail may still arrive."""
    return random.Random(name).randbytes(20_000)


@dataclass
class Objects:
    """The objects written and the results of reading them. Any node serves all objects."""

    shop: Shop
    addresses: list[str]  # of the nodes that clients use
    secrets: list[str]  # clients try them in turn
    ca_file: Path | None = None  # for MinIO, which has TLS
    pause_s: float = PAUSE_S
    acknowledged: list[str] = field(default_factory=list)  # their names
    written_at: list[float] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)  # acknowledged, but not found
    unread_s: float = 0.0  # the longest read outage
    refused: int = 0
    troubles: list[str] = field(default_factory=list)  # read errors
    done: threading.Event = field(default_factory=threading.Event)

    def clients(self) -> Iterator[Minio]:
        """Yield clients for one node each, round-robin like a load balancer."""
        while True:
            for address, secret in itertools.product(list(self.addresses), list(self.secrets)):
                context = create_context(self.ca_file) if self.ca_file else None
                web = urllib3.PoolManager(timeout=5, retries=False, ssl_context=context)
                endpoint = f"{address}:{9000 if context else 8333}"
                yield Minio(endpoint, "thems", secret, secure=bool(context), region="us-east-1", http_client=web)

    def write(self, writer: int) -> None:
        """Write objects in sequence. An unacknowledged write is retried on another node."""
        enter_network(str(self.shop.layout.netns))
        clients, number = self.clients(), 0
        client = next(clients)
        while not self.done.is_set():
            name, data = f"{writer}/{number}", content_of(f"{writer}/{number}")
            try:
                client.put_object("releases", name, io.BytesIO(data), len(data))
                self.acknowledged.append(name)
                self.written_at.append(time.monotonic())
                number += 1
            except FAILURES:
                self.refused += 1
                client = next(clients)
            self.done.wait(self.pause_s)

    def read(self) -> None:
        """Read random objects, except the latest, and switch nodes after a failure."""
        enter_network(str(self.shop.layout.netns))
        clients, since = self.clients(), time.monotonic()
        client = next(clients)
        while not self.done.is_set():
            names = self.acknowledged[:-50]
            if names and self.holds(client, random.choice(names)):
                since = time.monotonic()
            elif names:
                client = next(clients)
            self.unread_s = max(self.unread_s, time.monotonic() - since if names else 0.0)
            self.done.wait(self.pause_s)

    def holds(self, client: Minio, name: str) -> bool:
        """Return whether a node serves an object unchanged. Record NoSuchKey in `missing`."""
        try:
            data = client.get_object("releases", name).data
        except FAILURES as error:
            self.troubles.append(f"{name}: {error!r}")
            if isinstance(error, S3Error) and error.code == "NoSuchKey":
                self.missing.append(name)
            return False
        whole = data == content_of(name)
        self.troubles += [] if whole else [f"{name}: {len(data)} bytes that were not written"]
        return whole

    def expect_all(self) -> None:
        """Assert that every node serves every acknowledged object."""

        def ask(client: Minio) -> None:
            lost = {name for name in self.acknowledged if not self.holds(client, name)}
            troubles = self.troubles[-3:]
            eventually(
                lambda: all(self.holds(client, name) for name in lost),
                f"{len(lost)} of {len(self.acknowledged)} acknowledged objects are lost: {troubles}", 60,
            )  # fmt: skip

        clients = [client for _, client in zip(self.addresses, self.clients(), strict=False)]
        with ThreadPoolExecutor(
            len(clients), initializer=enter_network, initargs=(str(self.shop.layout.netns),)
        ) as pool:
            list(pool.map(ask, clients))

    def measure_stall_s(self, since: float) -> float:
        """Return the longest time without an acknowledged write after `since` (monotonic seconds)."""
        times = [since, *(at for at in self.written_at if at > since), time.monotonic()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def wait_for_more(self, within_s: float = 60) -> None:
        """Wait until objects are written again."""
        before = len(self.acknowledged)
        eventually(lambda: len(self.acknowledged) > before + 20, "no more objects are written", within_s)

    @property
    def unwritten_s(self) -> float:
        """The longest time in which no object was acknowledged."""
        return max(later - earlier for earlier, later in itertools.pairwise(self.written_at))


@contextmanager
def in_use(shop: Shop, addresses: list[str], ca_file: Path | None = None) -> Iterator[Objects]:
    """Have three writers and two readers use the store until the block ends."""
    objects = Objects(shop, addresses, [read_key(shop)], ca_file)
    threads = [threading.Thread(target=objects.write, args=(number,), daemon=True) for number in range(3)]
    threads += [threading.Thread(target=objects.read, daemon=True) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        objects.wait_for_more()
        yield objects
        objects.wait_for_more()
    finally:
        objects.done.set()
        for thread in threads:
            thread.join(30)
