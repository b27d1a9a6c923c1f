-- Shard numbers. Job IDs have the form shard << 45 | number, so an application with several servers
-- can tell which one holds a job. IDs are allocated in blocks of 256, so a block number has the
-- shard at bit 37.

CREATE FUNCTION jobq.set_shard(number int) RETURNS void
	LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	block bigint := (
		SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END
		FROM jobq_internal.job_block_seq s);
	last_block bigint;
BEGIN
	PERFORM jobq.metrics(); -- raises an error if jobq is not usable in this database
	-- ALTER SEQUENCE checks ownership too, but its error would name an internal object.
	IF NOT pg_has_role((SELECT relowner FROM pg_class
		WHERE oid = 'jobq_internal.job'::regclass), 'USAGE')
	THEN
		RAISE EXCEPTION 'permission denied to make this database a shard'
			USING ERRCODE = 'insufficient_privilege', HINT = 'Only a superuser can call '
				'jobq.set_shard().';
	END IF;
	IF number IS NULL OR number NOT BETWEEN 0 AND 255 THEN
		RAISE EXCEPTION 'shard number must be between 0 and 255'
			USING ERRCODE = 'invalid_parameter_value';
	END IF;
	IF block >> 37 <> number THEN
		IF block & ((1::bigint << 37) - 1) <> 0 THEN
			RAISE EXCEPTION 'cannot change the shard number because this database has already '
				'allocated IDs as shard %', block >> 37
				USING ERRCODE = 'object_not_in_prerequisite_state',
				HINT = 'Call jobq.set_shard() before creating any jobs or groups.';
		END IF;
		ALTER SEQUENCE jobq_internal.job_block_seq NO MAXVALUE; -- an earlier call may have set one
		PERFORM setval('jobq_internal.job_block_seq',
			greatest(number::bigint << 37, 1), number > 0);
		UPDATE jobq_internal.origin
		SET id_floor = (number::bigint << 45) + id_floor % (1::bigint << 45);
	END IF;
	-- Keep the sequence from running into the next shard's ID range. Altering it blocks producers,
	-- so skip that if the call is merely repeated.
	last_block := ((number::bigint + 1) << 37) - 1;
	IF last_block <> (SELECT seqmax FROM pg_sequence
		WHERE seqrelid = 'jobq_internal.job_block_seq'::regclass)
	THEN
		EXECUTE format('ALTER SEQUENCE jobq_internal.job_block_seq MAXVALUE %s', last_block);
	END IF;
END
$$;
COMMENT ON FUNCTION jobq.set_shard IS
'Assigns this database a shard `number` from 0 to 255, which is encoded in its job IDs from then on.
Call it once, before creating any job or group. Requires a superuser.

The expression `job_id >> 45` returns a job''s shard number.

Errors: 55000 if the database has had jobs under a different shard number; 22023 if `number` is NULL
or out of range.';
