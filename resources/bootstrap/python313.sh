#!/bin/sh
# Create or update .cache/python313/venv: the locked packages on Python 3.13, the version of a Debian 13 control node.
# Python comes from the system, or else from conda-forge through micromamba. Exits with 3 if there is neither.
set -eu
cd "$(dirname "$0")/../.."
home=$PWD/.cache/python313
if python3.13 -c '' 2>/dev/null; then
    python=$(python3.13 -c 'import sys; print(sys.executable)')
else
    python=$home/conda/bin/python3.13
    if [ ! -x "$python" ]; then
        command -v micromamba >/dev/null || exit 3
        # micromamba registers every environment in $HOME/.conda, so it gets its own HOME, and the user's settings.
        mkdir -p "$home"
        for rc in .condarc .mambarc; do [ ! -f "$HOME/$rc" ] || ln -sf "$HOME/$rc" "$home/$rc"; done
        HOME=$home XDG_CACHE_HOME=$home CONDA_PKGS_DIRS=$home/packages MAMBA_ROOT_PREFIX=$home/mamba \
            micromamba create --yes --prefix "$home/conda" --override-channels --channel conda-forge python=3.13 >/dev/null
    fi
fi
UV_PYTHON_DOWNLOADS=never UV_PROJECT_ENVIRONMENT=$home/venv .venv/bin/uv sync --quiet --frozen --python "$python"
