#!/usr/bin/env bash
# The demo: a shop platform in the lab, scaled for an event under load. Run it with: make demo
# If this host cannot run VMs, the demo says why and uses simulated ones.
set -euo pipefail
cd "$(dirname "$0")/.."

OUT="$PWD/.reports"
export PYTHONDONTWRITEBYTECODE= # keep .pyc files: every command starts half a second sooner
event=(--event fashion-show --until "$(date -u -d '+3 hours' +%Y-%m-%dT%H:%MZ)" --reason "Autumn collection, live on stage")
answers=(--email admin@shop.example --addresses 10.77.0.10-10.77.0.73 --size lab)

say() { printf '\n\033[1m%s\033[0m  (%d:%02d)\n' "$*" $(((SECONDS - began) / 60)) $(((SECONDS - began) % 60)); }
run() { printf '$ %s\n' "$*"; "$@"; }
run_in_background() {
    { printf '$ %s\n' "$*"; "$@"; } >"$OUT/background.txt" 2>&1 &
    background_pid=$!
}

# Browse quickly while `status` samples the database nodes.
show_reads() {
    rm -f "$OUT/reads.stop"
    run_in_background thems-jobs lab traffic --count 4 --pause 0.1 --slow-count 0 --seconds 60 --stop-file "$OUT/reads.stop"
    printf '$ thems-jobs status | grep reads\n'
    COLUMNS=200 thems-jobs status | grep reads
    touch "$OUT/reads.stop"
    wait "$background_pid" || { cat "$OUT/background.txt"; return 1; }
}

prepare() {
    sh resources/bootstrap/debian-packages.sh "$@"
    if [ -n "${image:-}" ]; then
        make_image &
        build_pid=$!
        trap 'kill "$build_pid" 2>/dev/null || true' EXIT
    fi
    sh resources/bootstrap/venv.sh --no-dev
    PATH="$PWD/.venv/bin:$PATH"
    export THEMS_LAB_DIR="$LAB" THEMS_PLATFORM="$LAB/platform.yaml"
    mkdir -p "$OUT"
    began=$SECONDS
}

# Build the VMs' root filesystem early: it is the slowest step and needs only Debian's Python.
# `lab up` waits for it, and reports the error if the build fails.
make_image() {
    PYTHONPATH=src exec /usr/bin/python3 - "${THEMS_LAB_CACHE:-$LAB/cache}" <<'PYTHON'
import pathlib, sys
from thems_jobs.lab.template import SUITES, template_root
template_root(pathlib.Path(sys.argv[1]), SUITES["debian"], lambda line: print(line, flush=True))
PYTHON
}

run_simulated() {
    cat <<TEXT
$reason

Until then, the demo runs in simulation: a local API imitates Proxmox VE, with no VMs behind it. The commands are
the same, and so are the plans, progress and report. It takes a minute or two and changes nothing outside .venv,
.reports and .cache.
TEXT
    LAB="$PWD/.cache/simulated"
    prepare --only python3-venv openssl openssh-client

    say "1. Start the API, set up a platform and build it"
    run thems-jobs lab up --simulated --empty --nodes 3
    run thems-jobs init --parameters "$LAB/init.json" "${answers[@]}" --yes
    run thems-jobs up --yes

    say "2. Scale for event: from two web servers to six"
    run thems-jobs scale --tier web=6 "${event[@]}" --yes --report-dir .reports/event
    cp .reports/event/report.html .

    say "3. The event is over: scale back to two"
    run thems-jobs scale --end fashion-show --yes
    run thems-jobs status
    run thems-jobs lab down

    say "Done. All VMs were simulated"
    echo "report.html shows what would have happened. To see a real shop under load:"
    echo "$reason"
}

run_real() {
    cat <<'TEXT'
This demo creates a shop platform on this host, with systemd-nspawn containers as VMs: two web servers behind
two load balancers with a virtual IP, and a three-node Galera cluster behind two proxies with another virtual
IP. Ansible configures them over SSH, and an API that imitates Proxmox VE manages them. The demo then deploys
a WordPress shop. While simulated customers browse and order, it scales the web tier from two VMs to six and
the database from three to five for an event, then back. Afterwards you can open the shop in a browser on
this host.

It needs Debian 12 or 13, root, 2 cores, 6 GiB of memory and 4 GiB of disk. It installs Debian packages
(without starting services) and a virtual environment in .venv. The lab is not reachable from other hosts.
It keeps running afterwards; remove it with: thems-jobs lab down
TEXT
    LAB="${THEMS_LAB_DIR:-/var/lib/thems-lab}"
    image=yes prepare python3-venv

    say "1. Start the lab: three empty Proxmox nodes"
    # Compile Ansible on the idle core during the image build. Otherwise four parallel playbooks each do it later.
    python -m compileall -q .venv/lib/python3*/site-packages/{ansible,ansible_mitogen,ansible_runner,jinja2,mitogen} &
    run thems-jobs lab up --empty --nodes 3
    run thems-jobs lab site

    say "2. Set up a platform, as on a real cluster"
    if [ -f "$LAB/init.json" ]; then # a lab that was already running may have been set up otherwise
        run thems-jobs lab enter thems-jobs init --parameters "$LAB/init.json" "${answers[@]}" --yes
    fi

    say "3. Build it: templates, VMs and the shop"
    run thems-jobs up --yes
    shop=$(sed -nE 's/^  (url|address): (http:.*)/\2/p' "$THEMS_PLATFORM") # older labs have `address`
    say "The shop is open: $shop"

    say "4. Start ten clients: two place orders, and one requests a page that takes ten seconds"
    rm -f "$OUT/visitors.stop"
    thems-jobs lab traffic --count 7 --pause 5 --slow-count 1 --shoppers 2 --stop-file "$OUT/visitors.stop" --report "$OUT/visitors.json" >"$OUT/visitors.txt" 2>&1 &
    traffic_pid=$!
    trap 'touch "$OUT/visitors.stop"; wait "$traffic_pid" 2>/dev/null || true' EXIT
    show_reads

    say "5. Scale for event: first the plan, then all its steps"
    run thems-jobs scale --tier web=6 --tier db=5 "${event[@]}" --yes --report-dir .reports/event
    cp .reports/event/report.html .
    say "The new database nodes take their share of the reads"
    show_reads

    say "6. The event is over: drain and scale back to two web servers and three database nodes"
    run thems-jobs scale --end fashion-show --yes --report-dir .reports/back
    touch "$OUT/visitors.stop" # requests in flight still finish
    run thems-jobs status

    say "7. Load test results"
    trap - EXIT
    code=0
    wait "$traffic_pid" || code=$?
    cat "$OUT/visitors.txt"
    [ "$code" = 0 ] || { echo "Some requests or orders failed: see above."; exit "$code"; }

    say "Done. Visit the shop: $shop"
    echo "Log in at $shop/wp-admin/ as owner, with the password in $LAB/secrets/administrator-password."
    echo "report.html shows what happened. The lab stays up. To continue, run the first of these lines, then any of the others:"
    thems-jobs lab
}

if reason=$(sh resources/bootstrap/machines.sh); then run_real; else run_simulated; fi
