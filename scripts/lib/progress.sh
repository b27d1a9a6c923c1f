# shellcheck shell=bash
# Progress reports for long commands, on standard error. Source this file.

# with_progress LABEL STATUS COMMAND...
#
# Runs the command and returns its exit status. Meanwhile, a terminal shows a progress bar, and any
# other output gets a line every 20 seconds. STATUS names a function that prints the percentage
# done, optionally followed by details. Pass "true" if the percentage is unknown.
with_progress()
{
	local pipe reporter status=0
	exec {pipe}> >(report_progress "$1" "$2" >&2)
	reporter=$!
	"${@:3}" {pipe}>&- || status=$?
	echo >&"$pipe"
	exec {pipe}>&-
	wait "$reporter" || true
	return "$status"
}

# quietly LOG COMMAND...: runs the command without input, and appends its output to the log.
quietly()
{
	"${@:2}" >>"$1" 2>&1 </dev/null
}

shows_progress_bar()
{
	[[ -t 2 && ${TERM:-dumb} != dumb ]]
}

# Erases the bar. A command that runs under with_progress calls this before it prints.
clear_progress()
{
	! shows_progress_bar || printf '\r\e[K' >&2
}

# Reports until a line arrives on standard input, or until that closes because the caller has exited.
report_progress()
{
	local label=$1 start=$SECONDS interval=20 full='####################' percent details bar
	set +e
	! shows_progress_bar || interval=1
	# A status above 128 means that read has timed out.
	while read -rt $interval; (($? > 128)); do
		read -r percent details < <("$2")
		details="${percent:+$percent%, }$((SECONDS - start)) s${details:+: $details}"
		if shows_progress_bar; then
			printf -v bar '[%-20s] ' "${full:0:${percent:-0} / 5}"
			# Line wrapping is off for this line, so that it stays one line in a narrow window.
			printf '\r\e[K\e[?7l%s\e[?7h\r' "$label ${percent:+$bar}$details"
		else
			echo "...   $label, $details"
		fi
	done
	clear_progress
}
