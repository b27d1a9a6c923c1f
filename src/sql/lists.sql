-- The queries behind list_jobs(), _list_groups(), _list_errors() and _search(). They don't check
-- privileges; src/monitoring/lists.c does that before running them as jobq's owner.
--
-- We use keyset pagination. A list consists of numbered parts, each of which is read in index
-- order. A call examines at most 20,000 rows, and its last row carries a cursor for the next call.
-- The last page is therefore as cheap as the first, and no filter can cause a full table scan. Dead
-- index entries don't count toward the limit, however, so a call has to skip over any that an old
-- snapshot keeps from being vacuumed.
--
-- These tables are often empty when they are analyzed, so we force the plan: lists.c disables
-- sequential scans and sorts, and ORDER BY, LIMIT or OFFSET keeps each subquery from being
-- flattened. We rely on UNION ALL to run its branches in order and fetch only the rows needed.

CREATE FUNCTION jobq_internal.page_cursor(part int, key text, at timestamptz, a bigint, b bigint)
	RETURNS text LANGUAGE C IMMUTABLE AS 'MODULE_PATHNAME', 'jobq_page_cursor';
COMMENT ON FUNCTION jobq_internal.page_cursor IS
'Internal: encodes a row''s position in a list as a text cursor. The arguments after the part are
its sort keys, or NULL. A cursor uses either `at` or `a`, never both.';

CREATE FUNCTION jobq_internal.remaining_parts(parts bigint[], list text, start_after text)
	RETURNS TABLE (part int, key text, at timestamptz, a bigint, b bigint)
	LANGUAGE C IMMUTABLE ROWS 1 AS 'MODULE_PATHNAME', 'jobq_remaining_parts';
COMMENT ON FUNCTION jobq_internal.remaining_parts IS
'Internal: returns the parts of a list, given in ascending order, that remain to be read from
start_after. start_after is NULL, or the list name plus a page_cursor() value. Sort keys are set for
the part containing the cursor, and NULL for the rest. Errors: 22023 if start_after is invalid or
belongs to another list.';

-- The stored forms come from _db/json.py and celery/_messages.py in the Python library.
CREATE FUNCTION jobq._unwrapped(payload jsonb)
	RETURNS jsonb LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
	path text[];
	part text;
BEGIN
	FOR path, part IN
		SELECT NULL::text[], payload ->> 'text'
		WHERE payload ->> 'text' ~ '^[{]"(args": ?[[]|kwargs": ?[{])' AND payload - 'text' = '{}'
		UNION ALL
		SELECT ARRAY[section, e.key], e.value ->> 'text'
		FROM unnest('{headers,properties}'::text[]) section, jsonb_each(payload -> section) e
		WHERE payload -> 'properties' ? 'body_encoding'
			AND e.value = jsonb_build_object('text', e.value ->> 'text')
		UNION ALL
		SELECT '{body}', convert_from(decode(payload ->> 'body', 'base64'), 'UTF8')
		WHERE payload @> '{"content-type": "application/json",
				"properties": {"body_encoding": "base64"}}'
			AND payload #>> '{headers,compression}' IS NULL
	LOOP
		-- Turn the escapes that jsonb rejects, NUL and lone surrogates, into literal text.
		IF part ~ E'\\\\u(0000|d[89a-f])' THEN
			part := regexp_replace(replace(part, E'\\\\', E'\\u005c'),
				E'\\\\u0000|\\\\ud[89ab]..(?!\\\\ud[c-f])|(?<!\\\\ud[89ab]..)\\\\ud[c-f]',
				E'\\\\\\&', 'g');
		END IF;
		-- Quote NaN, infinities and huge exponents. chr(1) marks them, or nothing after a string.
		IF part ~ 'NaN|Infinity|(^|[ :,[])-?[0-9.]+[eE][-+]?[0-9]{4}' THEN
			part := translate(replace(regexp_replace(part,
				E'("(?:[^"\\\\]|\\\\.)*")|(NaN|-?Infinity|-?[0-9.]+[eE][-+]?[0-9]{4,})',
				E'\\1\x01\\2\x01', 'g'), E'\x01\x01', ''), E'\x01', '"');
		END IF;
		payload := CASE WHEN path IS NULL THEN part::jsonb
			ELSE jsonb_set(payload, path, part::jsonb) END;
	END LOOP;
	RETURN payload;
EXCEPTION WHEN data_exception OR feature_not_supported OR program_limit_exceeded THEN
	RETURN payload;
END
$$;
COMMENT ON FUNCTION jobq._unwrapped IS
'Internal: returns a payload for searching and previews. If a Django or Celery task''s arguments or
headers are stored as one string, they are parsed, with NaN and infinities as strings. Any other
payload is returned as it is.';

CREATE FUNCTION jobq_internal.job_page(of_queue int, in_state text, start_after text,
	with_name text, in_group text, has jsonb, has_text text, of_kind text, max_jobs int,
	has_fields jsonb, of_problem text, except_errors text[], unnamed boolean, name_or_key text,
	reported_dead_jobs bigint[])
	RETURNS TABLE (job_id bigint, token bigint, enqueued_at timestamptz, next text)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH walk AS (
	SELECT p.part, w.key, w.at, w.a, w.b, w.id, w.token, w.created,
		w.id IS NOT NULL AND coalesce(extra.n, 0) = 0
			AND (with_name IS NULL OR w.name = with_name)
			AND (unnamed IS NOT TRUE OR w.name IS NULL)
			AND (name_or_key IS NULL OR name_or_key IN (w.name, w.unique_key))
			AND (in_group IS NULL OR w.group_key = in_group)
			AND CASE WHEN of_problem IS NULL THEN true
				WHEN of_problem = 'no_handler' THEN coalesce(w.name, '') IN (
					SELECT coalesce(u.name, '')
					FROM (SELECT j.name, j.no_handler FROM jobq_internal.job j
						WHERE j.queue_id = of_queue AND (j.no_handler OR j.no_transaction)
						ORDER BY j.queue_id, j.id LIMIT 5000) u
					WHERE u.no_handler)
				WHEN of_problem = 'no_transaction' THEN (
					SELECT j.no_transaction FROM jobq_internal.job j WHERE j.id = w.id)
				WHEN of_problem = 'retrying_jobs' THEN EXISTS (
					SELECT FROM jobq_internal.job j
					WHERE j.id = w.id AND j.yielded IS NOT TRUE AND coalesce(j.free_attempts, 0) < (
						SELECT max(f.attempt) FROM jobq_internal.failure f WHERE f.job_id = j.id)
					OFFSET 0)
				WHEN of_problem = 'dead_jobs' THEN w.id NOT IN (SELECT unnest(reported_dead_jobs))
					AND EXISTS (
						SELECT FROM jobq_internal.dead_letter_kind d
						WHERE d.id = w.id AND (NOT d.outdated OR d.reason = 'expired') IS TRUE
							AND ('error ' || hashtext(d.kind)::oid = ANY (except_errors))
								IS NOT TRUE
						OFFSET 0) END
			AND (has IS NULL OR w.payload @> has OR s.unwrapped @> has IS TRUE)
			AND (has_fields IS NULL OR NOT EXISTS (
				SELECT FROM jsonb_each_text(has_fields) f, coalesce(s.unwrapped, w.payload) v,
					coalesce(v #> string_to_array(f.key, '.'),
						v -> 'kwargs' #> string_to_array(f.key, '.'),
						v -> 'body' -> 1 #> string_to_array(f.key, '.'),
						CASE f.key WHEN 'args' THEN v -> 'body' -> 0 END) field
				WHERE f.value IS DISTINCT FROM field #>> '{}' AND NOT EXISTS (
					SELECT FROM jsonb_path_query(field, 'strict $[*]', silent => true) item
					WHERE item #>> '{}' = f.value)))
			AND (has_text IS NULL OR EXISTS (
				SELECT FROM jsonb_path_query(coalesce(s.unwrapped, w.payload),
					'strict $.** ? (@.type() == "string" || @.type() == "number")') v
				WHERE strpos(lower(v #>> '{}'), lower(has_text)) > 0)
				OR (SELECT q.commands IS NOT NULL FROM jobq_internal.queue q WHERE q.id = of_queue)
				AND EXISTS (SELECT FROM jobq_internal.job_command c
					WHERE c.job_id = w.id AND strpos(lower(c.command), lower(has_text)) > 0
					OFFSET 0)) AS listed
	FROM jobq_internal.remaining_parts(CASE in_state
			-- For ready jobs, the part number is the lane number.
			WHEN 'ready' THEN CASE WHEN in_group IS NULL THEN ARRAY[0, 1, 2, 4] ELSE ARRAY[2] END
			WHEN 'all' THEN CASE
				WHEN of_problem = 'dead_jobs' THEN ARRAY[9]
				WHEN of_problem = 'no_handler' THEN ARRAY[0, 1, 2, 4, 5, 6, 7]
				-- The other problems concern unfinished jobs that have been dequeued before.
				WHEN of_problem IS NOT NULL THEN ARRAY[0, 2, 4, 5, 8]
				WHEN in_group IS NULL THEN ARRAY[0, 1, 2, 4, 5, 6, 7, 8, 9, 10]
				ELSE ARRAY[2, 5, 6, 7, 8, 9, 10] END
			WHEN 'delayed' THEN ARRAY[5]
			WHEN 'suspended' THEN ARRAY[6]
			WHEN 'pending' THEN ARRAY[7]
			WHEN 'active' THEN ARRAY[8]
			WHEN 'dead' THEN ARRAY[9]
			ELSE ARRAY[10] END, format('jobs/%s/%s/', of_queue, in_state), start_after) p,
		-- Every row carries its sort keys for the cursor, but id is NULL unless the row represents
		-- a job in the requested state.
		LATERAL (
			SELECT t.key, t.at, t.a, t.b, t.token, j.*
			FROM (
				-- Ready jobs that have no group.
				(SELECT NULL AS key, NULL::timestamptz AS at, r.priority::bigint AS a, r.seq AS b,
					NULL::bigint AS token, r.job_id, r.job_tid
				FROM jobq_internal.ready r
				WHERE p.part IN (0, 1, 4) AND r.queue_id = of_queue AND r.lane = p.part
					AND (r.priority, r.seq) > (coalesce(p.a, -32769), coalesce(p.b, 0))
				ORDER BY r.priority, r.seq)
				UNION ALL
				-- Ready jobs in group backlogs.
				SELECT g.group_key, NULL, g.id, coalesce(n.group_seq, 9223372036854775807), NULL,
					CASE WHEN n.not_before IS NULL THEN n.job_id END, n.job_tid
				FROM (SELECT g.group_key, g.id
						FROM jobq_internal.job_group g
						WHERE p.part = 2 AND g.queue_id = of_queue
							AND g.group_key >= coalesce(in_group, p.key, '')
						ORDER BY g.group_key
						LIMIT CASE WHEN in_group IS NOT NULL THEN 1 END) g
					LEFT JOIN LATERAL (SELECT n.group_seq, n.not_before, n.job_id, n.job_tid
						FROM jobq_internal.group_backlog n
						WHERE n.group_id = g.id AND n.group_seq >
							CASE WHEN g.id = p.a THEN p.b ELSE -9223372036854775808 END
						ORDER BY n.group_seq) n ON true
				WHERE in_group IS NULL OR g.group_key = in_group
				UNION ALL
				-- Delayed, suspended or pending jobs. If the delayed row belongs to a group, we
				-- list the group's first job.
				(SELECT NULL, d.visible_at, NULL, d.job_id, NULL,
					CASE WHEN d.group_id > 0 THEN (
						SELECT CASE WHEN n.not_before IS NOT NULL
							AND (n.suspended IS TRUE) = (p.part = 6) THEN n.job_id END
						FROM jobq_internal.group_backlog n
						WHERE n.group_id = d.group_id AND n.group_seq >=
							CASE d.job_id WHEN d.group_id THEN d.from_group_seq ELSE d.job_id END
						ORDER BY n.group_seq, n.version DESC
						LIMIT 1)
					WHEN (d.suspended IS TRUE) = (p.part = 6) THEN d.job_id END, d.job_tid
				FROM jobq_internal.delayed d
				WHERE p.part IN (5, 6, 7) AND d.queue_id = of_queue
					AND (d.visible_at, d.job_id) > (
						CASE p.part WHEN 7 THEN 'infinity' ELSE coalesce(p.at, '-infinity') END,
						coalesce(p.b, 0))
					AND d.visible_at <=
						CASE p.part WHEN 5 THEN timestamptz '9999-01-01Z' ELSE 'infinity' END
				ORDER BY d.visible_at, d.job_id)
				UNION ALL
				-- Active jobs. Other queues' leases are few, so we skip them without counting them
				-- toward the row limit.
				SELECT NULL, NULL, l.token, i.n, l.token, i.job_id, NULL
				FROM (SELECT l.token, l.job_ids
						FROM jobq_internal.lease l
						WHERE p.part = 8 AND l.token >= coalesce(p.a, 0) AND l.queue_id = of_queue
						ORDER BY l.token) l,
					unnest(l.job_ids) WITH ORDINALITY i (job_id, n)
				WHERE (l.token = p.a AND i.n <= p.b) IS NOT TRUE
			) t
				-- Try job_tid first: it is usually still valid, and saves an index lookup.
				LEFT JOIN LATERAL (SELECT j.id, j.created, j.name, j.group_key, j.unique_key,
						j.payload
					FROM jobq_internal.job j
					WHERE j.ctid = t.job_tid AND (j.id = t.job_id) IS TRUE
					UNION ALL
					SELECT j.id, j.created, j.name, j.group_key, j.unique_key, j.payload
					FROM jobq_internal.job j
					WHERE j.id = t.job_id AND (j.left_token >= t.token) IS NOT TRUE
					LIMIT 1) j ON true
			UNION ALL
			-- Dead jobs.
			(SELECT NULL, d.died, NULL, d.id, NULL, d.id, d.created, d.name, d.group_key,
				d.unique_key, d.payload
			FROM jobq_internal.dead_letter d
			WHERE p.part = 9 AND of_kind IS NULL AND d.queue_id = of_queue
				AND (d.died, d.id) < (coalesce(p.at, 'infinity'), coalesce(p.b, 0))
			ORDER BY d.died DESC, d.id DESC)
			UNION ALL
			-- Dead jobs filtered by error kind, which uses a different index.
			(SELECT NULL, d.died, NULL, d.id, NULL, d.id, d.created, d.name, d.group_key,
				d.unique_key, d.payload
			FROM jobq_internal.dead_letter_kind d
			WHERE p.part = 9 AND d.queue_id = of_queue AND d.kind = of_kind
				AND (d.died, d.id) < (coalesce(p.at, 'infinity'), coalesce(p.b, 0))
			ORDER BY d.died DESC, d.id DESC)
			UNION ALL
			-- Finished jobs.
			(SELECT NULL, NULL, h.id, NULL, NULL,
				CASE WHEN h.state = CASE in_state
						WHEN 'completed' THEN 'c' WHEN 'cancelled' THEN 'x' WHEN 'expired' THEN 'e'
						ELSE h.state END
					THEN h.id END,
				h.created, h.name, h.group_key, h.unique_key, h.payload
			FROM jobq_internal.history h
			-- Avoid writing queue_id = of_queue, which would let the planner use the index on id.
			WHERE p.part = 10 AND h.queue_id >= of_queue
				AND (h.queue_id, h.id) < (of_queue, coalesce(p.a, 9223372036854775807))
			ORDER BY h.queue_id DESC, h.id DESC)
		) w
		LEFT JOIN LATERAL (SELECT jobq._unwrapped(w.payload)
			WHERE num_nonnulls(has, has_text, has_fields) > 0 AND w.payload @? '$ ? (
				@.text like_regex "^[{].(kw)?args" || @.properties.body_encoding == "base64"
				|| exists(@.headers.*.text) || exists(@.properties.*.text))'
			OFFSET 0) s (unwrapped) ON true
		-- To bound the cost of parsing or a text search, count every 500 bytes as an extra row.
		LEFT JOIN LATERAL (SELECT generate_series(0, octet_length(w.payload::text) / 500)
			WHERE has_text IS NOT NULL OR s.unwrapped IS NOT NULL) extra (n) ON true
	LIMIT 20000
)
SELECT CASE WHEN w.listed THEN w.id END, w.token, w.created,
	CASE WHEN w.looked = 20000 OR row_number() OVER () = max_jobs
		THEN format('jobs/%s/%s/', of_queue, in_state)
			|| jobq_internal.page_cursor(w.part, w.key, w.at, w.a, w.b) END
FROM (SELECT *, row_number() OVER () AS looked FROM walk) w
WHERE w.listed OR w.looked = 20000
LIMIT max_jobs;
END;
COMMENT ON FUNCTION jobq_internal.job_page IS
'Internal: finds the jobs for one list_jobs() page. token is set for active jobs.
reported_dead_jobs holds the dead jobs that problems() reports under a kind other than dead_jobs.';

CREATE FUNCTION jobq_internal.group_page(of_queue int, in_state text, start_after text,
	begins text, max_groups int)
	RETURNS TABLE (group_key text, state text, jobs bigint, worker text, token bigint,
		lease_expires_at timestamptz, wake_at timestamptz, blocked_reason text, head_job_id bigint,
		wait_began_at timestamptz, priority int, turn bigint, weight int, lease interval,
		rate_limit int, rate_interval interval, concurrency int, active int, blocked boolean,
		paused boolean, next text)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH q AS (
	SELECT q.group_concurrency FROM jobq_internal.queue q WHERE q.id = of_queue
), walk AS (
	SELECT p.part, w.key, w.at, w.a, w.b, coalesce(w.listed_key, g.group_key) AS group_key,
		row_number() OVER () AS looked
	FROM jobq_internal.remaining_parts(CASE
			-- For ready groups, the part number is the lane number.
			WHEN in_state = 'ready' THEN ARRAY[2, 3, 5]
			WHEN in_state = 'wait' THEN ARRAY[6]
			WHEN in_state = 'blocked' THEN ARRAY[7]
			WHEN in_state = 'idle' THEN ARRAY[9]
			WHEN in_state IS NULL OR in_state <> 'migrating'
				AND (SELECT q.group_concurrency FROM q) IS NOT NULL THEN ARRAY[0]
			WHEN in_state <> 'full' THEN ARRAY[8] END,
			format('groups/%s/%s/', of_queue, in_state), start_after) p
		-- Every row carries its sort keys for the cursor, but group_id or listed_key is set only if
		-- the row represents a group in the requested state.
		CROSS JOIN LATERAL (
			-- All groups that have jobs. When filtering by state, this branch returns only parallel
			-- groups that are parked (waiting for one of their leases to end).
			SELECT g.group_key AS key, NULL::timestamptz AS at, NULL::bigint AS a,
				NULL::bigint AS b, NULL::bigint AS group_id,
				CASE WHEN in_state IS NULL OR in_state = (
					SELECT CASE WHEN NOT u.parked THEN NULL
						WHEN u.started - u.ended < coalesce(
							(SELECT s.concurrency FROM jobq_internal.group_setting s
								WHERE s.queue_id = of_queue AND s.group_key = g.group_key),
							(SELECT q.group_concurrency FROM q)) THEN 'leased'
						ELSE 'full' END
					FROM jobq_internal.group_use u
					WHERE u.group_id = g.id
					ORDER BY u.version DESC
					LIMIT 1) THEN g.group_key END AS listed_key
			FROM (SELECT g.group_key, g.id
				FROM jobq_internal.job_group g
				WHERE p.part = 0 AND g.queue_id = of_queue
					AND g.group_key > coalesce(p.key, '') AND g.group_key >= coalesce(begins, '')
				ORDER BY g.group_key
				LIMIT CASE WHEN in_state IS NULL THEN max_groups ELSE 20000 END) g
			WHERE starts_with(g.group_key, coalesce(begins, ''))
			UNION ALL
			-- Ready groups, in dequeue order.
			(SELECT NULL, NULL, r.priority, r.seq, r.group_id, NULL
			FROM jobq_internal.ready r
			WHERE p.part IN (2, 3, 5) AND r.queue_id = of_queue AND r.lane = p.part
				AND (r.priority, r.seq) > (coalesce(p.a, -32769), coalesce(p.b, 0))
			ORDER BY r.priority, r.seq)
			UNION ALL
			-- Waiting groups, by wakeup time.
			(SELECT NULL, d.visible_at, NULL, d.job_id,
				CASE d.job_id WHEN d.group_id THEN d.group_id END, NULL
			FROM jobq_internal.delayed d
			WHERE p.part = 6 AND d.queue_id = of_queue
				AND (d.visible_at, d.job_id) > (coalesce(p.at, '-infinity'), coalesce(p.b, 0))
			ORDER BY d.visible_at, d.job_id)
			UNION ALL
			-- Blocked groups, longest wait first.
			(SELECT NULL, h.since, NULL, h.group_id, h.group_id, NULL
			FROM jobq_internal.blocked_group h
			WHERE p.part = 7 AND h.queue_id = of_queue
				AND (h.since, h.group_id) > (coalesce(p.at, '-infinity'), coalesce(p.b, 0))
			ORDER BY h.since, h.group_id)
			UNION ALL
			-- Leased or migrating groups. Other queues' leases are few, so we skip them without
			-- counting them toward the row limit.
			(SELECT NULL, NULL, l.token, NULL,
				CASE WHEN l.draining = (in_state = 'migrating') THEN l.group_id END, NULL
			FROM jobq_internal.lease l
			WHERE p.part = 8 AND l.token > coalesce(p.a, 0) AND l.queue_id = of_queue
			ORDER BY l.token)
			UNION ALL
			-- Idle groups that have their own settings.
			(SELECT s.group_key, NULL, NULL, NULL, NULL,
				CASE WHEN NOT EXISTS (SELECT FROM jobq_internal.job_group g
					WHERE g.queue_id = of_queue AND g.group_key = s.group_key
					OFFSET 0) THEN s.group_key END
			FROM jobq_internal.group_setting s
			WHERE p.part = 9 AND s.queue_id = of_queue
				AND s.group_key > coalesce(p.key, '') AND s.group_key >= coalesce(begins, '')
			ORDER BY s.group_key)
		) w
		LEFT JOIN LATERAL (SELECT g.group_key
			FROM jobq_internal.job_group g
			WHERE g.id = w.group_id
			OFFSET 0) g ON true
	LIMIT 20000
), page AS (
	SELECT CASE WHEN l.listed THEN w.group_key END AS group_key,
		CASE WHEN w.looked = 20000 OR row_number() OVER () = max_groups
			THEN format('groups/%s/%s/', of_queue, in_state)
				|| jobq_internal.page_cursor(w.part, w.key, w.at, w.a, w.b) END AS next
	FROM walk w, starts_with(w.group_key, coalesce(begins, '')) l (listed)
	WHERE l.listed OR w.looked = 20000
	LIMIT max_groups
)
SELECT g.*, p.next
FROM page p
	LEFT JOIN LATERAL (SELECT g.group_key, g.state,
			g.leased_jobs + (SELECT count(*) FROM (SELECT FROM jobq_internal.group_backlog n
				WHERE n.group_id = g.group_id LIMIT 1000) n),
			g.worker, g.token, g.lease_expires_at, g.wake_at, g.blocked_reason, g.head_job_id,
			g.wait_began_at, g.priority, g.turn, g.weight, g.lease, g.rate_limit,
			CASE WHEN g.rate_limit IS NOT NULL THEN g.rate_interval END, g.concurrency, g.active,
			EXISTS (SELECT FROM jobq_internal.blocked_group h
				WHERE h.group_id = g.group_id AND h.reason = 'blocked' OFFSET 0) AS blocked,
			EXISTS (SELECT FROM jobq_internal.group_setting s
				WHERE s.queue_id = of_queue AND s.group_key = g.group_key AND s.paused
				OFFSET 0) AS paused
		FROM jobq_internal.group_full g
		WHERE g.queue_id = of_queue AND g.group_key = p.group_key
		OFFSET 0) g ON true;
END;
COMMENT ON FUNCTION jobq_internal.group_page IS 'Internal: reads one page of _list_groups().';

-- The recursive CTE emulates a skip scan over the distinct error kinds. Its seed row holds the
-- previous page's last kind, and is not returned.
CREATE FUNCTION jobq_internal.error_page(of_queue int, start_after text, max_errors int)
	RETURNS TABLE (error_kind text, jobs bigint, first_finished_at timestamptz,
		last_finished_at timestamptz, last_job_id bigint, last_error text, outdated bigint,
		next text)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH RECURSIVE k (kind, jobs, first_died, outdated, n, looked) AS (
	SELECT p.key COLLATE "C", 0::bigint, NULL::timestamptz, 0::bigint, 0, 0::bigint
	FROM jobq_internal.remaining_parts(ARRAY[0], format('errors/%s/', of_queue), start_after) p
	UNION ALL
	SELECT e.kind, c.*, k.n + 1, k.looked + c.jobs
	FROM k,
		-- Appending \x01 gives the next possible string. This lets us use >= rather than >, which
		-- would skip an empty error kind on the first page.
		LATERAL (SELECT d.kind
			FROM jobq_internal.dead_letter_kind d
			WHERE d.queue_id = of_queue AND d.kind >= coalesce(k.kind || E'\x01', '')
			ORDER BY d.kind
			LIMIT 1) e,
		LATERAL (SELECT count(*) AS jobs, min(d.died),
				count(*) FILTER (WHERE d.outdated
					OR d.died < (SELECT jobq.clock() - interval '720 h'))
			FROM (SELECT d.died, d.outdated
				FROM jobq_internal.dead_letter_kind d
				WHERE d.queue_id = of_queue AND d.kind = e.kind
				ORDER BY d.died
				LIMIT 1000) d) c
	WHERE k.n < max_errors AND k.looked < 20000
)
SELECT k.kind, k.jobs, k.first_died, l.*, k.outdated,
	CASE WHEN k.n = max_errors OR k.looked >= 20000
		THEN format('errors/%s/', of_queue)
			|| jobq_internal.page_cursor(0, k.kind, NULL, NULL, NULL) END
FROM k,
	LATERAL (SELECT d.died, d.id, d.last_error
		FROM jobq_internal.dead_letter_kind d
		WHERE d.queue_id = of_queue AND d.kind = k.kind
		ORDER BY d.died DESC, d.id DESC
		LIMIT 1) l
WHERE k.n > 0;
END;
COMMENT ON FUNCTION jobq_internal.error_page IS 'Internal: reads one page of _list_errors().';

-- Unique keys and group keys are matched by prefix only, so that the search can use their indexes.
CREATE FUNCTION jobq_internal.search_rows(word text, seen int[], readable int[])
	RETURNS TABLE (kind text, queue text, key text, job_id bigint)
	LANGUAGE sql STABLE
BEGIN ATOMIC
WITH q AS (
	SELECT q.id, q.name FROM jobq_internal.queue q WHERE q.id = ANY (readable) ORDER BY q.id
)
(SELECT 'queue', q.name, q.name, NULL::bigint
FROM jobq_internal.queue q
WHERE q.id = ANY (seen) AND strpos(q.name, word) > 0
ORDER BY q.id
LIMIT 10)
UNION ALL
(SELECT 'unique_key', q.name, j.unique_key, j.id
FROM q, LATERAL (SELECT j.unique_key, j.id
	FROM jobq_internal.job j
	WHERE j.queue_id = q.id AND j.unique_key >= word AND j.outdated IS NOT TRUE
	ORDER BY j.unique_key
	LIMIT 10) j
WHERE starts_with(j.unique_key, word)
LIMIT 10)
UNION ALL
(SELECT 'dead_key', q.name, d.unique_key, d.id
FROM q, LATERAL (SELECT d.unique_key, d.id
	FROM jobq_internal.dead_letter d
	WHERE d.queue_id = q.id AND d.unique_key >= word AND NOT d.outdated
	ORDER BY d.unique_key
	LIMIT 10) d
WHERE starts_with(d.unique_key, word)
LIMIT 10)
UNION ALL
(SELECT 'reserved_key', q.name, w.unique_key, w.job_id
FROM q, LATERAL (SELECT w.unique_key, w.job_id, w.until
	FROM jobq_internal.unique_window w
	WHERE w.queue_id = q.id AND w.unique_key >= word
	ORDER BY w.unique_key
	LIMIT 10) w
WHERE starts_with(w.unique_key, word) AND w.until > jobq.clock()
LIMIT 10)
UNION ALL
(SELECT 'group', q.name, g.group_key, NULL
FROM q, LATERAL (SELECT g.group_key
	FROM jobq_internal.job_group g
	WHERE g.queue_id = q.id AND g.group_key >= word
	ORDER BY g.group_key
	LIMIT 10) g
WHERE starts_with(g.group_key, word)
LIMIT 10)
UNION ALL
(SELECT 'worker', min((SELECT q.name FROM jobq_internal.queue q WHERE q.id = l.queue_id)), l.worker,
	NULL
FROM (SELECT l.worker, l.queue_id FROM jobq_internal.lease l ORDER BY l.token LIMIT 20000) l
WHERE starts_with(l.worker, word) AND l.queue_id = ANY (readable)
GROUP BY l.worker
LIMIT 10);
END;
COMMENT ON FUNCTION jobq_internal.search_rows IS
'Internal: finds queues, unique keys, groups and workers for _search(). seen lists the queue IDs
visible to the caller, and readable those whose jobs the caller can read.';
