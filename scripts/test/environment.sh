#!/bin/bash
# Runs the README's commands with every setting that has ever disturbed them, on a terminal that
# reports no size. The connection variables and the proxies all point to a decoy, which must never
# get a connection. The last line is "N passed, N failed".
#
#	environment.sh          the demo, jobq-dev, and a few tests of each kind
#	environment.sh --soak   run the whole quick set instead of a few tests
# shellcheck disable=SC2016 # for other shells
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
bash scripts/install-deps.sh test || exit 1
jobq_build || exit 1
home=$JOBQ_TMP/home
tests=(sql/dequeue.sql test/isolation/specs/claims.spec test/pgtap/api.sql test/t/060_metrics.pl
	reference --calls 20)
[ "${1:-}" != --soak ] || tests=(quick)

# Listen on a TCP port and a Unix socket, print the port, and log each connection.
decoy()
{
	exec "$PYTHON" -u - "$home" <<-'END'
		import os, select, socket, sys
		os.umask(0)
		tcp = socket.create_server(("127.0.0.1", 0))
		port = tcp.getsockname()[1]
		unix = socket.create_server(f"{sys.argv[1]}/.s.PGSQL.{port}", family=socket.AF_UNIX)
		print(port)
		while True:
		    for server in select.select([tcp, unix], [], [])[0]:
		        with server.accept()[0] as client:
		            print(client.recv(200))
	END
}

# program NAME CODE: put a shell script first in the user's PATH.
program()
{
	printf '#!/bin/sh\n%s\n' "$2" >"$home/bin/$1"
	chmod 755 "$home/bin/$1"
}

# Check out the project as Git for Windows would, and without execute permissions.
check_out()
{
	jobq_copy_checkout "$JOBQ_TMP/origin" && cd "$JOBQ_TMP/origin" &&
		git init -q && git add -f . &&
		(umask 077 && git -c core.autocrlf=true checkout-index -a --prefix="$home/jobq/") &&
		find "$home/jobq" -type f -exec chmod a-x {} +
}

# user COMMAND: run a shell command as the user would.
# shellcheck disable=SC2031 # the settings are meant to stay in the subshell
user()
(
	proxy=http://127.0.0.1:$port
	export PGSERVICE=decoy PGSERVICEFILE=$home/services PGHOSTADDR=127.0.0.1 PGHOST=$home \
		PGPORT=$port PGUSER=me PGDATABASE=mine DATABASE_URL=postgresql://127.0.0.1:$port/mine \
		PGSSLMODE=require PGGSSENCMODE=require PGTARGETSESSIONATTRS=standby \
		PGOPTIONS='-c search_path=mine' PGTZ=Asia/Tokyo PGDATESTYLE=German PGCLIENTENCODING=LATIN1 \
		PSQLRC=$home/psqlrc PAGER=pager PSQL_PAGER=pager \
		http_proxy=$proxy https_proxy=$proxy all_proxy=$proxy HTTP_PROXY=$proxy NO_PROXY=example.org \
		CDPATH=$home/projects LC_ALL=C LANGUAGE=de TZ=Asia/Kolkata MAKEFLAGS=--dry-run TMOUT=1 \
		PATH=$home/bin:$PATH SHELL=/bin/bash TERM=dumb JOBQ_TMP_PARENT=$JOBQ_TMP
	unset no_proxy JOBQ_BUILT
	umask 077
	script --quiet --return --command "$1" /dev/null </dev/null | tr -d '\r'
	exit "${PIPESTATUS[0]}"
)

# prints STATUS TEXT COMMAND: check the command's exit status, and that its output contains TEXT.
prints()
{
	local output status
	output=$(user "$3")
	status=$?
	[[ $status == "$1" && $output == *"$2"* ]] || { tail -n 50 <<<"$output"; return 1; }
}

is_empty()
{
	! grep -s . "$1"
}

# Check that "make installcheck" prints a statement that adds jobq to the preloaded libraries.
preload_advice()
{
	local output
	! output=$(make -s installcheck 2>&1) && [[ $output == *'bash test/check.sh'* ]] &&
		jobq_sql "$(grep ALTER <<<"$output")" && [[ $(make -s installcheck 2>&1) == *Restart* ]] &&
		jobq_restart &&
		[ "$(jobq_sql 'SHOW shared_preload_libraries')" = 'auto_explain, pg_prewarm, jobq' ] &&
		make -s check-server
}

mkdir -p "$home"/{bin,projects/{examples/demo,scripts/lib,test,tools}}
chmod 1777 "$home"
decoy >"$home/decoy" &
decoy_pid=$!
trap 'kill $decoy_pid; jobq_cleanup' EXIT
becomes test -s "$home/decoy" && port=$(<"$home/decoy") || exit 1
printf '[decoy]\nhost=%s\nport=%s\n' "$home" "$port" >"$home/services"
echo '\connect mine' >"$home/psqlrc"
program pager "echo started >>'$home/paged'; cat"
program perl 'case $* in *IPC::Run*) exit 2 ;; esac; exec /usr/bin/perl "$@"'
program broken 'echo the real reason >&2; exit 1'
check_out && cd "$home/jobq" || exit 1

check 'the demo passes' prints 0 'The demo passed' 'bash examples/demo.sh'
check 'the FIFO groups demo passes' prints 0 'The demo passed' 'bash examples/demo/groups.sh 50'
[ -n "${PG_CONFIG:-}" ] || check 'the demo shows why its workers cannot start' \
	prints 1 'the real reason' 'PYTHON=broken bash examples/demo.sh'
check 'the tests pass' prints 0 'suites finished'$'\n' "bash test/check.sh ${tests[*]}"
check "jobq-dev run keeps the user's settings, except for the server" \
	prints 0 "app|mine"$'\n'"0077 pager C example.org $home/projects" \
	'bash tools/jobq-dev run sh -c "psql -XAt -P pager=off -c \"SELECT current_database(),
		current_setting('\''search_path'\'')\"; echo \$(umask) \$PAGER \$LC_ALL \$NO_PROXY \$CDPATH"'
check 'make ignores DEBUG in the environment' \
	eval '! DEBUG=false make --dry-run --always-make src/jobq.o | grep JOBQ_DEBUG'
check 'package managers keep their proxy' \
	prints 0 "http://127.0.0.1:$port localhost,127.0.0.1,::1,example.org" \
	'. scripts/lib/environment.sh; jobq_reset_environment; echo $https_proxy $no_proxy'
check 'no pager was started' is_empty "$home/paged"
check 'the decoy got no connection' is_empty <(tail -n +2 "$home/decoy")
check 'the decoy notices connections' eval 'user "psql -Xc TABLE"; grep ^b "$home/decoy"'

if unshare --mount true 2>/dev/null; then
	check 'a noexec temporary directory is reported with a remedy' prints 1 'Set JOBQ_TMP_PARENT' \
		"unshare --mount sh -c 'mount -t tmpfs -o noexec none $home/projects &&
			JOBQ_TMP_PARENT=$home/projects bash examples/demo.sh'"
else
	echo 'skipped: the noexec test must be able to mount a file system'
fi

JOBQ_PRELOAD='auto_explain, "pg_prewarm"' jobq_start fsync=off
check 'installcheck explains how to preload jobq' preload_advice

echo "$passed passed, $failed failed"
((failed == 0))
