#!/bin/sh
# Installs the VictoriaLogs binaries `victoria-logs` and `vlagent` into a directory: sh victoria-logs.sh DIRECTORY
# They are built from the upstream Go module, which Go verifies against the public checksum database. That takes two
# CPU minutes and needs Go 1.21 or newer, which downloads the toolchain that the module requires.
# To use upstream release archives instead: sh victoria-logs.sh DIRECTORY ARCHIVE SHA256 [ARCHIVE SHA256 ...]
set -eu
version=v1.52.2

folder=$1
shift
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
new=$(mktemp -d "$folder/.new-XXXXXX")
trap 'rm -rf "$new"' EXIT
if [ $# -eq 0 ]; then
    module=github.com/VictoriaMetrics/VictoriaLogs/app
    GOBIN="$new" CGO_ENABLED=0 go install -trimpath -ldflags "-s -w" "$module/victoria-logs@$version" "$module/vlagent@$version"
fi
while [ $# -gt 0 ]; do
    echo "$2  $1" | sha256sum --check --quiet
    tar -xf "$1" -C "$new"
    shift 2
done
for program in victoria-logs vlagent; do
    found=$(find "$new" -type f \( -name "$program" -o -name "$program-prod" \))
    [ -z "$found" ] || mv "$found" "$folder/$program"
done
ls "$folder/victoria-logs" "$folder/vlagent"
