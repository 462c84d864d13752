#!/bin/sh
# Prints the log shipping backlog as four numbers: the Unix time when it was last empty, then the compressed bytes
# that are pending, free in the buffer, and dropped because it was full.
# `thems-unsent note` records the time if the backlog is empty. It runs every ten minutes.
set -eu
state_file=/var/lib/thems-logs/sent

backlog=$(curl --silent --max-time 3 http://127.0.0.1:9429/metrics | awk '
    /^vlagent_remotewrite_pending_data_bytes/ { left += $NF }
    /^vlagent_remotewrite_block_size_bytes_sum/ { left += $NF }  # in flight: this, minus queued and sent bytes
    /^vm_persistentqueue_bytes_written_total/ { left -= $NF }
    /^vm_persistentqueue_bytes_read_total/ { left += $NF }
    /^vlagent_remotewrite_bytes_sent_total/ { left -= $NF }
    /^vm_persistentqueue_bytes_dropped_total/ { gone += $NF }
    /^vm_persistentqueue_free_disk_space_bytes/ { free += $NF }
    END { if (left < 0) left = 0; if (free) printf "%d %d %d", left, free, gone }') || true
if [ -z "$backlog" ]; then  # vlagent is down, so the spool files are the backlog
    backlog="$(($(du --summarize --block-size=1 /var/log/thems | cut -f 1) / 20)) 0 0"
fi
if [ "${1:-}" = note ]; then
    case $backlog in "0 "*) touch "$state_file" ;; esac
else
    [ -e "$state_file" ] || touch --date="$(ps -o lstart= -p 1)" "$state_file"  # boot time; in a container, uptime is the host's
    case $backlog in "0 "*) since=$(date +%s) ;; *) since=$(stat --format=%Y "$state_file") ;; esac
    echo "$since $backlog"
fi
