-- Handwritten bodies for the router functions that call several shards or need special routing.
-- generate.sql combines each body with the signature of the corresponding jobq function.

INSERT INTO body VALUES ('enqueue', 'plproxy', $body$
CLUSTER 'jobq'; RUN ON jobq_router.choose_shard(queue, group_key, unique_key, after, batch);
TARGET jobq.enqueue;
$body$), ('open_batch', 'plproxy', $body$
CLUSTER 'jobq'; RUN ON jobq_router.choose_shard(queue, group_key, unique_key, after, batch);
TARGET jobq.open_batch;
$body$);

-- Unlike jobq._enqueue(), this never returns NULL for a missing queue, because _can_create_queue()
-- is always false on a router.
INSERT INTO body VALUES ('_enqueue', 'plpgsql', $body$
BEGIN
	IF $3 IS NOT NULL AND $4::jsonb ? 'name' THEN
		RAISE EXCEPTION 'options must not contain the key "name"'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	RETURN coalesce(@extschema@._enqueue_json($1, $2::jsonb,
		jsonb_build_object('name', $3) || coalesce($4::jsonb, '{}')), 0);
END
$body$);

-- The "after" option can be either a JSON array or a string containing an SQL array literal.
INSERT INTO body VALUES ('_enqueue_json', 'plpgsql', $body$
BEGIN
	RETURN jobq_router._enqueue_json(
		jobq_router.choose_shard($1, $3 ->> 'group_key', $3 ->> 'unique_key',
			translate($3 ->> 'after', '[]', '{}')::bigint[], ($3 ->> 'batch')::bigint),
		$1, $2, $3);
END
$body$);

INSERT INTO body VALUES ('_complete_many', 'plpgsql', $body$
BEGIN
	IF jobq_router.on_same_shard(job_ids) THEN
		RETURN jobq_router._complete_many(jobq_router.first_job_shard(job_ids), $1, $2, $3, $4);
	END IF;
	PERFORM set_config('lock_timeout', $4::text, true) WHERE $4 IS NOT NULL;
	RETURN jsonb_agg(jsonb_build_array(c.i, c.status) ORDER BY c.i)
		FROM @extschema@.complete_many($1, $2, $3) WITH ORDINALITY c(job_id, status, i)
		WHERE c.status <> 'ok';
END
$body$);

-- Child jobs must be on the same shard as their parent. All other validation is left to the shard.
INSERT INTO body VALUES ('spawn', 'plpgsql', $body$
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
$body$);

-- Use the router's own clock. A worker may call clock() in the statement that claims its jobs, and
-- would lose those jobs if the call went to another shard that is unreachable.
INSERT INTO body VALUES ('clock', 'sql', 'SELECT pg_catalog.clock_timestamp()');

-- Disable on-demand queue creation. The shard would commit the new queue independently of the
-- caller's transaction, and the check would add a round trip to every enqueue.
INSERT INTO body VALUES ('_can_create_queue', 'sql', 'SELECT false');

-- Call only the shards that store the queue, since it doesn't exist elsewhere. "*" means all
-- shards.
INSERT INTO body VALUES ('end_leases', 'plpgsql', $body$
BEGIN
	RETURN sum(jobq_router.end_leases(i, $1, $2)) FROM jobq_router.all_queue_shards($2) i;
END
$body$);

-- If the jobs have no group or unique keys, they all go to one shard in a single transaction.
-- Otherwise, each job is routed by its key, with one transaction per shard.
INSERT INTO body VALUES ('enqueue_many', 'plpgsql', $body$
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
$body$);

-- Split a long wait into calls of at most one second, so that it doesn't hold up PgBouncer when the
-- shard's pool is being paused.
INSERT INTO body VALUES ('dequeue', 'plpgsql', $body$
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
$body$), ('complete_and_dequeue', 'plpgsql', $body$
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
$body$);

-- dequeue_any() and _dequeue_any() poll the shards one at a time, in queue order. For a queue that
-- spans several shards, they start with the shard on which this session last found a job. If no
-- shard has a job, they wait on each in turn. A new job therefore starts immediately if a worker
-- happens to be waiting on its shard, and is otherwise delayed by up to 250 ms per additional
-- shard.
--
-- An unreachable shard is skipped for 5 seconds. If all shards are unreachable, the call fails.
--
-- _dequeue_any() takes three extra arguments. When the variable "positions" is NULL, the shard
-- receives all the queues; array_subset() then returns NULL, and we pass the per-queue arrays
-- unchanged. The first element of the JSON result is the time spent on the shard, to which we add
-- the time that the router spent before calling that shard.
INSERT INTO body SELECT name, 'plpgsql', format($body$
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
		shard := coalesce(reachable[1 + polls %% greatest(cardinality(reachable), 1)], 0);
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
			%s(shard, shard_queues, max_jobs, lease,
				worker, shard_wait, group_batch, groups%s);
			IF %s THEN
				IF shard IS DISTINCT FROM last_shard THEN
					PERFORM set_config('jobq_router.last_shard', shard::text, false);
				END IF;
				%s;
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
	%4$s;
END
$body$, dequeue_call, extra_arguments, has_jobs, return_statement)
FROM (VALUES
	('dequeue_any', 'RETURN QUERY SELECT * FROM jobq_router.dequeue_any', '', 'FOUND', 'RETURN'),
	('_dequeue_any', 'jobs := jobq_router._dequeue_any', $$,
				coalesce(jobq_router.array_subset('max_each', max_each, cardinality(queues),
					positions), max_each),
				max_bytes,
				coalesce(jobq_router.array_subset('group_batch_each', group_batch_each,
					cardinality(queues), positions), group_batch_each)$$,
		'jobs IS NOT NULL', $$RETURN '[' || substr(split_part(jobs, ',', 1), 2)::bigint + floor(
					greatest(extract(epoch FROM polled_at - statement_timestamp()), 0) * 1000)
					|| substr(jobs, strpos(jobs, ','))$$))
	variant(name, dequeue_call, extra_arguments, has_jobs, return_statement);

-- Ignore unreachable shards, so that the worker can keep serving the others.
INSERT INTO body VALUES ('report_worker', 'plpgsql', $body$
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
$body$);

-- Percentiles cannot be combined, so a queue that spans shards gets separate rows for each shard.
INSERT INTO body VALUES ('_job_stats', 'plproxy', $body$
CLUSTER 'jobq'; RUN ON jobq_router.all_queue_shards(coalesce(queue, '*')); TARGET jobq._job_stats;
$body$);

-- The same unique key can exist on several shards if its jobs have different group keys. Prefer an
-- unfinished or dead job. Failing that, prefer a job that the caller cannot read, which might be
-- unfinished, over a job that is known to have finished.
INSERT INTO body VALUES ('find_job', 'plpgsql', $body$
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
$body$), ('redrive', 'plpgsql', $body$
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
$body$), ('cool_down', 'plpgsql', $body$
DECLARE
	shard int;
BEGIN
	FOREACH shard IN ARRAY CASE WHEN coalesce($3, '') = '' THEN jobq_router.place($1)
		ELSE ARRAY[jobq_router.key_shard($1, $3)] END LOOP
		PERFORM jobq_router.cool_down(shard, $1, $2, $3);
	END LOOP;
END
$body$), ('rename_queue', 'plpgsql', $body$
DECLARE
	shard int;
BEGIN
	PERFORM jobq_router.check_same_shards($1, $2);
	FOREACH shard IN ARRAY jobq_router.place($1) LOOP
		PERFORM jobq_router.rename_queue(shard, $1, $2);
	END LOOP;
END
$body$), ('schedule', 'plpgsql', $body$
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
$body$), ('events', 'sql', $body$
SELECT * FROM jobq_router.events(jobq_router.events_shard($2), $1, $2, $3)
$body$), ('wait_job', 'plpgsql', $body$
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
$body$);
