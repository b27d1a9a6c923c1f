-- Producers, workers and oracle for order.py.
CREATE EXTENSION jobq;
CREATE SCHEMA stress;

-- Groups a, b and c are ordered, and groups p and s are parallel. Group s has only one worker, so
-- that we can tell in which order its jobs start.
SELECT jobq.create_queue('ordered', group_lease => '1 h'),
	jobq.create_queue('p', group_concurrency => 20, lease => '1 h', group_lease => '1 h'),
	jobq.create_queue('s', group_concurrency => 20, lease => '1 h', group_lease => '1 h');

CREATE TABLE stress.counter (key text PRIMARY KEY, value int);
INSERT INTO stress.counter VALUES ('a', 0), ('b', 0), ('c', 0);
CREATE TABLE stress.sent (sent bigserial PRIMARY KEY, job_id bigint, key text, priority int,
	producer int, xact xid8 DEFAULT pg_current_xact_id());
CREATE TABLE stress.ran (ran bigserial, job_id bigint, value int);
CREATE INDEX ON stress.ran (job_id);
CREATE TABLE stress.read_by_first ();
CREATE TABLE stress.read_by_pivot ();

CREATE PROCEDURE stress.produce(producer int, kind text, commits int, pause float8)
LANGUAGE plpgsql AS $$
DECLARE
	keys CONSTANT text[] := '{a,a,a,b,b,c,p,s}';
	one text;
	other text;
	k text;
	v int;
	priority int;
BEGIN
	FOR i IN 1..commits LOOP
		PERFORM pg_sleep(pause * random());
		IF kind = 'serializable' THEN
			INSERT INTO stress.read_by_pivot DEFAULT VALUES;
		END IF;
		one := keys[1 + floor(random() * 8)];
		other := CASE WHEN random() < 0.4 THEN keys[1 + floor(random() * 8)] ELSE one END;
		FOR j IN 1..1 + floor(random() ^ 2 * 8) LOOP
			k := CASE WHEN j % 2 = 1 THEN one ELSE other END;
			priority := CASE WHEN k IN ('p', 's') THEN floor(random() * 3) END;
			v := NULL;
			-- Lock at most one counter per transaction, so that the test itself can't deadlock.
			IF kind = 'counter' AND k = one THEN
				UPDATE stress.counter SET value = value + 1 WHERE key = k RETURNING value INTO v;
			END IF;
			INSERT INTO stress.sent (job_id, key, priority, producer) VALUES (
				jobq.enqueue(CASE WHEN k IN ('p', 's') THEN k ELSE 'ordered' END,
					jsonb_build_object('value', v), group_key => k, priority => priority),
				k, priority, producer);
		END LOOP;
		COMMIT;
	END LOOP;
END $$;

-- The dequeue wait is longer than the test's timeout, so a lost wakeup fails the test.
CREATE PROCEDURE stress.work(queue text) LANGUAGE plpgsql AS $$
DECLARE
	most int;
	ids bigint[];
	tokens bigint[];
	counts int[];
BEGIN
	FOR i IN 1..1000 LOOP
		-- The test holds this lock while it builds a backlog.
		PERFORM pg_advisory_lock_shared(1), pg_advisory_unlock_shared(1);
		most := 1 + floor(random() ^ 2 * 30);
		SELECT array_agg(job_id), array_agg(token), array_agg((payload->>'value')::int)
			INTO ids, tokens, counts
			FROM jobq.dequeue(queue, most, wait => '1 min', group_batch => most);
		-- Even an empty claim may hold a group's ticket, which is only put back at commit.
		IF ids IS NULL OR random() < 0.8 THEN
			COMMIT;
		END IF;
		CONTINUE WHEN ids IS NULL;
		INSERT INTO stress.ran (job_id, value) SELECT * FROM unnest(ids, counts);
		PERFORM FROM jobq.complete_many(ids, tokens);
		COMMIT;
	END LOOP;
END $$;

CREATE VIEW stress.violations (rule, detail) AS
WITH runs AS (
	SELECT *, row_number() OVER (PARTITION BY key ORDER BY ran) AS place,
		count(value) OVER (PARTITION BY key ORDER BY ran) AS due,
		lag(sent) OVER (PARTITION BY key, priority, producer ORDER BY ran) AS sent_before
	FROM stress.sent JOIN stress.ran USING (job_id) WHERE key <> 'p'
), commits AS (
	SELECT xact, key, min(place) AS first, max(place) AS last, count(*) AS jobs
	FROM runs WHERE key <> 's' GROUP BY xact, key
), pairs AS (
	SELECT xact, x.key AS one, y.key AS other,
		y.first < lag(y.first) OVER (PARTITION BY x.key, y.key ORDER BY x.first) AS crossed
	FROM commits x JOIN commits y USING (xact) WHERE x.key < y.key
)
SELECT 'once', format('job %s has %s runs; committed: %s', job_id, count(ran), count(sent) > 0)
	FROM stress.sent FULL JOIN stress.ran USING (job_id)
	GROUP BY job_id HAVING count(ran) <> 1 OR count(sent) <> 1
UNION ALL
SELECT 'counter', format('job %s of group %s has the value %s, not %s', job_id, key, value, due)
	FROM runs WHERE value <> due
UNION ALL
SELECT 'session', format('job %s of group %s ran after a later one of its producer', job_id, key)
	FROM runs WHERE sent < sent_before
UNION ALL
SELECT 'adjacent', format('other jobs ran between those of transaction %s in group %s', xact, key)
	FROM commits WHERE last - first >= jobs
UNION ALL
SELECT 'two groups', format('transaction %s follows another in %s, but not in %s', xact, one, other)
	FROM pairs WHERE crossed
UNION ALL
SELECT 'verify', rule || ': ' || detail FROM jobq.verify();
