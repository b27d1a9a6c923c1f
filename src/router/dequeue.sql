-- Internal functions for taking jobs, above all when their queues are stored on more than one
-- shard.

-- The malloc of glibc returns memory to the kernel as soon as 128 kB are free, and so after each
-- batch. Once a process has freed one large block, it keeps twice as much (see M_MMAP_THRESHOLD in
-- mallopt(3)). This function allocates such a block. It is IMMUTABLE, so it runs only when its
-- caller is planned.
CREATE FUNCTION jobq_router.keep_spare_memory() RETURNS int
	LANGUAGE sql IMMUTABLE PARALLEL SAFE
	RETURN octet_length(repeat(repeat(' ', 1024), 512));

-- The shards that have answered lately. If there is none, returns all of them.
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

-- The shards of some queues, in the order in which a worker asks them: that of the queues. Those of
-- one queue begin with the preferred one, if the queue is stored there, and else with any.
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

-- The positions of the queues that are stored on a shard. A shard also gets each NULL, and refuses
-- it.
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
