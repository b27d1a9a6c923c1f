#!/bin/bash
# Runs an Airflow DAG with jobq as the Celery broker, kills the worker in the middle of a task, and
# checks that a second worker finishes the DAG. The last line is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh
. examples/airflow/settings.sh

# start NAME ARGUMENT...: runs an Airflow command in the background, with its output in NAME.log.
start()
{
	setsid airflow "${@:2}" >"$1.log" 2>&1 &
	pids[$1]=$!
	disown
}

process_tree()
{
	local child
	echo "$1"
	for child in $(pgrep -P "$1"); do
		process_tree "$child"
	done
}

# crash NAME...: kills these commands and their descendants, some of which leave the process group.
crash()
{
	local name
	for name; do
		process_tree "${pids[$name]}" | xargs kill -9 2>/dev/null
		unset "pids[$name]"
	done
}

finish()
{
	local status=$?
	crash "${!pids[@]}"
	echo "$passed passed, $failed failed"
	return $status
}

# expect DESCRIPTION COMMAND...: repeats the command until it succeeds. Exits after ten minutes.
expect()
{
	local deadline=$((SECONDS + 600 * ${JOBQ_TIMEOUT_SCALE:-1}))
	until "${@:2}"; do
		if ((SECONDS > deadline)); then
			tail -n 20 ./*.log
			result 1 "$1"
			exit 1
		fi
		sleep 2
	done
	result 0 "$1"
}

is_true()
{
	[ "$(jobq_sql "SELECT $1")" = t ]
}

# Airflow doesn't support Python 3.15 yet.
python3() { "python$(<examples/airflow/.python-version)" "$@"; }
install_venv "$CLIENTS_DIR/airflow" examples/airflow/requirements.txt || exit 1
jobq_start fsync=off
jobq_sql 'CREATE EXTENSION IF NOT EXISTS jobq' || exit 1
declare -A pids=()
trap 'finish; jobq_cleanup' EXIT

port=${PORT:-8130}
export PATH=$CLIENTS_DIR/airflow/bin:$PATH PYTHONPATH=$JOBQ_SRC/clients/python/src
export AIRFLOW_HOME=$JOBQ_TMP/airflow
export AIRFLOW__API__BASE_URL=http://127.0.0.1:$port
export AIRFLOW__CORE__DAGS_FOLDER=$JOBQ_SRC/examples/airflow/dags
export AIRFLOW__CORE__LOAD_EXAMPLES=False
export AIRFLOW__DATABASE__SQL_ALCHEMY_CONN=postgresql+psycopg://$PGUSER@/$PGDATABASE
# Notice the killed worker after one minute instead of five.
export AIRFLOW__SCHEDULER__TASK_INSTANCE_HEARTBEAT_TIMEOUT=60
# The default timeouts are too short for a busy machine.
export AIRFLOW__CELERY__OPERATION_TIMEOUT=60
export AIRFLOW__CORE__DAGBAG_IMPORT_TIMEOUT=300
export AIRFLOW__WORKERS__EXECUTION_API_TIMEOUT=200
mkdir "$AIRFLOW_HOME" && cd "$AIRFLOW_HOME" || exit 1

check 'Airflow creates its tables' airflow db migrate
((failed == 0)) || exit 1
start api api-server --apps execution --host 127.0.0.1 --port "$port"
start scheduler scheduler --skip-serve-logs
check 'Airflow loads the DAG' airflow dags reserialize
((failed == 0)) || exit 1
expect 'the API server is up' curl -sf -o /dev/null "$AIRFLOW__API__BASE_URL/execution/health"

start first celery worker -c 2 -H first@local --skip-serve-logs --pid "$PWD/first.pid"
expect 'the first worker counts the words, and starts the report' test -e report.started
echo 'killing the first worker with SIGKILL'
crash first
start second celery worker -c 2 -H second@local --skip-serve-logs --pid "$PWD/second.pid"
expect 'the second worker finishes the DAG' is_true "state = 'success' FROM dag_run"
expect 'no job is left behind' is_true "ready + active = 0 FROM jobq.queues WHERE queue = 'default'"

psql -X -c "SELECT job_id, name, state, attempt, worker, left(last_error, 40) AS last_error
	FROM jobq.jobs WHERE queue = 'default' ORDER BY job_id"
cat report.txt
