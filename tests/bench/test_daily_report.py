"""CPU time and memory that the log server needs for the reports on a day with a million requests."""

import json
import resource
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.bench.bench_lab import Tell
from tests.bench.per_core import cpu_s
from tests.support.sample_access_log import BusyDay
from tests.support.victorialogs_server import log_store
from thems_jobs.clients.victorialogs import FORMAT, GOACCESS_SCRIPT
from thems_jobs.core.daily_report import (
    build_report_queries,
    build_traffic_queries,
    build_visits_query,
    compute_day_range,
    shift_days_back,
)

REQUESTS = 1_000_000
AIM_S, AIM_MIB = 10, 512
ZONE = "Europe/Warsaw"


@pytest.mark.timeout(1800)
def test_a_day_of_a_million_requests(tmp_path: Path, tell: Tell) -> None:
    span = compute_day_range(datetime.now(UTC).date() - timedelta(days=2), ZONE)
    with log_store(tmp_path) as store:
        for before in (0, 1, 7):
            store.take(BusyDay(shift_days_back(span, before, ZONE).start, REQUESTS, seed=before).lines())
        taking = cpu_s("victoria-logs")
        for query in build_report_queries(span, "shop-web-").values():
            store.find(query)
        for before in (1, 7):
            for query in build_traffic_queries(shift_days_back(span, before, ZONE)).values():
                store.find(query)
        page = cpu_s("victoria-logs") - taking
        url = f"{store.url}/select/logsql/query"
        command = ["sh", "-c", GOACCESS_SCRIPT, "sh", url, ZONE, json.dumps(FORMAT)]
        own = resource.getrusage(resource.RUSAGE_CHILDREN)
        subprocess.run(
            command, input=urlencode({"query": build_visits_query(span)}).encode(), check=True, capture_output=True
        )
        used = resource.getrusage(resource.RUSAGE_CHILDREN)
        visits = cpu_s("victoria-logs") - taking - page + used.ru_utime + used.ru_stime - own.ru_utime - own.ru_stime
        status = Path(f"/proc/{store.pid}/status").read_text()
        memory = int(status.partition("VmHWM:")[2].split()[0]) >> 10
    tell(
        f"reports about {REQUESTS:,} requests: the owner's {page:.1f} s of CPU, {page / taking:.2f} of what "
        f"taking in the lines of three such days took; GoAccess' {visits:.1f} s (aim: {AIM_S} s each); "
        f"the store had {memory} MiB (aim: {AIM_MIB})"
    )
    assert memory <= AIM_MIB
