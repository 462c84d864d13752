"""A minimal Proxmox API client for the `lab` commands. It logs in as root@pam and needs only the standard library."""

import json
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout

TIMEOUT_S = 30.0
TASK_TIMEOUT_S = 60.0
BOOT_TIMEOUT_S = 300.0


class RootClient:
    """A root@pam session with the lab's API on the host's loopback interface."""

    def __init__(self, layout: LabLayout, endpoint: str) -> None:
        """Log in. Raise LabError if the API is unreachable."""
        self._endpoint = endpoint
        self._tls = ssl.create_default_context(cafile=str(layout.api_ca))
        self._headers: dict[str, str] = {}
        password = layout.root_password.read_text().strip()
        ticket = self.call("POST", "/access/ticket", username="root@pam", password=password)
        self._headers = {
            "Cookie": f"PVEAuthCookie={urllib.parse.quote(ticket['ticket'])}",
            "CSRFPreventionToken": ticket["CSRFPreventionToken"],
        }

    def call(self, method: str, path: str, /, **params: str | int | list[str]) -> Any:
        """Send a request and return `data` from the response. Raise LabError, with the API's text, on failure."""
        data = urllib.parse.urlencode(params, doseq=True)
        url = f"{self._endpoint}/api2/json{path}"
        body = None if method == "GET" else data.encode()
        if method == "GET" and data:
            url += f"?{data}"
        request = urllib.request.Request(url, body, self._headers, method=method)  # noqa: S310 (the lab's HTTPS URL)
        # Ignore the environment's proxy: the lab is on this host.
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self._tls)
        )
        try:
            with opener.open(request, timeout=TIMEOUT_S) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            raise LabError(f"the lab's API refused {method} {path}: {error.code} {error.reason}") from error
        except (OSError, ValueError) as error:
            raise LabError(f"the lab's API at {self._endpoint} is unreachable: {error}") from error

    def execute_in_guest(self, vm_path: str, argv: list[str], timeout_s: float = TASK_TIMEOUT_S) -> dict[str, Any]:
        """Run a command through a VM's guest agent. Return the agent's exec-status. Raise LabError if it times out."""
        pid = self.call("POST", f"{vm_path}/agent/exec", command=argv)["pid"]
        deadline = time.monotonic() + timeout_s
        while not (result := self.call("GET", f"{vm_path}/agent/exec-status", pid=pid))["exited"]:
            if time.monotonic() > deadline:
                raise LabError(f"`{' '.join(argv)}` did not end within {timeout_s:g} s")
            time.sleep(0.05)
        return dict(result)

    def run_in_guest(self, vm_path: str, argv: list[str], timeout_s: float = TASK_TIMEOUT_S) -> str:
        """Run a command through a VM's guest agent and return its output. Raise LabError if it fails or times out."""
        result = self.execute_in_guest(vm_path, argv, timeout_s)
        if result.get("exitcode") != 0:
            raise LabError(f"`{' '.join(argv)}` failed: {result.get('err-data', '').strip()}")
        return str(result.get("out-data", ""))

    def reboot(self, vm_path: str, meanwhile: Callable[[], None]) -> None:
        """Shut a VM down, call `meanwhile`, start the VM and wait for its guest agent. Raise LabError on failure."""
        self.shut_down(vm_path, force=True)
        try:
            meanwhile()
        finally:
            self.boot(vm_path)

    def shut_down(self, vm_path: str, *, force: bool) -> None:
        """Shut a VM down if it runs. If that takes too long, `force` stops it; otherwise raise LabError."""
        if self.call("GET", f"{vm_path}/status/current")["status"] == "running":
            self.await_task(self.call("POST", f"{vm_path}/status/shutdown", timeout=45, forceStop=int(force)))

    def boot(self, vm_path: str) -> None:
        """Start a VM and wait for its guest agent. Raise LabError on failure."""
        self.await_task(self.call("POST", f"{vm_path}/status/start"))
        deadline = time.monotonic() + BOOT_TIMEOUT_S
        while True:
            try:
                self.call("POST", f"{vm_path}/agent/ping")
            except LabError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)
            else:
                return

    def await_task(self, upid: str) -> None:
        """Wait for a task to finish. Raise LabError if it fails or times out."""
        node = upid.split(":")[1]
        deadline = time.monotonic() + TASK_TIMEOUT_S
        while (task := self.call("GET", f"/nodes/{node}/tasks/{upid}/status"))["status"] == "running":
            if time.monotonic() > deadline:
                raise LabError(f"task {upid} did not end within {TASK_TIMEOUT_S:g} s")
            time.sleep(0.02)
        if task["exitstatus"] != "OK":
            raise LabError(f"task {upid} failed: {task['exitstatus']}")
