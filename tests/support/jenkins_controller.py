"""User actions on a real Jenkins controller, for tests/jenkins."""

import json
import os
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import jenkins
import requests

from tests.support.waiting import eventually

BUTTON = "shop/scale-for-event"
PAGE = "job/shop/job/scale-for-event"
WAITS = "Apply or Abort"  # printed by the `input` step when it starts to wait


class Controller:
    """A client for a real controller's API."""

    def __init__(self, url: str) -> None:
        user, token = os.environ["THEMS_JENKINS_USER"], Path(os.environ["THEMS_JENKINS_TOKEN_FILE"]).read_text().strip()
        self.token = token
        self.api = jenkins.Jenkins(url, user, token, timeout=30)
        self.url, self.user = url.rstrip("/"), user

    def post(self, path: str) -> None:
        self.api.jenkins_open(requests.Request("POST", f"{self.url}/{path}"))

    def ask(self, path: str) -> Any:
        return json.loads(self.api.jenkins_open(requests.Request("GET", f"{self.url}/{path}")))

    def press(self, web: int, event: str, dry_run: bool = False) -> int:
        """Start the scale job and return the build number."""
        until = (datetime.now(UTC) + timedelta(minutes=30)).isoformat(timespec="seconds")
        wanted = {"WEB": web, "DB": "", "UNTIL": until, "EVENT": event, "REASON": f"it's a $(test) of {event}"}
        item = self.api.build_job(BUTTON, wanted | {"DRY_RUN": str(dry_run).lower()})
        started = eventually(lambda: self.api.get_queue_item(item).get("executable"), f"{event} starts", 900)
        return int(started["number"])

    def log(self, number: int) -> str:
        return str(self.api.get_build_console_output(BUTTON, number))

    def waits(self, number: int, time: int = 1) -> None:
        """Wait until a build asks for an approval, for the first time or the second."""
        eventually(lambda: self.log(number).count(WAITS) == time, f"#{number} waits for an approval", 600)

    def result(self, number: int) -> str:
        """Wait for a build to finish, check that its log does not contain the token, and return its result."""
        info = eventually(
            lambda: (i := self.api.get_build_info(BUTTON, number)) and not i["building"] and i, f"#{number} ends", 1500
        )
        assert self.token not in self.log(number)
        return str(info["result"])

    def report(self, number: int, folder: str = "report") -> Any:
        return self.ask(f"{PAGE}/{number}/artifact/{folder}/report.json")

    def restart(self) -> None:
        """Restart the controller and wait for it. The request redirects to a page that is already down."""
        with suppress(jenkins.JenkinsException, requests.RequestException):
            self.post("restart")
        eventually(lambda: not self.answers(), "it goes down", 120)
        eventually(self.answers, "it comes back", 600)

    def answers(self) -> bool:
        try:
            self.api.get_whoami()
        except (jenkins.JenkinsException, requests.RequestException):
            return False
        return True
