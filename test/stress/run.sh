#!/bin/bash
# Runs a stress test on a temporary server. The test kills clients and server processes, drops
# connections, rolls back transactions and forges tokens. An oracle then checks what happened to
# every job. Exits with status 0 if no guarantee was violated.
#
# Usage: test/stress/run.sh [MODE] [OPTION]...
#
# Modes (the default is a general test with 15,000 jobs):
#   --groups      test ordered groups with 6,000 jobs; see groups.py for more options
#   --order       test group ordering with 32 producers and 10,000 jobs
#   --faults      inject faults for an hour; see faults.py for more options
#   --old-server  run the --faults workload during freezing and transaction ID wraparound
#   --tools       run the --faults workload alongside database administration tools
#   --workflows   run 300 workflows while failing over to a standby
#   --pauses      inject delays into row locking and updates for five minutes
#   --judge DIR   rerun the oracle on the saved journals from a --faults round
#   --self-test   check that the oracles detect violations in fabricated runs (needs no server)
#
# Options (not every mode accepts all of them):
#   --soak         run a long version of the default test, --groups, --order or --workflows
#   --seed N       random seed, to repeat an earlier run's random choices
#   --jobs N       number of jobs
#   --seconds N    test duration
#   --workers N    number of workers
#   --producers N  number of producers
#   --pace N       average enqueue rate, in jobs per second
#   --crashes N    number of server crashes
#   --hammer N     number of transactions for hammer.py to run before the main test
#   --flush MS     delay each WAL flush by MS milliseconds, to simulate cloud storage
#   --scheduler-harm auto|on|off  terminate jobq's background processes
#   --rescan auto|on|off          periodically rescan for missed tickets
#
# If the test fails, it keeps the server directory, including the client journals, and prints its
# path.
set -eu
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
. "$here/../../scripts/lib/server.sh"
export PYTHONDONTWRITEBYTECODE=1

more=() rest=() soak=
while [ $# -gt 0 ]; do
	case $1 in
		--flush) more+=("commit_delay=$((${2:?--flush needs milliseconds} * 1000))" commit_siblings=0); shift ;;
		--soak) soak=1 ;;
		*) rest+=("$1") ;;
	esac
	shift
done
set -- "${rest[@]}"

script=stress.py tools=
for arg in "$@"; do
	case $arg in
		--groups) script=groups.py ;;
		--order) script=order.py ;;
		--faults | --faults=*) script=faults.py ;;
		--old-server) script=faults.py ;;
		--tools) script=faults.py tools=1 ;;
		--workflows) script=workflows.py ;;
		--pauses) script=pauses.py ;;
		--self-test) exec "$PYTHON" "$here/selftest.py" ;;
		--judge) exec "$PYTHON" "$here/faults.py" --journal '' --log '' --disks '' "$@" ;;
		-h | --help) sed -n '2,/^set/s/^# \{0,1\}//p' "$0"; exit 0 ;;
	esac
done

# The caller's own options come last, so they override these.
[ -z "$soak" ] || case $script in
	stress.py) set -- --jobs 100000 "$@" ;;
	groups.py) set -- --workers 48 --producers 15 --groups-count 5000 --seconds 600 --pace 300 "$@" ;;
	order.py) set -- --jobs 1000000 "$@" ;;
	workflows.py) set -- --jobs 10000 --seconds 600 "$@" ;;
	*) jobq_die 'this test has no --soak; choose its duration with --seconds' ;;
esac

"$PYTHON" -c 'import psycopg2' 2>/dev/null || jobq_die "python3-psycopg2 is not installed; run scripts/install-deps.sh test first"

# The fault soak takes an hour, so run it at low priority unless the caller has already used nice.
[[ $* != *--faults* ]] || [ "$(nice)" != 0 ] || renice -n 19 -p $$ >/dev/null
if [ $script = faults.py ] || [ $script = workflows.py ]; then
	# Give the primary and the standby a small tmpfs each. This lets the test fill the disk, and
	# limits how much space a run can use.
	jobq_tmp
	for n in 0 1; do
		mkdir "$JOBQ_TMP/disk$n"
		chown "$JOBQ_OS_USER" "$JOBQ_TMP/disk$n"
		mount -t tmpfs -o "size=500m,mode=700,uid=$(id -u "$JOBQ_OS_USER")" jobq "$JOBQ_TMP/disk$n" ||
			echo "could not mount a tmpfs (requires root), so disk-full faults will be skipped"
	done
	JOBQ_DISK=$JOBQ_TMP/disk0
	more+=(min_wal_size=32MB max_wal_size=64MB wal_keep_size=64MB wal_recycle=off shared_buffers=32MB wal_retrieve_retry_interval=100ms
		jobq.max_executors=2)
	set -- "$@" --disks "$JOBQ_TMP/disk0,$JOBQ_TMP/disk1"
fi

if [ -n "$tools" ]; then
	JOBQ_PRELOAD=jobq
	for name in pg_stat_statements pgaudit pg_cron pg_squeeze; do
		[ ! -e "$("$(jobq_pg_config)" --sharedir)/extension/$name.control" ] || JOBQ_PRELOAD+=,$name
	done
	more+=(wal_level=logical max_worker_processes=16 cron.use_background_workers=on 'pgaudit.log=ddl,write')
fi

if [ $script = pauses.py ]; then
	jobq_tmp
	cc -O2 -Wall -Wextra -Werror -shared -fPIC -isystem "$("$(jobq_pg_config)" --includedir-server)" -o "$JOBQ_TMP/pauses.so" "$here/pauses.c"
	JOBQ_PRELOAD=jobq,$JOBQ_TMP/pauses.so
fi

# The server must restart automatically after we kill -9 one of its processes. Leave fsync on, as it
# would be in production.
jobq_start restart_after_crash=on max_prepared_transactions=20 max_connections=120 autovacuum=on autovacuum_naptime=5s \
	track_commit_timestamp=on 'log_line_prefix=%m [%p] %e %b %q%a ' "${more[@]}"
# The test runs as the server's OS user, so that it can signal both clients and server processes.
export PGOPTIONS='-c client_min_messages=error'
export PYTHONPATH=$here/../lib
journal=$JOBQ_TMP/journal
mkdir "$journal"
chown "$JOBQ_OS_USER" "$journal"
rc=0
as_pg "$PYTHON" "$here/$script" --journal "$journal" --log "$JOBQ_TMP/server.log" "$@" || rc=$?
[ "$rc" = 0 ] || JOBQ_KEEP=1
exit "$rc"
