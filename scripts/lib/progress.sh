# shellcheck shell=bash
# Progress reporting on stderr for long-running commands. Source this file.

# with_progress LABEL STATUS COMMAND...
#
# Run the command and return its exit status. While it runs, show a progress bar if stderr is a
# terminal, or print a line every 20 seconds if not. STATUS is a function that prints the percentage
# complete, optionally followed by details. Pass "true" if the percentage is unknown.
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

# quietly LOG COMMAND...: run the command with no stdin, appending its output to the log.
quietly()
{
	"${@:2}" >>"$1" 2>&1 </dev/null
}

shows_progress_bar()
{
	[[ -t 2 && ${TERM:-dumb} != dumb ]]
}

# Erase the progress bar. Commands running under with_progress must call this before printing.
clear_progress()
{
	! shows_progress_bar || printf '\r\e[K' >&2
}

# Report progress until we read a line from stdin, or get EOF because the caller has exited.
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
			# Disable line wrapping, so that the bar stays on one line in a narrow terminal.
			printf '\r\e[K\e[?7l%s\e[?7h\r' "$label ${percent:+$bar}$details"
		else
			echo "...   $label, $details"
		fi
	done
	clear_progress
}
