#!/bin/sh
# Runs thems-jobs on a Jenkins agent. Dependencies are installed from the lock file, with hashes, once per lock file
# and agent (460 MB); the package itself once per version (4 MB). Run it in a checkout of thems-jobs.
# THEMS_LIBRARY_VERSION is the version of the shared library, if there is one. The command runs in THEMS_DIRECTORY.
# Usage: agent.sh COMMAND [OPTION...]
set -eu

say() { echo "thems-jobs agent: $*" >&2; }

if ! [ -f uv.lock ] || ! [ -f src/thems_jobs/__init__.py ]; then
    say "$PWD is not a checkout of thems-jobs. A pipeline in another repository needs THEMS_REPOSITORY: see docs/getting-started/jenkins.md"
    exit 2
fi
version=$(sed -n 's/^__version__ = "\(.*\)"$/\1/p' src/thems_jobs/__init__.py)
if [ "$version" != "${THEMS_LIBRARY_VERSION:-$version}" ]; then
    say "refused: the library is $THEMS_LIBRARY_VERSION, the package is $version; the versions must match."
    say "Nothing was changed. Point the library and the pipeline at the same branch or tag, then run the job again."
    exit 4
fi
for needed in python3 flock; do
    command -v "$needed" >/dev/null || { say "$needed is missing on this agent: apt install python3-venv util-linux"; exit 2; }
done

# A branch can change without a new version number, so installations are identified by checksum.
digest() { LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum | cut -c 1-16; }
needs=$(printf '%s\0' pyproject.toml uv.lock resources/bootstrap/uv.txt | digest)
files=$(find pyproject.toml uv.lock README.md docs/runbooks jobs resources src vars -type f ! -name '*.pyc' -print0 | digest)
home=${THEMS_ENVIRONMENTS:-${XDG_CACHE_HOME:-$HOME/.cache}/thems-jobs/environments}
environment=$home/needs-$needs package=$home/$version-$files
mkdir -p "$home"

make_environment() {
    say "installing the dependencies of version $version ($needs); this is done once on each agent"
    python3 -m venv "$environment"
    "$environment/bin/python" -m pip install --quiet --disable-pip-version-check --require-hashes \
        -r resources/bootstrap/uv.txt
    UV_PYTHON_DOWNLOADS=never UV_PROJECT_ENVIRONMENT=$environment UV_CACHE_DIR=${UV_CACHE_DIR:-$home/downloads} \
        "$environment/bin/uv" sync --quiet --frozen --no-default-groups --group build --inexact --no-install-project
    rm -rf "$home/downloads"
}

make_package() {
    "$environment/bin/uv" pip install --quiet --no-cache --python "$environment/bin/python" --target "$package" \
        --no-deps --no-build-isolation .
}

# make DIRECTORY FUNCTION: build the directory with the function unless it is complete. Safe for concurrent builds.
make() {
    if ! [ -f "$1/complete" ]; then
        exec 9>"$1.lock"
        flock -n 9 || { say "another build is creating the environment; waiting for it"; flock 9; }
        if ! [ -f "$1/complete" ]; then
            find "$home" -mindepth 1 -maxdepth 1 -mtime +7 -exec rm -rf {} + # unused for a week; each run touches its own
            rm -rf "$1" # left incomplete by a killed build
            "$2" >&2
            touch "$1/complete"
        fi
        exec 9>&-
    fi
    touch "$1" "$1.lock"
}

make "$environment" make_environment
make "$package" make_package
cd "${THEMS_DIRECTORY:-.}"
PYTHONPATH=$package exec "$package/bin/thems-jobs" "$@" 8>&- # 8 is the lock of launch.sh
