"""A fake Jenkins controller for reading and writing jobs, with the real one's quirks.

Like Jenkins, it rewrites a saved job: plugin versions, added fields, another order, XML 1.1, unknown fields dropped.
"""

import base64
import json
import re
import secrets
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import date
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit
from xml.etree import ElementTree as Xml

USER, TOKEN = "jobs", "11c0ffee11c0ffee11c0ffee11c0ffee11"
FOLDER = "com.cloudbees.hudson.plugins.folder.Folder"
MULTIBRANCH = "org.jenkinsci.plugins.workflow.multibranch.WorkflowMultiBranchProject"
VERSIONS = {
    "flow-definition": "workflow-job@1571.vb_423c255d6d9", "definition": "workflow-cps@4331.v9d06ed4658ff",
    "scm": "git@5.7.0", FOLDER: "cloudbees-folder@6.1053.vd62fb_b_f7367b_",
}  # fmt: skip
LOST = {  # by class: the fields that it no longer has
    "org.jenkinsci.plugins.workflow.cps.CpsScmFlowDefinition": ("sandbox",),
    "hudson.plugins.git.GitSCM": (
        "disableSubmodules",
        "recursiveSubmodules",
        "remotePoll",
        "gitConfigName",
        "gitConfigEmail",
        "reference",
    ),
}
ADDED = {
    "org.jenkinsci.plugins.workflow.job.properties.DisableConcurrentBuildsJobProperty": ("abortPrevious", "false"),
    "strategy": ("removeLastBuild", "false"),
}
TRACKER = "org.jenkinsci.plugins.pipeline.modeldefinition.actions.DeclarativeJobPropertyTrackerAction"
PROPERTIES = "org.jenkinsci.plugins.workflow.job.properties."
STORE = "credentials/store/folder/domain/_/"
RESTART_S = 1.0
LOGIN = "<html><body>Authentication required</body>"
OOPS = "<!DOCTYPE html><html><head><title>Jenkins</title><style>p {}</style></head><body><h2>Oops!</h2><p>{}</p></body>"


def read(xml: str) -> Xml.Element:
    """Return the root element of a config.xml in XML 1.0 or 1.1."""
    return Xml.fromstring(re.sub(r"^\s*<\?xml[^>]*\?>", "", xml))  # noqa: S314 - our own test posted it


@dataclass
class Fault:
    """A fault for the next `times` requests whose method and path match.

    `status` and `body` replace the response. `cut` resets the connection "before" or "after" the request takes effect.
    `slow_s` is an initial delay. `act` is called before or after the effect, as `cut` says.
    """

    match: str
    times: int = 1
    status: int = 0
    body: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    cut: str = ""
    slow_s: float = 0.0
    act: Callable[[], None] | None = None


class JenkinsServer:
    """One controller; its items are config.xml texts by path, as saved."""

    def __init__(self) -> None:
        self.items: dict[str, str] = {}
        self.faults: list[Fault] = []
        self.requests: list[str] = []  # method and path
        self.hidden: set[str] = set()  # items that the user may not see
        self.missing_plugins: set[str] = set()  # XML tags of plugins that are not installed
        self.denied: set[str] = set()  # permissions that the user lacks: read, create, configure, credentials
        self.credentials: dict[tuple[str, str], tuple[str, bytes]] = {}  # (folder, id): (description, content)
        self.crumbs_required = False
        self.up_at = 0.0  # time.monotonic() at which startup ends
        self.crumb = secrets.token_hex(16)
        self.url = ""
        self.tokens: dict[str, date | None] = {}  # the user's API tokens: name to expiry date
        self.lock = threading.Lock()

    @property
    def writes(self) -> list[str]:
        return [request for request in self.requests if request.startswith("POST")]

    def save(self, name: str, xml: str) -> None:
        """Store posted XML as Jenkins would rewrite it. Raise ValueError if Jenkins would reject it."""
        root = read(xml)
        if root.tag not in ("flow-definition", "project", FOLDER, MULTIBRANCH):
            raise ValueError(f"com.thoughtworks.xstream.mapper.CannotResolveClassException: {root.tag}")
        old = self.items.get(name)
        if old and read(old).tag != root.tag:
            raise ValueError(f"Expecting class WorkflowJob but got class {root.tag} instead")
        self._rewrite(root)
        if root.tag == "flow-definition":
            actions = root.find("actions")
            if actions is None:
                actions = Xml.SubElement(root, "actions")
            Xml.SubElement(Xml.SubElement(actions, TRACKER, plugin="pipeline-model-definition@2.2"), "options")
            Xml.SubElement(root, "triggers")
        root[:] = reversed(list(root))  # Jenkins orders fields by their class, not as posted
        self.items[name] = "<?xml version='1.1' encoding='UTF-8'?>\n" + Xml.tostring(root, encoding="unicode")

    def _rewrite(self, element: Xml.Element) -> None:
        for child in list(element):
            if child.tag in LOST.get(element.get("class", ""), ()) or child.tag in self.missing_plugins:
                element.remove(child)
            else:
                self._rewrite(child)
        if element.tag in VERSIONS:
            element.set("plugin", VERSIONS[element.tag])
        if element.tag in ADDED:
            tag, text = ADDED[element.tag]
            if element.find(tag) is None:
                Xml.SubElement(element, tag).text = text
        if element.tag == "submoduleCfg":
            element.set("class", "empty-list")
        if not element.text and not len(element):
            element.text = ""  # <description></description>, not <description/>
            element.tail = "\n  "

    def save_page(self, folder: str) -> None:
        """Simulate pressing *Save* on a folder's unchanged page, which adds fields to its library."""
        text = self.items[folder].replace("<libraryPath>.</libraryPath>", "")
        assert "</retriever>" in text
        self.items[folder] = text.replace(
            "</retriever>", "<clone>false</clone><libraryPath>./</libraryPath></retriever>"
        )

    def restart(self) -> None:
        """Reload everything from disk, as at startup, which adds a default path to a folder's library."""
        for name, text in self.items.items():
            if "<libraryPath>" not in text:
                self.items[name] = text.replace("</retriever>", "<libraryPath>.</libraryPath></retriever>")

    def edit(self, name: str, old: str, new: str) -> None:
        """Simulate a manual edit of a job."""
        assert old in self.items[name], f"{old} is not in {self.items[name]}"
        self.items[name] = self.items[name].replace(old, new)


class Handler(BaseHTTPRequestHandler):
    """One request."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True  # otherwise each body waits 40 ms for a delayed ACK
    jenkins: JenkinsServer

    def do_GET(self) -> None:
        self._handle()

    def do_POST(self) -> None:
        self._handle()

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""

    def _handle(self) -> None:
        jenkins, body = self.jenkins, self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode()
        key = f"{self.command} {unquote(self.path)}"
        with jenkins.lock:
            jenkins.requests.append(key)
            fault = next((fault for fault in jenkins.faults if fault.times > 0 and re.search(fault.match, key)), None)
            if fault:
                fault.times -= 1
        if fault is None:
            self._reply(*self._answer(body))
            return
        time.sleep(fault.slow_s)
        if fault.cut == "before" or fault.status:
            if fault.act:
                fault.act()
            if fault.status:
                self._reply(fault.status, fault.body, "text/html;charset=utf-8", fault.headers)
            else:
                self._cut()
            return
        answer = self._answer(body)
        if fault.act:
            fault.act()
        if fault.cut == "after":
            self._cut()
        else:
            self._reply(*answer)

    def _cut(self) -> None:
        self.close_connection = True
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\0\0\0\0\0\0\0")  # a reset
        self.connection.shutdown(socket.SHUT_RDWR)

    def _reply(self, status: int, text: str, kind: str = "", headers: dict[str, str] | None = None) -> None:
        """Send a response. Jenkins sets X-Jenkins on pages and api/json, but not when it reads or writes config.xml."""
        data = text.encode()
        self.send_response(status)
        sent = {"Content-Type": kind or "text/html;charset=utf-8", "X-Content-Type-Options": "nosniff"}
        if not re.search(r"/(config\.xml|createItem)\b", self.path):
            sent["X-Jenkins"] = "2.516.3"
        for name, value in (sent | (headers or {})).items():
            if value:
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def _answer(self, body: str) -> tuple[int, str, str, dict[str, str]]:
        """Return the status, body, content type and headers of the response."""
        jenkins, page = self.jenkins, "text/html;charset=utf-8"
        expected = "Basic " + base64.b64encode(f"{USER}:{TOKEN}".encode()).decode()
        given = self.headers.get("Authorization")
        if time.monotonic() < jenkins.up_at:
            return 503, "<h1>Please wait while Jenkins is getting ready to work ...</h1>", page, {}
        if given is None:
            return 403, LOGIN, page, {}
        if given != expected:
            return 401, OOPS.replace("{}", "Invalid password/token for user: jobs"), page, {}
        if self.command == "POST" and jenkins.crumbs_required and self.headers.get("Jenkins-Crumb") != jenkins.crumb:
            return 403, OOPS.replace("{}", "No valid crumb was included in the request"), page, {}
        if self.path == "/restart":
            jenkins.restart()
            jenkins.up_at = time.monotonic() + RESTART_S
            return 302, "", page, {"Location": jenkins.url}
        parts = urlsplit(self.path)
        path, query = unquote(parts.path).strip("/"), parse_qs(parts.query)
        if path == "me/api/json":
            return self._json({"_class": "hudson.model.User", "id": USER})
        if path == "me/security" and jenkins.tokens:
            return 200, "".join(_card(name, end) for name, end in jenkins.tokens.items()), page, {}
        if path == "crumbIssuer/api/json":
            if not jenkins.crumbs_required:
                return 404, OOPS.replace("{}", "Not Found"), page, {}
            return self._json({"crumb": jenkins.crumb, "crumbRequestField": "Jenkins-Crumb"})
        names, rest = [], path.split("/")
        while len(rest) > 1 and rest[0] == "job":
            names.append(rest[1])
            rest = rest[2:]
        return self._of_item("/".join(names), "/".join(rest), query, body)

    def _of_item(
        self, name: str, action: str, query: dict[str, list[str]], body: str
    ) -> tuple[int, str, str, dict[str, str]]:
        jenkins, page = self.jenkins, "text/html;charset=utf-8"
        if name and (name not in jenkins.items or name in jenkins.hidden):
            return 404, OOPS.replace("{}", "Not Found"), page, {}
        needed = {"config.xml": "configure" if self.command == "POST" else "read", "createItem": "create"}.get(action)
        if needed in jenkins.denied:
            said = f"{USER} is missing the Job/{str(needed).title()} permission"
            return 403, OOPS.replace("{}", said), page, {"X-You-Are-Authenticated-As": USER}
        if action.startswith(STORE):
            return self._of_credentials(name, action.removeprefix(STORE), body)
        if action == "api/json" and query.get("tree") == ["name"]:
            return self._json({"_class": "x", "name": name.split("/")[-1]})
        if action == "api/json":
            inside = [key for key in jenkins.items if key.rpartition("/")[0] == name and key not in jenkins.hidden]
            return self._json(
                {"_class": FOLDER, "jobs": [{"_class": "x", "name": key.split("/")[-1]} for key in inside]}
            )
        try:
            with jenkins.lock:
                return self._of_config(name, action, query, body)
        except (ValueError, Xml.ParseError) as error:
            return 500, OOPS.replace("{}", f"java.io.IOException: Unable to read {error}"), page, {}

    def _of_credentials(self, folder: str, action: str, body: str) -> tuple[int, str, str, dict[str, str]]:
        """Respond as the credentials plugin's CredentialsStoreAction does, going by its source; it was not recorded."""
        stored = self.jenkins.credentials
        if "credentials" in self.jenkins.denied:  # without Credentials/View, there is no store
            return 404, OOPS.replace("{}", "Not Found"), "", {}
        if action == "api/json":
            own = [{"id": key[1], "description": value[0]} for key, value in stored.items() if key[0] == folder]
            return self._json({"credentials": own})
        root = read(body)
        if root.tag in self.jenkins.missing_plugins:
            return 500, OOPS.replace("{}", f"CannotResolveClassException: {body[-190:]}"), "", {}
        key = folder, root.findtext("id", "")
        if action != (f"credential/{key[1]}/config.xml" if key in stored else "createCredentials"):
            return 409 if action == "createCredentials" else 404, "", "", {}
        stored[key] = root.findtext("description", ""), base64.b64decode(root.findtext("secretBytes", ""))
        return 200, "", "", {}

    def _of_config(
        self, name: str, action: str, query: dict[str, list[str]], body: str
    ) -> tuple[int, str, str, dict[str, str]]:
        jenkins, page = self.jenkins, "text/html;charset=utf-8"
        if action == "config.xml" and self.command == "GET":
            return 200, jenkins.items[name], "application/xml", {}
        if action == "config.xml":
            jenkins.save(name, body)
            return 200, "", "", {}
        if action == "createItem":
            new = f"{name}/{query['name'][0]}".strip("/")
            if new in jenkins.items:
                said = f"A job already exists with the name ‘{query['name'][0]}’"
                return 400, OOPS.replace("{}", said), page, {"X-Error": said.encode().decode("latin-1")}
            jenkins.save(new, body)
            return 200, "", "", {}
        if action == "disable":
            text = jenkins.items[name]
            jenkins.items[name] = re.sub("<disabled>false</disabled>", "<disabled>true</disabled>", text)
            return 302, "", "", {"Location": f"{jenkins.url}job/{'/job/'.join(name.split('/'))}/"}
        if not action:
            return 200, "<html>a job's page</html>", page, {}
        return 404, OOPS.replace("{}", "Not Found"), page, {}

    def _json(self, value: object) -> tuple[int, str, str, dict[str, str]]:
        return 200, json.dumps(value), "application/json;charset=utf-8", {}


def _card(name: str, end: date | None) -> str:
    """Return a token's HTML on the user's page, in the Swedish locale, which uses ISO dates."""
    said = f"Expires on {end}" if end else "This token does not expire"
    return f'''<div class="token-card " id="{secrets.token_hex(4)}"><div class="token-card-inner">
        <div class="token-card__title " tooltip=""><span class="token-name">{name}</span></div><div class="token-stats">
        <span class="warning token-creation" tooltip="Created on 1 dec. 2026 09:00:00">
            {said}
        </span><span class="token-last-used">Today</span></div></div></div>'''


@contextmanager
def serving(jenkins: JenkinsServer, tls: ssl.SSLContext | None = None) -> Iterator[JenkinsServer]:
    """Serve the controller on a local port while the block runs."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), type("Bound", (Handler,), {"jenkins": jenkins}))
    server.daemon_threads = True
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    jenkins.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_address[1]}/"
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        yield jenkins
    finally:
        server.shutdown()
        server.server_close()
