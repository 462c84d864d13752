"""The control node's connection to the shop's database, which runs none of the shop's code."""

from contextlib import AbstractContextManager
from pathlib import Path

from thems_jobs.clients.mysql.connection import read_account
from thems_jobs.clients.mysql.shop_database import TIMEOUT_S, ShopDatabase, open_shop_database
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


def connect_as_shop(platform: Platform, timeout_s: float = TIMEOUT_S) -> AbstractContextManager[ShopDatabase]:
    """Return a session of the shop's account with the writer. `timeout_s` limits each statement."""
    cluster = get_cluster_config(platform)
    assert cluster  # noqa: S101 - a shop needs one
    user = cluster.application
    account = read_account(user.user, cluster.port, Path(user.password_file), Path(cluster.ca_file))
    return open_shop_database(cluster.vip, user.database, account, timeout_s)
