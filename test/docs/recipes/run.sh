#!/bin/bash
# Tests the code in doc/frameworks/rails.md and doc/frameworks/laravel.md. Each runs in a small
# application, using Debian's packages and a non-superuser role. The last line of output is "N
# passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/lib/blocks.sh

if ! { ruby -e 'require "rails"' && [ -e /usr/share/php/Illuminate/autoload.php ]; } 2>/dev/null; then
	echo "Debian's Rails and Laravel packages are not installed"
	exit 77
fi

# becomes QUERY: waits until the query returns true.
becomes()
{
	local end=$((SECONDS + 60))
	until [ "$(jobq_sql "$1")" = t ]; do
		((SECONDS < end)) || { jobq_sql 'TABLE marks' && jobq_sql 'TABLE jobq.jobs'; return 1; }
		sleep 0.1
	done
}

marked()
{
	becomes "SELECT string_agg(mark, ' ' ORDER BY id) = '$2' FROM marks WHERE mark ~ '^$1'"
}

new_database()
{
	PGUSER=postgres PGDATABASE=postgres jobq_sql "CREATE DATABASE $1 OWNER shop" || exit 1
	export PGUSER=shop PGDATABASE=$1
	jobq_sql 'CREATE EXTENSION jobq; CREATE TABLE marks (id serial, mark text)' || exit 1
}

# check_jobs NAME COMMAND...: starts a worker with COMMAND and runs the checks common to both
# frameworks. Both applications enqueue the same jobs, which record their runs in the marks table.
check_jobs()
{
	local name=$1 worker
	shift
	check "$name: a rolled-back enqueue leaves no job" becomes \
		"SELECT count(*) = 0 FROM jobq.jobs WHERE payload::text ~ 'rolled-back'"
	jobq_sql "SELECT jobq.create_queue('graveyard');
		SELECT jobq.alter_queue('default', dead_letter_queue => 'graveyard')" >/dev/null
	"$@" >>"$JOBQ_TMP/$name.log" 2>&1 &
	worker=$!
	check "$name: arguments arrive unchanged" marked exact exact
	check "$name: the framework retries a failed job" marked retry 'retry-1 retry-2'
	check "$name: a job becomes dead when the framework gives up on it" becomes "SELECT count(*) = 1
		FROM jobq.jobs WHERE state = 'dead' AND name = 'Mark' AND last_error ~ '^Runtime\w+: no luck'"
	check "$name: a delayed job waits on the server" becomes "SELECT count(*) = 1 FROM jobq.jobs
		WHERE state = 'delayed' AND run_at - now() BETWEEN '50 min' AND '61 min'"
	check "$name: the long-running job starts" marked hang hang-1
	{ kill -KILL $worker && wait $worker; } 2>/dev/null
	"$@" >>"$JOBQ_TMP/$name.log" 2>&1 &
	worker=$!
	check "$name: a killed worker's job is retried" marked hang 'hang-1 hang-2'
	check "$name: a job in the dead-letter queue is not run" becomes "SELECT count(*) > 0
		FROM jobq.jobs j, jobq.explain_job(j.job_id) e
		WHERE j.queue = 'graveyard' AND e.message ~ 'no handler for jobs named'"
	jobq_sql "SELECT jobq.redrive('default')" >/dev/null
	check "$name: a redriven job runs" becomes \
		"SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'graveyard'"
	check "$name: the queues drain with exactly one crash recorded" becomes \
		'SELECT sum(ready + active) = 0 AND sum(crashes_total) = 1 FROM jobq.queues'
	kill $worker
	wait $worker
	result $? "$name: the worker exits cleanly on SIGTERM"
	check "$name: jobq.verify() finds nothing" becomes 'SELECT count(*) = 0 FROM jobq.verify()'
	[ "$failed" = 0 ] || cat "$JOBQ_TMP/$name.log"
}

# in_rails CODE: runs Ruby code in the Rails application.
in_rails()
{
	timeout 60 env -C "$RECIPE" ruby -r ./config/environment -e "$1"
}

# Since Rails 7.1, "rails runner" loads a script like this.
rejects_runner()
{
	in_rails 'Rails.application.executor.wrap { load "script/jobq_worker.rb" }' 2>&1 |
		grep 'not rails runner'
}

jobq_start fsync=off
jobq_sql 'CREATE ROLE shop LOGIN' || exit 1
export RECIPE=$JOBQ_TMP/recipe
mkdir -p "$RECIPE"/{config,script}

new_database rails
blocks doc/frameworks/rails.md number=1 >"$RECIPE/jobq_adapter.rb"
blocks doc/frameworks/rails.md number=2 >"$RECIPE/script/jobq_worker.rb"
cp test/docs/recipes/rails.rb "$RECIPE/config/environment.rb"
# The application has no Gemfile, so the page's command runs without Bundler.
read -ra rails_worker < <(blocks doc/frameworks/rails.md number=3 | sed 's/^bundle exec //')
check 'Rails: the worker refuses to start inside the executor' rejects_runner
check 'Rails: jobs are enqueued' in_rails enqueue_jobs
jobq_sql "SELECT jobq.alter_queue('default', lease => '3 s')" >/dev/null
check_jobs Rails env -C "$RECIPE" "${rails_worker[@]}" other graveyard
check 'Rails: lower priority numbers run first' marked rank 'rank-a rank-b rank-c'
check 'Rails: Current is reset between jobs' marked tenant 'tenant-none tenant-none'
in_rails Shutdown.perform_later >/dev/null
check 'Rails: the worker exits after its current job' \
	timeout -s KILL 60 env -C "$RECIPE" "${rails_worker[@]}" shutdown
check 'Rails: a job can tell that its worker is stopping' \
	marked shutdown 'shutdown-running shutdown-stopping'

new_database laravel
blocks doc/frameworks/laravel.md number=1 >"$RECIPE/JobqQueue.php"
{ echo '<?php' && blocks doc/frameworks/laravel.md number=2; } >"$RECIPE/boot.php"
{ echo '<?php return [' && blocks doc/frameworks/laravel.md number=3 && echo '];'; } >"$RECIPE/connections.php"
check 'Laravel: jobs are enqueued' php test/docs/recipes/laravel.php enqueue
check_jobs Laravel php test/docs/recipes/laravel.php queue:work --sleep=1 --queue=default,graveyard
check 'Laravel: the driver counts jobs by state' php test/docs/recipes/laravel.php count
check "Laravel: the driver matches Laravel 13's declarations" php test/docs/recipes/laravel-13.php

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
