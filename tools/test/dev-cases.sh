#!/bin/bash
# The test cases that dev.sh runs as each user. They modify the checkout and must run in order.
#
#	dev-cases.sh all         include the cases that need other programs or a second build
#	dev-cases.sh defaults    use the default server directory under HOME
# shellcheck disable=SC2016 # for other shells
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/lib/blocks.sh
. scripts/lib/packages.sh
jobq_tmp
export JOBQ_TMP_PARENT=$JOBQ_TMP/temporary
mkdir -m 755 "$JOBQ_TMP_PARENT"
dir="$JOBQ_TMP/it's too long for a socket $(printf %0100d 0)" where=(--dir "$dir")
[ "$1" != defaults ] || dir=$HOME/.local/state/jobq-dev where=()
trap 'dev stop 2>/dev/null; jobq_cleanup' EXIT

dev()
{
	tools/jobq-dev "$1" "${where[@]}" "${@:2}"
}

sql()
{
	(eval "$(dev env)" && psql -XAtqc "$1")
}

# refuses TEXT COMMAND...: checks that COMMAND fails with TEXT on stderr and nothing on stdout.
refuses()
{
	local output
	! output=$("${@:2}" 2>"$JOBQ_TMP/error") && cat "$JOBQ_TMP/error" &&
		[ -z "$output" ] && grep -q "$1" "$JOBQ_TMP/error"
}

# Checks that the server restarts without rebuilding, and keeps its URL and its job.
comes_back()
{
	[ "$(dev start 2>"$JOBQ_TMP/error")" = "$(<"$JOBQ_TMP/url")" ] && ! grep building "$JOBQ_TMP/error" &&
		[ "$(sql 'SELECT count(*) FROM jobq.jobs')" = 1 ]
}

interrupted_first_start()
{
	setsid tools/jobq-dev start "${where[@]}" &
	# This includes a build, which can take longer than "becomes" waits.
	until [ -e "$dir/data/PG_VERSION" ]; do
		kill -0 $! && sleep 0.05 || return 1
	done
	kill -KILL -- -$! && test -e "$dir/unfinished"
}

two_starts_at_once()
{
	dev start >"$JOBQ_TMP/one" 2>"$JOBQ_TMP/errors" &
	dev start >"$JOBQ_TMP/two" 2>"$JOBQ_TMP/errors.2"
	wait
	cat "$JOBQ_TMP"/{one,two} >"$JOBQ_TMP/url"
	cat "$JOBQ_TMP"/errors*
	[ "$(wc -l <"$JOBQ_TMP/url")" = 1 ] && grep -q 'is already running' "$JOBQ_TMP"/errors*
}

url_works()
{
	"$("$(jobq_pg_config)" --bindir)/psql" -X -v ON_ERROR_STOP=1 "$(<"$JOBQ_TMP/url")" \
		-c "SELECT jobq.create_queue('q'), jobq.enqueue('q')" -c 'CREATE DATABASE more' \
		-c '\c more' -c 'CREATE EXTENSION jobq'
}

keeps_others_out()
{
	eval "$(dev env)"
	refuses 'password authentication failed' env PGPASSWORD=wrong psql -Xc '' &&
		[ "$(sql 'SHOW unix_socket_directories')$(sql 'SHOW listen_addresses')" = 127.0.0.1 ] &&
		[ -z "$(find "$dir" -mindepth 1 -name install -prune -o -perm /077 -print)" ] &&
		! grep -sqaFf "$dir/password" /proc/[0-9]*/cmdline
}

taken_port()
{
	dev stop &&
		refuses 'port .* is already in use' tools/jobq-dev run sh -c 'tools/jobq-dev start "$@" --port $PGPORT' - "${where[@]}" &&
		comes_back
}

# A failed "env" must overwrite any variables that still point to a running server.
failed_env()
{
	eval "$(dev env)"
	! eval "$(dev env --port $((PGPORT + 1)))" &&
		[[ $PGHOST == *.invalid && $DATABASE_URL == *.invalid:* && $JDBC_DATABASE_URL == *.invalid:* ]]
}

env_twice()
{
	sh -ec 'eval "$1"; once=$PATH; eval "$1"; [ "$PATH" = "$once" ]; command -v jobq-run' - "$(dev env)"
}

password_is_no_command()
{
	local password variables hostile="\$(exit)'; exit 1; '"
	password=$(<"$dir/password")
	echo "$hostile" >"$dir/password"
	variables=$(dev env)
	echo "$password" >"$dir/password"
	[ "$(eval "$variables" && echo "$PGPASSWORD")" = "$hostile" ]
}

killed_server()
{
	local pid
	read -r pid <"$dir/data/postmaster.pid"
	kill -KILL "$pid" && becomes eval "! as_pg test -e /proc/$pid/cwd" && comes_back
}

# Simulates a reboot, after which the PID file names an unrelated process owned by the same user.
stale_pid_file()
{
	local pid
	cp -p "$dir/data/postmaster.pid" "$JOBQ_TMP/pid" && dev stop || return 1
	pid=$(as_pg sh -c 'sleep 600 >/dev/null 2>&1 & echo $!')
	sed -i "1s/.*/$pid/" "$JOBQ_TMP/pid" && cp -p "$JOBQ_TMP/pid" "$dir/data/postmaster.pid"
	dev stop && comes_back && kill "$pid"
}

# other_data FILE EDIT TEXT: checks that "start" fails with TEXT while FILE is modified by sed EDIT.
other_data()
{
	local status
	dev stop && cp -p "$1" "$JOBQ_TMP/saved" && sed -i "$2" "$1" || return 1
	refuses "$3" dev start
	status=$?
	cp -p "$JOBQ_TMP/saved" "$1" && ((status == 0)) && comes_back
}

other_files()
{
	mkdir -p "$JOBQ_TMP/other/data" &&
		refuses 'is not empty' dev start --dir "$JOBQ_TMP/other" && [ "$(ls -A "$JOBQ_TMP/other")" = data ]
}

foreign_link()
{
	ln -s "$JOBQ_TMP/chosen" "$JOBQ_TMP/link" && chown -h nobody "$JOBQ_TMP/link" &&
		refuses 'symlink owned by nobody' dev start --dir "$JOBQ_TMP/link/server" && [ ! -e "$JOBQ_TMP/chosen" ]
}

missing_package()
{
	mkdir "$JOBQ_TMP/bin" && ln -s /usr/bin/* "$JOBQ_TMP/bin" && rm "$JOBQ_TMP/bin/make" &&
		refuses 'sudo .*apt-get install .* make$' env PATH="$JOBQ_TMP/bin" tools/jobq-dev run true
}

nothing_is_left()
{
	[ -z "$(ls -A "$JOBQ_TMP_PARENT")" ] && ! grep -sqaFf <(echo "$JOBQ_TMP_PARENT/") /proc/[0-9]*/cmdline
}

run_passes_input_and_status()
{
	local output
	output=$(PGHOSTADDR=192.0.2.1 tools/jobq-dev run sh -c 'psql -XAt "$DATABASE_URL"; exit 7' <<<'SHOW jobq.test')
	[[ $? == 7 && $output == on ]] && nothing_is_left
}

# Both commands create the same table and wait for each other, so they need separate servers.
runs_at_once()
{
	local script='psql -Xc "CREATE TABLE t ()" && touch "$1" && until [ -e "$2" ]; do sleep 0.05; done'
	timeout 120 tools/jobq-dev run sh -c "$script" - "$JOBQ_TMP"/{a,b} &
	timeout 120 tools/jobq-dev run sh -c "$script" - "$JOBQ_TMP"/{b,a} && wait $! && nothing_is_left
}

# run_with_signal SIGNAL STATUS: signals "jobq-dev run", and checks its exit status and cleanup. The
# server must stay up while the command is handling the signal.
run_with_signal()
{
	local status
	rm -f "$JOBQ_TMP/ready"
	setsid env --default-signal=INT tools/jobq-dev run sh -c 'trap "psql -Xc \"\" && exit 9" INT TERM
		touch "$1"; while [ -e "$1" ]; do sleep 0.05; done' - "$JOBQ_TMP/ready" &
	becomes test -e "$JOBQ_TMP/ready" && kill -"$1" $!
	wait $!
	status=$?
	rm -f "$JOBQ_TMP/ready"
	[ "$status" = "$2" ] && if [ "$1" = KILL ]; then becomes nothing_is_left; else nothing_is_left; fi
}

# Tests the last step of "When the checkout changes" in the manual: restored jobs can run again.
takes_data_along()
{
	eval "$(dev env)"
	pg_dump -f "$JOBQ_TMP/app.sql" &&
		tools/jobq-dev run sh -c 'psql -Xq -1 -v ON_ERROR_STOP=1 -f "$1" -c "SELECT jobq.adopt()" &&
			[ "$(psql -XAtc "$2")" = 1 ]' - "$JOBQ_TMP/app.sql" "SELECT count(*) FROM jobq.dequeue('q')"
}

changed_checkout()
{
	dev stop && sed -i 's/Enables the testing functions/Changed/' src/base/guc.c && dev start &&
		[[ $(sql "SELECT short_desc FROM pg_settings WHERE name = 'jobq.test'") == Changed* ]] &&
		[ "$(sql 'SELECT count(*) FROM jobq.jobs')" = 1 ]
}

new_release()
{
	local version
	version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
	eval "$(dev env)"
	createdb 'my shop' && psql -Xq -d 'my shop' -c 'CREATE EXTENSION jobq' && dev stop &&
		echo "$version v$version" >>src/sql/releases.txt &&
		sed -i "s/'$version'/'1.99.0'/" jobq.control && dev start &&
		[ "$(psql -XAt -d 'my shop' -c 'SELECT count(*) FROM jobq.queues')" = 0 ] &&
		[ "$(sql "SELECT extversion FROM pg_extension WHERE extname = 'jobq'")" = 1.99.0 ] &&
		[ "$(sql 'SELECT count(*) FROM jobq.jobs')" = 1 ]
}

# Checks that each library's driver can connect using only DATABASE_URL. jobq-run stands in for Go.
libraries()
{
	eval "$(dev env)"
	unset "${!PG@}"
	bash clients/conformance/install.sh python "$JOBQ_TMP/python" || return 1
	"$JOBQ_TMP/python/python" -P -c 'import os, jobq, psycopg
with psycopg.connect(os.environ["DATABASE_URL"]) as db: db.execute("SELECT jobq.enqueue(%s)", ["q"])' &&
		(cd test/drivers/node && npm ci --silent --ignore-scripts --no-audit &&
			node -e 'new (require("pg").Pool)({connectionString: process.env.DATABASE_URL, allowExitOnIdle: true})
				.query("SELECT jobq.enqueue($1)", ["q"])') &&
		[ "$(jobq-run q --until-empty -- sh -c 'echo ran >>"$0"' "$JOBQ_TMP/ran" && wc -l <"$JOBQ_TMP/ran")" = 3 ]
}

# types PAGE SECTION...: runs the shell blocks in these sections against a new server.
types()
{
	local section
	for section in "${@:2}"; do
		blocks "$1" heading="$section" language=shell
	done | sed -E 's/jobq-dev (start|env|stop)/& "$@"/' >"$JOBQ_TMP/typed"
	dev stop && rm -r "$dir" && timeout 600 bash -e -o pipefail "$JOBQ_TMP/typed" "${where[@]}" </dev/null
}

check 'an interrupted first start leaves the directory marked as unfinished' interrupted_first_start
check 'exactly one of two concurrent starts succeeds' two_starts_at_once
check 'the printed URL connects as a role that can create databases' url_works
check 'other users cannot connect or read the password' keeps_others_out
check 'a restart preserves the URL and the jobs' eval 'dev stop && comes_back'
check 'start reports a port that is already in use' taken_port
check 'a failed env command invalidates the connection variables' failed_env
check 'evaluating env twice in sh does not duplicate PATH entries' env_twice
check 'the password file cannot inject shell commands' password_is_no_command
check 'start recovers after the server is killed' killed_server
check 'a stale PID file does not block start or get an unrelated process killed' stale_pid_file
check 'start rejects data created with different SQL objects' \
	other_data src/sql/tables.sql '1a -- changed' 'different SQL objects'
check 'start rejects data that it cannot update' \
	other_data jobq.control "s/^default_version = '/&9/" 'could not be updated to 9'
check 'start rejects data from another PostgreSQL version' \
	other_data "$dir/data/PG_VERSION" 's/.*/14/' 'by PostgreSQL 14'
check 'start rejects a directory that contains unrelated files' other_files
check 'run forwards standard input and the exit status' run_passes_input_and_status
check 'concurrent runs get separate servers' runs_at_once
check 'run forwards SIGTERM to the command' run_with_signal TERM 9
check 'run forwards SIGINT to the command' run_with_signal INT 9
check 'run leaves no files or processes behind after SIGKILL' run_with_signal KILL 137
if [ "$(id -u)" = 0 ]; then
	check "start rejects a directory that the server cannot access" \
		refuses 'cannot access' dev start --dir "$PWD/server"
	check 'start rejects a symlink owned by another user' foreign_link
elif [ -z "${PG_CONFIG:-}" ]; then
	check 'run explains how to install a missing package' missing_package
fi
if [ "$1" = all ]; then
	check 'jobs can be dumped and restored to a new server' takes_data_along
	check 'start rebuilds a modified checkout and keeps the jobs' changed_checkout
	check 'start updates every database after a new release' new_release
	check 'the Python, Node.js and Go drivers accept DATABASE_URL' libraries
	check 'the local development examples run' types doc/get-started/local-development.md \
		'Start a development server' 'Run tests against a temporary server'
fi
((failed == 0))
