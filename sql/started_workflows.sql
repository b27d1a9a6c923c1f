-- A job that has saved a step is marked dead when its TTL passes, whoever notices that first.
\i sql/include/setup.sql
\pset tuples_only on
\pset format unaligned
SELECT jobq.create_queue('failures'), jobq.create_queue('q', dead_letter_queue => 'failures',
	events => '{dead,expired}');
CREATE PROCEDURE start(name text, has_step boolean, group_key text DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
	d jobq.delivery;
BEGIN
	PERFORM jobq.enqueue('q', name => name, unique_key => name, group_key => group_key, expires_in => '1 h');
	COMMIT;
	SELECT * INTO d FROM jobq.dequeue('q');
	IF has_step THEN
		PERFORM jobq.step(d.job_id, d.token, 'charge', '"ch_1"');
	END IF;
	PERFORM jobq.suspend(d.job_id, d.token, 'packed');
END $$;
CALL start('scheduler', true);
CALL start('no step', false);
CALL start('grouped', true, 'g');
CALL start('claim', true);
CALL start('enqueue', true);
SELECT jobq.enqueue('q', name => 'behind', group_key => 'g') > 0;

SELECT jobq.find_job('q', 'claim') AS late \gset
-- The scheduler skips the two jobs that this transaction has locked.
BEGIN;
SELECT jobq.signal(jobq.find_job('q', 'claim'), 'packed'), jobq.signal(jobq.find_job('q', 'enqueue'), 'packed');
SELECT jobq.test_clock('2 h') > now();
SELECT jobq.signal(:late, 'shipped');
SELECT jobq.enqueue('q', name => 'new', unique_key => 'enqueue', delay => '1 day') > 0;
SELECT count(*) FILTER (WHERE name = 'claim') FROM jobq.dequeue('q');
COMMIT;
CALL becomes_true($$SELECT count(*) = 4 FROM jobq.dead_letters$$);
CALL becomes_true($$SELECT count(*) = 1 FROM jobq.jobs WHERE state = 'expired'$$);
SELECT name, reason, outdated, last_error FROM jobq.dead_letters ORDER BY job_id;
SELECT count(*) FROM jobq.jobs WHERE queue = 'failures';
SELECT event, count(*) FROM jobq.events(queue => 'q') WHERE event <> 'lost' GROUP BY 1 ORDER BY 1;
SELECT kind, jobs FROM jobq.problems() WHERE kind = 'dead_jobs';
SELECT count(*) FROM jobq.groups WHERE state = 'blocked';

-- Only a retry by ID runs it, with its steps.
SELECT jobq.redrive('q'), jobq.redrive('q', ARRAY(SELECT job_id FROM jobq.dead_letters WHERE name = 'scheduler'));
SELECT steps FROM jobq.dequeue('q', 9) WHERE name = 'scheduler';
SELECT * FROM jobq.verify();
