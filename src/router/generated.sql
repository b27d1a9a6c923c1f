-- Generated from the jobq extension by generate.sh. Do not edit.
CREATE TYPE @extschema@.delivery AS (job_id bigint, token bigint, name text, payload jsonb, headers jsonb, priority integer, attempt integer, max_attempts integer, group_key text, enqueued_at timestamp with time zone, lease_expires_at timestamp with time zone, deadline_at timestamp with time zone, steps jsonb, queue text);
CREATE FUNCTION jobq_router._can_create_queue(shard int, queue text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._can_create_queue($2) x; $$;
CREATE FUNCTION jobq_router._complete_many(shard int, job_ids bigint[], tokens bigint[], results jsonb, lock_timeout integer) RETURNS text
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._complete_many($2, $3, $4, $5) x; $$;
CREATE FUNCTION jobq_router._dequeue_any(shard int, queues text[], max_jobs integer, lease interval, worker text, wait interval, group_batch integer, groups text, max_each integer[], max_bytes integer, group_batch_each integer[]) RETURNS text
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._dequeue_any($2, $3, $4, $5, $6, $7, $8, $9, $10, $11) x; $$;
CREATE FUNCTION jobq_router._enqueue(shard int, queue text, payload text, name text, options text) RETURNS text
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._enqueue($2, $3, $4, $5) x; $$;
CREATE FUNCTION jobq_router._enqueue_json(shard int, queue text, payload jsonb, options jsonb) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._enqueue_json($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router._error_kind(shard int, error text) RETURNS text
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._error_kind($2) x; $$;
CREATE FUNCTION jobq_router._held_back(shard int, queues text[]) RETURNS TABLE(queue text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.queue FROM jobq._held_back($2) x; $$;
CREATE FUNCTION jobq_router._job_stats(shard int, queue text, per text, period interval, max_pages integer) RETURNS TABLE(queue text, key text, completed bigint, failed bigint, dead bigint, cost double precision, run_seconds double precision, run_p50 double precision, run_p95 double precision, run_trend double precision[], sampled bigint, exact boolean, completed_is text, failed_is text, dead_is text, run_before double precision, run_after double precision, last_fast_at timestamp with time zone, first_slow_at timestamp with time zone)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.queue, x.key, x.completed, x.failed, x.dead, x.cost, x.run_seconds, x.run_p50, x.run_p95, x.run_trend, x.sampled, x.exact, x.completed_is, x.failed_is, x.dead_is, x.run_before, x.run_after, x.last_fast_at, x.first_slow_at FROM jobq._job_stats($2, $3, $4, $5) x; $$;
CREATE FUNCTION jobq_router._queue_flow(shard int, hours boolean, only_queue text) RETURNS TABLE(queue text, began_at timestamp with time zone, enqueued bigint[], completed bigint[], failed bigint[], dead bigint[], expired_leases bigint[], ready bigint[], wait_p50 real[], wait_p95 real[], run_p50 real[], run_p95 real[], first_counted_at timestamp with time zone, versions text[], deployed_at timestamp with time zone[])
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.queue, x.began_at, x.enqueued, x.completed, x.failed, x.dead, x.expired_leases, x.ready, x.wait_p50, x.wait_p95, x.run_p50, x.run_p95, x.first_counted_at, x.versions, x.deployed_at FROM jobq._queue_flow($2, $3) x; $$;
CREATE FUNCTION jobq_router._result_fits(shard int, queue text, result jsonb) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq._result_fits($2, $3) x; $$;
CREATE FUNCTION jobq_router._search(shard int, word text) RETURNS TABLE(kind text, queue text, key text, job_id bigint)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.kind, x.queue, x.key, x.job_id FROM jobq._search($2) x; $$;
CREATE FUNCTION jobq_router.alter_queue(shard int, queue text, max_attempts integer, lease interval, timeout interval, on_crash text, backoff text, backoff_base interval, backoff_cap interval, concurrency integer, rate_limit integer, rate_interval interval, rate_burst integer, limit_name text, aging boolean, group_concurrency integer, group_rate_limit integer, group_rate_interval interval, group_lease interval, on_retry text, on_dead text, isolate_above integer, max_payload_bytes integer, keep_completed interval, keep_payload boolean, keep_dead interval, dead_letter_queue text, notify boolean, events text[], alert_dead integer, alert_dead_interval interval, reset text[]) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.alter_queue($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31, $32) x; $$;
CREATE FUNCTION jobq_router.clock(shard int) RETURNS timestamp with time zone
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.clock() x; $$;
CREATE FUNCTION jobq_router.complete_and_dequeue(shard int, job_id bigint, token bigint, queue text, result jsonb, max_jobs integer, lease interval, worker text, wait interval, group_batch integer, groups text) RETURNS SETOF @extschema@.delivery
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.complete_and_dequeue($2, $3, $4, $5, $6, $7, $8, $9, $10, $11) x; $$;
CREATE FUNCTION jobq_router.complete_many(shard int, job_ids bigint[], tokens bigint[], results jsonb, lock_timeout text DEFAULT current_setting('lock_timeout')) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.complete_many(CASE WHEN $5 = '0' OR set_config('lock_timeout', $5, true) <> '' THEN $2 END, $3, $4) x; $$;
CREATE FUNCTION jobq_router.cool_down(shard int, queue text, delay interval, group_key text) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.cool_down($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.create_queue(shard int, queue text, max_attempts integer, lease interval, timeout interval, on_crash text, backoff text, backoff_base interval, backoff_cap interval, concurrency integer, rate_limit integer, rate_interval interval, rate_burst integer, limit_name text, aging boolean, group_concurrency integer, group_rate_limit integer, group_rate_interval interval, group_lease interval, on_retry text, on_dead text, isolate_above integer, max_payload_bytes integer, keep_completed interval, keep_payload boolean, keep_dead interval, dead_letter_queue text, notify boolean, events text[], alert_dead integer, alert_dead_interval interval, on_conflict text, reset text[]) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.create_queue($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31, $32, $33) x; $$;
CREATE FUNCTION jobq_router.delete_jobs(shard int, job_ids bigint[]) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.delete_jobs($2) x; $$;
CREATE FUNCTION jobq_router.dequeue(shard int, queue text, max_jobs integer, lease interval, worker text, wait interval, group_batch integer, groups text) RETURNS SETOF @extschema@.delivery
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.dequeue($2, $3, $4, $5, $6, $7, $8) x; $$;
CREATE FUNCTION jobq_router.dequeue_any(shard int, queues text[], max_jobs integer, lease interval, worker text, wait interval, group_batch integer, groups text) RETURNS SETOF @extschema@.delivery
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.dequeue_any($2, $3, $4, $5, $6, $7, $8) x; $$;
CREATE FUNCTION jobq_router.drain_worker(shard int, worker text, step integer, pause interval) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.drain_worker($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.drop_handler(shard int, queue text, name text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.drop_handler($2, $3) x; $$;
CREATE FUNCTION jobq_router.drop_queue(shard int, queue text, force boolean) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.drop_queue($2, $3) x; $$;
CREATE FUNCTION jobq_router.end_leases(shard int, worker text, queue text) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.end_leases($2, $3) x; $$;
CREATE FUNCTION jobq_router.enqueue(shard int, queue text, payload jsonb, name text, priority integer, delay interval, run_at timestamp with time zone, expires_in interval, max_attempts integer, timeout interval, cost integer, headers jsonb, group_key text, group_lease interval, unique_key text, unique_for interval, on_conflict text, max_delay interval, after bigint[], after_dead text, batch bigint) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.enqueue($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21) x; $$;
CREATE FUNCTION jobq_router.enqueue_many(shard int, queue text, payloads jsonb, name text, priority integer, delay interval, run_at timestamp with time zone, expires_in interval, max_attempts integer, timeout interval, costs integer[], headers jsonb, group_keys text[], group_lease interval, unique_keys text[], unique_for interval, on_conflict text, max_delay interval, after bigint[], after_dead text, batch bigint) RETURNS TABLE(ord integer, job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.ord, x.job_id, x.status FROM jobq.enqueue_many($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21) x; $$;
CREATE FUNCTION jobq_router.events(shard int, start_after bigint, queue text, max_events integer) RETURNS TABLE("position" bigint, at timestamp with time zone, queue text, event text, job_id bigint, name text, attempt integer, max_attempts integer, delay interval, group_key text, error text, count bigint, duration interval, result jsonb)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x."position", x.at, x.queue, x.event, x.job_id, x.name, x.attempt, x.max_attempts, x.delay, x.group_key, x.error, x.count, x.duration, x.result FROM jobq.events($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.explain_job(shard int, job_id bigint) RETURNS TABLE(kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.kind, x.message, x.fix, x.fix_function, x.fix_arguments FROM jobq.explain_job($2) x; $$;
CREATE FUNCTION jobq_router.explain_queue(shard int, queue text) RETURNS TABLE(kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.kind, x.message, x.fix, x.fix_function, x.fix_arguments FROM jobq.explain_queue($2) x; $$;
CREATE FUNCTION jobq_router.extend_many(shard int, job_ids bigint[], tokens bigint[], lease interval) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.extend_many($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.fail_many(shard int, job_ids bigint[], tokens bigint[], error text, retry_in interval, errors text[], retry_ins interval[], retries boolean[], lock_timeout text DEFAULT current_setting('lock_timeout')) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.fail_many(CASE WHEN $9 = '0' OR set_config('lock_timeout', $9, true) <> '' THEN $2 END, $3, $4, $5, $6, $7, $8) x; $$;
CREATE FUNCTION jobq_router.find_job(shard int, queue text, unique_key text) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.find_job($2, $3) x; $$;
CREATE FUNCTION jobq_router.grant_queue(shard int, queue text, role text, privileges text[]) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.grant_queue($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.open_batch(shard int, queue text, payload jsonb, name text, priority integer, delay interval, run_at timestamp with time zone, expires_in interval, max_attempts integer, timeout interval, cost integer, headers jsonb, group_key text, group_lease interval, unique_key text, unique_for interval, on_conflict text, max_delay interval, after bigint[], after_dead text, batch bigint) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.open_batch($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21) x; $$;
CREATE FUNCTION jobq_router.pause_queue(shard int, queue text, reason text) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.pause_queue($2, $3) x; $$;
CREATE FUNCTION jobq_router.pause_schedule(shard int, name text) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.pause_schedule($2) x; $$;
CREATE FUNCTION jobq_router.problems(shard int, min_wait interval, queue text) RETURNS TABLE(kind text, queue text, severity text, message text, fix text, key text, jobs bigint, waiting bigint, began_at timestamp with time zone, job_id bigint, error text, fix_function text, fix_arguments jsonb)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.kind, x.queue, x.severity, x.message, x.fix, x.key, x.jobs, x.waiting, x.began_at, x.job_id, x.error, x.fix_function, x.fix_arguments FROM jobq.problems($2, $3) x; $$;
CREATE FUNCTION jobq_router.purge_queue(shard int, queue text, states text[], max_jobs integer) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.purge_queue($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.redrive(shard int, queue text, job_ids bigint[], error_kind text, max_jobs integer, keep_steps boolean) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.redrive($2, $3, $4, $5, $6) x; $$;
CREATE FUNCTION jobq_router.release_many(shard int, job_ids bigint[], tokens bigint[], delay interval, reason text, no_handler boolean, lock_timeout text DEFAULT current_setting('lock_timeout')) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.release_many(CASE WHEN $7 = '0' OR set_config('lock_timeout', $7, true) <> '' THEN $2 END, $3, $4, $5, $6) x; $$;
CREATE FUNCTION jobq_router.rename_queue(shard int, queue text, new_name text) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.rename_queue($2, $3) x; $$;
CREATE FUNCTION jobq_router.report_worker(shard int, worker text, queues text[], slots integer[], library text, version text, uptime interval, stopped boolean) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.report_worker($2, $3, $4, $5, $6, $7, $8) x; $$;
CREATE FUNCTION jobq_router.resume_queue(shard int, queue text) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.resume_queue($2) x; $$;
CREATE FUNCTION jobq_router.resume_schedule(shard int, name text) RETURNS timestamp with time zone
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.resume_schedule($2) x; $$;
CREATE FUNCTION jobq_router.revoke_queue(shard int, queue text, role text, privileges text[]) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.revoke_queue($2, $3, $4) x; $$;
CREATE FUNCTION jobq_router.run_now(shard int, job_ids bigint[]) RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT x.job_id, x.status FROM jobq.run_now($2) x; $$;
CREATE FUNCTION jobq_router.run_schedule(shard int, name text) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.run_schedule($2) x; $$;
CREATE FUNCTION jobq_router.schedule(shard int, name text, cron text, queue text, payload jsonb, timezone text, missed text, overlap text, jitter interval, enabled boolean, on_conflict text, job_name text, priority integer, expires_in interval, max_attempts integer, timeout interval, cost integer, headers jsonb, group_key text) RETURNS timestamp with time zone
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.schedule($2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19) x; $$;
CREATE FUNCTION jobq_router.schedule_next(shard int, cron text, timezone text, start_after timestamp with time zone, n integer) RETURNS SETOF timestamp with time zone
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.schedule_next($2, $3, $4, $5) x; $$;
CREATE FUNCTION jobq_router.set_handler(shard int, queue text, handler text, name text, concurrency integer, timeout interval) RETURNS void
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.set_handler($2, $3, $4, $5, $6) x; $$;
CREATE FUNCTION jobq_router.spawn(shard int, job_id bigint, token bigint, step text, jobs jsonb) RETURNS bigint[]
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.spawn($2, $3, $4, $5) x; $$;
CREATE FUNCTION jobq_router.start_handlers(shard int) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.start_handlers() x; $$;
CREATE FUNCTION jobq_router.undrain_worker(shard int, worker text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.undrain_worker($2) x; $$;
CREATE FUNCTION jobq_router.unschedule(shard int, name text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT * FROM jobq.unschedule($2) x; $$;
CREATE FUNCTION jobq_router.all_problems(min_wait interval) RETURNS TABLE(kind text, queue text, severity text, message text, fix text, key text, jobs bigint, waiting bigint, began_at timestamp with time zone, job_id bigint, error text, fix_function text, fix_arguments jsonb)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT x.kind, x.queue, x.severity, x.message, jobq_router.rewrite_fix(i, x.fix), x.key, x.jobs, x.waiting, x.began_at, x.job_id, x.error, x.fix_function, x.fix_arguments FROM jobq_router.problems(i, $1, NULL) x;
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@._can_create_queue(queue text)
	RETURNS boolean
	LANGUAGE sql
AS $$
SELECT false
$$;
CREATE FUNCTION @extschema@._complete_many(job_ids bigint[], tokens bigint[], results jsonb, lock_timeout integer)
	RETURNS text
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN jobq_router._complete_many(jobq_router.first_job_shard(job_ids), $1, $2, $3, $4);
	END IF;
	PERFORM set_config('lock_timeout', $4::text, true) WHERE $4 IS NOT NULL;
	RETURN jsonb_agg(jsonb_build_array(c.i, c.status) ORDER BY c.i)
		FROM @extschema@.complete_many($1, $2, $3) WITH ORDINALITY c(job_id, status, i)
		WHERE c.status <> 'ok';
END
$$;
CREATE FUNCTION @extschema@._dashboard()
	RETURNS TABLE(path text, route text, content bytea)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('_dashboard'); END
$$;
CREATE FUNCTION @extschema@._dequeue_any(queues text[], max_jobs integer, lease interval, worker text, wait interval, group_batch integer, groups text, max_each integer[], max_bytes integer, group_batch_each integer[])
	RETURNS text
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	deadline timestamptz := clock_timestamp()
		+ CASE WHEN wait BETWEEN '0' AND '24 h' THEN wait ELSE '0' END;
	shards int := jobq_router.shard_count();
	last_shard int := nullif(current_setting('jobq_router.last_shard', true), '');
	-- Occasionally start at a random shard, so that a busy shard cannot starve the others.
	shard_ids int[] := jobq_router.shard_order(queues,
		CASE WHEN random() > 1.0 / 32 THEN last_shard END, shards);
	multi_shard boolean := cardinality(shard_ids) > 1;
	reachable int[] := CASE WHEN multi_shard THEN jobq_router.reachable_shards(shard_ids)
		ELSE shard_ids END;
	polls int := 0;
	shard int;
	positions int[];
	shard_queues text[] := queues;
	shard_wait interval;
	polled_at timestamptz;
	jobs text; -- only for _dequeue_any()
	unused int := jobq_router.raise_trim_threshold();
BEGIN
	LOOP
		-- If no queues were given, call shard 0 and let it report the error.
		shard := coalesce(reachable[1 + polls % greatest(cardinality(reachable), 1)], 0);
		IF multi_shard AND cardinality(queues) > 1 THEN
			positions := jobq_router.queues_on_shard(shard, queues, shards);
			shard_queues := jobq_router.array_subset('queues', queues, cardinality(queues),
				positions);
		END IF;
		polled_at := clock_timestamp();
		-- Pass an out-of-range wait through unchanged, so that the shard rejects it.
		shard_wait := CASE WHEN wait NOT BETWEEN '0' AND '24 h' THEN wait
			ELSE least(greatest(deadline - polled_at, '0'), CASE
				WHEN NOT multi_shard THEN interval '1 s'
				WHEN polls >= cardinality(reachable) THEN '250 ms'
				ELSE '0' END) END;
		BEGIN
			jobs := jobq_router._dequeue_any(shard, shard_queues, max_jobs, lease,
				worker, shard_wait, group_batch, groups,
				coalesce(jobq_router.array_subset('max_each', max_each, cardinality(queues),
					positions), max_each),
				max_bytes,
				coalesce(jobq_router.array_subset('group_batch_each', group_batch_each,
					cardinality(queues), positions), group_batch_each));
			IF jobs IS NOT NULL THEN
				IF shard IS DISTINCT FROM last_shard THEN
					PERFORM set_config('jobq_router.last_shard', shard::text, false);
				END IF;
				RETURN '[' || substr(split_part(jobs, ',', 1), 2)::bigint + floor(
					greatest(extract(epoch FROM polled_at - statement_timestamp()), 0) * 1000)
					|| substr(jobs, strpos(jobs, ','));
			END IF;
			polls := polls + 1;
		EXCEPTION WHEN OTHERS THEN
			reachable := array_remove(reachable, shard);
			IF coalesce(reachable, '{}') = '{}' OR NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			PERFORM set_config('jobq_router.failed_shards',
				(coalesce(nullif(current_setting('jobq_router.failed_shards', true), ''),
					'{}')::jsonb
					|| jsonb_build_object(shard,
						extract(epoch FROM clock_timestamp())))::text, false);
		END;
		IF polls >= cardinality(reachable) THEN
			EXIT WHEN clock_timestamp() >= deadline;
			reachable := jobq_router.reachable_shards(shard_ids);
		END IF;
	END LOOP;
	RETURN '[' || substr(split_part(jobs, ',', 1), 2)::bigint + floor(
					greatest(extract(epoch FROM polled_at - statement_timestamp()), 0) * 1000)
					|| substr(jobs, strpos(jobs, ','));
END
$$;
CREATE FUNCTION @extschema@._enqueue(queue text, payload text, name text, options text)
	RETURNS text
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF $3 IS NOT NULL AND $4::jsonb ? 'name' THEN
		RAISE EXCEPTION 'options must not contain the key "name"'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	RETURN coalesce(@extschema@._enqueue_json($1, $2::jsonb,
		jsonb_build_object('name', $3) || coalesce($4::jsonb, '{}')), 0);
END
$$;
CREATE FUNCTION @extschema@._enqueue_json(queue text, payload jsonb, options jsonb)
	RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN jobq_router._enqueue_json(
		jobq_router.choose_shard($1, $3 ->> 'group_key', $3 ->> 'unique_key',
			translate($3 ->> 'after', '[]', '{}')::bigint[], ($3 ->> 'batch')::bigint),
		$1, $2, $3);
END
$$;
CREATE FUNCTION @extschema@._error_kind(error text)
	RETURNS text
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN jobq_router._error_kind(i, $1);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@._graph(job_id bigint)
	RETURNS TABLE(job_id bigint, queue text, name text, state text, retained boolean, dependencies bigint[], members bigint[], more_dependencies jsonb, more_dependents jsonb, partial boolean)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq._graph;
$$;
CREATE FUNCTION @extschema@._held_back(queues text[])
	RETURNS TABLE(queue text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router._held_back(i, $1);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@._job_stats(queue text DEFAULT NULL::text, per text DEFAULT 'name'::text, period interval DEFAULT '01:00:00'::interval, max_pages integer DEFAULT NULL::integer)
	RETURNS TABLE(queue text, key text, completed bigint, failed bigint, dead bigint, cost double precision, run_seconds double precision, run_p50 double precision, run_p95 double precision, run_trend double precision[], sampled bigint, exact boolean, completed_is text, failed_is text, dead_is text, run_before double precision, run_after double precision, last_fast_at timestamp with time zone, first_slow_at timestamp with time zone)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.all_queue_shards(coalesce(queue, '*')); TARGET jobq._job_stats;
$$;
CREATE FUNCTION @extschema@._list_errors(queue text, start_after text DEFAULT NULL::text, max_errors integer DEFAULT 50)
	RETURNS TABLE(error_kind text, jobs bigint, first_finished_at timestamp with time zone, last_finished_at timestamp with time zone, last_job_id bigint, last_error text, outdated bigint, next text)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.listing_shard(queue); TARGET jobq._list_errors;
$$;
CREATE FUNCTION @extschema@._list_groups(queue text, state text DEFAULT NULL::text, start_after text DEFAULT NULL::text, begins text DEFAULT NULL::text, max_groups integer DEFAULT 50)
	RETURNS TABLE(group_key text, state text, jobs bigint, worker text, token bigint, lease_expires_at timestamp with time zone, wake_at timestamp with time zone, blocked_reason text, head_job_id bigint, wait_began_at timestamp with time zone, priority integer, turn bigint, weight integer, lease interval, rate_limit integer, rate_interval interval, concurrency integer, active integer, blocked boolean, paused boolean, next text)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.listing_shard(queue); TARGET jobq._list_groups;
$$;
CREATE FUNCTION @extschema@._queue_flow(hours boolean DEFAULT false, only_queue text DEFAULT NULL::text)
	RETURNS TABLE(queue text, began_at timestamp with time zone, enqueued bigint[], completed bigint[], failed bigint[], dead bigint[], expired_leases bigint[], ready bigint[], wait_p50 real[], wait_p95 real[], run_p50 real[], run_p95 real[], first_counted_at timestamp with time zone, versions text[], deployed_at timestamp with time zone[])
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router._queue_flow(i, $1, $2);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@._result_fits(queue text, result jsonb)
	RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
	total boolean;
BEGIN
	FOR i IN 1 .. n LOOP
		total := jobq_router._result_fits(shard_ids[i], $1, $2) OR coalesce(total, false);
	END LOOP;
	RETURN total;
END
$$;
CREATE FUNCTION @extschema@._search(word text)
	RETURNS TABLE(kind text, queue text, key text, job_id bigint)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router._search(i, $1);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@._timeline(job_id bigint)
	RETURNS TABLE(kind text, name text, attempt integer, started_at timestamp with time zone, finished_at timestamp with time zone, state text, worker text, error text, result jsonb)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq._timeline;
$$;
CREATE FUNCTION @extschema@.ack(job_id bigint, token bigint)
	RETURNS boolean
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.ack;
$$;
CREATE FUNCTION @extschema@.adopt()
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('adopt'); END
$$;
CREATE FUNCTION @extschema@.alter_group(queue text, group_key text, weight integer DEFAULT NULL::integer, lease interval DEFAULT NULL::interval, rate_limit integer DEFAULT NULL::integer, rate_interval interval DEFAULT NULL::interval, concurrency integer DEFAULT NULL::integer, reset text[] DEFAULT '{}'::text[])
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.key_shard(queue, group_key); TARGET jobq.alter_group;
$$;
CREATE FUNCTION @extschema@.alter_job(job_id bigint, payload jsonb DEFAULT NULL::jsonb, priority integer DEFAULT NULL::integer, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, max_attempts integer DEFAULT NULL::integer)
	RETURNS void
	LANGUAGE plproxy SET datestyle = 'ISO'
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.alter_job;
$$;
CREATE FUNCTION @extschema@.alter_queue(queue text, max_attempts integer DEFAULT NULL::integer, lease interval DEFAULT NULL::interval, timeout interval DEFAULT NULL::interval, on_crash text DEFAULT NULL::text, backoff text DEFAULT NULL::text, backoff_base interval DEFAULT NULL::interval, backoff_cap interval DEFAULT NULL::interval, concurrency integer DEFAULT NULL::integer, rate_limit integer DEFAULT NULL::integer, rate_interval interval DEFAULT NULL::interval, rate_burst integer DEFAULT NULL::integer, limit_name text DEFAULT NULL::text, aging boolean DEFAULT NULL::boolean, group_concurrency integer DEFAULT NULL::integer, group_rate_limit integer DEFAULT NULL::integer, group_rate_interval interval DEFAULT NULL::interval, group_lease interval DEFAULT NULL::interval, on_retry text DEFAULT NULL::text, on_dead text DEFAULT NULL::text, isolate_above integer DEFAULT NULL::integer, max_payload_bytes integer DEFAULT NULL::integer, keep_completed interval DEFAULT NULL::interval, keep_payload boolean DEFAULT NULL::boolean, keep_dead interval DEFAULT NULL::interval, dead_letter_queue text DEFAULT NULL::text, notify boolean DEFAULT NULL::boolean, events text[] DEFAULT NULL::text[], alert_dead integer DEFAULT NULL::integer, alert_dead_interval interval DEFAULT NULL::interval, reset text[] DEFAULT '{}'::text[])
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	PERFORM jobq_router.check_same_shards($1, dead_letter_queue, limit_name);
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.alter_queue(shard_ids[i], $1, $2, $3, $4, $5, $6, $7, $8, jobq_router.limit_share($9, 'concurrency', i, n), jobq_router.limit_share($10, 'rate_limit', i, n), $11, jobq_router.limit_share($12, 'rate_burst', i, n), $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.assert_lease(job_id bigint, token bigint)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('assert_lease'); END
$$;
CREATE FUNCTION @extschema@.await(job_id bigint, token bigint, job_ids bigint[])
	RETURNS TABLE(status text, job_id bigint, state text, result jsonb, error text)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.await;
$$;
CREATE FUNCTION @extschema@.batch(batch bigint)
	RETURNS TABLE(open boolean, total bigint, waiting bigint, completed bigint, dead bigint, cancelled bigint)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(batch); TARGET jobq.batch;
$$;
CREATE FUNCTION @extschema@.cancel(job_id bigint)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.cancel;
$$;
CREATE FUNCTION @extschema@.clock()
	RETURNS timestamp with time zone
	LANGUAGE sql
AS $$
SELECT pg_catalog.clock_timestamp()
$$;
CREATE FUNCTION @extschema@.close_batch(batch bigint)
	RETURNS boolean
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(batch); TARGET jobq.close_batch;
$$;
CREATE FUNCTION @extschema@.complete(job_id bigint, token bigint, result jsonb DEFAULT NULL::jsonb)
	RETURNS boolean
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.complete;
$$;
CREATE FUNCTION @extschema@.complete_and_dequeue(job_id bigint, token bigint, queue text, result jsonb DEFAULT NULL::jsonb, max_jobs integer DEFAULT 1, lease interval DEFAULT NULL::interval, worker text DEFAULT NULL::text, wait interval DEFAULT '00:00:00'::interval, group_batch integer DEFAULT 1, groups text DEFAULT NULL::text)
	RETURNS SETOF @extschema@.delivery
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	deadline timestamptz := clock_timestamp()
		+ CASE WHEN job_id IS NULL AND wait BETWEEN '1 s' AND '24 h' THEN wait END;
BEGIN
	IF (CASE WHEN job_id IS NULL THEN jobq_router.queue_span(queue) = 1
		ELSE jobq_router.job_shard(job_id) = ANY (jobq_router.place(queue)) END) THEN
		LOOP
			RETURN QUERY SELECT d.*
				FROM jobq_router.complete_and_dequeue(CASE WHEN job_id IS NULL
					THEN jobq_router.queue_shard(queue) ELSE jobq_router.job_shard(job_id) END,
					job_id, token, queue, result, max_jobs, lease, worker,
					CASE WHEN deadline IS NULL THEN wait
						ELSE least(greatest(deadline - clock_timestamp(), '0'), '1 s') END,
					group_batch, groups) d;
			EXIT WHEN FOUND OR deadline IS NULL OR clock_timestamp() >= deadline;
		END LOOP;
		IF FOUND OR jobq_router.queue_span(queue) = 1 THEN
			RETURN;
		END IF;
	ELSIF job_id IS NOT NULL THEN
		PERFORM @extschema@.complete(job_id, token, result);
	END IF;
	-- If we just completed a job, return promptly instead of waiting for new jobs.
	RETURN QUERY SELECT * FROM @extschema@.dequeue(queue, max_jobs, lease, worker,
		CASE WHEN job_id IS NULL THEN wait END, group_batch, groups);
END
$$;
CREATE FUNCTION @extschema@.complete_many(job_ids bigint[], tokens bigint[], results jsonb DEFAULT NULL::jsonb)
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.complete_many(jobq_router.first_job_shard(job_ids), $1, $2, $3);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.complete_many(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions), jobq_router.array_subset('tokens', $2, cardinality(job_ids), s.positions), jobq_router.array_subset('results', $3, cardinality(job_ids), s.positions)) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.cool_down(queue text, delay interval, group_key text DEFAULT ''::text)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int;
BEGIN
	FOREACH shard IN ARRAY CASE WHEN coalesce($3, '') = '' THEN jobq_router.place($1)
		ELSE ARRAY[jobq_router.key_shard($1, $3)] END LOOP
		PERFORM jobq_router.cool_down(shard, $1, $2, $3);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.create_queue(queue text, max_attempts integer DEFAULT NULL::integer, lease interval DEFAULT NULL::interval, timeout interval DEFAULT NULL::interval, on_crash text DEFAULT NULL::text, backoff text DEFAULT NULL::text, backoff_base interval DEFAULT NULL::interval, backoff_cap interval DEFAULT NULL::interval, concurrency integer DEFAULT NULL::integer, rate_limit integer DEFAULT NULL::integer, rate_interval interval DEFAULT NULL::interval, rate_burst integer DEFAULT NULL::integer, limit_name text DEFAULT NULL::text, aging boolean DEFAULT NULL::boolean, group_concurrency integer DEFAULT NULL::integer, group_rate_limit integer DEFAULT NULL::integer, group_rate_interval interval DEFAULT NULL::interval, group_lease interval DEFAULT NULL::interval, on_retry text DEFAULT NULL::text, on_dead text DEFAULT NULL::text, isolate_above integer DEFAULT NULL::integer, max_payload_bytes integer DEFAULT NULL::integer, keep_completed interval DEFAULT NULL::interval, keep_payload boolean DEFAULT NULL::boolean, keep_dead interval DEFAULT NULL::interval, dead_letter_queue text DEFAULT NULL::text, notify boolean DEFAULT NULL::boolean, events text[] DEFAULT NULL::text[], alert_dead integer DEFAULT NULL::integer, alert_dead_interval interval DEFAULT NULL::interval, on_conflict text DEFAULT NULL::text, reset text[] DEFAULT '{}'::text[])
	RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
	total boolean;
BEGIN
	PERFORM jobq_router.check_same_shards($1, dead_letter_queue, limit_name);
	FOR i IN 1 .. n LOOP
		total := jobq_router.create_queue(shard_ids[i], $1, $2, $3, $4, $5, $6, $7, $8, jobq_router.limit_share($9, 'concurrency', i, n), jobq_router.limit_share($10, 'rate_limit', i, n), $11, jobq_router.limit_share($12, 'rate_burst', i, n), $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31, $32) OR coalesce(total, false);
	END LOOP;
	RETURN total;
END
$$;
CREATE FUNCTION @extschema@.delete_jobs(job_ids bigint[])
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.delete_jobs(jobq_router.first_job_shard(job_ids), $1);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.delete_jobs(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions)) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.dequeue(queue text, max_jobs integer DEFAULT 1, lease interval DEFAULT NULL::interval, worker text DEFAULT NULL::text, wait interval DEFAULT '00:00:00'::interval, group_batch integer DEFAULT 1, groups text DEFAULT NULL::text)
	RETURNS SETOF @extschema@.delivery
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	deadline timestamptz;
	unused int := jobq_router.raise_trim_threshold();
BEGIN
	IF jobq_router.queue_span($1) > 1 THEN
		RETURN QUERY SELECT * FROM @extschema@.dequeue_any(ARRAY[$1], $2, $3, $4, $5, $6, $7);
		RETURN;
	END IF;
	IF $5 BETWEEN '1 s' AND '24 h' THEN
		deadline := clock_timestamp() + $5;
	END IF;
	LOOP
		RETURN QUERY SELECT * FROM jobq_router.dequeue(jobq_router.queue_shard($1), $1, $2, $3, $4,
			CASE WHEN deadline IS NULL THEN $5
				ELSE least(greatest(deadline - clock_timestamp(), '0'), '1 s') END, $6, $7);
		EXIT WHEN FOUND OR deadline IS NULL OR clock_timestamp() >= deadline;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.dequeue_any(queues text[], max_jobs integer DEFAULT 1, lease interval DEFAULT NULL::interval, worker text DEFAULT NULL::text, wait interval DEFAULT '00:00:00'::interval, group_batch integer DEFAULT 1, groups text DEFAULT NULL::text)
	RETURNS SETOF @extschema@.delivery
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	deadline timestamptz := clock_timestamp()
		+ CASE WHEN wait BETWEEN '0' AND '24 h' THEN wait ELSE '0' END;
	shards int := jobq_router.shard_count();
	last_shard int := nullif(current_setting('jobq_router.last_shard', true), '');
	-- Occasionally start at a random shard, so that a busy shard cannot starve the others.
	shard_ids int[] := jobq_router.shard_order(queues,
		CASE WHEN random() > 1.0 / 32 THEN last_shard END, shards);
	multi_shard boolean := cardinality(shard_ids) > 1;
	reachable int[] := CASE WHEN multi_shard THEN jobq_router.reachable_shards(shard_ids)
		ELSE shard_ids END;
	polls int := 0;
	shard int;
	positions int[];
	shard_queues text[] := queues;
	shard_wait interval;
	polled_at timestamptz;
	jobs text; -- only for _dequeue_any()
	unused int := jobq_router.raise_trim_threshold();
BEGIN
	LOOP
		-- If no queues were given, call shard 0 and let it report the error.
		shard := coalesce(reachable[1 + polls % greatest(cardinality(reachable), 1)], 0);
		IF multi_shard AND cardinality(queues) > 1 THEN
			positions := jobq_router.queues_on_shard(shard, queues, shards);
			shard_queues := jobq_router.array_subset('queues', queues, cardinality(queues),
				positions);
		END IF;
		polled_at := clock_timestamp();
		-- Pass an out-of-range wait through unchanged, so that the shard rejects it.
		shard_wait := CASE WHEN wait NOT BETWEEN '0' AND '24 h' THEN wait
			ELSE least(greatest(deadline - polled_at, '0'), CASE
				WHEN NOT multi_shard THEN interval '1 s'
				WHEN polls >= cardinality(reachable) THEN '250 ms'
				ELSE '0' END) END;
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.dequeue_any(shard, shard_queues, max_jobs, lease,
				worker, shard_wait, group_batch, groups);
			IF FOUND THEN
				IF shard IS DISTINCT FROM last_shard THEN
					PERFORM set_config('jobq_router.last_shard', shard::text, false);
				END IF;
				RETURN;
			END IF;
			polls := polls + 1;
		EXCEPTION WHEN OTHERS THEN
			reachable := array_remove(reachable, shard);
			IF coalesce(reachable, '{}') = '{}' OR NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			PERFORM set_config('jobq_router.failed_shards',
				(coalesce(nullif(current_setting('jobq_router.failed_shards', true), ''),
					'{}')::jsonb
					|| jsonb_build_object(shard,
						extract(epoch FROM clock_timestamp())))::text, false);
		END;
		IF polls >= cardinality(reachable) THEN
			EXIT WHEN clock_timestamp() >= deadline;
			reachable := jobq_router.reachable_shards(shard_ids);
		END IF;
	END LOOP;
	RETURN;
END
$$;
CREATE FUNCTION @extschema@.drain_worker(worker text, step integer DEFAULT 5, pause interval DEFAULT '00:00:01'::interval)
	RETURNS bigint
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
SELECT sum(jobq_router.drain_worker(i, $1, $2, $3)) FROM generate_series(0, jobq_router.shard_count() - 1) i
$$;
CREATE FUNCTION @extschema@.drop_handler(queue text, name text DEFAULT '*'::text)
	RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
	total boolean;
BEGIN
	FOR i IN 1 .. n LOOP
		total := jobq_router.drop_handler(shard_ids[i], $1, $2) OR coalesce(total, false);
	END LOOP;
	RETURN total;
END
$$;
CREATE FUNCTION @extschema@.drop_queue(queue text, force boolean DEFAULT false)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.drop_queue(shard_ids[i], $1, $2);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.end_leases(worker text, queue text DEFAULT '*'::text)
	RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN sum(jobq_router.end_leases(i, $1, $2)) FROM jobq_router.all_queue_shards($2) i;
END
$$;
CREATE FUNCTION @extschema@.enqueue(queue text, payload jsonb DEFAULT '{}'::jsonb, name text DEFAULT NULL::text, priority integer DEFAULT NULL::integer, delay interval DEFAULT NULL::interval, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, max_attempts integer DEFAULT NULL::integer, timeout interval DEFAULT NULL::interval, cost integer DEFAULT NULL::integer, headers jsonb DEFAULT NULL::jsonb, group_key text DEFAULT NULL::text, group_lease interval DEFAULT NULL::interval, unique_key text DEFAULT NULL::text, unique_for interval DEFAULT NULL::interval, on_conflict text DEFAULT 'keep'::text, max_delay interval DEFAULT NULL::interval, after bigint[] DEFAULT NULL::bigint[], after_dead text DEFAULT 'wait'::text, batch bigint DEFAULT NULL::bigint)
	RETURNS bigint
	LANGUAGE plproxy SET datestyle = 'ISO'
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.choose_shard(queue, group_key, unique_key, after, batch);
TARGET jobq.enqueue;
$$;
CREATE FUNCTION @extschema@.enqueue_many(queue text, payloads jsonb, name text DEFAULT NULL::text, priority integer DEFAULT NULL::integer, delay interval DEFAULT NULL::interval, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, max_attempts integer DEFAULT NULL::integer, timeout interval DEFAULT NULL::interval, costs integer[] DEFAULT NULL::integer[], headers jsonb DEFAULT NULL::jsonb, group_keys text[] DEFAULT NULL::text[], group_lease interval DEFAULT NULL::interval, unique_keys text[] DEFAULT NULL::text[], unique_for interval DEFAULT NULL::interval, on_conflict text DEFAULT 'keep'::text, max_delay interval DEFAULT NULL::interval, after bigint[] DEFAULT NULL::bigint[], after_dead text DEFAULT 'wait'::text, batch bigint DEFAULT NULL::bigint)
	RETURNS TABLE(ord integer, job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO'
AS $$
#variable_conflict use_column
DECLARE
	n int := CASE WHEN jsonb_typeof($2) = 'array' THEN jsonb_array_length($2) END;
	unused int := jobq_router.raise_trim_threshold();
BEGIN
	IF coalesce($12, $14, '{}') = '{}' OR n IS NULL OR jobq_router.queue_span($1) = 1 THEN
		RETURN QUERY SELECT *
			FROM jobq_router.enqueue_many(jobq_router.choose_shard($1, NULL, NULL, $18, $20),
			$1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19,
			$20);
		RETURN;
	END IF;
	RETURN QUERY SELECT p.positions[r.ord], r.job_id, r.status
		FROM (SELECT jobq_router.choose_shard($1, k.group_key, k.unique_key, $18, $20) AS shard,
					array_agg(k.i::int ORDER BY k.i) AS positions
				FROM unnest($12, $14) WITH ORDINALITY k(group_key, unique_key, i)
				GROUP BY 1) p,
			jobq_router.enqueue_many(p.shard, $1,
				jobq_router.array_subset('payloads', $2, n, p.positions),
				$3, $4, $5, $6, $7, $8, $9, jobq_router.array_subset('costs', $10, n, p.positions),
				jobq_router.array_subset('headers', $11, n, p.positions),
				jobq_router.array_subset('group_keys', $12, n, p.positions), $13,
				jobq_router.array_subset('unique_keys', $14, n, p.positions),
				$15, $16, $17, $18, $19, $20) r
		ORDER BY 1;
END
$$;
CREATE FUNCTION @extschema@.events(start_after bigint DEFAULT NULL::bigint, queue text DEFAULT NULL::text, max_events integer DEFAULT 1000)
	RETURNS TABLE("position" bigint, at timestamp with time zone, queue text, event text, job_id bigint, name text, attempt integer, max_attempts integer, delay interval, group_key text, error text, count bigint, duration interval, result jsonb)
	LANGUAGE sql
AS $$
SELECT * FROM jobq_router.events(jobq_router.events_shard($2), $1, $2, $3)
$$;
CREATE FUNCTION @extschema@.explain_job(job_id bigint)
	RETURNS TABLE(kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN QUERY SELECT x.kind, x.message, jobq_router.rewrite_fix(i, x.fix), x.fix_function, x.fix_arguments FROM jobq_router.job_shard($1) i, jobq_router.explain_job(i, $1) x;
END
$$;
CREATE FUNCTION @extschema@.explain_queue(queue text)
	RETURNS TABLE(kind text, message text, fix text, fix_function text, fix_arguments jsonb)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN QUERY SELECT x.kind, x.message, jobq_router.rewrite_fix(i, x.fix), x.fix_function, x.fix_arguments FROM jobq_router.all_queue_shards($1) i, jobq_router.explain_queue(i, $1) x;
END
$$;
CREATE FUNCTION @extschema@.extend(job_id bigint, token bigint, lease interval DEFAULT NULL::interval)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.extend;
$$;
CREATE FUNCTION @extschema@.extend_many(job_ids bigint[], tokens bigint[], lease interval DEFAULT NULL::interval)
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.extend_many(jobq_router.first_job_shard(job_ids), $1, $2, $3);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.extend_many(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions), jobq_router.array_subset('tokens', $2, cardinality(job_ids), s.positions), $3) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.fail(job_id bigint, token bigint, error text DEFAULT NULL::text, retry_in interval DEFAULT NULL::interval, retry boolean DEFAULT true)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.fail;
$$;
CREATE FUNCTION @extschema@.fail_many(job_ids bigint[], tokens bigint[], error text DEFAULT NULL::text, retry_in interval DEFAULT NULL::interval, errors text[] DEFAULT NULL::text[], retry_ins interval[] DEFAULT NULL::interval[], retries boolean[] DEFAULT NULL::boolean[])
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.fail_many(jobq_router.first_job_shard(job_ids), $1, $2, $3, $4, $5, $6, $7);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.fail_many(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions), jobq_router.array_subset('tokens', $2, cardinality(job_ids), s.positions), $3, $4, jobq_router.array_subset('errors', $5, cardinality(job_ids), s.positions), jobq_router.array_subset('retry_ins', $6, cardinality(job_ids), s.positions), jobq_router.array_subset('retries', $7, cardinality(job_ids), s.positions)) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.fence(resource text, token bigint)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('fence'); END
$$;
CREATE FUNCTION @extschema@.find_job(queue text, unique_key text)
	RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int;
	id bigint;
	state text;
	best_id bigint;
BEGIN
	FOREACH shard IN ARRAY jobq_router.place($1) LOOP
		id := jobq_router.find_job(shard, $1, $2);
		CONTINUE WHEN id IS NULL;
		IF jobq_router.queue_span($1) = 1 THEN
			RETURN id;
		END IF;
		state := (SELECT j.state FROM @extschema@.job(id) j);
		IF state NOT IN ('completed', 'cancelled', 'expired') THEN
			RETURN id;
		ELSIF best_id IS NULL OR state IS NULL THEN
			best_id := id;
		END IF;
	END LOOP;
	RETURN best_id;
END
$$;
CREATE FUNCTION @extschema@.grant_queue(queue text, role text, privileges text[])
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.grant_queue(shard_ids[i], $1, $2, $3);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.job(job_id bigint)
	RETURNS TABLE(job_id bigint, queue text, state text, name text, group_key text, attempt integer, max_attempts integer, enqueued_at timestamp with time zone, last_error text, payload jsonb, worker text, run_at timestamp with time zone, started_at timestamp with time zone, finished_at timestamp with time zone, result jsonb, progress jsonb, priority integer, headers jsonb, lease_expires_at timestamp with time zone, failures jsonb, deadline_at timestamp with time zone, unique_key text, expires_at timestamp with time zone, group_seq bigint, crashes integer, cost integer, outdated boolean)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.job;
$$;
CREATE FUNCTION @extschema@.job_log(job_id bigint, start_after bigint DEFAULT 0, max_lines integer DEFAULT 1000)
	RETURNS TABLE(line_no bigint, attempt integer, at timestamp with time zone, line jsonb, run integer)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.job_log;
$$;
CREATE FUNCTION @extschema@.list_jobs(queue text, state text DEFAULT 'all'::text, start_after text DEFAULT NULL::text, name text DEFAULT NULL::text, group_key text DEFAULT NULL::text, has jsonb DEFAULT NULL::jsonb, has_text text DEFAULT NULL::text, error_kind text DEFAULT NULL::text, max_jobs integer DEFAULT 50)
	RETURNS TABLE(job_id bigint, queue text, state text, name text, group_key text, attempt integer, max_attempts integer, enqueued_at timestamp with time zone, last_error text, payload jsonb, worker text, run_at timestamp with time zone, started_at timestamp with time zone, finished_at timestamp with time zone, result jsonb, progress jsonb, priority integer, headers jsonb, lease_expires_at timestamp with time zone, failures jsonb, deadline_at timestamp with time zone, unique_key text, expires_at timestamp with time zone, group_seq bigint, crashes integer, cost integer, outdated boolean, next text)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.listing_shard(queue); TARGET jobq.list_jobs;
$$;
CREATE FUNCTION @extschema@.log(job_id bigint, token bigint, lines jsonb, seq integer DEFAULT NULL::integer)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.log;
$$;
CREATE FUNCTION @extschema@.members(batch bigint, start_after bigint DEFAULT 0, max_jobs integer DEFAULT NULL::integer)
	RETURNS TABLE(job_id bigint, name text, state text, result jsonb, error text, finished_at timestamp with time zone)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(batch); TARGET jobq.members;
$$;
CREATE FUNCTION @extschema@.nack(job_id bigint, token bigint)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.nack;
$$;
CREATE FUNCTION @extschema@.once(key text, ttl interval DEFAULT '30 days'::interval)
	RETURNS TABLE(first boolean, result jsonb)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('once'); END
$$;
CREATE FUNCTION @extschema@.once_done(key text, result jsonb)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('once_done'); END
$$;
CREATE FUNCTION @extschema@.open_batch(queue text, payload jsonb DEFAULT '{}'::jsonb, name text DEFAULT NULL::text, priority integer DEFAULT NULL::integer, delay interval DEFAULT NULL::interval, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, expires_in interval DEFAULT NULL::interval, max_attempts integer DEFAULT NULL::integer, timeout interval DEFAULT NULL::interval, cost integer DEFAULT NULL::integer, headers jsonb DEFAULT NULL::jsonb, group_key text DEFAULT NULL::text, group_lease interval DEFAULT NULL::interval, unique_key text DEFAULT NULL::text, unique_for interval DEFAULT NULL::interval, on_conflict text DEFAULT 'error'::text, max_delay interval DEFAULT NULL::interval, after bigint[] DEFAULT NULL::bigint[], after_dead text DEFAULT 'wait'::text, batch bigint DEFAULT NULL::bigint)
	RETURNS bigint
	LANGUAGE plproxy SET datestyle = 'ISO'
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.choose_shard(queue, group_key, unique_key, after, batch);
TARGET jobq.open_batch;
$$;
CREATE FUNCTION @extschema@.pause_group(queue text, group_key text)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.key_shard(queue, group_key); TARGET jobq.pause_group;
$$;
CREATE FUNCTION @extschema@.pause_queue(queue text, reason text DEFAULT NULL::text)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.pause_queue(shard_ids[i], $1, $2);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.pause_schedule(name text)
	RETURNS void
	LANGUAGE sql
AS $$
SELECT jobq_router.pause_schedule(jobq_router.schedule_shard($1), $1)
$$;
CREATE FUNCTION @extschema@.problems(min_wait interval DEFAULT '00:01:00'::interval, queue text DEFAULT NULL::text)
	RETURNS TABLE(kind text, queue text, severity text, message text, fix text, key text, jobs bigint, waiting bigint, began_at timestamp with time zone, job_id bigint, error text, fix_function text, fix_arguments jsonb)
	LANGUAGE sql
AS $$
SELECT * FROM jobq_router.all_problems($1) WHERE $2 IS NULL
UNION ALL
SELECT x.kind, x.queue, x.severity, x.message, jobq_router.rewrite_fix(i, x.fix), x.key, x.jobs, x.waiting, x.began_at, x.job_id, x.error, x.fix_function, x.fix_arguments FROM jobq_router.all_queue_shards($2) i, jobq_router.problems(i, $1, $2) x
WHERE $2 IS NOT NULL
$$;
CREATE FUNCTION @extschema@.progress(job_id bigint, token bigint, value jsonb)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.progress;
$$;
CREATE FUNCTION @extschema@.purge_queue(queue text, states text[] DEFAULT '{ready,delayed}'::text[], max_jobs integer DEFAULT 2147483647)
	RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
	total bigint;
BEGIN
	FOR i IN 1 .. n LOOP
		total := coalesce(total, 0) + jobq_router.purge_queue(shard_ids[i], $1, $2, $3 - coalesce(total, 0)::int);
		EXIT WHEN total >= max_jobs;
	END LOOP;
	RETURN total;
END
$$;
CREATE FUNCTION @extschema@.redrive(queue text, job_ids bigint[] DEFAULT '[0:0]={0}'::bigint[], error_kind text DEFAULT '@any'::text, max_jobs integer DEFAULT NULL::integer, keep_steps boolean DEFAULT true)
	RETURNS bigint
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int;
	redriven bigint := 0;
BEGIN
	FOREACH shard IN ARRAY jobq_router.place($1) LOOP
		redriven := redriven + jobq_router.redrive(shard, $1,
			CASE WHEN $2 = '[0:0]={0}' THEN $2 -- job_ids was omitted
				ELSE ARRAY(SELECT id FROM unnest($2) id
					WHERE jobq_router.job_shard(id) = shard) END,
			$3, $4 - redriven::int, $5);
		EXIT WHEN redriven >= $4;
	END LOOP;
	RETURN redriven;
END
$$;
CREATE FUNCTION @extschema@.release(job_id bigint, token bigint, delay interval DEFAULT '00:00:00'::interval, reason text DEFAULT NULL::text, no_handler boolean DEFAULT false)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.release;
$$;
CREATE FUNCTION @extschema@.release_many(job_ids bigint[], tokens bigint[], delay interval DEFAULT '00:00:00'::interval, reason text DEFAULT NULL::text, no_handler boolean DEFAULT false)
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.release_many(jobq_router.first_job_shard(job_ids), $1, $2, $3, $4, $5);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.release_many(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions), jobq_router.array_subset('tokens', $2, cardinality(job_ids), s.positions), $3, $4, $5) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.rename_queue(queue text, new_name text)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int;
BEGIN
	PERFORM jobq_router.check_same_shards($1, $2);
	FOREACH shard IN ARRAY jobq_router.place($1) LOOP
		PERFORM jobq_router.rename_queue(shard, $1, $2);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.report_worker(worker text, queues text[], slots integer[] DEFAULT NULL::integer[], library text DEFAULT NULL::text, version text DEFAULT NULL::text, uptime interval DEFAULT NULL::interval, stopped boolean DEFAULT false)
	RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.shard_order($2, NULL, jobq_router.shard_count());
	registered boolean := false;
	shard int;
BEGIN
	-- If no queues were given, call shard 0 and let it report the error.
	FOREACH shard IN ARRAY jobq_router.reachable_shards(coalesce(nullif(shard_ids, '{}'), '{0}'))
	LOOP
		BEGIN
			registered := jobq_router.report_worker(shard, $1, $2, $3, $4, $5, $6, $7)
				OR registered;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) AND SQLSTATE <> '42501' THEN
				RAISE;
			END IF;
		END;
	END LOOP;
	RETURN registered;
END
$$;
CREATE FUNCTION @extschema@.rerun(job_id bigint, payload jsonb DEFAULT NULL::jsonb)
	RETURNS bigint
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.rerun;
$$;
CREATE FUNCTION @extschema@.resume_group(queue text, group_key text)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.key_shard(queue, group_key); TARGET jobq.resume_group;
$$;
CREATE FUNCTION @extschema@.resume_queue(queue text)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.resume_queue(shard_ids[i], $1);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.resume_schedule(name text)
	RETURNS timestamp with time zone
	LANGUAGE sql
AS $$
SELECT jobq_router.resume_schedule(jobq_router.schedule_shard($1), $1)
$$;
CREATE FUNCTION @extschema@.revoke_queue(queue text, role text, privileges text[])
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.revoke_queue(shard_ids[i], $1, $2, $3);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.run_now(job_ids bigint[])
	RETURNS TABLE(job_id bigint, status text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	s record;
	shard_error text;
	r record;
	statuses text[];
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN QUERY SELECT * FROM jobq_router.run_now(jobq_router.first_job_shard(job_ids), $1);
		RETURN;
	END IF;
	FOR s IN SELECT * FROM jobq_router.group_by_shard(job_ids) LOOP
		BEGIN
			FOR r IN SELECT * FROM jobq_router.run_now(s.shard, jobq_router.array_subset('job_ids', $1, cardinality(job_ids), s.positions)) WITH ORDINALITY a(job_id, status, i) LOOP
				statuses[s.positions[r.i]] := r.status;
			END LOOP;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.is_unreachable(SQLSTATE) THEN
				RAISE;
			END IF;
			shard_error := SQLERRM;
		END;
	END LOOP;
	IF shard_error IS NOT NULL THEN
		RAISE EXCEPTION 'a shard is unreachable, so only jobs on the other shards were processed'
			USING ERRCODE = 'connection_exception', DETAIL = shard_error, HINT = 'Retry the call.';
	END IF;
	RETURN QUERY SELECT * FROM unnest(job_ids, statuses);
END
$$;
CREATE FUNCTION @extschema@.run_schedule(name text)
	RETURNS bigint
	LANGUAGE sql
AS $$
SELECT jobq_router.run_schedule(jobq_router.schedule_shard($1), $1)
$$;
CREATE FUNCTION @extschema@.schedule(name text, cron text, queue text, payload jsonb DEFAULT '{}'::jsonb, timezone text DEFAULT 'UTC'::text, missed text DEFAULT 'skip'::text, overlap text DEFAULT 'allow'::text, jitter interval DEFAULT NULL::interval, enabled boolean DEFAULT true, on_conflict text DEFAULT 'replace'::text, job_name text DEFAULT NULL::text, priority integer DEFAULT NULL::integer, expires_in interval DEFAULT NULL::interval, max_attempts integer DEFAULT NULL::integer, timeout interval DEFAULT NULL::interval, cost integer DEFAULT NULL::integer, headers jsonb DEFAULT NULL::jsonb, group_key text DEFAULT NULL::text)
	RETURNS timestamp with time zone
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int := CASE WHEN group_key IS NULL THEN jobq_router.queue_shard($3)
		ELSE jobq_router.key_shard($3, group_key) END % jobq_router.shard_count();
	old_shard int := jobq_router.schedule_shard($1);
	next_run timestamptz;
BEGIN
	-- Without the lock, concurrent calls could each create the schedule on a different shard.
	IF on_conflict <> 'replace' AND NOT jobq_router.has_schedule(coalesce(old_shard, shard), $1)
	THEN
		PERFORM pg_advisory_xact_lock(hashtext('jobq_router.schedule'), hashtext($1));
		old_shard := jobq_router.schedule_shard($1);
	END IF;
	-- The schedule may already exist on another shard. Move it only if on_conflict is "replace".
	IF old_shard <> shard AND on_conflict = 'keep' AND jobq_router.has_schedule(old_shard, $1) THEN
		RETURN NULL;
	ELSIF old_shard <> shard AND on_conflict <> 'replace'
		AND jobq_router.has_schedule(old_shard, $1)
	THEN
		RAISE EXCEPTION 'schedule "%" already exists on another shard', $1
			USING ERRCODE = 'duplicate_object',
			HINT = 'Pass on_conflict => ''replace'' to move it.';
	END IF;
	next_run := jobq_router.schedule(shard, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12,
		$13, $14, $15, $16, $17, $18);
	IF old_shard <> shard AND coalesce(on_conflict, 'replace') = 'replace'
		AND jobq_router.has_schedule(old_shard, $1)
	THEN
		IF jobq_router.is_paused_schedule(old_shard, $1) THEN
			PERFORM jobq_router.pause_schedule(shard, $1);
			next_run := NULL;
		END IF;
		PERFORM jobq_router.unschedule(old_shard, $1);
	END IF;
	RETURN next_run;
END
$$;
CREATE FUNCTION @extschema@.schedule_next(cron text, timezone text DEFAULT 'UTC'::text, start_after timestamp with time zone DEFAULT now(), n integer DEFAULT 5)
	RETURNS SETOF timestamp with time zone
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO'
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.schedule_next(i, $1, $2, $3, $4); RETURN;
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.set_cost(job_id bigint, token bigint, cost integer)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.set_cost;
$$;
CREATE FUNCTION @extschema@.set_handler(queue text, handler text, name text DEFAULT '*'::text, concurrency integer DEFAULT 1, timeout interval DEFAULT NULL::interval)
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := jobq_router.place($1);
	n int := cardinality(shard_ids);
BEGIN
	FOR i IN 1 .. n LOOP
		PERFORM jobq_router.set_handler(shard_ids[i], $1, $2, $3, jobq_router.limit_share($4, 'concurrency', i, n), $5);
	END LOOP;
END
$$;
CREATE FUNCTION @extschema@.signal(job_id bigint, name text, payload jsonb DEFAULT NULL::jsonb, unique_key text DEFAULT NULL::text)
	RETURNS text
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.signal;
$$;
CREATE FUNCTION @extschema@.spawn(job_id bigint, token bigint, step text, jobs jsonb)
	RETURNS bigint[]
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard int := jobq_router.job_shard($1);
	child record;
	parent_queue text;
BEGIN
	FOR child IN
		SELECT DISTINCT e ->> 'queue' AS queue,
			coalesce(e ->> 'group_key', e ->> 'unique_key') AS key
		FROM jsonb_array_elements(CASE jsonb_typeof($4) WHEN 'array' THEN $4 END) e
	LOOP
		IF child.queue IS NULL AND child.key IS NOT NULL THEN
			parent_queue := coalesce(parent_queue, (SELECT j.queue FROM @extschema@.job($1) j));
			child.queue := parent_queue;
		END IF;
		CONTINUE WHEN child.queue IS NULL;
		IF shard <> ALL (jobq_router.place(child.queue)) OR child.key IS NOT NULL
			AND shard <> jobq_router.key_shard(child.queue, child.key) % jobq_router.shard_count()
		THEN
			RAISE EXCEPTION 'cannot spawn a child job in queue "%" on a different shard from its '
				'parent',
				child.queue
				USING ERRCODE = 'feature_not_supported',
				HINT = 'Use queue names that match up to the first dot, such as "orders" and '
					'"orders.mail". If the queues span several shards, give the child its '
					'parent''s group key or no key.';
		END IF;
	END LOOP;
	RETURN jobq_router.spawn(shard, $1, $2, $3, $4);
END
$$;
CREATE FUNCTION @extschema@.start_handlers()
	RETURNS boolean
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
SELECT bool_or(jobq_router.start_handlers(i)) FROM generate_series(0, jobq_router.shard_count() - 1) i
$$;
CREATE FUNCTION @extschema@.step(job_id bigint, token bigint, name text, result jsonb DEFAULT NULL::jsonb, on_conflict text DEFAULT 'keep'::text)
	RETURNS boolean
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.step;
$$;
CREATE FUNCTION @extschema@.suspend(job_id bigint, token bigint, name text, timeout interval DEFAULT NULL::interval, run_at timestamp with time zone DEFAULT NULL::timestamp with time zone, any_of text[] DEFAULT NULL::text[])
	RETURNS TABLE(status text, payload jsonb)
	LANGUAGE plproxy SET datestyle = 'ISO'
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.job_shard(job_id); TARGET jobq.suspend;
$$;
CREATE FUNCTION @extschema@.test_clock(ahead interval, local boolean DEFAULT false)
	RETURNS timestamp with time zone
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('test_clock'); END
$$;
CREATE FUNCTION @extschema@.test_reset()
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('test_reset'); END
$$;
CREATE FUNCTION @extschema@.test_settle()
	RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('test_settle'); END
$$;
CREATE FUNCTION @extschema@.unblock_group(queue text, group_key text, head text DEFAULT 'retry'::text)
	RETURNS void
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON jobq_router.key_shard(queue, group_key); TARGET jobq.unblock_group;
$$;
CREATE FUNCTION @extschema@.undrain_worker(worker text)
	RETURNS boolean
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
SELECT bool_or(jobq_router.undrain_worker(i, $1)) FROM generate_series(0, jobq_router.shard_count() - 1) i
$$;
CREATE FUNCTION @extschema@.unschedule(name text)
	RETURNS boolean
	LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
SELECT bool_or(jobq_router.unschedule(i, $1)) FROM generate_series(0, jobq_router.shard_count() - 1) i
$$;
CREATE FUNCTION @extschema@.verify()
	RETURNS TABLE(rule text, detail text)
	LANGUAGE plproxy
AS $$
CLUSTER 'jobq'; RUN ON ALL; TARGET jobq.verify;
$$;
CREATE PROCEDURE @extschema@.wait(IN queues text[], IN timeout interval DEFAULT '00:00:30'::interval, IN groups text DEFAULT NULL::text, INOUT queue text DEFAULT NULL::text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('wait'); END
$$;
CREATE PROCEDURE @extschema@.wait_idle(IN queues text[], IN timeout interval DEFAULT '00:00:30'::interval, IN stop_at timestamp with time zone DEFAULT NULL::timestamp with time zone, INOUT idle boolean DEFAULT NULL::boolean)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN PERFORM jobq_router.raise_unsupported('wait_idle'); END
$$;
CREATE PROCEDURE @extschema@.wait_job(IN job_id bigint, IN timeout interval DEFAULT '00:00:30'::interval, INOUT state text DEFAULT NULL::text, INOUT result jsonb DEFAULT NULL::jsonb)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	deadline timestamptz := clock_timestamp() + $2;
	poll_interval float8 := 0.01;
BEGIN
	LOOP
		SELECT j.state, j.result INTO $3, $4 FROM @extschema@.job($1) j;
		EXIT WHEN $3 IS NULL OR $3 IN ('completed', 'dead', 'cancelled', 'expired')
			OR clock_timestamp() >= deadline;
		PERFORM pg_sleep(poll_interval);
		poll_interval := least(poll_interval * 1.5, 0.25);
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.biggest_groups(shard int) RETURNS TABLE (queue text, group_key text, state text, jobs bigint, blocked_reason text, head_job_id bigint, wait_began_at timestamp with time zone, worker text, wake_at timestamp with time zone, token bigint, lease_expires_at timestamp with time zone, priority integer, turn bigint, weight integer, lease interval, rate_limit integer, rate_interval interval, concurrency integer, active integer)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.queue, v.group_key, v.state, v.jobs, v.blocked_reason, v.head_job_id, v.wait_began_at, v.worker, v.wake_at, v.token, v.lease_expires_at, v.priority, v.turn, v.weight, v.lease, v.rate_limit, v.rate_interval, v.concurrency, v.active FROM jobq.biggest_groups v; $$;
CREATE FUNCTION jobq_router.biggest_groups() RETURNS TABLE (queue text, group_key text, state text, jobs bigint, blocked_reason text, head_job_id bigint, wait_began_at timestamp with time zone, worker text, wake_at timestamp with time zone, token bigint, lease_expires_at timestamp with time zone, priority integer, turn bigint, weight integer, lease interval, rate_limit integer, rate_interval interval, concurrency integer, active integer)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.biggest_groups(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.grants(shard int) RETURNS TABLE (queue text, role text, privileges text[], grantor text, usable boolean)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.queue, v.role, v.privileges, v.grantor, v.usable FROM jobq.grants v; $$;
CREATE FUNCTION jobq_router.grants() RETURNS TABLE (queue text, role text, privileges text[], grantor text, usable boolean)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.grants(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.handlers(shard int) RETURNS TABLE (queue text, name text, handler text, role text, concurrency integer, timeout interval, search_path text, usable boolean)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.queue, v.name, v.handler, v.role, v.concurrency, v.timeout, v.search_path, v.usable FROM jobq.handlers v; $$;
CREATE FUNCTION jobq_router.handlers() RETURNS TABLE (queue text, name text, handler text, role text, concurrency integer, timeout interval, search_path text, usable boolean)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.handlers(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.queues(shard int) RETURNS TABLE (queue text, paused boolean, ready bigint, delayed bigint, suspended bigint, pending bigint, active bigint, dead bigint, oldest_ready_age interval, next_due_at timestamp with time zone, suspects bigint, enqueued_total bigint, completed_total bigint, failed_total bigint, retried_total bigint, dead_total bigint, cancelled_total bigint, expired_leases_total bigint, expired_total bigint, crashes_total bigint, dead_letter_queue text, max_attempts integer, lease interval, timeout interval, backoff text, backoff_base interval, backoff_cap interval, keep_completed interval, keep_dead interval, max_payload_bytes integer, notify boolean, on_retry text, on_dead text, group_concurrency integer, group_rate_limit integer, group_rate_interval interval, group_lease interval, isolate_above integer, events text[], alert_dead integer, alert_dead_interval interval, concurrency integer, rate_limit integer, rate_interval interval, rate_burst integer, limit_name text, aging boolean, on_crash text, keep_payload boolean, owner text, created_at timestamp with time zone, exact boolean, totals_reset_at timestamp with time zone, privileges text[], paused_at timestamp with time zone, paused_by text, pause_reason text, cool_down_ends_at timestamp with time zone)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.queue, v.paused, v.ready, v.delayed, v.suspended, v.pending, v.active, v.dead, v.oldest_ready_age, v.next_due_at, v.suspects, v.enqueued_total, v.completed_total, v.failed_total, v.retried_total, v.dead_total, v.cancelled_total, v.expired_leases_total, v.expired_total, v.crashes_total, v.dead_letter_queue, v.max_attempts, v.lease, v.timeout, v.backoff, v.backoff_base, v.backoff_cap, v.keep_completed, v.keep_dead, v.max_payload_bytes, v.notify, v.on_retry, v.on_dead, v.group_concurrency, v.group_rate_limit, v.group_rate_interval, v.group_lease, v.isolate_above, v.events, v.alert_dead, v.alert_dead_interval, v.concurrency, v.rate_limit, v.rate_interval, v.rate_burst, v.limit_name, v.aging, v.on_crash, v.keep_payload, v.owner, v.created_at, v.exact, v.totals_reset_at, v.privileges, v.paused_at, v.paused_by, v.pause_reason, v.cool_down_ends_at FROM jobq.queues v; $$;
CREATE FUNCTION jobq_router.queues() RETURNS TABLE (queue text, paused boolean, ready bigint, delayed bigint, suspended bigint, pending bigint, active bigint, dead bigint, oldest_ready_age interval, next_due_at timestamp with time zone, suspects bigint, enqueued_total bigint, completed_total bigint, failed_total bigint, retried_total bigint, dead_total bigint, cancelled_total bigint, expired_leases_total bigint, expired_total bigint, crashes_total bigint, dead_letter_queue text, max_attempts integer, lease interval, timeout interval, backoff text, backoff_base interval, backoff_cap interval, keep_completed interval, keep_dead interval, max_payload_bytes integer, notify boolean, on_retry text, on_dead text, group_concurrency integer, group_rate_limit integer, group_rate_interval interval, group_lease interval, isolate_above integer, events text[], alert_dead integer, alert_dead_interval interval, concurrency integer, rate_limit integer, rate_interval interval, rate_burst integer, limit_name text, aging boolean, on_crash text, keep_payload boolean, owner text, created_at timestamp with time zone, exact boolean, totals_reset_at timestamp with time zone, privileges text[], paused_at timestamp with time zone, paused_by text, pause_reason text, cool_down_ends_at timestamp with time zone)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.queues(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.schedule_runs(shard int) RETURNS TABLE (schedule text, scheduled_at timestamp with time zone, outcome text, job_id bigint, at timestamp with time zone, detail text, job_state text, job_error text, queue text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.schedule, v.scheduled_at, v.outcome, v.job_id, v.at, v.detail, v.job_state, v.job_error, v.queue FROM jobq.schedule_runs v; $$;
CREATE FUNCTION jobq_router.schedule_runs() RETURNS TABLE (schedule text, scheduled_at timestamp with time zone, outcome text, job_id bigint, at timestamp with time zone, detail text, job_state text, job_error text, queue text)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.schedule_runs(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.schedules(shard int) RETURNS TABLE (name text, queue text, cron text, timezone text, state text, next_run_at timestamp with time zone, last_run_at timestamp with time zone, last_job_state text, last_job_error text, last_job_id bigint, last_outcome text, last_error text, missed text, overlap text, job_name text, priority integer, max_attempts integer, payload jsonb, owner text, created_at timestamp with time zone, changed_at timestamp with time zone, paused boolean, group_key text, timeout interval, expires_in interval, headers jsonb, jitter interval, cost integer)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.name, v.queue, v.cron, v.timezone, v.state, v.next_run_at, v.last_run_at, v.last_job_state, v.last_job_error, v.last_job_id, v.last_outcome, v.last_error, v.missed, v.overlap, v.job_name, v.priority, v.max_attempts, v.payload, v.owner, v.created_at, v.changed_at, v.paused, v.group_key, v.timeout, v.expires_in, v.headers, v.jitter, v.cost FROM jobq.schedules v; $$;
CREATE FUNCTION jobq_router.schedules() RETURNS TABLE (name text, queue text, cron text, timezone text, state text, next_run_at timestamp with time zone, last_run_at timestamp with time zone, last_job_state text, last_job_error text, last_job_id bigint, last_outcome text, last_error text, missed text, overlap text, job_name text, priority integer, max_attempts integer, payload jsonb, owner text, created_at timestamp with time zone, changed_at timestamp with time zone, paused boolean, group_key text, timeout interval, expires_in interval, headers jsonb, jitter interval, cost integer)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.schedules(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.status(shard int) RETURNS TABLE (queue text, condition text, ready bigint, active bigint, dead bigint, oldest_ready_age interval, workers bigint)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.queue, v.condition, v.ready, v.active, v.dead, v.oldest_ready_age, v.workers FROM jobq.status v; $$;
CREATE FUNCTION jobq_router.status() RETURNS TABLE (queue text, condition text, ready bigint, active bigint, dead bigint, oldest_ready_age interval, workers bigint)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.status(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE FUNCTION jobq_router.workers(shard int) RETURNS TABLE (worker text, queue text, state text, jobs bigint, slots integer, last_heartbeat_at timestamp with time zone, oldest_started_at timestamp with time zone, leases bigint, lease_expires_at timestamp with time zone, expired bigint, draining bigint, total_slots integer, library text, version text, started_at timestamp with time zone)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT v.worker, v.queue, v.state, v.jobs, v.slots, v.last_heartbeat_at, v.oldest_started_at, v.leases, v.lease_expires_at, v.expired, v.draining, v.total_slots, v.library, v.version, v.started_at FROM jobq.workers v; $$;
CREATE FUNCTION jobq_router.workers() RETURNS TABLE (worker text, queue text, state text, jobs bigint, slots integer, last_heartbeat_at timestamp with time zone, oldest_started_at timestamp with time zone, leases bigint, lease_expires_at timestamp with time zone, expired bigint, draining bigint, total_slots integer, library text, version text, started_at timestamp with time zone)
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
	responded boolean := false;
BEGIN
	FOR i IN 0 .. jobq_router.shard_count() - 1 LOOP
		BEGIN
			RETURN QUERY SELECT * FROM jobq_router.workers(i);
			responded := true;
		EXCEPTION WHEN OTHERS THEN
			IF NOT jobq_router.can_skip_shard(i, SQLSTATE, SQLERRM)
				OR NOT responded AND i = jobq_router.shard_count() - 1 THEN
				RAISE;
			END IF;
		END;
	END LOOP;
END
$$;
CREATE VIEW @extschema@.biggest_groups AS
SELECT DISTINCT v.* FROM jobq_router.biggest_groups() v;
GRANT SELECT ON @extschema@.biggest_groups TO PUBLIC;
CREATE VIEW @extschema@.grants AS
SELECT DISTINCT v.* FROM jobq_router.grants() v;
GRANT SELECT ON @extschema@.grants TO PUBLIC;
CREATE VIEW @extschema@.handlers AS
SELECT DISTINCT v.* FROM jobq_router.handlers() v;
GRANT SELECT ON @extschema@.handlers TO PUBLIC;
CREATE VIEW @extschema@.queues AS
SELECT v.queue, bool_and(v.paused) AS paused, sum(v.ready)::bigint AS ready, sum(v.delayed)::bigint AS delayed, sum(v.suspended)::bigint AS suspended, sum(v.pending)::bigint AS pending, sum(v.active)::bigint AS active, sum(v.dead)::bigint AS dead, max(v.oldest_ready_age) AS oldest_ready_age, min(v.next_due_at) AS next_due_at, sum(v.suspects)::bigint AS suspects, sum(v.enqueued_total)::bigint AS enqueued_total, sum(v.completed_total)::bigint AS completed_total, sum(v.failed_total)::bigint AS failed_total, sum(v.retried_total)::bigint AS retried_total, sum(v.dead_total)::bigint AS dead_total, sum(v.cancelled_total)::bigint AS cancelled_total, sum(v.expired_leases_total)::bigint AS expired_leases_total, sum(v.expired_total)::bigint AS expired_total, sum(v.crashes_total)::bigint AS crashes_total, (array_agg(v.dead_letter_queue))[1] AS dead_letter_queue, (array_agg(v.max_attempts))[1] AS max_attempts, (array_agg(v.lease))[1] AS lease, (array_agg(v.timeout))[1] AS timeout, (array_agg(v.backoff))[1] AS backoff, (array_agg(v.backoff_base))[1] AS backoff_base, (array_agg(v.backoff_cap))[1] AS backoff_cap, (array_agg(v.keep_completed))[1] AS keep_completed, (array_agg(v.keep_dead))[1] AS keep_dead, (array_agg(v.max_payload_bytes))[1] AS max_payload_bytes, bool_and(v.notify) AS notify, (array_agg(v.on_retry))[1] AS on_retry, (array_agg(v.on_dead))[1] AS on_dead, (array_agg(v.group_concurrency))[1] AS group_concurrency, (array_agg(v.group_rate_limit))[1] AS group_rate_limit, (array_agg(v.group_rate_interval))[1] AS group_rate_interval, (array_agg(v.group_lease))[1] AS group_lease, (array_agg(v.isolate_above))[1] AS isolate_above, min(v.events) AS events, (array_agg(v.alert_dead))[1] AS alert_dead, (array_agg(v.alert_dead_interval))[1] AS alert_dead_interval, sum(v.concurrency)::integer AS concurrency, sum(v.rate_limit)::integer AS rate_limit, (array_agg(v.rate_interval))[1] AS rate_interval, sum(v.rate_burst)::integer AS rate_burst, (array_agg(v.limit_name))[1] AS limit_name, bool_and(v.aging) AS aging, (array_agg(v.on_crash))[1] AS on_crash, bool_and(v.keep_payload) AS keep_payload, (array_agg(v.owner))[1] AS owner, min(v.created_at) AS created_at, bool_and(v.exact) AS exact, min(v.totals_reset_at) AS totals_reset_at, min(v.privileges) AS privileges, min(v.paused_at) AS paused_at, (array_agg(v.paused_by))[1] AS paused_by, (array_agg(v.pause_reason))[1] AS pause_reason, max(v.cool_down_ends_at) AS cool_down_ends_at FROM jobq_router.queues() v GROUP BY v.queue;
GRANT SELECT ON @extschema@.queues TO PUBLIC;
CREATE VIEW @extschema@.schedule_runs AS
SELECT DISTINCT v.* FROM jobq_router.schedule_runs() v;
GRANT SELECT ON @extschema@.schedule_runs TO PUBLIC;
CREATE VIEW @extschema@.schedules AS
SELECT DISTINCT v.* FROM jobq_router.schedules() v ORDER BY v.name;
GRANT SELECT ON @extschema@.schedules TO PUBLIC;
CREATE VIEW @extschema@.status AS
SELECT v.queue, (array_agg(v.condition ORDER BY array_position(ARRAY(SELECT p.kind FROM @extschema@.problems() p ORDER BY array_position('{critical,warning,notice}', p.severity), p.kind), v.condition), v.condition = 'ok'))[1] AS condition, sum(v.ready)::bigint AS ready, sum(v.active)::bigint AS active, sum(v.dead)::bigint AS dead, max(v.oldest_ready_age) AS oldest_ready_age, max(v.workers) AS workers FROM jobq_router.status() v GROUP BY v.queue ORDER BY v.queue;
GRANT SELECT ON @extschema@.status TO PUBLIC;
CREATE VIEW @extschema@.workers AS
SELECT v.worker, v.queue, min(v.state) AS state, sum(v.jobs)::bigint AS jobs, min(v.slots) AS slots, max(v.last_heartbeat_at) AS last_heartbeat_at, min(v.oldest_started_at) AS oldest_started_at, sum(v.leases)::bigint AS leases, min(v.lease_expires_at) AS lease_expires_at, sum(v.expired)::bigint AS expired, sum(v.draining)::bigint AS draining, min(v.total_slots) AS total_slots, min(v.library) AS library, min(v.version) AS version, min(v.started_at) AS started_at FROM jobq_router.workers() v GROUP BY v.worker, v.queue;
GRANT SELECT ON @extschema@.workers TO PUBLIC;
