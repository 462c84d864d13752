"""Zabbix 7 API client, for the platform's own server (over SSH) or an existing Zabbix server (over HTTPS).

Requests are not retried here: the callers run again within minutes.
"""

from __future__ import annotations

import itertools
import json
import os
import time
from collections import Counter
from contextlib import contextmanager
from http.client import HTTPException
from typing import TYPE_CHECKING, Any, Literal

from thems_jobs.core.monitoring.hosts import DIGEST_TAG, MAINTENANCE_GROUP, OWNER_TAG, Host, list_groups
from thems_jobs.core.monitoring.problems import OpenProblem
from thems_jobs.errors import StepFailed, Unreachable, expect, parsing_response

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
    from http.client import HTTPConnection

    from thems_jobs.core.monitoring.hosts import Changes, DesiredHost

UI_PORT = 8480  # the platform's own Zabbix listens on loopback only
AGENT_PORT, AGENT = 10050, 1
BY_PSK, OPEN = 2, 1  # values of tls_connect and tls_accept
CLOSE, COMMENT = 1, 4  # actions of event.acknowledge
TIER, VMID = "tier", "vmid"
OLDEST_FIRST = {"sortfield": "hostid"}
SET_UP_GROUPS = (
    "Have a Super admin create the groups and grant access: docs/how-to/monitoring.md#existing-zabbix-server"
)

GroupKind = Literal["host", "template"]


class Zabbix:
    """A Zabbix JSON-RPC API, used with an account that may change hosts and templates."""

    def __init__(self, name: str, connect: Callable[[], HTTPConnection], token: str, path: str = "") -> None:
        """`name` appears in errors; `path` is the frontend's URL path. `connect` is called for each request."""
        self.name, self._connect, self._path = name, connect, f"{path.rstrip('/')}/api_jsonrpc.php"
        self._headers = {"Content-Type": "application/json-rpc", "Authorization": f"Bearer {token}"}
        self._numbers = itertools.count(1)

    def call(self, method: str, parameters: Any) -> Any:
        """Call an API method and return its result. Raise Unreachable without one, StepFailed on an API error."""
        body = {"jsonrpc": "2.0", "method": method, "params": parameters, "id": next(self._numbers)}
        connection = self._connect()
        try:
            connection.request("POST", self._path, json.dumps(body), self._headers)
            response = connection.getresponse()
            status, text = response.status, response.read()
        except (OSError, HTTPException) as error:
            raise Unreachable(self.name, f"no response to {method}: {error or type(error).__name__}.") from error
        finally:
            connection.close()
        try:
            result = json.loads(text)
        except ValueError:  # an error page from the web server in front of Zabbix
            raise Unreachable(self.name, f"it returned {status} for {method}.") from None
        with parsing_response(self.name, method):
            if "result" in result:
                return result["result"]
            api_error = result["error"]
            reason, *_ = api_error.get("data", "").split(" Possible reasons:")  # the rest is advice for a manual setup
        raise StepFailed(self.name, f"{method}: {api_error.get('message', '')} {reason}".strip())

    @contextmanager
    def calling(self, method: str, parameters: Any) -> Iterator[Any]:
        """Yield a method's result. Raise like `call`, and Unreachable if the `with` block cannot parse it."""
        result = self.call(method, parameters)
        with parsing_response(self.name, method):
            yield result

    def _get_rows(self, method: str, parameters: Any, *fields: str) -> list[dict[str, str]]:
        """Return these fields of each object that a `get` method finds. Zabbix sends numbers as strings, too."""
        with self.calling(method, parameters) as rows:
            return [{field: expect(row[field], str) for field in fields} for row in expect(rows, list)]

    # Hosts

    def list_hosts(self, platform: str, names: Sequence[str]) -> list[Host]:
        """Return the platform's hosts, and any other hosts that have one of these names."""
        params = {"output": ["host"], "selectTags": ["tag", "value"], "selectInterfaces": ["ip"]}
        params["selectParentTemplates"] = ["host"]
        hosts = dict[str, Host]()
        for wanted in (
            {"tags": [{"tag": OWNER_TAG, "value": platform, "operator": 1}]},
            {"filter": {"host": list(names)}},
        ):
            with self.calling("host.get", {**params, **wanted}) as rows:
                hosts |= {host.id: host for host in map(_host, expect(rows, list))}
        return list(hosts.values())

    def apply_changes(self, platform: str, changes: Changes) -> None:
        """Update, create and then delete hosts, so that monitoring has no gap."""
        hosts = (*changes.create, *changes.change.values())
        groups = self._ensure_groups("host", list_groups(platform, (host.tier for host in hosts)))
        templates = self._templates({host.template for host in hosts})

        def settings(host: DesiredHost) -> dict[str, Any]:
            tags = {OWNER_TAG: platform, DIGEST_TAG: host.digest, TIER: host.tier, VMID: str(host.vmid)}
            return {
                "groups": [{"groupid": groups[name]} for name in list_groups(platform, [host.tier])],
                "templates": [{"templateid": templates[host.template]}],
                "tags": [{"tag": tag, "value": value} for tag, value in tags.items()],
                "macros": [{"macro": macro, "value": value} for macro, value in host.macros.items()],
                **_agent(host),
            }

        for hostid, host in changes.change.items():
            params = {"output": ["interfaceid"], "hostids": hostid}
            known = next(iter(self._get_rows("hostinterface.get", params, "interfaceid")), {})
            self.call(
                "host.update", {"hostid": hostid, **settings(host), "interfaces": [{**_interface(host), **known}]}
            )
        if changes.create:
            new = [{"host": host.name, **settings(host), "interfaces": [_interface(host)]} for host in changes.create]
            self.call("host.create", new)
        if changes.remove:
            self.call("host.delete", [host.id for host in changes.remove])

    def count_other_hosts(self, platform: str) -> int:
        """Return how many monitored hosts the account can see that are not the platform's."""
        others = [{"tag": OWNER_TAG, "value": platform, "operator": 3}]  # 3: does not equal
        with self.calling("host.get", {"countOutput": True, "monitored_hosts": True, "tags": others}) as count:
            return int(count)

    def find_groups(self, kind: GroupKind, names: Collection[str]) -> dict[str, str]:
        """Return the IDs of those of these groups that the account may write to, by name."""
        params = {"output": ["groupid", "name"], "filter": {"name": sorted({*names})}, "editable": True}
        return {one["name"]: one["groupid"] for one in self._get_rows(f"{kind}group.get", params, "name", "groupid")}

    def _ensure_groups(self, kind: GroupKind, names: Collection[str]) -> dict[str, str]:
        """Return group IDs by name. Create missing groups, which only a Super admin may do."""
        found = self.find_groups(kind, names)
        if new := sorted({*names} - found.keys()):
            try:
                with self.calling(f"{kind}group.create", [{"name": name} for name in new]) as created:
                    found |= zip(new, created["groupids"], strict=True)
            except StepFailed as error:
                detail = f"the account has no writable {kind} group {', '.join(new)}. {error.detail}"
                raise StepFailed(self.name, detail, SET_UP_GROUPS) from error
        return found

    def _templates(self, names: set[str]) -> dict[str, str]:
        params = {"output": ["host"], "filter": {"host": sorted(names)}, **OLDEST_FIRST}
        known = self._get_rows("template.get", params, "host", "templateid")
        found = {template["host"]: template["templateid"] for template in reversed(known)}  # an import fills the oldest
        if missing := sorted(names - found.keys()):
            raise StepFailed(self.name, f"it has no template {', '.join(missing)}.")
        return found

    # Templates and values

    def fetch_template_versions(self, names: Collection[str]) -> dict[str, str]:
        """Return the vendor version of each of these templates that exists, by name; "" if it exists twice."""
        params = {"output": ["host", "vendor_version"], "filter": {"host": list(names)}}
        known = self._get_rows("template.get", params, "host", "vendor_version")
        counts = Counter(template["host"] for template in known)
        return {one["host"]: one["vendor_version"] if counts[one["host"]] == 1 else "" for one in known}

    def import_templates(self, document: Mapping[str, Any]) -> None:
        """Import templates from a Zabbix export document, deleting items and triggers that it omits.

        Groups and links come first, by their own methods. An import would need a Super admin for the groups, and write
        access to each linked template: findings/zabbix-import-needs-more-rights.sh.
        """
        self._link_templates(document["zabbix_export"]["templates"])
        all_of = {"createMissing": True, "updateExisting": True, "deleteMissing": True}
        rules = {"templates": {"updateExisting": True}, "items": all_of, "triggers": all_of, "discoveryRules": all_of}
        self.call("configuration.import", {"format": "json", "rules": rules, "source": json.dumps(document)})

    def _link_templates(self, templates: Sequence[Mapping[str, Any]]) -> None:
        """Give the templates of an export document their groups and linked templates.

        Create those that are missing. Delete the duplicates that simultaneous runs have created.
        """
        groups = self._ensure_groups("template", {group["name"] for one in templates for group in one["groups"]})
        stock = self._templates({linked["name"] for one in templates for linked in one["templates"]})
        for one in templates:
            settings = {
                "host": one["template"],
                "groups": [{"groupid": groups[group["name"]]} for group in one["groups"]],
                "templates": [{"templateid": stock[linked["name"]]} for linked in one["templates"]],
            }
            identity = {"uuid": one["uuid"]}
            params = {"output": ["templateid"], "filter": identity, **OLDEST_FIRST}
            if known := self._get_rows("template.get", params, "templateid"):
                if duplicates := [row["templateid"] for row in known[1:]]:
                    self.call("template.delete", duplicates)
                self.call("template.update", {**settings, **known[0]})
            else:
                self.call("template.create", {**settings, **identity})

    def disable_triggers(self, template: str, names: Sequence[str]) -> None:
        """Disable these inherited triggers in one template, leaving the linked templates unchanged."""
        params = {"output": ["triggerid", "description"], "templateids": self._templates({template})[template]}
        for kind in ("trigger", "triggerprototype"):  # prototypes belong to low-level discovery
            enabled = {**params, "filter": {"status": 0, "description": list(names)}}
            if found := self._get_rows(f"{kind}.get", enabled, "triggerid"):
                self.call(f"{kind}.update", [{"triggerid": one["triggerid"], "status": 1} for one in found])

    def push(self, host: str, values: Sequence[tuple[str, str]]) -> list[str]:
        """Push (item key, value) pairs to a host. Return "KEY: error" for each value that Zabbix rejected."""
        with self.calling(
            "history.push", [{"host": host, "key": key, "value": text} for key, text in values]
        ) as result:
            results = zip(values, result["data"], strict=True)
            return [f"{key}: {response['error']}" for (key, _), response in results if "error" in response]

    # Problems

    def list_open_problems(self, host: str) -> list[OpenProblem]:
        """Return a host's open problems."""
        keys = {"host": host, "output": ["triggerid"], "selectItems": ["key_"]}
        with self.calling("trigger.get", keys) as rows:
            items = {row["triggerid"]: expect(row["items"][0]["key_"], str) for row in rows if row["items"]}
        params = {"objectids": [*items], "output": ["eventid", "objectid"], "selectTags": ["tag", "value"]}
        with self.calling("problem.get", params) as rows:
            tags = [{tag["tag"]: expect(tag["value"], str) for tag in row["tags"]} for row in rows]
            return [
                OpenProblem(row["eventid"], items[row["objectid"]], own.get("subject", ""))
                for row, own in zip(rows, tags, strict=True)
            ]

    def close_problems(self, event_ids: Sequence[str], reason: str) -> None:
        """Close problems as an operator would, with a comment."""
        if event_ids:
            self.call("event.acknowledge", {"eventids": [*event_ids], "action": CLOSE | COMMENT, "message": reason})

    # Dashboards

    def ensure_dashboard(self, dashboard: Mapping[str, Any]) -> str:
        """Create a public dashboard, or replace its pages if none has the name of the wanted one. Return its ID."""
        params = {"output": ["dashboardid"], "selectPages": ["name"], "filter": {"name": dashboard["name"]}}
        with self.calling("dashboard.get", params) as rows:
            known = {expect(row["dashboardid"], str): [page["name"] for page in row["pages"]] for row in rows}
        for dashboard_id, pages in known.items():
            if dashboard["pages"][0]["name"] not in pages:
                self.call("dashboard.update", {"dashboardid": dashboard_id, **dashboard})
            return dashboard_id
        with self.calling("dashboard.create", {**dashboard, "private": 0}) as created:
            return str(int(created["dashboardids"][0]))

    def set_start_page(self, username: str, path: str) -> None:
        """Set the page that a user sees after login, if the user exists."""
        params = {"output": ["userid", "url"], "filter": {"username": username}}
        for user in self._get_rows("user.get", params, "userid", "url"):
            if user["url"] != path:
                self.call("user.update", {"userid": user["userid"], "url": path})

    # Maintenance windows

    def start_maintenance(self, platform: str, names: Sequence[str], until: float, known: str = "") -> str:
        """Put these hosts in maintenance until a Unix time. Return the maintenance ID, or "" if no host exists.

        Extend `known` if it covers all the hosts. Otherwise create a new one: that takes effect within seconds, while
        a host added to an existing one is covered only from the next full minute. Each maintenance also includes an
        empty host group, because Zabbix refuses to delete a maintenance's only host.
        """
        found = self._get_rows("host.get", {"output": ["hostid"], "filter": {"host": list(names)}}, "hostid")
        group, hosts = MAINTENANCE_GROUP.format(platform=platform), {host["hostid"] for host in found}
        if not hosts:  # all the VMs are still being created, or are gone
            return ""
        now, end = int(time.time()), int(until)
        period_s = max(end - now + 60, 300)  # Zabbix' minimum; `active_till` ends it earlier
        settings = {
            "active_since": now - now % 60, "active_till": end,
            "groups": [{"groupid": self._ensure_groups("host", [group])[group]}],
            "hosts": [{"hostid": host} for host in sorted(hosts)],
            "timeperiods": [{"timeperiod_type": 0, "start_date": now - now % 60, "period": period_s}],
        }  # fmt: skip
        if known and hosts <= self._get_maintained_hosts(known):
            self.call("maintenance.update", {"maintenanceid": known, **settings})
            return known
        name = f"{platform}: thems-jobs works, {time.time():.3f}.{os.getpid()}"
        with self.calling("maintenance.create", {"name": name, **settings}) as created:
            return str(int(created["maintenanceids"][0]))

    def _get_maintained_hosts(self, maintenance_id: str) -> set[str]:
        """Return the ids of a maintenance's hosts; none if it does not exist."""
        params = {"output": ["maintenanceid"], "selectHosts": ["hostid"], "maintenanceids": maintenance_id}
        with self.calling("maintenance.get", params) as rows:
            return {host["hostid"] for row in rows for host in row["hosts"]}

    def end_maintenances(self, made: Collection[str]) -> None:
        """Delete those of these maintenances, by ID from `start_maintenance`, that still exist."""
        params = {"output": ["maintenanceid"], "maintenanceids": sorted({*made} - {""})}
        if present := self._get_rows("maintenance.get", params, "maintenanceid") if params["maintenanceids"] else ():
            self.call("maintenance.delete", [one["maintenanceid"] for one in present])

    def delete_expired_maintenances(self, platform: str, before: float) -> None:
        """Delete the platform's maintenances that ended before a Unix time. Killed runs leave them behind."""
        params = {"output": ["maintenanceid", "active_till"], "search": {"name": f"{platform}: thems-jobs works, "}}
        with self.calling("maintenance.get", {**params, "startSearch": True}) as found:
            over = [one["maintenanceid"] for one in found if int(one["active_till"]) < before]
        if over:
            self.call("maintenance.delete", over)


def _host(found: Mapping[str, Any]) -> Host:
    tags = {tag["tag"]: tag["value"] for tag in found["tags"]}
    number = tags.get(VMID, "")
    address = next((interface["ip"] for interface in found["interfaces"]), "")
    vmid = int(number) if number.isdigit() else 0
    hostid, name = expect(found["hostid"], str), expect(found["host"], str)
    templates = tuple(template["host"] for template in found["parentTemplates"])
    return Host(hostid, name, tags.get(OWNER_TAG, ""), tags.get(DIGEST_TAG, ""), vmid, address, templates)


def _interface(host: DesiredHost) -> dict[str, Any]:
    return {"type": AGENT, "main": 1, "useip": 1, "ip": host.address, "dns": "", "port": str(AGENT_PORT)}


def _agent(host: DesiredHost) -> dict[str, Any]:
    """Return a host's encryption settings: PSK if it has a key, otherwise none."""
    if not host.psk:
        return {"tls_connect": OPEN, "tls_accept": OPEN}
    secret = {"tls_psk_identity": host.name, "tls_psk": host.psk}
    return {"tls_connect": BY_PSK, "tls_accept": BY_PSK, **secret}
