#!/bin/bash
# A jobq worker for ordered groups, written in bash and psql. Each job is one step of an order, such
# as {"order": 7, "step": "pay"}.
#
#	PGHOST=... PGDATABASE=... bash order-worker.sh NAME [QUEUE [BATCH]]
#
# To adapt it, change begin(), work() and effect(). On SIGTERM, the worker finishes its current job,
# releases the rest and exits.
set -u

name=$1
queue=${2:-orders}
batch=${3:-4}
renew_after=300000 # microseconds; a third of the queue's lease

# Keep a single psql session open, with the worker's name as its application_name.
coproc DB { exec env PGAPPNAME="$name" psql -X -q -A -t -F ' '; }
exec {to_db}>&"${DB[1]}" {from_db}<&"${DB[0]}"
exec {never}<> <(:) # never becomes readable, so "read -t" on it acts as a sleep

# Run one statement, or several separated by \; as a single transaction. Sets the array "rows" to
# the result and "sqlstate" to the status, which is 00000 on success.
sql()
{
	local row
	rows=()
	printf '%s;\n\\echo end of answer :SQLSTATE\n' "$1" >&"$to_db"
	while IFS= read -r row <&"$from_db"; do
		if [[ $row == 'end of answer '* ]]; then
			sqlstate=${row##* }
			[ "$sqlstate" = 00000 ]
			return
		fi
		rows+=("$row")
	done
	echo "$name: lost the database connection" >&2
	exit 1
}

# Join the arguments with commas, for use in an SQL array literal.
commas()
{
	local IFS=,
	echo "$*"
}

# Record that the step has started. This commits immediately, like any irreversible side effect, so
# check that we still hold the lease.
begin()
{
	sql "SELECT jobq.assert_lease($id, $token)\\; INSERT INTO step_begun (order_id, step, token, worker) VALUES ($order, '$step', $token, '$name')"
}

# Simulate the step's work, renewing the lease during slow steps. Returns false if the job must stop
# immediately. A slow step keeps running as long as the file $HOLD exists.
work()
{
	local slices=1
	[ -z "$slow" ] || slices=100
	while :; do
		read -r -t "0.0$((RANDOM % 10 + 10))" -u "$never"
		((--slices > 0)) || [[ $slow && -e ${HOLD:-} ]] || return 0
		renew || return 1
	done
}

# Write the step's result and complete the job atomically.
effect()
{
	sql "UPDATE shop_order SET steps = array_append(steps, '$step'), tokens = array_append(tokens, $token) WHERE id = $order\\; SELECT jobq.complete($id, $token)"
}

# Renew the leases on the current job and the rest of the batch, once a third of the lease duration
# has passed. Returns false if we have lost the current job or it was canceled.
renew()
{
	local i now=${EPOCHREALTIME/[.,]/}
	((now - renewed > renew_after)) || return 0
	renewed=$now
	sql "SELECT status FROM jobq.extend_many('{$(commas "${ids[@]:n}")}', '{$(commas "${tokens[@]:n}")}')" || return 1
	for i in "${!rows[@]}"; do
		case ${rows[i]} in
			lost) gone[${tokens[n + i]}]=lost ;; # another worker now holds the group
			cancel) [ "$i" != 0 ] || unwanted=1 ;;
			drain) stop=1 ;; # finish the current job, but don't start another
		esac
	done
	[ -z "${gone[$token]:-}" ] && [ -z "$unwanted" ]
}

stop=
trap 'stop=1' TERM INT
trap '' PIPE # if psql exits, the next read detects it

while [ -z "$stop" ]; do
	# dequeue() blocks and returns as soon as a job is available, so there is no polling delay. Jobs
	# from the same group arrive in order and share a token.
	sql "SELECT job_id, token, payload->>'order', payload->>'step', payload->>'slow'
		FROM jobq.dequeue('$queue', $batch, group_batch => $batch, worker => '$name', wait => '1 s')" || exit 1
	jobs=("${rows[@]}")
	ids=() tokens=()
	for job in "${jobs[@]}"; do
		read -r id token _ <<<"$job"
		ids+=("$id") tokens+=("$token")
	done
	renewed=${EPOCHREALTIME/[.,]/}
	declare -A gone=() # tokens that are no longer valid, with the reason
	for n in "${!jobs[@]}"; do
		read -r id token order step slow <<<"${jobs[n]}"
		unwanted=
		if [ -n "${gone[$token]:-}" ]; then
			: # we lost or gave up this group's lease on an earlier job
		elif [ -n "$stop" ]; then
			# This also releases the group's later jobs. After a drain, the group has already been
			# released.
			sql "SELECT jobq.release($id, $token)" >/dev/null
			gone[$token]=released
		elif renew && begin && work && effect; then
			continue
		elif [ "$sqlstate" = JQ001 ]; then
			gone[$token]=JQ001
		elif [ -z "${gone[$token]:-}" ]; then
			# The job failed or was canceled. fail() handles both cases.
			sql "SELECT jobq.fail($id, $token, 'error $sqlstate')"
			gone[$token]=failed
		fi
		sql "INSERT INTO step_refused (order_id, step, token, worker, said) VALUES ($order, '$step', $token, '$name', '${gone[$token]}')"
	done
done
