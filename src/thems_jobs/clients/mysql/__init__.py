"""MySQL-protocol clients for the database nodes and ProxySQL's admin interface. The only user of pymysql."""

from thems_jobs.clients.mysql.mariadb import Databases
from thems_jobs.clients.mysql.proxysql import ProxySql

__all__ = ["Databases", "ProxySql"]
