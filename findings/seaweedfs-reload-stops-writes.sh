#!/bin/sh
# A SeaweedFS master reloads its keys on SIGHUP (`systemctl reload`), as documented. But the leader also steps down,
# and the entire cluster accepts no writes for 15 seconds. Reloading a follower has no such effect.
# So expect a write outage during key rotation, although "reload" suggests none.
set -eu

weed=${WEED:-$(command -v weed)} || { echo "needs SeaweedFS 4.48: set WEED, see docs/how-to/binaries.md" >&2; exit 2; }
weed=$(realpath "$weed")
work=$(mktemp -d)
trap 'kill -KILL $running 2>/dev/null || true; rm -rf "$work"' EXIT
running=
cd "$work"
peers=127.0.0.1:21433,127.0.0.1:21443,127.0.0.1:21453
for port in 21433 21443 21453; do
    mkdir "$port"
    "$weed" master -ip=127.0.0.1 -port="$port" -peers="$peers" -mdir="$port" -raftHashicorp -electionTimeout=2s \
        -telemetry=false >"$port.log" 2>&1 &
    running="$running $!"
    echo $! >"$port.pid"
done
mkdir volumes
"$weed" volume -ip=127.0.0.1 -port=21480 -master="$peers" -dir=volumes -max=10 >volume.log 2>&1 &
running="$running $!"

"$weed" version
python3 - <<'END'
import json, os, signal, sys, time
from pathlib import Path
from urllib.request import urlopen

PORTS = (21433, 21443, 21453)


def ask(port, path):
    try:
        with urlopen(f"http://127.0.0.1:{port}/{path}", timeout=1) as answer:
            return json.load(answer)
    except (OSError, ValueError):
        return {}


def writable():
    """Any master finds a place for a new object, as before every write."""
    return any("fid" in ask(port, "dir/assign") for port in PORTS)


def longest_pause(seconds):
    begin = last = time.monotonic()
    longest = 0.0
    while time.monotonic() < begin + seconds or last < begin + seconds - 2:
        if writable():
            longest, last = max(longest, time.monotonic() - last), time.monotonic()
        if time.monotonic() > begin + 120:
            sys.exit("it never wrote again")
        time.sleep(0.1)
    return longest


end = time.monotonic() + 90
while not writable():
    if time.monotonic() > end:
        sys.exit("the store does not start")
    time.sleep(0.5)
time.sleep(3)
leader = next(port for port in PORTS if ask(port, "cluster/status").get("IsLeader"))
seen = {}
for who, port in (("a follower", next(port for port in PORTS if port != leader)), ("the leader", leader)):
    os.kill(int(Path(f"{port}.pid").read_text()), signal.SIGHUP)
    seen[who] = longest_pause(15)
    print(f"after a reload of {who}: {seen[who]:.1f} s without a write", flush=True)
sys.exit(seen["the leader"] < 4 or seen["a follower"] > 3)
END
