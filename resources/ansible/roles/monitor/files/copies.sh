#!/bin/bash
# `thems-logs save` writes a backup of all logs to stdout (tar.gz, one directory per day) and its metadata to stderr.
# `thems-logs load` reads such a backup from stdin and adds its entries to the existing logs.
set -euo pipefail
store=http://127.0.0.1:9428
copied=http://127.0.0.1:9427 # a temporary VictoriaLogs that reads the backup

# Snapshots keep expired data on disk.
remove_snapshots() {
    for snapshot in ${made-}; do
        curl --silent --output /dev/null "$store/internal/partition/snapshot/delete?path=$snapshot"
    done
}

save() {
    trap remove_snapshots EXIT
    made=$(curl --silent --show-error --fail "$store/internal/partition/snapshot/create" | tr -d '[]"' | tr ',' '\n')
    # shellcheck disable=SC2086 # each is a path
    tar --create --gzip --absolute-names --transform 's#^.*/\([0-9]*\)/snapshots/[^/]*#\1#' $made
    echo "{\"member\": \"$(hostname)\", \"uuid\": \"\", \"seqno\": 0, \"stopped\": false, \"version\": \"1\"}" >&2
}

load() {
    copy=$(mktemp --directory /var/lib/victoria-logs/copy-XXXXXX)
    trap 'kill ${reader-} || true; wait; rm -rf "$copy"' EXIT
    mkdir "$copy/partitions"
    tar --extract --gzip --directory "$copy/partitions"
    victoria-logs -loggerLevel=ERROR -httpListenAddr="${copied#http://}" -storageDataPath="$copy" -retentionPeriod=100y \
        -memory.allowedBytes=128MiB -search.maxQueryDuration=1h &
    reader=$!
    until curl --silent --fail --output /dev/null "$copied/health"; do
        kill -0 "$reader"
        sleep 0.2
    done
    for day in "$copy"/partitions/*; do
        curl --silent --show-error --fail --data-urlencode "query=_time:$(date --date="${day##*/}" +%F)Z" \
            "$copied/select/logsql/query" |
            curl --silent --show-error --fail --request POST --header 'Content-Type: application/stream+json' --upload-file - \
                "$store/insert/jsonline?_stream_fields=machine,app&ignore_fields=_stream,_stream_id"
    done
}

case ${1:-} in
    save | load) "$1" ;;
    *) echo 'usage: thems-logs save|load' >&2; exit 2 ;;
esac
