#!/bin/sh
# thems-sandbox USER COMMAND...: runs a command as USER in PHP-FPM's sandbox, with this process' standard streams.
# The sandbox is the drop-in of the units thems-sandbox-*.service.
user=$1 unit=thems-sandbox-$$-$(date +%s%N).service
shift
for word; do # systemd expands variables in a command line. The dot keeps final newlines.
	case $word in *\$*) word=$(printf '%s.' "$word" | sed 's/\$/$$/g') && word=${word%.} ;; esac
	set -- "$@" "$word"
	shift
done
trap 'systemctl stop --no-block "$unit" 2> /dev/null; exit 143' HUP INT TERM
export SYSTEMD_ADJUST_TERMINAL_TITLE=0 SYSTEMD_TINT_BACKGROUND=0 # the title would show the arguments
exec 3<&0
# In the background, so that a signal is handled at once. The description keeps arguments out of the journal.
systemd-run --quiet --pty --pipe --wait --collect --unit="$unit" --description="PHP as $user" --uid="$user" \
	--property=LogLevelMax=err -- "$@" <&3 3<&- &
wait $!
