-- Jobs and helper functions for the commit_locks section. Run this after setup_jobq.sql.
SET synchronous_commit = off;
SELECT jobq.create_queue('idle'), jobq.create_queue('parents'), jobq.create_queue('notifies', notify => true),
	jobq.create_queue('limited', concurrency => 1000, rate_limit => 100000, rate_burst => 1000);

CREATE FUNCTION put(after bigint[] = NULL, batch bigint = NULL) RETURNS bigint
	RETURN jobq.enqueue('q', after => after, batch => batch);
CREATE FUNCTION put_many(n int) RETURNS bigint[]
	RETURN ARRAY(SELECT job_id FROM jobq.enqueue_many('q', to_jsonb(array_fill(0, ARRAY[n]))));
CREATE FUNCTION chains(n int) RETURNS bigint
	RETURN (SELECT count(jobq.enqueue('idle', after => ARRAY[id])) FROM unnest(put_many(n)) id);
-- Also enqueue a plain job, so that every commit has to wait for a WAL flush.
CREATE FUNCTION keyed(key int, on_conflict text) RETURNS bigint
	RETURN jobq.enqueue('q', to_jsonb(put()), unique_key => key::text, on_conflict => on_conflict);
CREATE FUNCTION finish(n int, queue text = 'q') RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.complete(job_id, token) FROM jobq.dequeue(queue, n);
END $$;
CREATE FUNCTION parent() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.await(job_id, token,
			jobq.spawn(job_id, token, txid_current()::text, '[{"queue": "q"}]'))
		FROM jobq.dequeue('parents');
END $$;

CREATE TABLE known (kind text, list bigint[]);
INSERT INTO known VALUES ('completed', put_many(320));
SELECT finish(320);
INSERT INTO known VALUES ('dead', put_many(32));
SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('q', 32);
INSERT INTO known SELECT 'live', array_agg(jobq.enqueue('q', delay => '1 h')) FROM generate_series(1, 320);
INSERT INTO known SELECT 'batch', array_agg(jobq.open_batch('idle')) FROM generate_series(1, 32);

-- ids() returns the i-th set of n jobs of a kind, and id() returns the i-th job. list() is marked
-- IMMUTABLE so that the planner folds it to a constant.
CREATE FUNCTION list(kind text) RETURNS bigint[] IMMUTABLE RETURN (SELECT list FROM known WHERE kind = $1);
CREATE FUNCTION ids(kind text, i int, n int = 1) RETURNS bigint[] RETURN (list(kind))[i * n + 1:i * n + n];
CREATE FUNCTION id(kind text, i int) RETURNS bigint RETURN (list(kind))[i + 1];
-- A job can hold only a limited number of signals, so switch to another job every second.
CREATE FUNCTION fresh_job(i int) RETURNS bigint RETURN id('live', i * 10 + date_part('second', now())::int % 10);

-- Preclaim jobs, ordered so that concurrent completions either share a lease or use different ones.
CREATE TABLE held (n bigint PRIMARY KEY, job_id bigint, token bigint);
CREATE SEQUENCE next_held;
CREATE FUNCTION hold(shared boolean) RETURNS void LANGUAGE sql AS $$
	INSERT INTO held SELECT row_number() OVER (ORDER BY CASE WHEN shared THEN token ELSE ordinality END), job_id, token
		FROM generate_series(1, 200) i, jobq.dequeue('q', 100 + 0 * i) WITH ORDINALITY
$$;
CREATE FUNCTION finish_held(shared boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM jobq.complete(job_id, token) FROM held WHERE n = (SELECT nextval('next_held'));
	ASSERT FOUND, 'ran out of jobs';
END $$;

CREATE FUNCTION lock_waits(secs int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	clients numeric = 0;
	scheduler numeric = 0;
BEGIN
	FOR i IN 1..20 LOOP
		PERFORM pg_sleep(secs / 22.0), pg_stat_clear_snapshot();
		SELECT clients + count(*) FILTER (WHERE backend_type = 'client backend'),
				scheduler + count(*) FILTER (WHERE backend_type ~ 'jobq') INTO clients, scheduler
			FROM pg_stat_activity WHERE wait_event_type = 'Lock';
	END LOOP;
	RETURN format('%s sessions and %s schedulers waiting on locks', round(clients / 20, 1), round(scheduler / 20, 2));
END $$;

ALTER DATABASE bench SET commit_delay = 4000;
ALTER DATABASE bench SET commit_siblings = 0;
