-- The functions that find the shard of a job. Names and ids alone decide this, so a router stores
-- nothing, and two routers cannot disagree.
--
-- The shard of a job is in its id: shard << 45 | number. The name of a queue, up to the first dot,
-- determines its shard. So orders, orders.mail and orders.dead are stored on one shard, and one of
-- them can be the dead_letter_queue of another. If that part of the name ends in /N, the queue is
-- spread over N shards: mail/4 is stored on 4 of them, and mail/4.dead on the same ones.
--
-- PL/Proxy takes the last bits of a shard's number, so the functions need not know how many
-- shards there are.
--
-- A function that runs for each call is either one expression in SQL, which the planner inlines, or
-- PL/pgSQL, which keeps its plans. PostgreSQL would plan any other SQL function again in each
-- transaction, and so it would a query over unnest() of an argument.
--
-- All functions run with the privileges of their caller. Those that look up names when they run
-- have a search_path of their own, so that no function of another role takes the place of a
-- built-in one.

CREATE FUNCTION jobq_router.of_id(id bigint) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(id >> 45, 0) & 255;

-- The number of shards over which a queue is spread.
CREATE FUNCTION jobq_router.spread(queue text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(substring(split_part(queue, '.', 1), '/([1-9]\d?\d?)$')::int, 1);

CREATE FUNCTION jobq_router.hash(key text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(hashtextextended(key, 0) & 65535, 0);

-- The first shard of a queue.
CREATE FUNCTION jobq_router.of_queue(queue text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.hash(split_part(queue, '.', 1));

-- The shard of a group or of a unique key. Only the key decides which one of those of the queue
-- it is. So a group has the same shard in two queues that are spread alike.
CREATE FUNCTION jobq_router.of_key(queue text, key text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.of_queue(queue) + jobq_router.hash(key) % jobq_router.spread(queue);

CREATE FUNCTION jobq_router.shards() RETURNS int
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN count(*) FROM pg_foreign_server s, unnest(s.srvoptions) o
		WHERE s.srvname = 'jobq' AND o ~ '^p\d+=';
END
$$;

-- All shards of a queue, beginning with its first one. Raises 22023 if there are fewer than its
-- name says.
CREATE FUNCTION jobq_router.place(queue text, shards int DEFAULT jobq_router.shards()) RETURNS int[]
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	n int := jobq_router.spread(queue);
	first int := jobq_router.of_queue(queue);
	places int[];
BEGIN
	IF right(queue, 1) = '*' THEN
		n := shards; -- a pattern of dequeue_any() can match queues on all of them
	ELSIF n > shards THEN
		RAISE EXCEPTION 'queue "%" cannot be spread over % shards', queue, n
			USING ERRCODE = 'invalid_parameter_value', HINT = format('The number of configured '
				'shards is %s.', shards);
	END IF;
	FOR i IN 1 .. n LOOP
		places[i] := (first + i - 1) % shards;
	END LOOP;
	RETURN places;
END
$$;

-- Returns true if an error says that a shard or its pooler does not answer, or is not yet the
-- primary server.
CREATE FUNCTION jobq_router.unreachable(state text) RETURNS boolean
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN state ~ '^(08|53|57P|XX000|25006)';

-- Returns true if a result from all shards can omit the one that has raised this error. Either the
-- shard does not answer, which raises a warning, or the role has no privileges there.
CREATE FUNCTION jobq_router.can_skip(at int, state text, message text) RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF jobq_router.unreachable(state) THEN
		RAISE WARNING 'shard % is unreachable, so the result may be incomplete', at
			USING DETAIL = message;
		RETURN true;
	END IF;
	RETURN state = '42501';
END
$$;

CREATE FUNCTION jobq_router.of_whole_queue(queue text) RETURNS SETOF int
	LANGUAGE sql STABLE
	RETURN unnest(jobq_router.place(queue));

-- Raises 0A000 for a spread queue.
CREATE FUNCTION jobq_router.of_page(queue text) RETURNS int
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF jobq_router.spread(queue) > 1 THEN
		RAISE EXCEPTION 'cannot list the contents of queue "%" through a router because it spans '
			'% shards', queue,
			jobq_router.spread(queue)
			USING ERRCODE = 'feature_not_supported', HINT = 'Query each shard directly.';
	END IF;
	RETURN jobq_router.of_queue(queue);
END
$$;

-- The shard of a new job: that of the jobs and the batch that it names, else that of its keys,
-- else any of the queue's. Raises 0A000 if the queue is not stored on the shard of those jobs.
CREATE FUNCTION jobq_router.of_job(
	queue text,
	group_key text,
	unique_key text,
	after bigint[],
	batch bigint) RETURNS int
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	key text := coalesce(group_key, unique_key);
	tied int[];
	at int;
BEGIN
	IF pg_current_xact_id_if_assigned() IS NOT NULL THEN
		IF EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'jobq') THEN
			RAISE EXCEPTION 'cannot enqueue through a router in a transaction that has written '
				'data, because a rollback would not remove the job'
				USING ERRCODE = 'active_sql_transaction',
				HINT = 'Call jobq.enqueue() on a local queue that is forwarded by '
					'jobq_router.relay(), or enqueue in a separate transaction.';
		END IF;
	END IF;
	IF after IS NULL AND batch IS NULL THEN
		RETURN CASE
			WHEN key IS NOT NULL THEN jobq_router.of_key(queue, key)
			ELSE jobq_router.of_queue(queue)
				+ floor(random() * jobq_router.spread(queue))::int END;
	END IF;
	-- The shard refuses an id that no shard can have allocated.
	tied := ARRAY(
		SELECT DISTINCT jobq_router.of_id(id)
		FROM (SELECT unnest(after) UNION ALL SELECT batch) named(id)
		WHERE id > 0 AND id >> 45 < (SELECT jobq_router.shards()));
	at := CASE WHEN key IS NOT NULL THEN jobq_router.of_key(queue, key) % jobq_router.shards()
		ELSE coalesce(tied[1], jobq_router.of_queue(queue) % jobq_router.shards()) END;
	IF cardinality(tied) > 1 OR tied[1] <> at OR at <> ALL (jobq_router.place(queue)) THEN
		RAISE EXCEPTION 'a job cannot depend on jobs on another shard'
			USING ERRCODE = 'feature_not_supported',
			HINT = 'To keep queues on the same shard, give their names the same prefix before the '
				'first dot.';
	END IF;
	RETURN at;
END
$$;

-- For the functions of many jobs, the next three return the shard of the first job, whether all
-- jobs are stored there, and else the jobs of each shard, by their positions in the arguments.
CREATE FUNCTION jobq_router.of_first(ids bigint[]) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.of_id(ids[array_lower(ids, 1)]);

CREATE FUNCTION jobq_router.of_one(ids bigint[]) RETURNS boolean
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN (jobq_router.of_first(ids)::bigint << 45 <= ALL (ids)
		AND (jobq_router.of_first(ids)::bigint + 1) << 45 > ALL (ids)) IS NOT FALSE;

CREATE FUNCTION jobq_router.split(ids bigint[]) RETURNS TABLE (at int, positions int[])
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT jobq_router.of_id(u.id), array_agg(u.i::int ORDER BY u.i)
	FROM unnest(ids) WITH ORDINALITY u(id, i)
	GROUP BY 1;
END;

-- Raises 22023 unless an argument is a list of n elements. length is NULL if it is no list.
CREATE FUNCTION jobq_router.check_length(argument text, length int, n int) RETURNS void
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF length IS DISTINCT FROM n THEN
		RAISE EXCEPTION '% must be an array of % elements', argument, n
			USING ERRCODE = 'invalid_parameter_value',
			HINT = 'All array arguments must be one-dimensional and have the same length.';
	END IF;
END
$$;

-- The elements of an argument that go to one shard. The first position is 1, whatever the first
-- subscript of the array is. Raises 22023 unless it has n elements, which the shard could not
-- notice.
CREATE FUNCTION jobq_router.pick(argument text, elements anyarray, n int, positions int[],
	OUT picked anyarray)
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	before int := array_lower(elements, 1) - 1;
BEGIN
	PERFORM jobq_router.check_length(argument,
		CASE WHEN array_ndims(elements) = 1 THEN cardinality(elements) END, n);
	FOR i IN 1 .. cardinality(positions) LOOP
		picked[i] := elements[before + positions[i]];
	END LOOP;
END
$$;

CREATE FUNCTION jobq_router.pick(argument text, elements jsonb, n int, positions int[])
	RETURNS jsonb
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM jobq_router.check_length(argument,
		CASE WHEN jsonb_typeof(elements) = 'array' THEN jsonb_array_length(elements) END, n);
	RETURN jsonb_agg(elements -> (p - 1) ORDER BY i) FROM unnest(positions) WITH ORDINALITY u(p, i);
END
$$;

-- The part of a queue's limit that one of its n shards has. Raises 0A000 if the limit is too
-- small to be shared.
CREATE FUNCTION jobq_router.share(value int, setting text, i int, n int) RETURNS int
	LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF n > 1 AND value > 0 AND value < n THEN
		RAISE EXCEPTION '% (%) is too low for a queue that spans % shards', setting, value, n
			USING ERRCODE = 'feature_not_supported',
			HINT = 'The limit is divided among the shards. Use at least 1 per shard, or keep the '
				'queue on a single shard.';
	END IF;
	RETURN value / n + CASE WHEN i <= value % n THEN 1 ELSE 0 END;
END
$$;

-- Raises 0A000 if a queue's dead letters or its shared limit would be stored on other shards.
CREATE FUNCTION jobq_router.check_names(VARIADIC names text[]) RETURNS void
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	FOR i IN 2 .. cardinality(names) LOOP
		IF names[i] IS NOT NULL AND jobq_router.place(names[i]) <> jobq_router.place(names[1]) THEN
			RAISE EXCEPTION '"%" and "%" are stored on different shards', names[1], names[i]
				USING ERRCODE = 'feature_not_supported',
				HINT = format('Use a name with the same prefix before the first dot, such as '
					'"%s.%s".',
					split_part(names[1], '.', 1), names[i]);
		END IF;
	END LOOP;
END
$$;

-- Returns the shard that has the events of a queue. Raises 0A000 unless there is exactly one.
CREATE FUNCTION jobq_router.of_events(queue text) RETURNS int
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF queue IS NULL OR jobq_router.spread(queue) > 1 THEN
		RAISE EXCEPTION 'cannot read events from more than one shard at a time'
			USING ERRCODE = 'feature_not_supported',
			HINT = 'Specify a queue that is stored on a single shard, or query each shard '
				'directly.';
	END IF;
	RETURN jobq_router.of_queue(queue);
END
$$;

-- Returns a fix that a shard has named as a statement for the router, whose schema can have another
-- name than jobq. What only the shard can do becomes a comment.
CREATE FUNCTION jobq_router.fix(at int, fix text) RETURNS text
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN CASE WHEN fix ~ '^(-- )?SELECT jobq[.](?!adopt[(])'
		THEN regexp_replace(fix, 'jobq', '@extschema@')
		ELSE '-- On shard ' || at::text || ': ' || ltrim(fix, '- ') END;

CREATE FUNCTION jobq_router.refuse(name text) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RAISE EXCEPTION 'jobq.% is not supported through a router', name
		USING ERRCODE = 'feature_not_supported',
		HINT = 'Connect directly to the database that holds the data.';
END
$$;
