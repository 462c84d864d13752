#!/usr/bin/env bash
# The demo: a shop platform in the lab, scaled for an event under load.
# Usage: make demo [WOOCOMMERCE=FOLDER] [EVERYTHING=1], or demo.sh [DIRECTORY for the log and the reports]
# If this host cannot run VMs, the demo says why and uses simulated ones.
set -euo pipefail
OUT=$(realpath -m "${1:-$(dirname "$0")/../.reports}")
LOG="$OUT/demo.log"
cd "$(dirname "$0")/.."

export PYTHONDONTWRITEBYTECODE= # keep .pyc files: every command starts half a second sooner
event=(--event fashion-show --until "$(date -u -d '+3 hours' +%Y-%m-%dT%H:%MZ)" --reason "Autumn collection, live on stage")
answers=(--email admin@shop.example --addresses 10.77.0.10-10.77.0.73 --size lab)
bold='' plain=''
[ ! -t 1 ] || bold=$'\033[1m' plain=$'\033[0m'

clock() { printf '%d:%02d' $((SECONDS / 60)) $((SECONDS % 60)); }
say() { printf '\n%s%s%s  (%s)\n' "$bold" "$*" "$plain" "$(clock)"; }

# Pass on lines only to a terminal, each in place of the last.
show_progress() {
    if [ ! -t 1 ]; then cat >/dev/null; return; fi
    local line
    while IFS= read -r line; do
        [ -z "$line" ] || printf '\r\033[K\033[?7l  %s  %s\033[?7h' "$(clock)" "$line" # a long line is cut
    done
    printf '\r\033[K'
}

# Run a command with its output in the log and in $OUT/last.txt. If it fails, show the end of that and stop.
# The exit code $TOLERATED is no failure.
quietly() {
    local code=0
    printf '\n$ %s\n' "$*" >>"$LOG"
    COLUMNS=500 PYTHONUNBUFFERED=1 "$@" </dev/null 2>&1 | tee -a "$LOG" "$OUT/last.txt.new" | show_progress || code=$?
    mv "$OUT/last.txt.new" "$OUT/last.txt"
    [[ $code = 0 || $code = "${TOLERATED:-}" ]] && return
    tail -n 15 "$OUT/last.txt"
    echo "The demo has stopped: that command exited with $code. All output is in $LOG. To continue, run it again."
    exit "$code"
}

run() {
    local word line=''
    for word; do
        [[ $word != *' '* ]] || word="'$word'"
        line+=" ${word/#"$OUT"/"${OUT#"$PWD"/}"}"
    done
    printf '$%s\n' "$line"
    quietly "$@"
}

# Print the lines of the last command's output that match.
show() { grep -E "$1" "$OUT/last.txt" | sed 's/^ */  /' || true; }

# Browse quickly while `status` samples the database nodes.
show_reads() {
    rm -f "$OUT/reads.stop"
    thems-jobs lab traffic --count 4 --pause 0.1 --slow-count 0 --seconds 60 --stop-file "$OUT/reads.stop" >>"$LOG" 2>&1 &
    local browsing=$!
    TOLERATED=5 run thems-jobs status # on a busy host, it warns of slow pages
    show 'reads|Customers'
    touch "$OUT/reads.stop"
    wait "$browsing" || { echo "Some requests have failed. See $LOG."; exit 5; }
}

prepare() {
    mkdir -p "$OUT"
    rm -f "$LOG" "$OUT"/last.txt*
    echo "All output goes to $LOG."
    quietly sh resources/bootstrap/debian-packages.sh "$@"
    if [ -n "${image:-}" ]; then
        make_image >>"$LOG" 2>&1 &
        build_pid=$!
        trap 'kill "$build_pid" 2>/dev/null || true' EXIT
    fi
    quietly sh resources/bootstrap/venv.sh --no-dev
    PATH="$PWD/.venv/bin:$PATH"
    export THEMS_LAB_DIR="$LAB" THEMS_PLATFORM="$LAB/platform.yaml"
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
the same, and so are the plans and the report. It changes nothing outside .venv, .reports and .cache.
TEXT
    LAB="$PWD/.cache/simulated"
    prepare --only python3-venv openssl openssh-client

    say "1. Start the API, set up a platform and build it"
    run thems-jobs lab up --simulated --empty --nodes 3
    run thems-jobs init --parameters "$LAB/init.json" "${answers[@]}" --yes
    run thems-jobs up --yes

    say "2. Scale for event: from two web servers to six"
    run thems-jobs scale --tier web=6 "${event[@]}" --yes --report-dir "$OUT/event"
    show '^Done'

    say "3. The event is over: scale back to two"
    run thems-jobs scale --end fashion-show --yes
    show '^Done'
    run thems-jobs lab down

    say "Done. All VMs were simulated"
    echo "$OUT/event/report.html shows what would have happened."
}

# Run `init`. For the lab, it leaves out object storage and monitoring unless EVERYTHING is set.
set_up_platform() {
    [ -f "$LAB/init.json" ] || return 0 # a lab that was already running may have been set up otherwise
    [ -z "${EVERYTHING:-}" ] || python - "$LAB/init.json" <<'PYTHON'
import json, pathlib, sys
file = pathlib.Path(sys.argv[1])
file.write_text(json.dumps(json.loads(file.read_text()) | {"without": []}, indent=2) + "\n")
PYTHON
    [ -f "$THEMS_PLATFORM" ] || run thems-jobs lab enter thems-jobs init --parameters "$LAB/init.json" "${answers[@]}" --yes
    [ -n "${EVERYTHING:-}" ] || return 0
    run thems-jobs lab https
    run thems-jobs lab zabbix
    run thems-jobs fetch-binaries
}

suggest_next_steps() {
    say "Done. Visit the shop: $shop"
    echo "Log in at $shop/wp-admin/ as owner, with the password in $LAB/secrets/administrator-password."
    echo "$OUT/event/report.html shows what happened. The lab stays up. Run this line, then any of the next five:"
    quietly thems-jobs lab
    show '^export |--replace|dead-machine|restore-test|os-upgrade|lab down'
    echo "For more, run: thems-jobs lab"
}

run_real() {
    cat <<'TEXT'
This demo builds a shop platform on this host: two load balancers, two web servers, two database proxies and three
Galera nodes. The VMs are containers behind an imitation of the Proxmox VE API, and no other host can reach them.
It needs root, 2 cores, 6 GiB of memory and 4 GiB of disk. It installs Debian packages, without starting services.
TEXT
    if [ -n "${EVERYTHING:-}" ]; then
        echo "Object storage, HTTPS, logs and Zabbix are on. That needs Go, 12 GiB of memory and about 20 minutes more."
    else
        echo "To add object storage, HTTPS, logs and Zabbix, run this instead: make demo EVERYTHING=1"
    fi
    LAB="${THEMS_LAB_DIR:-/var/lib/thems-lab}"
    image=yes prepare python3-venv
    local parts=() folders=${WOOCOMMERCE:-}
    [ -z "$folders" ] || parts=(--parts "${folders##*:}")

    say "1. Start the lab: three empty Proxmox nodes"
    # Compile Ansible on the idle core during the image build. Otherwise four parallel playbooks each do it later.
    python -m compileall -q .venv/lib/python3*/site-packages/{ansible,ansible_mitogen,ansible_runner,jinja2,mitogen} >>"$LOG" 2>&1 &
    run thems-jobs lab up --empty --nodes 3
    run thems-jobs lab site "${parts[@]}"
    if grep -q "woocommerce:" "$LAB/site/site.yaml"; then
        echo "  The shop runs released WooCommerce."
    else
        echo "  wordpress.org is unreachable, so this is the small test shop. For WooCommerce: make demo WOOCOMMERCE=FOLDER"
    fi

    say "2. Set up a platform, as on a real cluster, and build it: templates, VMs and the shop"
    set_up_platform
    run thems-jobs up --yes
    shop=$(sed -nE 's/^  (url|address): (https?:.*)/\2/p' "$THEMS_PLATFORM" | grep -m 1 shop.localhost) # older labs have `address`
    echo "  The shop is open: $shop"

    say "3. Start ten clients: two place orders, and one requests a page that takes ten seconds"
    rm -f "$OUT/visitors.stop"
    thems-jobs lab traffic --count 7 --pause 5 --slow-count 1 --shoppers 2 --stop-file "$OUT/visitors.stop" >"$OUT/visitors.txt" 2>&1 &
    traffic_pid=$!
    trap 'touch "$OUT/visitors.stop" "$OUT/reads.stop"; wait "$traffic_pid" 2>/dev/null || true' EXIT

    say "4. Scale for event. The new database nodes take their share of the reads"
    run thems-jobs scale --tier web=6 --tier db=5 "${event[@]}" --yes --report-dir "$OUT/event"
    show '^Done'
    show_reads

    say "5. The event is over: drain and scale back"
    run thems-jobs scale --end fashion-show --yes --report-dir "$OUT/back"
    show '^Done'

    say "6. What the clients saw"
    touch "$OUT/visitors.stop" # requests in flight still finish
    trap - EXIT
    code=0
    wait "$traffic_pid" || code=$?
    tee -a "$LOG" <"$OUT/visitors.txt"
    [ "$code" = 0 ] || { echo "Some requests or orders have failed: see above."; exit "$code"; }
    suggest_next_steps
}

if reason=$(sh resources/bootstrap/machines.sh); then run_real; else run_simulated; fi
