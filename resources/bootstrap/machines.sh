#!/bin/sh
# Checks whether the lab can run VMs on this host. If not, prints the reason and the fix, and exits with 1.
set -eu

if [ "$(id -u)" -ne 0 ]; then
    echo "The lab cannot run VMs here because you are not root: run the same command with sudo."
    exit 1
fi
# The lab's first steps: create namespaces and mount a filesystem in them.
if ! unshare --mount --pid --uts --ipc --net --fork --mount-proc --propagation private \
    sh -c 'mount -t tmpfs -o size=1m lab-test /mnt && mkdir /mnt/it' 2>/dev/null; then
    echo "The lab cannot run VMs here because this container may not create mounts or namespaces: start it with" \
        "--privileged, or use a virtual machine."
    exit 1
fi
