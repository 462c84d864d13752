"""Whether customers can browse and buy right now, found without Zabbix."""

from thems_jobs.clients.shop_check import check_shop
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.monitoring import shop
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError, parsing_response
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import TIMEOUT_S, open_logs


def observe_shop(platform: Platform, clients: Clients, facts: Facts) -> shop.Health | None:
    """Run the synthetic check, and read the last minute's metrics. Return None if no shop is deployed.

    The check is repeated after a failure, because a failover can cost one request.
    """
    if platform.shop is None or not (facts.known_record.delivered.release or isinstance(facts.record, Unknown)):
        return None
    settings = shop.build_check_settings(platform, payments=True)
    problem = check_shop(settings) and check_shop(settings)
    return shop.judge_health(problem, _fetch_metrics(platform, clients), platform.time_zone)


def _fetch_metrics(platform: Platform, clients: Clients) -> dict[str, float]:
    """Return the metrics by name; {} without a working log server, which has its own warning."""
    try:
        rows = open_logs(platform, clients).find(shop.QUERY, answer_s=TIMEOUT_S) if platform.logs else []
        with parsing_response("VictoriaLogs", "the query for the shop's metrics"):
            return {name: float(value) for row in rows for name, value in row.items() if value}
    except ThemsError:
        return {}
