-- A library's claim lists its handlers' limits, which apply to jobs that have none of their own.
\i sql/include/setup.sql
SELECT jobq.create_queue(q, max_attempts => 3, timeout => '1 hour', backoff_base => '0')
	FROM unnest('{mail,mail_eu,sms}'::text[]) q;
CREATE FUNCTION claim(queue text, handlers jsonb)
	RETURNS TABLE (job bigint, token bigint, name text, max_attempts int, minutes int, flags int)
	LANGUAGE sql AS $$
	SELECT (j ->> 0)::bigint, (j ->> 1)::bigint, j ->> 2, (j -> 5)::int,
		round((j ->> 7)::numeric / 60000), (j -> 15)::int
	FROM jsonb_array_elements(jobq._dequeue_any(ARRAY[queue], 100, '2 hours', 'w', NULL, 10, NULL,
		NULL, NULL, NULL, NULL, handlers::text, protocol => 1)::jsonb - 0) j
$$;
CREATE VIEW limits AS
	SELECT j.name, j.state, j.attempt, j.max_attempts, f.max_attempts = j.max_attempts AS job_agrees,
		j.last_error,
		(SELECT string_agg(substring(e.message FROM 'the (\w+''s (?:limit|timeout))'), ', ')
			FROM jobq.explain_job(j.job_id) e) AS explained
	FROM jobq.jobs j, jobq.job(j.job_id) f ORDER BY j.job_id;
SELECT '{"mail": {"once": {"max_attempts": 1, "timeout": "5 min"}, "plain": {}, "many": {"max_attempts": 50}},
	"ma*": {"*": {"max_attempts": 7}}, "mail_*": {"once": {"max_attempts": 8}}}' AS handlers \gset

-- The job's own value wins, then its handler's, then its queue's. Different limits split a lease.
SELECT count(jobq.enqueue('mail', name => n)) FROM unnest('{once,once,plain,many,other}'::text[]) n;
SELECT jobq.enqueue('mail', name => 'once', max_attempts => 2, timeout => '9 min') > 0 AS ok;
CREATE TABLE held AS SELECT * FROM claim('mail', :'handlers');
SELECT name, max_attempts, minutes, flags, dense_rank() OVER (ORDER BY token) AS lease FROM held;
TABLE limits;

-- A job keeps the attempt limit after a failure or a crash, but not if it was only prefetched.
SELECT name, jobq.fail(job, token, 'no reply') FROM held WHERE name = 'many';
SELECT name, jobq.release(job, token) FROM held WHERE name = 'other';
SELECT name, jobq.complete(job, token) FROM held WHERE job = (SELECT min(job) FROM held);
SELECT jobq.test_clock('6 min') IS NOT NULL AS moved;
CALL becomes_true($$SELECT dead = 1 FROM jobq.queues WHERE queue = 'mail'$$);
TABLE limits;
SELECT name, max_attempts FROM jobq.dead_letters;

-- A later handler's limit replaces the one that the job has kept, and a redrive clears that.
SELECT jobq.redrive('mail');
SELECT name, max_attempts FROM claim('mail', '{"mail": {"many": {"max_attempts": 4}}}') ORDER BY 1;

-- The longest pattern wins, and another queue's handler doesn't count.
SELECT count(jobq.enqueue(q, name => n))
	FROM unnest('{mail_eu,sms}'::text[]) q, unnest('{once,many}'::text[]) n;
SELECT q, name, max_attempts FROM unnest('{mail_eu,sms}'::text[]) q, claim(q, :'handlers');

-- A group's lease ends before a job with other limits.
SELECT count(jobq.enqueue('mail', name => n, group_key => 'g'))
	FROM unnest('{many,many,plain}'::text[]) n;
SELECT name, max_attempts FROM claim('mail', :'handlers');

-- A dead-letter job gets the limits of its own queue's only handler, never a pattern's.
SELECT jobq.create_queue('failed'), jobq.alter_queue('sms', dead_letter_queue => 'failed');
SELECT jobq.enqueue('sms', name => 'once') > 0 AS ok;
SELECT jobq.fail(job, token) FROM claim('sms', '{"sms": {"once": {"max_attempts": 1}}}');
SELECT max_attempts, jobq.release(job, token)
	FROM claim('failed', '{"*": {"once": {"max_attempts": 1}}}');
SELECT max_attempts, jobq.release(job, token)
	FROM claim('failed', '{"*": {"once": {"max_attempts": 1}}, "failed": {"x": {"max_attempts": 9}}}');

-- Invalid limits fail only the claims that need them.
SELECT jobq.enqueue('sms', name => 'n') > 0 AS ok;
SELECT outcome(format('SELECT count(*) FROM claim(''sms'', %L)', h)) FROM (VALUES
	('[]'), ('7'), ('{"sms": 1}'), ('{"sms": {"n": null}}'),
	('{"sms": {"n": {"max_attempts": 0}}}'), ('{"sms": {"n": {"max_attempts": 1.5}}}'),
	('{"sms": {"n": {"timeout": "0 s"}}}'), ('{"sms": {"n": {"timeout": "5 bananas"}}}'),
	('{"sms": {"other": {"timeout": "5 bananas"}}}')) v (h);

SELECT * FROM jobq.verify();
