"""The shop's Zabbix items and triggers, in the export format. `templates` adds them to its templates.

Each trigger has a recovery expression that needs new, good values. So missing data never resolves a problem.
"""

from thems_jobs.core.monitoring.problems import Kind, Severity
from thems_jobs.core.monitoring.shop import ALERTS, IS_CHECKED, METRICS, Alert
from thems_jobs.core.monitoring.triggers import AGENT, TEXT, TRAPPER, VALUE, Json, build_trigger, make_uuid

CHECK = "thems.shop[check]"  # "" or "cannot browse: REASON" or "cannot buy: REASON"
PAYMENTS = "thems.shop[payments]"  # "" or "cannot pay: REASON"; no value while the check fails
NO_LOGS, CHECKS_MEANWHILE = "3m", 9  # a metric covers 70 s, so full or stalled logs ring within five minutes
NO_DATA = "10m"  # longer than the first provision takes to create the load balancers
# The values arrive every 15 s and cover a minute. So a single burst, as in a failover, is in at most four of them.
PROBLEM_VALUES, RECOVERY_VALUES = "#5", "#4"
FAILED_CHECKS, WITHIN = 3, "2m"
MYSQL_STATUS = 'mysql.get_status_variables["{$MYSQL.DSN}","{$MYSQL.USER}","{$MYSQL.PASSWORD}"]'  # of the stock template


def build_items(template: str) -> list[Json]:
    """Return the trapper items that the role `shop_check` fills."""
    metrics = [
        _build_item(template, f"thems.shop[{field}]", name, **TRAPPER, value_type="FLOAT", units=unit)
        for field, (name, unit) in METRICS.items()
    ]
    checks = {CHECK: "Synthetic check", PAYMENTS: "Payment check"}
    return [*(_build_item(template, key, name, **TRAPPER, **TEXT) for key, name in checks.items()), *metrics]


def build_disk_item(template: str) -> Json:
    """Return the item for the usage of a VM's only disk. The stock template misses it on lab VMs."""
    settings = {**AGENT, "delay": "1m", "value_type": "FLOAT", "units": "%"}
    return _build_item(template, "vfs.fs.size[/,pused]", "Disk used", **settings)


def build_galera_items(template: str) -> list[Json]:
    """Return the items that depend on the stock MySQL template's status variables."""

    def build(variable: str, name: str, unit: str, *more: tuple[str, str]) -> Json:
        steps = [{"type": kind, "parameters": [value]} for kind, value in (("JSONPATH", f"$.{variable}"), *more)]
        return _build_item(
            template, f"thems.galera[{variable}]", name, type="DEPENDENT", delay="0", value_type="FLOAT", units=unit,
            master_item={"key": MYSQL_STATUS}, preprocessing=steps,
        )  # fmt: skip

    percent_of_time = (("CHANGE_PER_SECOND", ""), ("MULTIPLIER", "1.0E-7"))
    return [
        build("wsrep_cluster_size", "Galera cluster size", ""),
        build("wsrep_flow_control_paused_ns", "Galera flow control", "%", *percent_of_time),
    ]


def _build_item(template: str, key: str, name: str, **more: object) -> Json:
    return {"uuid": make_uuid(f"{template} {key}"), "name": name, "key": key, **more}


def build_triggers(template: str) -> list[Json]:
    """Return the triggers on the items of `build_items`."""
    check, pages = f"/{template}/{CHECK}", f"/{template}/thems.shop[pages]"
    fails = build_trigger(
        "shop check fails", Kind("Synthetic check fails", Severity.DISASTER, "shop-down"),
        f"{_count_failures(check, WITHIN)}>={FAILED_CHECKS} and {_count_failures(check, '#1')}=1",
        f"Customers {VALUE}", "Find the broken tier: thems-jobs status", f"{_count_failures(check, RECOVERY_VALUES)}=0",
    )  # fmt: skip
    payments = f"/{template}/{PAYMENTS}"
    no_payments = build_trigger(
        "shop payments fail", Kind("Payments fail", Severity.DISASTER, "payments-down"),
        f"{_count_failures(payments, WITHIN)}>={FAILED_CHECKS} and {_count_failures(payments, '#1')}=1",
        f"Customers {VALUE}", "Test the payment settings in wp-admin",
        f"{_count_failures(payments, RECOVERY_VALUES)}=0",
    )  # fmt: skip
    no_check = build_trigger(
        "shop check is silent", Kind("No data from the synthetic check", Severity.HIGH, "shop-unmonitored"),
        f"nodata({check},{NO_DATA})=1 and {IS_CHECKED}=1",
        "Customers may be unable to buy, unnoticed: the synthetic check sends no results",
        "Check the shop yourself: thems-jobs status", f"nodata({check},{NO_DATA})=0 or {IS_CHECKED}=0",
    )  # fmt: skip
    no_metrics = build_trigger(
        "shop metrics are missing", Kind("No data from the access log", Severity.AVERAGE, "shop-unmonitored"),
        # While the check fails, the load balancers may be down, and that is reported already.
        f"nodata({pages},{NO_LOGS})=1 and nodata({check},1m)=0 and {_count_failures(check, NO_LOGS)}=0"
        f" and count({check},{NO_LOGS})>={CHECKS_MEANWHILE}",
        "Customers may see errors, unnoticed: the load balancers' access log does not arrive",
        "Check log shipping: thems-jobs status", f"nodata({pages},{NO_LOGS})=0",
    )  # fmt: skip
    return [fails, *(_build_alert(template, alert) for alert in ALERTS), no_payments, no_check, no_metrics]


def _build_alert(template: str, alert: Alert) -> Json:
    check = f"/{template}/{CHECK}"
    limits = [(f"/{template}/thems.shop[{field}]", limit) for field, limit in alert.limits.items()]
    problem = [f"min({item},{PROBLEM_VALUES})>={limit}" for item, limit in limits]
    problem += [f"{_count_failures(check, WITHIN)}<{FAILED_CHECKS}"] if alert.is_symptom else []
    recovery = [f"max({limits[0][0]},{RECOVERY_VALUES})<{limits[0][1]}", f"{_count_failures(check, '#1')}=0"]
    recovery += [f"max(/{template}/thems.shop[{alert.proof}],{RECOVERY_VALUES})>0"] if alert.proof else []
    return build_trigger(
        f"shop {next(iter(alert.limits))}", Kind(alert.name, Severity.HIGH, alert.runbook), " and ".join(problem),
        alert.text.format("{{ITEM.VALUE1}.fmtnum(0)}"), alert.action, " and ".join(recovery),
    )  # fmt: skip


def _count_failures(check: str, period: str) -> str:
    return f'count({check},{period},"regexp",".")'
