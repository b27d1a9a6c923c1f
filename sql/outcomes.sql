-- A failed dependency is never mistaken for a completed one, and results are kept while a dependent
-- job is live.
\i sql/include/setup.sql
\i sql/include/groups.sql
\i sql/include/dependencies.sql
SELECT jobq.create_queue('next'), jobq.create_queue('brief', keep_completed => '0'),
	jobq.create_queue('kept', keep_dead => '1 h'), jobq.create_queue('dropped');

-- Advance the clock and poll until a query returns true. Polling can keep the scheduler from
-- truncating the history, in which case it retries a minute later. We therefore advance the clock
-- again between polls, and sleep a little longer each time.
CREATE FUNCTION skip(ahead interval) RETURNS boolean LANGUAGE sql AS
	$$SELECT jobq.test_clock(jobq.clock() - clock_timestamp() + ahead) IS NOT NULL$$;
CREATE PROCEDURE later(ahead interval, question text) LANGUAGE plpgsql AS $$
DECLARE
	answer boolean;
BEGIN
	FOR n IN 1 .. 150 LOOP
		PERFORM skip(CASE n WHEN 1 THEN ahead ELSE '2 min' END);
		COMMIT;
		PERFORM pg_sleep(0.005 * n);
		EXECUTE question INTO answer;
		COMMIT;
		IF answer THEN
			RETURN;
		END IF;
	END LOOP;
	RAISE EXCEPTION 'never came true: %', question;
END
$$;

-- If a job no longer exists, for whatever reason, depending on it requires after_dead => 'run'.
CREATE TABLE forgotten (how text, id bigint);
INSERT INTO forgotten
	SELECT how,
		jobq.enqueue(queue, to_jsonb(how),
			expires_in => CASE how WHEN 'expired' THEN interval '1 h' END)
	FROM (VALUES ('keep_dead', 'kept'), ('deleted dead', 'kept'), ('keep_completed', 'kept'),
		('cancelled', 'brief'), ('expired', 'brief'), ('deleted', 'kept'), ('purged', 'kept'),
		('dropped', 'dropped')) v (how, queue);
SELECT take('kept', 2), failed('keep_dead', retry => false), failed('deleted dead', retry => false);
SELECT jobq.cancel(id('keep_completed')), jobq.cancel(id('cancelled')),
	delete_jobs(ids('deleted', 'deleted dead')), jobq.purge_queue('kept'),
	jobq.drop_queue('dropped', force => true);
BEGIN;
SELECT jobq.enqueue('kept') AS rolled_back \gset
ROLLBACK;
INSERT INTO forgotten VALUES ('rolled back', :rolled_back);
-- If the clock advances between the job's expiry and the scheduler's commit, the commit counts as
-- late, and the outcome is retained for another hour.
CALL later('3 days',
	'SELECT NOT EXISTS (SELECT FROM jobq.jobs) AND NOT EXISTS (SELECT FROM jobq_internal.outcome)');
SELECT how, left(outcome(format($$SELECT jobq.enqueue('next', after => '{%s}', after_dead => 'cancel')$$, id)), 5)
	FROM forgotten;
SELECT outcome(format($$SELECT jobq.enqueue('next', after => '{%s}')$$, :rolled_back));
SELECT jobq.enqueue('next', '"anyway"', after => ARRAY[:rolled_back], after_dead => 'run') > 0 AS enqueued;
SELECT waits(), take('next'), done('anyway');
-- The dependencies view and await() report a missing job as unknown rather than deleted, because it
-- may have completed.
SELECT jobq.enqueue('brief', '"unkept"') AS unkept \gset
SELECT take('brief'), done('unkept');
SELECT jobq.enqueue('next', '"unsure"', after => ARRAY[:unkept], after_dead => 'run') AS unsure \gset
SELECT state FROM jobq.dependencies WHERE job_id = :unsure;
SELECT * FROM jobq.verify();
SELECT a.status, a.state, jobq.complete(d.job_id, d.token)
	FROM jobq.dequeue('next') d, jobq.await(d.job_id, d.token, ARRAY[:unkept]) a;
-- Unknown dependencies stay in the view across a redrive and a suspension, and await() can add
-- more.
SELECT jobq.enqueue('next', '"curious"', after => ARRAY[:unkept], after_dead => 'run') AS curious \gset
SELECT jobq.enqueue('brief', '"slow"') AS slow \gset
SELECT take('next'), failed('curious', retry => false), jobq.redrive('next');
SELECT a.status FROM jobq.dequeue('next') d, jobq.await(d.job_id, d.token, ARRAY[:rolled_back, :slow]) a;
SELECT state, waits FROM jobq.dependencies WHERE job_id = :curious ORDER BY on_job;
-- After run_now(), the dependency stays in the view, and its state is updated when the completion
-- commits.
SELECT run_now(ARRAY[:curious]), take('brief');
BEGIN;
SELECT done('slow');
SELECT state, waits FROM jobq.dependencies WHERE job_id = :curious ORDER BY on_job;
COMMIT;
SELECT state, waits FROM jobq.dependencies WHERE job_id = :curious ORDER BY on_job;
SELECT take('next');
SELECT a.state FROM hand h, jobq.await(h.job_id, h.token, ARRAY[:rolled_back, :unkept, :slow]) a
	WHERE h.n = (SELECT max(n) FROM hand);
SELECT state, waits FROM jobq.dependencies WHERE job_id = :curious ORDER BY on_job;
SELECT done('curious');

-- A redriven dependency is not shown as dead again while its new outcome is uncommitted.
SELECT jobq.enqueue('brief', '"twice"') AS twice \gset
SELECT jobq.enqueue('next', '"patient"', after => ARRAY[:twice]) AS patient \gset
SELECT take('brief'), failed('twice', retry => false);
SELECT state, waits FROM jobq.dependencies WHERE job_id = :patient;
SELECT jobq.redrive('brief');
BEGIN;
SELECT jobq.cancel(:twice);
SELECT state, waits FROM jobq.dependencies WHERE job_id = :patient;
ROLLBACK;
BEGIN;
SELECT take('brief'), done('twice');
SELECT state, waits FROM jobq.dependencies WHERE job_id = :patient;
COMMIT;
SELECT take('next'), done('patient');

-- A transaction can depend on a job that it has just finished, even in a queue without history.
SELECT count(*) FROM jobq.enqueue_many('brief', '["good", "bad"]');
SELECT id('good') AS good, id('bad') AS bad, take('brief') \gset
BEGIN;
SELECT done('good'), jobq.cancel(:bad);
SELECT jobq.enqueue('next', '"after good"', after => ARRAY[:good]) > 0 AS enqueued,
	jobq.enqueue('next', '"after bad"', after => ARRAY[:bad], after_dead => 'cancel') > 0 AS enqueued;
COMMIT;
SELECT states('next'), take('next'), done('after good');

-- Set up three dependents: a batch callback, and jobs enqueued before and after their dependencies
-- finish.
CREATE FUNCTION finish(job text) RETURNS boolean LANGUAGE sql AS $$
	SELECT jobq.complete(job_id, token, to_jsonb('result of ' || $1))
	FROM hand WHERE n = (SELECT max(n) FROM hand WHERE job = $1)$$;
SELECT jobq.alter_queue('kept', keep_dead => '30 days');
SELECT jobq.open_batch('next', '"callback"') AS batch \gset
SELECT count(*) FROM jobq.enqueue_many('brief', '["m1", "m2"]', name => 'part', batch => :batch);
SELECT count(*) FROM jobq.enqueue_many('kept', '["m3", "m4"]', batch => :batch);
SELECT jobq.enqueue('brief', '"d1"') AS d1, jobq.enqueue('kept', '"d2"') AS d2, jobq.enqueue('kept', '"d3"') AS d3 \gset
SELECT jobq.enqueue('next', '"early"', after => ARRAY[:d1, :d2]) AS early \gset
SELECT take('brief', 10), take('kept', 10);
SELECT finish('m1'), finish('m3'), failed('m4', retry => false), finish('d1'), finish('d2'), finish('d3');
SELECT jobq.enqueue('next', '"late"', after => ARRAY[:d3]) AS late \gset
SELECT * FROM jobq.batch(:batch);
SELECT name, state, result, error FROM jobq.members(:batch);
SELECT finish('m2'), jobq.close_batch(:batch);

-- The results remain available after the history has expired and the scheduler has rechecked the
-- retained outcomes.
CALL later('9 days',
	$$SELECT NOT EXISTS (SELECT FROM jobq_internal.history)
		AND NOT EXISTS (
			SELECT FROM jobq_internal.member WHERE check_at < jobq.clock() - interval '1 day')
		AND NOT EXISTS (
			SELECT FROM jobq_internal.outcome WHERE check_at < jobq.clock() - interval '1 day')$$);
SELECT jobq.redrive('kept');
SELECT * FROM jobq.batch(:batch);
SELECT take('kept'), finish('m4');
SELECT j.payload, j.state, d.state, d.waits, d.result
	FROM jobq.dependencies d JOIN jobq.jobs j USING (job_id) ORDER BY job_id, on_job;
SELECT queue, state, result, masked(explanation(:d1)) ~ '^The job completed at' AS explained FROM jobq.job(:d1);
CALL jobq.wait_job(:d3);
SELECT result FROM jobq.members(:batch, (SELECT job_id FROM jobq.members(:batch, max_jobs => 1)), 2);

-- Member outcomes are retained while the callback is dead, and until it expires from the history.
SELECT take('next', 10), finish('early'), finish('late'), failed('callback', retry => false);
CALL later('8 days', 'SELECT count(*) = 4 FROM jobq_internal.member');
SELECT jobq.redrive('next');
SELECT take('next'), finish('callback');
SELECT * FROM jobq.batch(:batch);
CALL later('10 days',
	'SELECT NOT EXISTS (SELECT FROM jobq_internal.member)
		AND NOT EXISTS (SELECT FROM jobq_internal.history)');
CALL later('1 day', 'SELECT NOT EXISTS (SELECT FROM jobq_internal.outcome)');
SELECT outcome(format('SELECT jobq.batch(%s)', :batch)), outcome('SELECT jobq.members(NULL)');

-- Cancelled, deleted and dropped members are counted. For members that a role cannot read, it sees
-- only the state.
SELECT jobq.create_queue('dropped');
SELECT jobq.open_batch('next', '"summary"', after_dead => 'run') AS batch \gset
SELECT count(jobq.enqueue(queue, to_jsonb(job), job, batch => :batch))
	FROM (VALUES ('brief', 'done'), ('next', 'visible'), ('brief', 'cancelled'),
		('brief', 'deleted'), ('dropped', 'dropped')) v (queue, job);
SELECT take('brief'), finish('done'), take('next'), finish('visible');
SELECT jobq.cancel(id('cancelled')), delete_jobs(ids('deleted')), jobq.drop_queue('dropped', force => true);
CREATE ROLE regress_jobq_merger;
CREATE ROLE regress_jobq_stranger;
SELECT jobq.grant_queue('next', 'regress_jobq_merger', '{consume}'),
	jobq.grant_queue('brief', 'regress_jobq_stranger', '{consume}');
SET ROLE regress_jobq_merger;
SELECT * FROM jobq.batch(:batch);
SELECT name, state, result FROM jobq.members(:batch);
SET ROLE regress_jobq_stranger;
SELECT outcome(format('SELECT jobq.members(%s)', :batch));
RESET ROLE;

SELECT * FROM jobq.verify();
