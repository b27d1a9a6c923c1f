-- Functions that map jobs and queues to shards. The mapping depends only on names and IDs, so
-- routers are stateless and always agree with each other.
--
-- A job ID encodes its shard as shard << 45 | number. A queue's shard is determined by the part of
-- its name before the first dot. For example, orders, orders.mail and orders.dead share a shard,
-- which allows one to be another's dead_letter_queue. If the prefix ends in /N, the queue is spread
-- over N shards: mail/4 uses four shards, and mail/4.dead uses the same four.
--
-- PL/Proxy uses only the low bits of a shard number, so most of these functions can return a hash
-- without knowing how many shards there are.
--
-- Functions on the hot path should be either a single SQL expression, which the planner inlines, or
-- PL/pgSQL, which caches its plans. Any other SQL function is replanned in every transaction, as is
-- a query that applies unnest() to an argument.
--
-- All functions run with the caller's privileges. Those that resolve names at run time set their
-- own search_path, so that another role cannot shadow a built-in function.

CREATE FUNCTION jobq_router.job_shard(id bigint) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(id >> 45, 0) & 255;

-- Return the number of shards that a queue spans.
CREATE FUNCTION jobq_router.queue_span(queue text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(substring(split_part(queue, '.', 1), '/([1-9]\d?\d?)$')::int, 1);

CREATE FUNCTION jobq_router.hash(key text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN coalesce(hashtextextended(key, 0) & 65535, 0);

-- Return a queue's first shard.
CREATE FUNCTION jobq_router.queue_shard(queue text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.hash(split_part(queue, '.', 1));

-- Return the shard for a group key or unique key. The offset from the queue's first shard depends
-- only on the key, so queues that span the same shards put a given group on the same shard.
CREATE FUNCTION jobq_router.key_shard(queue text, key text) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.queue_shard(queue) + jobq_router.hash(key) % jobq_router.queue_span(queue);

CREATE FUNCTION jobq_router.shard_count() RETURNS int
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RETURN count(*) FROM pg_foreign_server s, unnest(s.srvoptions) o
		WHERE s.srvname = 'jobq' AND o ~ '^p\d+=';
END
$$;

-- Return all of a queue's shards, starting with the first. Raises 22023 if the queue's name calls
-- for more shards than are configured.
CREATE FUNCTION jobq_router.place(queue text, shards int DEFAULT jobq_router.shard_count())
	RETURNS int[]
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	n int := jobq_router.queue_span(queue);
	first_shard int := jobq_router.queue_shard(queue);
	shard_ids int[];
BEGIN
	IF right(queue, 1) = '*' THEN
		n := shards; -- a dequeue_any() pattern can match queues on any shard
	ELSIF n > shards THEN
		RAISE EXCEPTION 'queue "%" cannot be spread over % shards', queue, n
			USING ERRCODE = 'invalid_parameter_value', HINT = format('The number of configured '
				'shards is %s.', shards);
	END IF;
	FOR i IN 1 .. n LOOP
		shard_ids[i] := (first_shard + i - 1) % shards;
	END LOOP;
	RETURN shard_ids;
END
$$;

-- Does this SQLSTATE mean that a shard or its pooler is unavailable, or that the shard has not been
-- promoted to primary yet?
CREATE FUNCTION jobq_router.is_unreachable(state text) RETURNS boolean
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN state ~ '^(08|53|57P|XX000|25006)';

-- Decide whether a query across all shards can skip the shard that raised this error. It can if the
-- shard is unreachable, in which case we emit a warning, or if the role has no privileges there.
CREATE FUNCTION jobq_router.can_skip_shard(shard int, state text, message text) RETURNS boolean
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF jobq_router.is_unreachable(state) THEN
		RAISE WARNING 'shard % is unreachable, so the result may be incomplete', shard
			USING DETAIL = message;
		RETURN true;
	END IF;
	RETURN state = '42501';
END
$$;

CREATE FUNCTION jobq_router.all_queue_shards(queue text) RETURNS SETOF int
	LANGUAGE sql STABLE
	RETURN unnest(jobq_router.place(queue));

-- Return the shard to query for a paginated list. Raises 0A000 if the queue spans several shards.
CREATE FUNCTION jobq_router.listing_shard(queue text) RETURNS int
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF jobq_router.queue_span(queue) > 1 THEN
		RAISE EXCEPTION 'cannot list the contents of queue "%" through a router because it spans '
			'% shards', queue,
			jobq_router.queue_span(queue)
			USING ERRCODE = 'feature_not_supported', HINT = 'Query each shard directly.';
	END IF;
	RETURN jobq_router.queue_shard(queue);
END
$$;

-- Choose the shard for a new job. The job must be on the same shard as its dependencies and its
-- batch. If it has neither, route it by its group or unique key, or else pick one of the queue's
-- shards at random. Raises 0A000 if the queue or key is on a different shard from those jobs.
CREATE FUNCTION jobq_router.choose_shard(
	queue text,
	group_key text,
	unique_key text,
	after bigint[],
	batch bigint) RETURNS int
	LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	key text := coalesce(group_key, unique_key);
	related_shards int[];
	shard int;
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
			WHEN key IS NOT NULL THEN jobq_router.key_shard(queue, key)
			ELSE jobq_router.queue_shard(queue)
				+ floor(random() * jobq_router.queue_span(queue))::int END;
	END IF;
	-- Ignore IDs that no shard could have allocated. The target shard will reject them.
	related_shards := ARRAY(
		SELECT DISTINCT jobq_router.job_shard(id)
		FROM (SELECT unnest(after) UNION ALL SELECT batch) related(id)
		WHERE id > 0 AND id >> 45 < (SELECT jobq_router.shard_count()));
	shard := CASE
		WHEN key IS NOT NULL THEN jobq_router.key_shard(queue, key) % jobq_router.shard_count()
		ELSE coalesce(related_shards[1],
			jobq_router.queue_shard(queue) % jobq_router.shard_count()) END;
	IF cardinality(related_shards) > 1 OR related_shards[1] <> shard
		OR shard <> ALL (jobq_router.place(queue))
	THEN
		RAISE EXCEPTION 'a job cannot depend on jobs on another shard'
			USING ERRCODE = 'feature_not_supported',
			HINT = 'Queues share a shard if their names match up to the first dot, like "orders" '
				'and "orders.mail".';
	END IF;
	RETURN shard;
END
$$;

-- Helpers for the bulk functions. first_job_shard() returns the first job's shard, on_same_shard()
-- tests whether all the jobs are on that shard, and group_by_shard() groups the jobs' array
-- positions by shard.
CREATE FUNCTION jobq_router.first_job_shard(ids bigint[]) RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN jobq_router.job_shard(ids[array_lower(ids, 1)]);

CREATE FUNCTION jobq_router.on_same_shard(ids bigint[]) RETURNS boolean
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN (jobq_router.first_job_shard(ids)::bigint << 45 <= ALL (ids)
		AND (jobq_router.first_job_shard(ids)::bigint + 1) << 45 > ALL (ids)) IS NOT FALSE;

CREATE FUNCTION jobq_router.group_by_shard(ids bigint[]) RETURNS TABLE (shard int, positions int[])
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
BEGIN ATOMIC
	SELECT jobq_router.job_shard(u.id), array_agg(u.i::int ORDER BY u.i)
	FROM unnest(ids) WITH ORDINALITY u(id, i)
	GROUP BY 1;
END;

-- Raise 22023 unless the argument is an array of n elements. Pass a NULL length for a non-array.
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

-- Extract one shard's elements from an array argument. Positions are 1-based, regardless of the
-- array's lower bound. Raises 22023 unless the array has n elements; the shard can't check that,
-- because it receives only a subset.
CREATE FUNCTION jobq_router.array_subset(argument text, elements anyarray, n int, positions int[],
	OUT subset anyarray)
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	base int := array_lower(elements, 1) - 1;
BEGIN
	PERFORM jobq_router.check_length(argument,
		CASE WHEN array_ndims(elements) = 1 THEN cardinality(elements) END, n);
	FOR i IN 1 .. cardinality(positions) LOOP
		subset[i] := elements[base + positions[i]];
	END LOOP;
END
$$;

CREATE FUNCTION jobq_router.array_subset(argument text, elements jsonb, n int, positions int[])
	RETURNS jsonb
	LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	PERFORM jobq_router.check_length(argument,
		CASE WHEN jsonb_typeof(elements) = 'array' THEN jsonb_array_length(elements) END, n);
	RETURN jsonb_agg(elements -> (p - 1) ORDER BY i) FROM unnest(positions) WITH ORDINALITY u(p, i);
END
$$;

-- Divide a queue's limit among its n shards, and return the i'th share. Raises 0A000 if the limit
-- is too low to give each shard at least 1.
CREATE FUNCTION jobq_router.limit_share(value int, setting text, i int, n int) RETURNS int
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

-- Raise 0A000 unless all the names map to the same shards as the first. This keeps a queue together
-- with its dead-letter queue and its shared limit.
CREATE FUNCTION jobq_router.check_same_shards(VARIADIC names text[]) RETURNS void
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	FOR i IN 2 .. cardinality(names) LOOP
		IF names[i] IS NOT NULL AND jobq_router.place(names[i]) <> jobq_router.place(names[1]) THEN
			RAISE EXCEPTION '"%" and "%" are stored on different shards', names[1], names[i]
				USING ERRCODE = 'feature_not_supported',
				HINT = format('Names that match up to the first dot share a shard. Use a name such '
					'as "%s.%s".', split_part(names[1], '.', 1), names[i]);
		END IF;
	END LOOP;
END
$$;

-- Return the shard from which to read a queue's events. Raises 0A000 unless there is exactly one.
CREATE FUNCTION jobq_router.events_shard(queue text) RETURNS int
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	IF queue IS NULL OR jobq_router.queue_span(queue) > 1 THEN
		RAISE EXCEPTION 'cannot read events from more than one shard at a time'
			USING ERRCODE = 'feature_not_supported',
			HINT = 'Specify a queue that is stored on a single shard, or query each shard '
				'directly.';
	END IF;
	RETURN jobq_router.queue_shard(queue);
END
$$;

-- Rewrite a fix suggested by a shard so that it can run on the router, whose schema may not be
-- named "jobq". A fix that must be run directly on the shard is turned into an SQL comment.
CREATE FUNCTION jobq_router.rewrite_fix(shard int, fix text) RETURNS text
	LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
	RETURN CASE WHEN fix ~ '^(-- )?SELECT jobq[.](?!adopt[(])'
		THEN regexp_replace(fix, 'jobq', '@extschema@')
		ELSE '-- On shard ' || shard::text || ': ' || ltrim(fix, '- ') END;

CREATE FUNCTION jobq_router.raise_unsupported(name text) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
	RAISE EXCEPTION 'jobq.% is not supported through a router', name
		USING ERRCODE = 'feature_not_supported',
		HINT = 'Connect directly to the database that holds the data.';
END
$$;
