-- What an administrator calls.

-- Says where the partitions are: a connection string for each one, in the order of their numbers.
-- Each role connects under its own name. Can be repeated, for example when a partition has moved.
CREATE FUNCTION jobq_front.set_partitions(connections text[]) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	n int := coalesce(cardinality(connections), 0);
	known int := jobq_front.partitions();
	options text := (
		SELECT string_agg(format('%s p%s %L', CASE WHEN i <= known THEN 'SET' WHEN known > 0 THEN 'ADD' ELSE '' END, i - 1, c),
			', ' ORDER BY i)
		FROM unnest(connections) WITH ORDINALITY u(c, i));
BEGIN
	IF n NOT IN (1, 2, 4, 8, 16, 32, 64, 128, 256) OR array_position(connections, NULL) IS NOT NULL THEN
		RAISE EXCEPTION 'there must be 1, 2, 4, 8, .. or 256 partitions, each with a connection string'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	IF known NOT IN (0, n) THEN
		RAISE EXCEPTION 'the number of partitions cannot change: there are %', known
			USING ERRCODE = 'object_not_in_prerequisite_state',
			HINT = 'It decides where groups and queues lie. Move partitions to other servers instead.';
	END IF;
	IF known > 0 THEN
		EXECUTE 'ALTER SERVER jobq OPTIONS (' || options || ')';
		RETURN;
	END IF;
	-- A partition that has not answered for a minute counts as lost.
	EXECUTE 'CREATE SERVER jobq FOREIGN DATA WRAPPER plproxy OPTIONS (query_timeout ''60'', ' || options || ')';
	CREATE USER MAPPING FOR PUBLIC SERVER jobq;
	GRANT USAGE ON FOREIGN SERVER jobq TO PUBLIC;
END
$$;

CREATE FUNCTION jobq_front.look(at int) RETURNS TABLE (version text, number int, system text, used boolean, datestyle text)
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT (SELECT e.extversion FROM pg_extension e WHERE e.extname = 'jobq') AS version,
		(s.last_value >> 37)::int AS number,
		(SELECT i.id::text FROM jobq.identity i) AS system,
		s.is_called AS used,
		current_setting('datestyle') AS datestyle
	FROM jobq.job_block_seq s;
$$;

-- Looks at each partition, and returns a row for each thing that is wrong. No rows: all is well.
CREATE FUNCTION jobq_front.check() RETURNS TABLE (partition int, problem text)
	LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
	p record;
	seen text[] := '{}';
BEGIN
	FOR i IN 0 .. jobq_front.partitions() - 1 LOOP
		BEGIN
			SELECT * INTO p FROM jobq_front.look(i);
			IF p.version <> '0.2.0' THEN
				RETURN QUERY SELECT i, format('It has version %s of jobq, but the front has 0.2.0.', p.version);
			END IF;
			IF p.number <> i THEN
				RETURN QUERY SELECT i, format('Its jobs have ids of partition %s. Call jobq.set_partition(%s) there, before its first job.', p.number, i);
			END IF;
			IF p.datestyle NOT LIKE 'ISO%' THEN
				RETURN QUERY SELECT i, format('Its datestyle is %s. With another one than ISO, fronts can read times wrong.', p.datestyle);
			END IF;
			IF p.system = ANY (seen) THEN
				RETURN QUERY SELECT i, 'It is the same database as another partition.'::text;
			END IF;
			seen := seen || p.system;
		EXCEPTION WHEN OTHERS THEN
			RETURN QUERY SELECT i, SQLERRM;
		END;
	END LOOP;
END
$$;

CREATE FUNCTION jobq_front.has_schedule(at int, schedule text) RETURNS boolean
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1; SELECT EXISTS (SELECT FROM jobq.schedules s WHERE s.name = $2); $$;

-- The partition that has a schedule. If none has, one that the role may ask. Fails if one does not
-- answer and may have it.
CREATE FUNCTION jobq_front.of_schedule(schedule text) RETURNS int
	LANGUAGE plpgsql
AS $$
DECLARE
	silent int;
	why text;
	other int;
BEGIN
	FOR p IN 0 .. jobq_front.partitions() - 1 LOOP
		BEGIN
			IF jobq_front.has_schedule(p, schedule) THEN
				RETURN p;
			END IF;
			other := p;
		EXCEPTION
			WHEN insufficient_privilege THEN
				NULL; -- the role has rights on other partitions
			WHEN OTHERS THEN
				IF NOT jobq_front.unreachable(SQLSTATE) THEN
					RAISE;
				END IF;
				silent := p;
				why := SQLERRM;
		END;
	END LOOP;
	IF silent IS NOT NULL THEN
		RAISE EXCEPTION 'partition % does not answer, and may have schedule "%"', silent, schedule
			USING ERRCODE = 'connection_exception', DETAIL = why;
	END IF;
	RETURN coalesce(other, 0);
END
$$;

REVOKE ALL ON FUNCTION jobq_front.set_partitions, jobq_front.look, jobq_front.check FROM PUBLIC;

-- The relay, for a database that has jobq itself. An application enqueues there, in its own
-- transaction. The relay is the handler of the queue: it brings each job to its partition, once. The
-- jobs of a group come in the order of their commits, as the handler gets them one after the other.
CREATE FUNCTION jobq_front.enqueue_relayed(
	at int, key text, queue text, payload jsonb, name text, priority int, group_key text, unique_key text,
	max_attempts int, expires_in interval, headers jsonb) RETURNS bigint
	LANGUAGE plproxy
AS $$ CLUSTER 'jobq'; RUN ON $1;
	SELECT * FROM jobq.enqueue_relayed($2, $3, $4, $5, $6, $7, $8, $9, $10, $11) x;
$$;

DO $do$
BEGIN
	IF to_regtype('jobq.delivery') IS NULL THEN
		RETURN;
	END IF;
	CREATE FUNCTION jobq_front.forward(d jobq.delivery) RETURNS jsonb
		LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	AS $$
	DECLARE
		j record;
	BEGIN
		SELECT * INTO j FROM jobq.job(d.job_id);
		RETURN to_jsonb(jobq_front.enqueue_relayed(
			CASE WHEN d.group_key IS NULL AND j.unique_key IS NULL
				THEN jobq_front.of_queue(j.queue) + (d.job_id % jobq_front.spread(j.queue))::int
				ELSE jobq_front.of_key(j.queue, coalesce(d.group_key, j.unique_key)) END,
			format('%s %s', jobq_front.source(), d.job_id),
			j.queue, d.payload, d.name, d.priority, d.group_key, j.unique_key, d.max_attempts,
			CASE WHEN j.expires IS NOT NULL THEN greatest(j.expires - clock_timestamp(), '1 ms') END, d.headers));
	EXCEPTION WHEN OTHERS THEN
		IF NOT jobq_front.unreachable(SQLSTATE) THEN
			RAISE;
		END IF;
		-- This costs the job no attempt. Meanwhile the jobs of the other partitions go on.
		PERFORM jobq.release(d.job_id, d.token, '15 s', SQLERRM);
		RETURN NULL;
	END
	$$;

	-- Names this database in the keys of relayed jobs. The owner of the queue may not read the table.
	CREATE FUNCTION jobq_front.source() RETURNS uuid
		LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
	AS $$ SELECT i.id FROM jobq.identity i $$;

	-- Has all jobs of a queue go to their partitions from now on.
	CREATE FUNCTION jobq_front.relay(queue text, concurrency int DEFAULT 1) RETURNS void
		LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
	AS $$
	BEGIN
		-- A partition that hangs is given up before the handler is.
		PERFORM jobq.set_handler(queue, 'jobq_front.forward', concurrency => concurrency, timeout => '5 min');
	END
	$$;
END
$do$;
