-- Helper functions for dequeuing, mainly from queues that are spread over several shards.

-- Keep glibc's malloc from returning memory to the kernel after every batch of jobs. By default, it
-- trims the heap whenever 128 kB are free, but freeing a large block raises that threshold to twice
-- the block's size (see M_MMAP_THRESHOLD in mallopt(3)), so we allocate such a block here. The
-- function is IMMUTABLE so that it runs only when its caller is planned.
CREATE FUNCTION jobq_router.keep_spare_memory() RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN octet_length(repeat(repeat(' ', 1024), 512));

-- Filter out the shards that failed in the last 5 seconds. If all of them did, return them all.
CREATE FUNCTION jobq_router.reachable(places int[]) RETURNS int[]
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	failed jsonb := nullif(current_setting('jobq_router.failed', true), '');
	up int[];
BEGIN
	IF failed IS NULL THEN
		RETURN places;
	END IF;
	up := ARRAY(
		SELECT p FROM unnest(places) p
		WHERE coalesce((failed ->> p::text)::float8, 0)
			< extract(epoch FROM clock_timestamp()) - 5);
	RETURN CASE WHEN up = '{}' THEN places ELSE up END;
END
$$;

-- Return the shards that store the given queues, in the order in which a worker should poll them.
-- Earlier queues come first. Within a queue, start at the preferred shard if the queue is stored
-- there, and otherwise at a random shard.
CREATE FUNCTION jobq_router.shard_order(queues text[], preferred int, shards int) RETURNS int[]
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	places int[] := '{}';
	queue text;
	own int[];
	first int;
	p int;
BEGIN
	FOREACH queue IN ARRAY coalesce(queues, '{}') LOOP
		own := jobq_router.place(queue, shards);
		first := coalesce(array_position(own, preferred), 1 + floor(random() * cardinality(own)));
		FOREACH p IN ARRAY own[first:] || own[:first - 1] LOOP
			IF p <> ALL (places) THEN
				places := places || p;
			END IF;
		END LOOP;
	END LOOP;
	RETURN places;
END
$$;

-- Return the array positions of the queues that are stored on shard "at". NULL elements are always
-- included, so that the shard reports the error.
CREATE FUNCTION jobq_router.queues_on(at int, queues text[], shards int) RETURNS int[]
	LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	positions int[];
	queue text;
	i int := 0;
BEGIN
	FOREACH queue IN ARRAY queues LOOP
		i := i + 1;
		IF queue IS NULL OR at = ANY (jobq_router.place(queue, shards)) THEN
			positions := positions || i;
		END IF;
	END LOOP;
	RETURN positions;
END
$$;
