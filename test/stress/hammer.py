"""Runs small transactions in tight server-side loops, to find races that slower clients miss.

Each transaction records the jobs it enqueued in stress.put, and those it completed in stress.done.
At the end, the two tables must match and no job may be stranded. The rescan for lost tickets is
disabled, since it would hide bugs. There are four parts:

    claim   Producers commit out of ID order, or roll back. Consumers claim, complete, fail,
            release and roll back. Any ticket that the claim cursor skips is stranded.
    share   Several sessions concurrently complete, fail or release jobs from one lease.
            Some jobs are given to two sessions at once.
    expire  Like share, but the leases are so short that they expire while in use.
    cancel  Many leases expire at once, so that their jobs are canceled or fail. Each job
            must keep its own payload.
"""

import multiprocessing
import time

import psycopg2

QUEUE = "s_hammer"
LIMIT = 300  # timeout for each part, in seconds

SETUP = """
CREATE TABLE stress.put (id bigint NOT NULL);
CREATE TABLE stress.done (id bigint NOT NULL);
CREATE TABLE stress.stop (); -- a row tells the consumers to stop
CREATE TABLE stress.shared (id bigint NOT NULL, token bigint NOT NULL) WITH (autovacuum_vacuum_threshold = 1000);

CREATE PROCEDURE stress.produce(rounds int, seed float8) LANGUAGE plpgsql AS $$
DECLARE
	urgency int;
BEGIN
	PERFORM setseed(seed);
	FOR i IN 1 .. rounds LOOP
		urgency := CASE WHEN random() < 0.8 THEN 1000 ELSE (random() * 2)::int END;
		INSERT INTO stress.put SELECT jobq.enqueue('s_hammer', priority => urgency);
		IF random() < 0.1 THEN
			INSERT INTO stress.put SELECT job_id FROM jobq.enqueue_many('s_hammer', '[{}, {}, {}, {}, {}]', priority => urgency);
		END IF;
		IF random() < 0.15 THEN
			BEGIN
				INSERT INTO stress.put SELECT jobq.enqueue('s_hammer', priority => urgency);
				IF random() < 0.5 THEN
					RAISE EXCEPTION 'undo';
				END IF;
			EXCEPTION WHEN raise_exception THEN
			END;
		END IF;
		IF random() < 0.15 THEN
			-- another one commits meanwhile, with a higher id
			PERFORM pg_sleep(random() * 0.004);
		END IF;
		IF random() < 0.1 THEN
			ROLLBACK;
		ELSE
			COMMIT;
		END IF;
	END LOOP;
END
$$;

CREATE PROCEDURE stress.consume(seed float8) LANGUAGE plpgsql AS $$
DECLARE
	ids bigint[];
	tokens bigint[];
	fate float8;
BEGIN
	PERFORM setseed(seed);
	WHILE NOT EXISTS (SELECT FROM stress.stop) LOOP
		fate := random();
		IF fate < 0.07 THEN
			-- a subtransaction's take is undone, and the next one sees the same jobs
			BEGIN
				PERFORM count(*) FROM jobq.dequeue('s_hammer', 1 + (random() * 20)::int, '60 s');
				RAISE EXCEPTION 'undo';
			EXCEPTION WHEN raise_exception THEN
			END;
		END IF;
		SELECT array_agg(job_id), array_agg(token) INTO ids, tokens
			FROM jobq.dequeue('s_hammer', 1 + (random() * random() * 30)::int, '60 s');
		IF ids IS NULL THEN
			COMMIT;
			PERFORM pg_sleep(0.001);
			CONTINUE;
		END IF;
		IF fate > 0.93 THEN
			IF fate > 0.97 THEN
				PERFORM pg_sleep(random() * 0.003);
			END IF;
			ROLLBACK;
			CONTINUE;
		ELSIF fate > 0.90 THEN
			PERFORM jobq.release_many(ids, tokens);
		ELSIF fate > 0.87 THEN
			PERFORM jobq.fail_many(ids, tokens, 'hammer', '0');
		ELSE
			INSERT INTO stress.done SELECT job_id FROM jobq.complete_many(ids, tokens) WHERE status = 'ok';
		END IF;
		COMMIT;
	END LOOP;
END
$$;

CREATE PROCEDURE stress.share(length float8, seed float8) LANGUAGE plpgsql AS $$
DECLARE
	ids bigint[];
	tokens bigint[];
	fate float8;
BEGIN
	PERFORM setseed(seed);
	WHILE NOT EXISTS (SELECT FROM stress.stop) LOOP
		WITH p AS (
			DELETE FROM stress.shared WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM stress.shared LIMIT 1 + (random() * random() * 20)::int FOR UPDATE SKIP LOCKED))
			RETURNING id, token)
		SELECT array_agg(id ORDER BY id, token), array_agg(token ORDER BY id, token) INTO ids, tokens FROM p;
		fate := random();
		IF ids IS NULL OR fate < 0.05 THEN
			ROLLBACK;
			-- some are handed to two sessions
			INSERT INTO stress.shared SELECT job_id, token
				FROM jobq.dequeue('s_hammer', 1 + (random() * random() * 100)::int, length * (0.5 + random()) * interval '1 s'),
					generate_series(1, CASE WHEN random() < 0.6 THEN 2 ELSE 1 END)
				ORDER BY generate_series, job_id;
		ELSIF fate < 0.15 THEN
			PERFORM jobq.release_many(ids, tokens);
		ELSIF fate < 0.25 THEN
			PERFORM jobq.fail_many(ids, tokens, 'hammer', '0');
		ELSIF fate < 0.40 THEN
			-- a heartbeat that moves the lease's row, its commit a little later
			PERFORM jobq.extend_many(ids, tokens, length * interval '1 s');
			PERFORM pg_sleep(random() * 0.003);
			INSERT INTO stress.shared SELECT * FROM unnest(ids, tokens);
		ELSIF fate < 0.45 THEN
			-- held over a moment, then given up
			PERFORM jobq.complete_many(ids, tokens);
			PERFORM pg_sleep(random() * 0.002);
			ROLLBACK;
		ELSIF fate < 0.50 THEN
			BEGIN
				PERFORM jobq.release_many(ids, tokens);
				RAISE EXCEPTION 'undo';
			EXCEPTION WHEN raise_exception THEN
				INSERT INTO stress.done SELECT job_id FROM jobq.complete_many(ids, tokens) WHERE status = 'ok';
			END;
		ELSIF fate < 0.60 THEN
			-- the lowest id: jobs are locked in that order
			BEGIN
				IF ids[1] & 1 = 0 THEN
					PERFORM jobq.assert_lease(ids[1], tokens[1]);
				ELSE
					PERFORM jobq.step(ids[1], tokens[1], 'hammer');
				END IF;
				IF fate < 0.53 THEN
					PERFORM jobq.fail_many(ids, tokens, 'hammer', '0');
				ELSE
					INSERT INTO stress.done SELECT job_id FROM jobq.complete_many(ids, tokens) WHERE status = 'ok';
				END IF;
			EXCEPTION
				WHEN SQLSTATE 'JQ001' THEN
					INSERT INTO stress.done SELECT job_id FROM jobq.complete_many(ids, tokens) WHERE status = 'ok';
				WHEN deadlock_detected THEN
					IF ids[1] & 1 = 1 THEN
						RAISE;
					END IF;
					-- another one has asserted the same job, and both would end it
					INSERT INTO stress.shared SELECT * FROM unnest(ids, tokens);
			END;
		ELSE
			INSERT INTO stress.done SELECT job_id FROM jobq.complete_many(ids, tokens) WHERE status = 'ok';
		END IF;
		IF random() < 0.4 THEN
			PERFORM pg_sleep(random() * 0.004);
		END IF;
		COMMIT;
	END LOOP;
END
$$;
"""

# Completes the jobs that are already claimed, then claims and completes the rest.
FINISH = (
    """WITH p AS MATERIALIZED (DELETE FROM stress.shared RETURNING id, token)
		INSERT INTO stress.done SELECT c.job_id FROM (SELECT array_agg(id) AS ids, array_agg(token) AS tokens FROM p) a,
			jobq.complete_many(a.ids, a.tokens) c WHERE c.status = 'ok'""",
    """WITH j AS MATERIALIZED (SELECT job_id, token FROM jobq.dequeue('s_hammer', 10000, '60 s'))
		INSERT INTO stress.done SELECT c.job_id FROM (SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens FROM j) a,
			jobq.complete_many(a.ids, a.tokens) c WHERE c.status = 'ok'""",
)


def client(errors, sql, params):
    try:
        conn = psycopg2.connect(application_name="hammer")
        conn.autocommit = True
        cur = conn.cursor()
        # This test never crashes the server, and WAL flushes would be the bottleneck.
        cur.execute("SET synchronous_commit = off")
        cur.execute(sql, params)
    except psycopg2.Error as e:
        errors.put(str(e).strip().replace("\n", " / "))


def jobs_left(cur):
    cur.execute("SELECT count(*) FROM jobq_internal.job")
    return cur.fetchone()[0]


def finish(cur):
    """Completes all jobs, giving up after 20 seconds without progress. Returns how many remain."""
    before, deadline = None, 0
    while left := jobs_left(cur):
        if left != before:
            before, deadline = left, time.monotonic() + 20
        elif time.monotonic() > deadline:
            break
        for sql in FINISH:
            cur.execute(sql)
        time.sleep(0.02)  # some jobs back off for a moment
    return left


def part(cur, producers, consumers):
    """Runs the clients and drains the queue. Returns (error messages, number of jobs)."""
    cur.execute("TRUNCATE stress.put, stress.done, stress.shared, stress.stop")
    fork = multiprocessing.get_context("fork")
    errors = fork.SimpleQueue()
    ps = [
        fork.Process(target=client, args=(errors, *c), daemon=True) for c in producers + consumers
    ]
    for p in ps:
        p.start()
    wrong, last_checks = [], 10
    deadline = time.monotonic() + LIMIT
    # After the producers exit, give the consumers a few more iterations to catch up.
    while last_checks and time.monotonic() < deadline and not wrong:
        time.sleep(0.3)
        cur.execute("SELECT rule, detail FROM jobq.verify()")
        wrong += ["verify, meanwhile: %s: %s" % r for r in cur.fetchall()]
        if not any(p.is_alive() for p in ps[: len(producers)]):
            last_checks = last_checks - 1 if jobs_left(cur) else 0
    cur.execute("INSERT INTO stress.stop DEFAULT VALUES")
    for p in ps:
        p.join(max(0, deadline - time.monotonic()))
        if p.exitcode is None:
            wrong.append("a client does not end")
            p.kill()
    while not errors.empty():
        wrong.append("a client ended with: " + errors.get())
    left = finish(cur)
    cur.execute("""SELECT (SELECT count(*) FROM stress.put), (SELECT count(*) FROM stress.done), (SELECT count(DISTINCT id) FROM stress.done),
		(SELECT count(*) FROM (SELECT id FROM stress.put EXCEPT SELECT id FROM stress.done) x),
		(SELECT count(*) FROM (SELECT id FROM stress.done EXCEPT SELECT id FROM stress.put) x),
		(SELECT count(*) FROM jobq_internal.ready), (SELECT count(*) FROM jobq_internal.delayed), (SELECT count(*) FROM jobq_internal.lease)""")
    put, done, distinct, missing, extra, ready, delayed, lease = cur.fetchone()
    if left:
        wrong.append(
            "%d of %d jobs are left and cannot be taken: %d ready and %d delayed tickets, %d leases"
            % (left, put, ready, delayed, lease)
        )
    if done != distinct:
        wrong.append("%d jobs were completed more than once" % (done - distinct))
    if missing != left or extra:
        wrong.append(
            "%d jobs were never completed, %d completed that nobody put in"
            % (missing - left, extra)
        )
    cur.execute("SELECT rule, detail FROM jobq.verify()")
    wrong += ["verify: %s: %s" % r for r in cur.fetchall()]
    return wrong, put


def cancel(cur):
    cur.execute("SELECT jobq.alter_queue(%s, keep_completed => '1 hour')", (QUEUE,))
    cur.execute("""CREATE TABLE stress.sent AS SELECT n, job_id AS id FROM jobq.enqueue_many('s_hammer',
			(SELECT jsonb_agg(jsonb_build_object('n', n, 'pad', repeat('x', n % 100)) ORDER BY n) FROM generate_series(1, 600) n))
		JOIN generate_series(1, 600) n ON n = ord""")
    # Use one transaction, so that the leases can't be reclaimed before we cancel their jobs.
    cur.execute("""SELECT count(*) FROM jobq.dequeue('s_hammer', 600, '200 ms');
		SELECT count(*) FROM (SELECT jobq.cancel(id) AS answer FROM stress.sent WHERE n % 4 <> 0) c WHERE answer = 'active'""")
    cancelled = cur.fetchone()[0]
    finish(cur)
    cur.execute("""SELECT count(h.id) FILTER (WHERE h.state = 'x'), count(h.id) FILTER (WHERE h.state = 'c'),
			count(*) FILTER (WHERE (h.payload->>'n')::int IS DISTINCT FROM s.n)
		FROM stress.sent s LEFT JOIN jobq_internal.history h ON h.id = s.id""")
    row = cur.fetchone()
    if (cancelled, *row) != (450, 450, 150, 0):
        return [
            "of 600 jobs, %d of them cancelled: %d cancelled, %d completed, %d with another payload"
            % ((cancelled,) + row)
        ], 600
    return [], 600


def run(conn, rng, rounds, parts=("claim", "share", "expire", "cancel")):
    """Runs each part, yielding (name, error messages, number of jobs).

    `rounds` is the total number of producer transactions. `conn` must be in autocommit mode.
    """
    cur = conn.cursor()
    cur.execute(SETUP)
    # A short lease can expire five times in a row, so set on_crash to keep that from making the job
    # a dead job.
    cur.execute(
        """SELECT jobq.create_queue(%s, max_attempts => 100000, keep_completed => '0', backoff => 'fixed',
		backoff_base => '10 ms', on_crash => 'fail')""",
        (QUEUE,),
    )
    cur.execute("SELECT current_setting('jobq.rescan_interval')")
    rescan = cur.fetchone()[0]
    set_rescan(cur, "0")
    n = max(rounds // (6 + 3 + 3), 1)

    def calls(count, procedure, *params):
        return [("CALL stress." + procedure, (*params, rng.uniform(-1, 1))) for _ in range(count)]

    for name in parts:
        if name == "cancel":
            yield (name, *cancel(cur))
            continue
        if name == "claim":
            producers, consumers = calls(6, "produce(%s, %s)", n), calls(4, "consume(%s)")
        else:
            length = 60.0 if name == "share" else 0.006
            producers, consumers = calls(3, "produce(%s, %s)", n), calls(6, "share(%s, %s)", length)
        wrong, put = part(cur, producers, consumers)
        yield name, wrong[:8] + ["and %d more" % (len(wrong) - 8)] * (len(wrong) > 8), put
        cur.execute("SELECT jobq.purge_queue(%s)", (QUEUE,))
    set_rescan(cur, rescan)
    cur.execute("SELECT jobq.drop_queue(%s, force => true)", (QUEUE,))


def set_rescan(cur, value):
    cur.execute("ALTER SYSTEM SET jobq.rescan_interval = %s", (value,))
    cur.execute("SELECT pg_reload_conf()")
