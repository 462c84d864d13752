"""A load balancer and a web server that ship their logs to a log server, on loopback with the roles' configuration."""

import os
import re
import signal
import socket
import subprocess
import sys
import syslog
import time
from pathlib import Path

from tests.support.balancer_lab import ROLES, BalancerLab, render, role_defaults, unprivileged
from tests.support.go_programs import fetch_pinned
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clients.victorialogs import Logs
from thems_jobs.core.binaries import VICTORIA_LOGS, VLAGENT

KEEPER = "192.0.2.31"
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
# A fake ssh. Its last argument is the command.
SSH = """\
#!/bin/sh
for command; do :; done
case "$*" in *" -O "*) exit 0;; esac
exec sh -c "$(printf %s "$command" | sed 's#:9428#:{port}#; s#/var/lib/haproxy/dev/#{folder}/#g; s#/var/log/#{folder}/#g
    s#/etc/thems-logs/rsyslog#{folder}/journal#g; s#/usr/local/sbin/#{folder}/bin/#; s#^sudo ##')"
"""
# A fake logger. It writes to the VM's journal or to HAProxy's syslog socket.
LOGGER = """\
#!{python}
import socket, sys, time
end = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
end.connect("{folder}/log" if "--socket" in sys.argv else "{folder}/journal")
program = sys.argv[sys.argv.index("--tag") + 1]
end.send(f"<30>{{time.strftime('%b %d %H:%M:%S')}} {{program}}: {{sys.argv[-1]}}".encode())
"""


class LogMachines:
    """A log server, and a web server and load balancer that share one log folder and ship it as shop-web-1."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.running = folder, dict[str, subprocess.Popen[bytes]]()
        for name in ("apache2", "mysql", "thems", "tls", "work", "ship", "store", "balancer", "bin"):
            (folder / name).mkdir()
        for name in ("lines", "haproxy"):  # vlagent looks for new files every ten seconds
            (folder / "thems" / f"{name}.json").touch()
        self.port, self.health_port, self.store_port = free_port(), free_port(), free_port()
        self.sender_port = free_port()
        self.make_certificates()
        self._gather()

    # The log server

    def start_store(self) -> None:
        unit = render("monitor", "victoria-logs.service.j2", {**role_defaults("monitor"), "monitor_free_mib": 1})
        command = self._command_of(unit, {"/var/lib/victoria-logs": "store", "9428": str(self.store_port)})
        self._run("victoria-logs", [str(fetch_pinned(VICTORIA_LOGS)), *command[1:]])
        eventually(lambda: self._listens(self.store_port), "VictoriaLogs does not start", 30)

    def start_monitor(self, ended_hard: str = "0") -> None:
        variables = {
            **role_defaults("monitor"), "monitor_port": self.port, "monitor_health_port": self.health_port,
            "monitor_crash_time_file": str(self.folder / "ended-hard"),
        }  # fmt: skip
        (self.folder / "ended-hard").write_text(f"{ended_hard}\n")
        config = unprivileged(render("monitor", "haproxy.cfg.j2", variables), "127.0.0.1")
        config = config.replace("/etc/thems-monitor", str(self.folder / "tls"))
        (self.folder / "haproxy.cfg").write_text(config.replace(":9428", f":{self.store_port}"))
        self._run("haproxy", ["haproxy", "-f", str(self.folder / "haproxy.cfg")])
        eventually(lambda: self._listens(self.port), "haproxy does not start", 10)

    def logs(self) -> Logs:
        """Return the jobs' client for the log server."""
        scripts = {"ssh": SSH.format(port=self.store_port, folder=self.folder)}
        scripts["logger"] = LOGGER.format(python=sys.executable, folder=self.folder)
        for name, script in scripts.items():
            (self.folder / "bin" / name).write_text(script)
            (self.folder / "bin" / name).chmod(0o755)
        places = {"/var/lib/thems-logs": "work", "/var/log/thems": "thems", "9429": str(self.sender_port)}
        self.program("unsent.sh", {**places})
        (self.folder / "key").touch()
        ssh = Ssh("thems", self.folder / "key", self.folder)
        ssh.trust_host_keys(dict.fromkeys((KEEPER, "192.0.2.101"), "ssh-ed25519 AAAA"))
        return Logs(ssh, "shop-monitor-1", KEEPER)

    def program(self, name: str, places: dict[str, str | None]) -> Path:
        """Install one of the role's scripts with its paths replaced, and return its path."""
        path = self.folder / "bin" / f"thems-{name.removesuffix('.sh')}"
        path.write_text(self._moved((ROLES / "log_shipper" / "files" / name).read_text(), places))
        path.chmod(0o755)
        return path

    # The log shippers

    def start_sender(self) -> None:
        variables = {**role_defaults("log_shipper"), "log_shipper_to": f"127.0.0.1:{self.port}"}
        unit = render("log_shipper", "thems-ship.service.j2", variables).replace(
            "{{ log_shipper_folder }}", variables["log_shipper_folder"]
        )
        places = {
            "/var/log/thems": "thems", "/var/lib/thems-ship": "ship", "9429": str(self.sender_port),
            "/etc/thems-logs/ca.pem": "tls/ca.pem", "/etc/thems-logs/certificate.pem": "tls/web.pem",
            "/etc/thems-logs/key.pem": "tls/web.pem.key",
        }  # fmt: skip
        command = self._command_of(unit, places)
        self._run("vlagent", [str(fetch_pinned(VLAGENT)), *command[1:]])

    def send_again(self) -> None:
        """Ship the log files again from the start, as the unit does after a crash."""
        self.end("vlagent", signal.SIGKILL)
        (self.folder / "ship" / "vlagent-file-checkpoints.json").unlink(missing_ok=True)
        self.start_sender()

    def _gather(self) -> None:
        """Start both rsyslog instances: one receives HAProxy's log, the other reads files."""
        files = ROLES / "log_shipper" / "files"
        inputs = re.sub(
            r"^module\(load=\"imjournal\".*\n", "", (files / "rsyslog.conf").read_text(), flags=re.MULTILINE
        )
        socket_input = f'module(load="imuxsock" SysSock.Use="off")\ninput(type="imuxsock" Socket="{self.folder}/%s")\n'
        configs = {
            "lines": (files / "lines.conf").read_text(),
            "journal": socket_input % "journal" + inputs,
            "system": f'global(workDirectory="{self.folder}/balancer")\n' + socket_input % "log"
            + (files / "haproxy.conf").read_text(),
        }  # fmt: skip
        places = {
            "/etc/thems-logs/lines.conf": "lines.conf", "/var/lib/thems-logs": "work", "/var/log/": "",
            "/var/lib/mysql": "mysql", ' fileGroup="thems-logs"': None,
        }  # fmt: skip
        for name, text in configs.items():
            (self.folder / f"{name}.conf").write_text(self._moved(text, places))
        for name in ("journal", "system"):
            self._run(name, ["rsyslogd", "-n", "-iNONE", "-f", str(self.folder / f"{name}.conf")])
            eventually(
                (self.folder / {"journal": "journal", "system": "log"}[name]).exists, "rsyslog does not start", 10
            )

    def note(self, name: str, *lines: str) -> None:
        """Append lines to a log file of the web server."""
        with (self.folder / name).open("a") as file:
            file.writelines(f"{line}\n" for line in lines)

    def journal(self, program: str, text: str, severity: int = syslog.LOG_INFO, to: str = "journal") -> None:
        """Write a journal entry on behalf of a program. `to="log"` is the socket that HAProxy logs to."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as end:
            end.connect(str(self.folder / to))
            end.send(f"<{syslog.LOG_DAEMON + severity}>{time.strftime('%b %d %H:%M:%S')} {program}[1]: {text}".encode())

    def balancer(self, folder: Path) -> BalancerLab:
        """Return a load balancer with an access log."""
        lab = BalancerLab(folder, log_shipper_to=f"127.0.0.1:{self.port}")
        config = lab.config.read_text()
        target = f"    log {self.folder}/log len 8192 local0\n"
        lab.config.write_text(config.replace("frontend shop\n", f"frontend shop\n{target}"))
        return lab

    # Shared helpers

    def end(self, name: str, number: signal.Signals = signal.SIGTERM) -> None:
        process = self.running.pop(name)
        process.send_signal(number)
        process.wait(30)

    def end_all(self) -> None:
        for name in list(self.running):
            self.end(name, signal.SIGKILL)

    def _run(self, name: str, command: list[str]) -> None:
        with (self.folder / f"{name}.said").open("ab") as said:
            self.running[name] = subprocess.Popen(command, stdout=said, stderr=said, cwd=self.folder, env=os.environ)

    def _listens(self, port: int) -> bool:
        with socket.create_connection(("127.0.0.1", port), 1):
            return True

    def _command_of(self, unit: str, places: dict[str, str]) -> list[str]:
        """Return a unit's ExecStart command with its paths and ports replaced."""
        command = re.findall(r"^ExecStart=(.*)", unit.replace("\\\n", " "), re.MULTILINE)[0]
        return self._moved(command, {**places}).split()

    def _moved(self, text: str, places: dict[str, str | None]) -> str:
        for old, new in places.items():
            is_path = new is not None and not new.isdigit()
            text = text.replace(old, f"{self.folder}/{new}" if is_path else new or "")
        return text

    def make_certificates(self) -> None:
        """Create certificates for the log server and a shipper, as the role `base` signs them."""
        own = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", "/CN=logs", "-keyout", "ca.key"]
        subprocess.run([*own, "-out", "ca.pem"], cwd=self.folder / "tls", check=True, capture_output=True)
        for file, name, more in (("logs.pem", "shop-monitor-1", ",DNS:logs"), ("web.pem", "shop-web-1", "")):
            signed = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", f"subjectAltName=DNS:{name}{more}"]
            new = ["openssl", "req", "-x509", *NEW_KEY, "-days", "2", "-subj", f"/CN={name}", *signed]
            subprocess.run(
                [*new, "-keyout", f"{file}.key", "-out", file], cwd=self.folder / "tls", check=True, capture_output=True
            )
