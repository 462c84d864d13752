#!/bin/sh
# A SeaweedFS volume server sends a heartbeat every 5 seconds, but the master does not count missed ones. It keeps
# assigning writes to a server that has gone silent, as after a power cut, until gRPC's keepalive ends the connection.
# That takes about 80 seconds. A killed server is dropped at once, so a failover test with `kill` hides this.
# Seen with 4.18: "killed: 2 s", "frozen: 82 s". With 4.48 and an unplugged network it was 71 and 78 s, with and
# without shorter net.ipv4.tcp_keepalive_* settings.
set -eu

work=$(mktemp -d)
running=
trap 'kill -KILL $running 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
HOME=$work CONDA_PKGS_DIRS=$work/packages MAMBA_ROOT_PREFIX=$work/mamba micromamba create --quiet --yes \
    --prefix "$work/conda" --override-channels --channel conda-forge seaweedfs=4.18 >/dev/null
conda/bin/weed version | head -n 1
conda/bin/weed -logtostderr master -ip=127.0.0.1 -port=21633 -mdir=master -telemetry=false >master.log 2>&1 &
running=$!
for port in 21681 21682 21683; do
    mkdir "$port"
    conda/bin/weed -logtostderr volume -ip=127.0.0.1 -port="$port" -master=127.0.0.1:21633 -dir="$port" -max=1 \
        >"$port.log" 2>&1 &
    running="$running $!"
    echo $! >"$port.pid"
done

python3 - <<'END'
import json, os, signal, sys, time
from pathlib import Path
from urllib.request import urlopen


def ask(path):
    try:
        with urlopen(f"http://127.0.0.1:21633/{path}", timeout=5) as answer:
            return json.load(answer)
    except OSError:
        return {}


def list_assigned():
    return {ask("dir/assign").get("url", "")[-5:] for _ in range(60)}


def wait(condition):
    began = time.monotonic()
    while not condition():
        if time.monotonic() > began + 150:
            sys.exit("no change within 150 s")
        time.sleep(1)
    return time.monotonic() - began


ports, seen = {"21681", "21682", "21683"}, {}
wait(lambda: all(port in str(ask("dir/status")) for port in ports))
ask("vol/grow?count=3")
wait(lambda: list_assigned() == ports)
for name, port, number in (("killed", "21681", signal.SIGKILL), ("frozen", "21682", signal.SIGSTOP)):
    os.kill(int(Path(f"{port}.pid").read_text()), number)
    ports.remove(port)
    seen[name] = wait(lambda: list_assigned() == ports)
    print(f"{name}: {seen[name]:.0f} s", flush=True)
sys.exit(seen["killed"] > 15 or seen["frozen"] < 60)
END
