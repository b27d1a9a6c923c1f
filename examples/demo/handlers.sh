#!/bin/bash
# Demo of in-database handlers, which need no worker program. A trigger enqueues a job for each sale
# in the same transaction (the outbox pattern), a handler adds the sale to a table of totals, and a
# schedule rolls up the totals every second. psql prints failure events as they arrive. We terminate
# one executor partway through, then verify that every sale was counted exactly once.
#
#	bash examples/demo/handlers.sh [SALES]
#
# SALES defaults to 2,000. The demo cleans up after itself, except for any packages it had to
# install, and exits with status 0 if all checks pass.
set -euo pipefail

CDPATH='' cd "$(dirname "$0")/../.."
sales=${1:-2000}
[[ $sales =~ ^[1-9][0-9]{1,5}$ ]] || { echo "usage: handlers.sh [SALES] (minimum: 10)" >&2; exit 2; }

bash scripts/install-deps.sh demo
. scripts/lib/server.sh
. examples/demo/lib.sh

demo_server max_connections=20

jobq_sql "
	SELECT FROM jobq.create_queue('sales', max_attempts => 2, backoff => 'fixed', backoff_base => '300 ms', events => '{retrying,dead}');
	SELECT FROM jobq.create_queue('rollup');
	CREATE TABLE sale (id bigserial PRIMARY KEY, customer int NOT NULL, amount numeric NOT NULL);
	CREATE TABLE total (customer int PRIMARY KEY, sales bigint NOT NULL, amount numeric NOT NULL);
	CREATE TABLE rollup (scheduled_at timestamptz PRIMARY KEY, customers bigint, sales bigint, amount numeric);
	-- records which process counted each sale
	CREATE TABLE counted (sale bigint, pid int);

	-- Enqueue a job for each sale. The two commit or roll back together.
	CREATE FUNCTION outbox() RETURNS trigger LANGUAGE plpgsql AS \$\$
	BEGIN
		PERFORM jobq.enqueue('sales', to_jsonb(new), name => 'sale');
		RETURN NULL;
	END
	\$\$;
	CREATE TRIGGER outbox AFTER INSERT ON sale FOR EACH ROW EXECUTE FUNCTION outbox();

	-- the handlers
	CREATE FUNCTION add_sale(s jsonb) RETURNS numeric LANGUAGE plpgsql AS \$\$
	DECLARE
		result numeric;
	BEGIN
		INSERT INTO counted VALUES ((s->>'id')::bigint, pg_backend_pid());
		INSERT INTO total AS t VALUES ((s->>'customer')::int, 1, (s->>'amount')::numeric)
			ON CONFLICT (customer) DO UPDATE SET sales = t.sales + 1, amount = t.amount + excluded.amount
			RETURNING amount INTO result;
		IF (s->>'amount')::numeric < 0 THEN
			RAISE EXCEPTION 'sale % has a negative amount', s->>'id';
		END IF;
		RETURN result;
	END
	\$\$;
	CREATE FUNCTION roll_up(job jobq.delivery) RETURNS void LANGUAGE sql AS \$\$
		INSERT INTO rollup SELECT (job.headers->>'scheduled_at')::timestamptz, count(*), coalesce(sum(sales), 0), coalesce(sum(amount), 0) FROM total
	\$\$;
	SELECT jobq.set_handler('sales', 'add_sale', concurrency => 2);
	SELECT jobq.set_handler('rollup', 'roll_up');
	SELECT FROM jobq.schedule('roll up', 'every 1 seconds', 'rollup', missed => 'all')"

say "$sales sales enqueued by a trigger; one in 200 is invalid, one in 50 is rolled back"
echo '   "retrying" and "dead" events:'
# shellcheck disable=SC2016 # the inner shell expands these
setsid bash -c 'position=NULL; while sleep 0.3; do
	while IFS="|" read -r at event; do position=$at && echo "          $event"; done < <(psql -XAtc "
		SELECT position, concat_ws(chr(32), event, job_id, left(error, 100)) FROM jobq.events($position)")
done' &
pids[1]=$!
disown "$!"

start=${EPOCHREALTIME/[.,]/}
setsid psql -X -q -v ON_ERROR_STOP=1 >"$JOBQ_TMP/workers.log" 2>&1 <<SQL &
CREATE PROCEDURE sell(n int) LANGUAGE plpgsql AS \$\$
BEGIN
	FOR i IN 1 .. n LOOP
		INSERT INTO sale (customer, amount) VALUES (i % 20, CASE WHEN i % 200 = 7 THEN -1 ELSE i % 90 + 0.5 END);
		IF i % 50 = 0 THEN
			ROLLBACK;
		ELSE
			COMMIT;
		END IF;
		IF i % 10 = 0 THEN
			PERFORM pg_sleep(0.02);
		END IF;
	END LOOP;
END
\$\$;
CALL sell($sales);
SQL
pids[0]=$!

printf '%8s %10s %10s %8s %10s %8s %8s %10s\n' second unfinished completed dead 'processes' sales counted 'roll-ups'
shown=-1 terminated=
unfinished="FROM jobq.jobs WHERE state IN ('ready', 'delayed', 'active')"
while :; do
	counts=$(jobq_sql "SELECT sum(ready + delayed + active), sum(completed_total), sum(dead), (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq executor'),
		(SELECT count(*) FROM sale), (SELECT coalesce(sum(sales), 0) FROM total), (SELECT count(*) FROM rollup) FROM jobq.queues")
	IFS='|' read -r open completed dead processes sold counted rollups <<<"$counts"
	second=$(((${EPOCHREALTIME/[.,]/} - start) / 1000000))
	if ((second > shown)); then
		printf '%8d %10d %10d %8d %10d %8d %8d %10d\n' "$second" "$open" "$completed" "$dead" "$processes" "$sold" "$counted" "$rollups"
		shown=$second
	fi
	if [ -z "$terminated" ] && ((counted * 3 > sales)); then
		terminated=$(jobq_sql "SELECT pid FROM (
			SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq executor' LIMIT 1) p
			WHERE pg_terminate_backend(pid)")
		[ -z "$terminated" ] || echo "          terminated one executor process"
	fi
	if ! kill -0 "${pids[0]}" 2>/dev/null &&
		[ "$(jobq_sql "SELECT count(*) $unfinished AND queue = 'sales'")" = 0 ] && ((rollups >= 4)); then
		break
	fi
	progresses "$counted sales counted" || break
	sleep 0.2
done
client=0
wait "${pids[0]}" || client=$?
# Give the subscriber time to print the last events.
sleep 0.7
kill_workers
pids=()
jobq_sql "SELECT FROM jobq.unschedule('roll up')"
# A roll-up released by the terminated executor can run after a later one, so wait for all jobs.
wait_until "SELECT count(*) = 0 $unfinished"

say 'results'
wrong=$(jobq_sql 'SELECT count(*) FROM sale WHERE amount < 0')
line 'sales committed' "$(jobq_sql 'SELECT count(*) FROM sale')" "$((sales - sales / 50))"
line '  counted exactly once' "$(jobq_sql 'SELECT count(*) FROM (SELECT FROM counted GROUP BY sale HAVING count(*) = 1) c')" \
	"$((sales - sales / 50 - wrong))"
line '  counted twice' "$(jobq_sql 'SELECT count(*) FROM (SELECT FROM counted GROUP BY sale HAVING count(*) > 1) c')" 0
line '  writes left behind by failed attempts' "$(jobq_sql 'SELECT count(*) FROM counted JOIN sale ON id = sale WHERE amount < 0')" 0
line 'totals that differ from the sales' "$(jobq_sql 'SELECT count(*) FROM (
	SELECT customer, count(*), sum(amount) FROM sale WHERE amount >= 0 GROUP BY 1 EXCEPT SELECT * FROM total) d')" 0
line 'dead jobs' "$(jobq_sql 'SELECT count(*) FROM jobq.dead_letters')" "$wrong"
line 'executor processes used' "$(jobq_sql 'SELECT count(DISTINCT pid) FROM counted')"
line 'roll-ups' "$(jobq_sql 'SELECT count(*) FROM rollup')"
line '  gaps in the schedule' "$(jobq_sql "SELECT count(*) FROM (
	SELECT scheduled_at - lag(scheduled_at) OVER (ORDER BY scheduled_at) AS gap FROM rollup) g WHERE gap <> '1 s'")" 0
line 'client exit status' "$client" 0
line 'problems found by jobq.verify()' "$(jobq_sql 'SELECT count(*) FROM jobq.verify()')" 0
demo_verdict
