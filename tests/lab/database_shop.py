"""A provisioned platform with a database tier: proxies and a Galera cluster."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.orders import connect
from tests.lab.shop import RECORD, Shop


class DatabaseShop(Shop):
    """A shop whose platform has a database cluster of its own."""

    def members(self) -> list[str]:
        """Return the database nodes that serve, by the tags in Proxmox."""
        return [vm.name for vm in self.tier("db") if "phase-serving" in vm.tags]

    def health(self) -> dict[str, object]:
        """Return the report of galera-health, which must succeed."""
        run = self.run("galera-health", "--json")
        report: dict[str, object] = json.loads(run.output)
        return report

    def forget_backups(self) -> None:
        """Delete all backups, so that the next one is not skipped. The binlog archive's directory stays."""
        for file in filter(Path.is_file, self.layout.backups.glob("*")):
            file.unlink()

    def forget_shop(self) -> None:
        """Uninstall the shop: restore the placeholder, drop WordPress' tables, and clear the recorded release."""
        # Only thems-mounts may delete a release, because the uploads are mounted in it.
        others = "ls /srv/shop/releases | grep -E '^[0-9a-f]{64}$' | xargs -r -n 1 sudo thems-mounts remove"
        for vm in self.tier("web"):
            self.ssh(vm, f"sudo ln -sfn releases/placeholder /srv/shop/current && {others}")
        with connect(self.layout) as connection, connection.cursor() as cursor:
            cursor.execute("SHOW TABLES LIKE 'wp\\_%'")
            for (table,) in cursor.fetchall():
                cursor.execute(f"DROP TABLE {table}")
        record = next(vm for vm in self.vms() if vm.vmid == RECORD)
        text = str(record.config["description"])
        kept = json.loads(text[text.index("{") :])
        kept.pop("delivered", None)
        kept.pop("imported", None)
        path = f"/nodes/{record.node}/qemu/{record.vmid}/config"
        self.client.call("PUT", path, description=text[: text.index("{")] + json.dumps(kept))

    def remove_database(self) -> None:
        """End the test event and remove the database tiers, which other tests do not expect."""
        self.start("scale", "--end", "test", "--yes").wait()
        self.remove("db", "proxy")

    def remove(self, *tiers: str) -> None:
        """Destroy all VMs of these tiers, including the retained ones and their data."""
        kept = [vm for vm in self.kept() if vm.tags & {f"tier-{tier}" for tier in tiers}]
        for vm in [*(vm for tier in tiers for vm in self.tier(tier)), *kept]:
            path = f"/nodes/{vm.node}/qemu/{vm.vmid}"
            self.client.call("PUT", f"{path}/config", protection=0)
            self.client.await_task(self.client.call("POST", f"{path}/status/stop"))
            self.client.await_task(self.client.call("DELETE", f"{path}?purge=1"))


@contextmanager
def with_database(provisioned: Shop, folder: Path) -> Iterator[DatabaseShop]:
    """Provision proxies and a new cluster. Remove them afterwards, because other tests do not expect them."""
    shop = DatabaseShop(provisioned.layout, provisioned.client, folder)
    try:
        shop.run("provision", "--yes")
        yield shop
    finally:
        shop.remove_database()
