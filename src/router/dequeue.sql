-- Helper functions for dequeuing, mainly from queues that are spread over several shards.

-- Keep glibc's malloc from returning memory to the kernel after every batch of jobs. By default, it
-- trims the heap whenever 128 kB are free, but freeing a large block raises that threshold to twice
-- the block's size (see M_MMAP_THRESHOLD in mallopt(3)), so we allocate such a block here. The
-- function is IMMUTABLE so that it runs only when its caller is planned.
CREATE FUNCTION jobq_router.raise_trim_threshold() RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN octet_length(repeat(repeat(' ', 1024), 512));

-- Filter out the shards that failed in the last 5 seconds. If all of them did, return them all.
CREATE FUNCTION jobq_router.reachable_shards(shard_ids int[]) RETURNS int[]
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	failed_at jsonb := nullif(current_setting('jobq_router.failed_shards', true), '');
	reachable int[];
BEGIN
	IF failed_at IS NULL THEN
		RETURN shard_ids;
	END IF;
	reachable := ARRAY(
		SELECT shard FROM unnest(shard_ids) shard
		WHERE coalesce((failed_at ->> shard::text)::float8, 0)
			< extract(epoch FROM clock_timestamp()) - 5);
	RETURN CASE WHEN reachable = '{}' THEN shard_ids ELSE reachable END;
END
$$;

-- Return the shards that store the given queues, in the order in which a worker should poll them.
-- Earlier queues come first. Within a queue, start at the preferred shard if the queue is stored
-- there, and otherwise at a random shard.
CREATE FUNCTION jobq_router.shard_order(queues text[], preferred int, shards int) RETURNS int[]
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	shard_ids int[] := '{}';
	queue text;
	queue_shards int[];
	start_pos int;
	shard int;
BEGIN
	FOREACH queue IN ARRAY coalesce(queues, '{}') LOOP
		queue_shards := jobq_router.place(queue, shards);
		start_pos := coalesce(array_position(queue_shards, preferred),
			1 + floor(random() * cardinality(queue_shards)));
		FOREACH shard IN ARRAY queue_shards[start_pos:] || queue_shards[:start_pos - 1] LOOP
			IF shard <> ALL (shard_ids) THEN
				shard_ids := shard_ids || shard;
			END IF;
		END LOOP;
	END LOOP;
	RETURN shard_ids;
END
$$;

-- Return the array positions of the queues that are stored on this shard. NULL elements are always
-- included, so that the shard reports the error.
CREATE FUNCTION jobq_router.queues_on_shard(shard int, queues text[], shards int) RETURNS int[]
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	positions int[];
	queue text;
	i int := 0;
BEGIN
	FOREACH queue IN ARRAY queues LOOP
		i := i + 1;
		IF queue IS NULL OR shard = ANY (jobq_router.place(queue, shards)) THEN
			positions := positions || i;
		END IF;
	END LOOP;
	RETURN positions;
END
$$;
