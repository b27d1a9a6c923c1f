# Stress test for dependencies and batches, with producers, workers, an administrator, terminated
# sessions and a server crash. No job may start before its after_dead policy allows, be stranded, or
# complete twice.
#
# Each transaction also records what it did in the test's own tables: dependencies added, batches
# opened and closed, and jobs deleted, forced, redriven or completed. Other outcomes come from
# jobq.job(). Workers validate each job with a fresh snapshot right after claiming it. We look for
# stuck jobs while the workload runs, and check every job's final state against its policy.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

my $seconds = $ENV{JOBQ_DEPENDENCY_SECONDS} || 0;    # minimum duration
my $starts = 150;                                    # minimum number of dependents to start
my $seed = $ENV{JOBQ_DEPENDENCY_SEED} || time % 1000000;
my $workers = 8;
my $producers = 2;
my $bound = 30;    # seconds allowed for a job to become ready after its dependencies finish
note("seed $seed; repeat with JOBQ_DEPENDENCY_SEED=$seed");
srand($seed);

# We use debug points to stall commits briefly, which widens the race windows.
$node = jobq_node('load',
	conf =>
	  "max_connections = 60\nrestart_after_crash = on\njobq.rescan_interval = 1s\njobq.commit_timeout = 0\njit = off\n"
);
need_debug_points();

sql(q{
	CREATE TABLE planned (job_id bigint, on_job bigint, at timestamptz DEFAULT clock_timestamp(),
		PRIMARY KEY (job_id, on_job));
	CREATE INDEX ON planned (on_job);
	CREATE TABLE policy (job_id bigint PRIMARY KEY, policy text, batch boolean);
	CREATE TABLE closed (job_id bigint PRIMARY KEY);
	CREATE TABLE removed (job_id bigint, at timestamptz DEFAULT clock_timestamp());
	CREATE TABLE forced (job_id bigint);
	CREATE TABLE redriven (job_id bigint);
	CREATE TABLE completed (job_id bigint, at timestamptz DEFAULT clock_timestamp());
	CREATE INDEX ON completed (job_id);
	CREATE INDEX ON removed (job_id);
	CREATE INDEX ON redriven (job_id);
	CREATE TABLE begun (job_id bigint, members bigint);
	CREATE TABLE violation (what text, job_id bigint, detail text);
	CREATE TABLE stop_at (at timestamptz);
	SELECT jobq.create_queue('w' || n, lease => '2 s', max_attempts => 3, backoff => 'fixed',
			backoff_base => '20 ms', on_dead => 'skip')
		FROM generate_series(0, 2) n;

	-- Return a job's final state, or null if it is unfinished. A job deleted after completing counts
	-- as completed. This function and ended_for() run for every dependency, so they use PL/pgSQL
	-- to cache their plans, and callers use OFFSET 0 to evaluate them only once per row.
	CREATE FUNCTION ended(job bigint) RETURNS text LANGUAGE plpgsql STABLE AS $$
	BEGIN
		RETURN CASE WHEN EXISTS (SELECT FROM completed c WHERE c.job_id = job) THEN 'completed'
			WHEN EXISTS (SELECT FROM removed r WHERE r.job_id = job) THEN 'deleted'
			ELSE (SELECT nullif(j.state,
					CASE WHEN j.state IN ('completed', 'dead', 'cancelled', 'expired') THEN ''
						ELSE j.state END)
				FROM jobq.job(job) j) END;
	END
	$$;
	-- Like ended(), but as seen by a dependent. A dependency deleted before or while the dependent
	-- was enqueued is reported as unknown, which the checks treat like completed.
	CREATE FUNCTION ended_for(job bigint, on_job bigint) RETURNS text LANGUAGE plpgsql STABLE AS $$
	BEGIN
		RETURN CASE WHEN EXISTS (SELECT FROM removed r JOIN planned d ON d.on_job = r.job_id
						WHERE d.job_id = ended_for.job AND d.on_job = ended_for.on_job
							AND r.at < d.at + interval '3 s')
					AND NOT EXISTS (SELECT FROM completed c WHERE c.job_id = ended_for.on_job)
				THEN 'unknown'
			ELSE ended(on_job) END;
	END
	$$;
	CREATE FUNCTION was_redriven(job bigint) RETURNS boolean LANGUAGE sql STABLE AS
		$$ SELECT EXISTS (SELECT FROM redriven r WHERE r.job_id = job) $$;

	-- Record a violation if a claimed job should not have started yet.
	CREATE FUNCTION check_start(job bigint) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		p policy;
	BEGIN
		SELECT * INTO p FROM policy WHERE job_id = job;
		IF NOT FOUND OR EXISTS (SELECT FROM forced f WHERE f.job_id = job) THEN
			RETURN;
		END IF;
		INSERT INTO violation
			SELECT 'started too early', job,
				format('policy %s: job %s is %s', p.policy, d.on_job, coalesce(e, 'not over'))
			FROM (SELECT d.on_job, ended_for(job, d.on_job) AS e
				FROM planned d WHERE d.job_id = job OFFSET 0) d
			WHERE CASE p.policy WHEN 'run' THEN e IS NULL AND NOT was_redriven(d.on_job)
				ELSE e IS NULL OR e NOT IN ('completed', 'unknown') END;
		IF p.batch AND NOT EXISTS (SELECT FROM closed c WHERE c.job_id = job) THEN
			INSERT INTO violation VALUES ('started while open', job, p.policy);
		END IF;
		INSERT INTO begun SELECT job, count(*) FROM planned d WHERE d.job_id = job;
	END
	$$;

	-- Record a new job's dependencies.
	CREATE FUNCTION plan(job bigint, after bigint[], after_dead text, of bigint) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		IF after IS NOT NULL THEN
			INSERT INTO policy VALUES (job, after_dead, false) ON CONFLICT DO NOTHING;
			INSERT INTO planned SELECT job, a FROM unnest(after) a ON CONFLICT DO NOTHING;
		END IF;
		IF of IS NOT NULL THEN
			INSERT INTO planned VALUES (of, job);
		END IF;
	END
	$$;
	CREATE FUNCTION any_queue() RETURNS text LANGUAGE sql AS $$ SELECT 'w' || floor(random() * 3) $$;
	CREATE FUNCTION any_policy() RETURNS text LANGUAGE sql AS
		$$ SELECT (ARRAY['wait', 'cancel', 'run'])[1 + floor(random() * 3)] $$;
	CREATE FUNCTION any_group() RETURNS text LANGUAGE sql AS
		$$ SELECT CASE WHEN random() < 0.2 THEN 'g' || floor(random() * 6) END $$;
	-- Pick n random recent jobs, in any state.
	CREATE FUNCTION some_jobs(n int) RETURNS bigint[] LANGUAGE sql AS $$
		SELECT array_agg(id) FROM (
			SELECT id
			FROM (SELECT id FROM (SELECT on_job AS id FROM planned ORDER BY on_job DESC LIMIT 300) l
				UNION SELECT job_id FROM (SELECT job_id FROM completed ORDER BY at DESC LIMIT 20) c) x
			ORDER BY random() LIMIT n) y $$;
	CREATE FUNCTION put(queue text, after bigint[] DEFAULT NULL, after_dead text DEFAULT 'wait',
			of bigint DEFAULT NULL)
		RETURNS bigint LANGUAGE plpgsql AS $$
	DECLARE
		job bigint;
	BEGIN
		job := jobq.enqueue(queue, jsonb_build_object('batch', of),
			priority => 990 + (random() * 20)::int,
			delay => CASE WHEN random() < 0.05 THEN '50 ms' END::interval, group_key => any_group(),
			after => after, after_dead => after_dead, batch => of);
		PERFORM plan(job, after, after_dead, of);
		RETURN job;
	END
	$$;
	CREATE FUNCTION open(queue text, after_dead text, of bigint DEFAULT NULL) RETURNS bigint LANGUAGE plpgsql AS $$
	DECLARE
		job bigint := jobq.open_batch(queue, group_key => any_group(), after_dead => after_dead, batch => of);
	BEGIN
		INSERT INTO policy VALUES (job, after_dead, true);
		IF of IS NOT NULL THEN
			INSERT INTO planned VALUES (of, job);
		END IF;
		RETURN job;
	END
	$$;
	CREATE FUNCTION close(batch bigint) RETURNS void LANGUAGE plpgsql AS $$
	BEGIN
		IF jobq.close_batch(batch) THEN
			INSERT INTO closed VALUES (batch) ON CONFLICT DO NOTHING;
		END IF;
	END
	$$;
	-- Add n members to a batch with one enqueue_many() call.
	CREATE FUNCTION fill(batch bigint, n int, after bigint[] DEFAULT NULL,
			after_dead text DEFAULT 'wait')
		RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		ids bigint[];
	BEGIN
		SELECT array_agg(m.job_id) INTO ids
			FROM jobq.enqueue_many(
				any_queue(),
				(SELECT jsonb_agg(jsonb_build_object('batch', batch)) FROM generate_series(1, n)),
				group_keys => (SELECT array_agg(any_group()) FROM generate_series(1, n)),
				after => after, after_dead => after_dead, batch => batch) m;
		PERFORM plan(i, after, after_dead, batch) FROM unnest(ids) i;
	END
	$$;

	-- Process one claimed job. If "gently" is set, always complete it.
	CREATE FUNCTION work(job bigint, token bigint, batch bigint, gently boolean) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE
		dice float := random();
	BEGIN
		IF NOT gently AND dice < 0.08 THEN
			PERFORM jobq.fail(job, token, 'broken', retry => random() < 0.6);
			RETURN;
		ELSIF NOT gently AND dice < 0.12 THEN
			PERFORM jobq.release(job, token, CASE WHEN random() < 0.5 THEN '0' ELSE '10 ms' END::interval);
			RETURN;
		END IF;
		-- Sometimes add another member, provided that the batch is still pending.
		IF NOT gently AND batch IS NOT NULL AND random() < 0.15 AND (SELECT state = 'pending' FROM jobq.job(batch)) THEN
			BEGIN
				PERFORM put(any_queue(), CASE WHEN random() < 0.2 THEN ARRAY[job] END, any_policy(), batch);
			EXCEPTION WHEN object_not_in_prerequisite_state OR undefined_object THEN
				NULL; -- the administrator started or deleted the batch concurrently
			END;
		END IF;
		IF jobq.complete(job, token) THEN
			INSERT INTO completed VALUES (job);
		END IF;
		-- Give the commit more work to do after it resolves dependencies.
		IF NOT gently AND random() < 0.3 THEN
			PERFORM jobq.enqueue('w2', priority => 2000, group_key => 'h' || floor(random() * 50));
		END IF;
	END
	$$;
	CREATE PROCEDURE worker(seed float, gently boolean) LANGUAGE plpgsql AS $$
	DECLARE
		q text;
		j record;
		taken jsonb[];
		idle int := 0;
	BEGIN
		PERFORM setseed(seed);
		LOOP
			EXIT WHEN NOT gently AND (SELECT clock_timestamp() > at FROM stop_at);
			q := any_queue();
			SELECT array_agg(jsonb_build_object('j', d.job_id, 't', d.token, 'b',
					d.payload -> 'batch')) INTO taken
				FROM jobq.dequeue(q, 1 + floor(random() * 10)::int, group_batch => 3) d;
			COMMIT;
			IF taken IS NULL THEN
				idle := idle + 1;
				EXIT WHEN gently AND idle > 20 AND NOT EXISTS (
					SELECT FROM jobq.queues WHERE ready + delayed + active > 0);
				PERFORM pg_sleep(0.01);
				CONTINUE;
			END IF;
			idle := 0;
			FOR i IN 1 .. cardinality(taken) LOOP
				PERFORM check_start((taken[i] ->> 'j')::bigint);
				COMMIT;
				-- Losing the lease is expected here. For example, a group lease is released as soon
				-- as one of its jobs fails.
				BEGIN
					PERFORM work((taken[i] ->> 'j')::bigint, (taken[i] ->> 't')::bigint,
						(taken[i] ->> 'b')::bigint, gently);
				EXCEPTION WHEN SQLSTATE 'JQ001' OR SQLSTATE 'JQ002' THEN
					NULL;
				END;
				COMMIT;
			END LOOP;
		END LOOP;
	END
	$$;

	-- Enqueue a random dependency graph, in one or more transactions.
	CREATE PROCEDURE produce(big int) LANGUAGE plpgsql AS $$
	DECLARE
		kind int := floor(random() * 9);
		batch bigint;
		inner_batch bigint;
		job bigint;
		n int;
	BEGIN
		IF kind <= 1 THEN
			-- A batch that is filled and closed in stages
			batch := open(any_queue(), any_policy());
			n := CASE WHEN big > 0 THEN big ELSE 1 + floor(random() ^ 3 * 60)::int END;
			IF random() < 0.5 THEN
				COMMIT;
			END IF;
			IF random() < 0.9 THEN
				PERFORM fill(batch, n);
			END IF;
			IF random() < 0.3 THEN
				COMMIT;
				-- A dead member may have cancelled the batch by now.
				IF (SELECT state = 'pending' FROM jobq.job(batch)) THEN
					PERFORM fill(batch, 1 + floor(random() * 5)::int, some_jobs(2), any_policy());
				END IF;
				IF random() < 0.2 THEN
					ROLLBACK;
				END IF;
			END IF;
			COMMIT;
			PERFORM close(batch);
		ELSIF kind = 2 THEN
			-- A nested batch whose members depend on each other
			batch := open(any_queue(), any_policy());
			inner_batch := open(any_queue(), any_policy(), batch);
			PERFORM fill(inner_batch, 5), close(batch);
			job := put(any_queue(), NULL, 'wait', inner_batch);
			FOR i IN 1 .. 3 LOOP
				job := put(any_queue(), ARRAY[job], any_policy(), inner_batch);
			END LOOP;
			IF random() < 0.5 THEN
				COMMIT;
			END IF;
			PERFORM close(inner_batch);
		ELSIF kind <= 4 THEN
			-- A chain with branches
			job := put(any_queue());
			FOR i IN 1 .. 1 + floor(random() * 8)::int LOOP
				PERFORM put(any_queue(), ARRAY[job], any_policy()) FROM generate_series(1, floor(random() * 3)::int);
				job := put(any_queue(), ARRAY[job] || CASE WHEN random() < 0.3 THEN some_jobs(2) END, any_policy());
				IF random() < 0.1 THEN
					COMMIT;
				END IF;
			END LOOP;
		ELSIF kind >= 7 THEN
			-- Jobs with two dependencies that are likely to finish concurrently
			FOR i IN 1 .. 20 LOOP
				job := jobq.enqueue('w0', priority => 980);
				batch := jobq.enqueue('w0', priority => 980);
				PERFORM put('w1', ARRAY[job, batch], any_policy());
			END LOOP;
		ELSE
			-- A job that depends on random recent jobs
			job := put(any_queue(), some_jobs(1 + floor(random() * 20)::int), any_policy());
			PERFORM put(any_queue(), ARRAY[job], any_policy()) FROM generate_series(1, 3);
		END IF;
		IF random() < 0.05 THEN
			ROLLBACK;
		END IF;
		COMMIT;
	END
	$$;
	CREATE PROCEDURE producer(seed float) LANGUAGE plpgsql AS $$
	DECLARE
		n int := 0;
	BEGIN
		PERFORM setseed(seed);
		LOOP
			EXIT WHEN (SELECT clock_timestamp() > at FROM stop_at);
			IF (SELECT sum(ready) > 1500 FROM jobq.queues) THEN
				COMMIT;
				PERFORM pg_sleep(0.02);
				CONTINUE;
			END IF;
			n := n + 1;
			CALL produce(CASE WHEN n % 100 = 20 THEN 2000 ELSE 0 END);
		END LOOP;
	END
	$$;
	-- Simulate an administrator who cancels, deletes, alters, forces and redrives jobs.
	CREATE PROCEDURE meddler(seed float) LANGUAGE plpgsql AS $$
	DECLARE
		dice float;
		job bigint;
		state text;
	BEGIN
		PERFORM setseed(seed);
		LOOP
			EXIT WHEN (SELECT clock_timestamp() > at FROM stop_at);
			dice := random();
			job := (some_jobs(1))[1];
			IF dice < 0.3 THEN
				-- Pick a batch callback or another dependent.
				SELECT p.job_id INTO job
					FROM (SELECT p.job_id FROM policy p ORDER BY p.job_id DESC LIMIT 100) p
					ORDER BY random() LIMIT 1;
			END IF;
			SELECT j.state INTO state FROM jobq.job(job) j;
			dice := random();
			IF dice < 0.15 THEN
				PERFORM jobq.cancel(job);
			ELSIF dice < 0.2 THEN
				IF state IN ('ready', 'delayed', 'pending')
					AND (SELECT d.status FROM jobq.delete_jobs(ARRAY[job]) d) = 'ok' THEN
					INSERT INTO removed VALUES (job);
				END IF;
			ELSIF dice < 0.25 THEN
				-- Commit our record first, because the job may start immediately.
				IF state = 'pending' THEN
					INSERT INTO forced VALUES (job);
					COMMIT;
					PERFORM jobq.run_now(ARRAY[job]);
					-- If the job became dead meanwhile, run_now() redrove it. Undo that unrecorded redrive.
					IF (SELECT j.headers ? 'jobq_origin' FROM jobq.job(job) j) THEN
						ROLLBACK;
					END IF;
				END IF;
			ELSIF dice < 0.7 AND state IN ('ready', 'pending', 'delayed') THEN
				BEGIN
					PERFORM jobq.alter_job(job,
						run_at => CASE WHEN random() < 0.2 THEN now() + interval '50 ms' END,
						priority => 990 + (random() * 20)::int);
				EXCEPTION WHEN object_not_in_prerequisite_state OR undefined_object THEN
					NULL;
				END;
				-- Hold the lock for a while, and sometimes roll back.
				PERFORM pg_sleep(random() * 0.02);
				IF random() < 0.4 THEN
					ROLLBACK;
				END IF;
			ELSIF dice < 0.8 AND state = 'dead' AND NOT was_redriven(job) THEN
				IF (CASE WHEN dice < 0.75 THEN jobq.redrive((SELECT j.queue FROM jobq.job(job) j), ARRAY[job]) = 1
					ELSE (SELECT r.status = 'ok' FROM jobq.run_now(ARRAY[job]) r) END) THEN
					INSERT INTO redriven VALUES (job);
				END IF;
			END IF;
			COMMIT;
			PERFORM pg_sleep(0.005);
		END LOOP;
	END
	$$;

	-- Jobs that are still pending although all their dependencies have finished
	CREATE VIEW stuck AS
	WITH p AS MATERIALIZED (
		SELECT j.job_id, p.policy, p.batch AND NOT EXISTS (SELECT FROM closed c WHERE c.job_id = j.job_id) AS open
		FROM jobq.jobs j JOIN policy p USING (job_id) WHERE j.state = 'pending')
	SELECT p.job_id, p.policy, e.unfinished, e.completed, e.failed
	FROM p, LATERAL (
		SELECT count(*) FILTER (WHERE e IS NULL) AS unfinished, count(*) FILTER (WHERE e = 'completed') AS completed,
			count(*) FILTER (WHERE e <> 'completed') AS failed,
			count(*) FILTER (WHERE e = 'unknown') AS unknown
		FROM (SELECT ended_for(p.job_id, d.on_job) AS e FROM planned d WHERE d.job_id = p.job_id OFFSET 0) d) e
	WHERE unknown = 0 AND unfinished = 0 AND NOT open AND (p.policy <> 'wait' OR failed = 0);
});

my (@sessions, %ended_early);
my $number = 0;

# Starts a workload session, which runs until the time in table stop_at.
sub spawn
{
	my ($call) = @_;
	my $s = eval { JobqSession->new($node) } or return undef;
	$number++;
	$s->query(q{SET jobq.debug_point = 'depend-looked,depend-locked,backlog-precommit'})
	  if rand() < 0.6;
	$s->send(sprintf($call, (($seed * 7919 + $number * 104729) % 2000003) / 1000001.5 - 1));
	return $s;
}
my @calls =
  (('CALL worker(%f, false)') x $workers, ('CALL producer(%f)') x $producers, 'CALL meddler(%f)');

# This session keeps blocking a random debug point for a few milliseconds.
my $gate;

sub open_gate
{
	$gate = JobqSession->new($node);
	$gate->send(
		q{DO $$
			DECLARE
				point text;
			BEGIN
				LOOP
					EXIT WHEN (SELECT clock_timestamp() > at FROM stop_at);
					point := (ARRAY['depend-looked', 'depend-locked', 'backlog-precommit'])[1 + floor(random() * 3)];
					PERFORM pg_advisory_lock(hashtext(point));
					PERFORM pg_sleep(random() * 0.006);
					PERFORM pg_advisory_unlock(hashtext(point));
					PERFORM pg_sleep(random() * 0.003);
					COMMIT;
				END LOOP;
			END $$});
	return;
}

my %suspect;    # job ID => when it first appeared to be stuck
my $errors = '';
my $looker;
my ($looked, $answers) = (0, 0);

# Polls asynchronously for stuck jobs. Returns those that have been stuck for over $bound seconds.
sub look
{
	my ($now) = @_;
	my @bad;
	if ($looker)
	{
		return unless $looker->finished;
		my $answer = $looker->result;
		if (defined $answer)
		{
			$answers++;
			my %seen = map { (split /\|/)[0] => $_ } split /\n/, $answer;
			delete $suspect{$_} for grep { !$seen{$_} } keys %suspect;
			$suspect{$_} //= $looked for keys %seen;
			@bad = map { $seen{$_} } grep { $looked - $suspect{$_} > $bound } keys %suspect;
		}
	}
	$looker = JobqSession->new($node) unless $looker && !$looker->{gone};
	$looked = $now;
	$looker->send('SELECT * FROM stuck');
	return @bad;
}

my $begin = Time::HiRes::time();
sql(q{INSERT INTO stop_at VALUES ('infinity')});
open_gate();
@sessions = map { spawn($_) } @calls;
my ($kills, $crashed, @stuck) = (0, 0);
my $enough = qq{SELECT count(*) >= $starts AND (SELECT count(*) = 3 FROM (
	SELECT FROM begun JOIN policy USING (job_id) WHERE batch GROUP BY policy HAVING count(*) > 5) p) FROM begun};
for (my $round = 1; !@stuck; $round++)
{
	Time::HiRes::sleep(0.1);
	my $now = Time::HiRes::time() - $begin;
	# Keep going until there has been enough activity and no job appears to be stuck.
	last
	  if $crashed
	  && $kills >= 8
	  && $answers >= 3
	  && !%suspect
	  && $now > $seconds
	  && sql($enough) eq 't';
	die 'timed out waiting for the workload' if $now > $seconds + 600;
	if (!$crashed && $now > $seconds / 2 && sql('SELECT count(*) FROM begun') > $starts / 2)
	{
		$node->stop('immediate');
		$node->start;
		$gate->close;
		open_gate();
		$crashed = 1;
	}
	for my $i (0 .. $#calls)
	{
		next unless !$sessions[$i] || $sessions[$i]->finished;
		my $e = $sessions[$i] ? $sessions[$i]->errors . $sessions[$i]{err} : '';
		# Expected errors: termination, or adding to a batch whose callback became ready
		# concurrently.
		$errors .= $e if $e =~ /ERROR/ && $e !~ /ERROR:  (?:57P01|55000: batch)/;
		$sessions[$i]->close if $sessions[$i];
		$sessions[$i] = spawn($calls[$i]);
	}
	if ($round % 6 == 0)
	{
		my $victim = $sessions[ rand @sessions ];
		sql('SELECT pg_terminate_backend(' . $victim->pid . ')') if $victim;
		$kills++;
	}
	push @stuck, look($now) if $now > $looked + 1;
}
sql('UPDATE stop_at SET at = now()');
for my $s (grep { $_ } @sessions)
{
	poll_until('a workload session finishes', sub { $s->finished }, long => 1);
	my $e = $s->errors . $s->{err};
	$errors .= $e if $e =~ /ERROR/ && $e !~ /ERROR:  (?:57P01|55000: batch)/;
	$s->close;
}
poll_until('the check for stuck jobs finishes', sub { $looker->finished }, long => 1);
$looker->close;
poll_until('the debug point session finishes', sub { $gate->finished });
$gate->close;
note(
	"$kills sessions were killed; " . sql(
		q{SELECT count(*) || ' jobs completed, ' || (SELECT count(*) FROM planned)
				|| ' dependencies, ' || (SELECT count(*) FROM policy WHERE batch) || ' batches'
			FROM completed}
	));
is($errors, '', 'no session saw an unexpected error');
is(join("\n", @stuck), '', "no job was stuck for more than $bound s under load");
sql('ANALYZE');

# Close the open batches, and drain the remaining jobs without injecting failures.
sql(q{SELECT close(j.job_id) FROM jobq.jobs j JOIN policy p USING (job_id)
	WHERE p.batch AND j.state = 'pending'
		AND NOT EXISTS (SELECT FROM closed c WHERE c.job_id = j.job_id)}
);
my @gentle = map { spawn('CALL worker(%f, true)') } 1 .. 3;
for my $s (@gentle)
{
	poll_until('the remaining jobs are drained', sub { $s->finished }, long => 1);
	is($s->errors . $s->{err} =~ s/^done-\d+\n?//mgr,
		'', 'the remaining jobs are drained without errors');
	$s->close;
}
becomes('SELECT NOT EXISTS (SELECT FROM stuck)', 'no job is stuck', long => 1)
  or diag(sql('SELECT * FROM stuck LIMIT 20'));
is(sql('SELECT * FROM violation LIMIT 20'), '', 'no job started too early');
is( sql(q{SELECT state, count(*) FROM jobq.jobs
		WHERE state NOT IN ('completed', 'dead', 'cancelled', 'pending') GROUP BY 1}
	),
	'',
	'only finished and pending jobs remain');
is(sql(q{SELECT job_id, count(*) FROM completed GROUP BY 1 HAVING count(*) > 1}),
	'', 'no job has completed twice');
is( sql(q{SELECT c.job_id FROM completed c
		WHERE NOT EXISTS (SELECT FROM removed r WHERE r.job_id = c.job_id)
			AND (SELECT state FROM jobq.job(c.job_id)) IS DISTINCT FROM 'completed'
		LIMIT 20}
	),
	'',
	"every committed completion is reflected in the job's state");
is( sql(q{SELECT b.job_id, b.members, count(d)
		FROM (SELECT job_id, min(members) AS members FROM begun GROUP BY 1) b
			LEFT JOIN planned d USING (job_id)
		GROUP BY 1, 2 HAVING b.members <> count(d) LIMIT 20}
	),
	'',
	'no job was added to a batch that had started');
# Check each dependent's final state against its policy. Several outcomes are valid if the
# administrator intervened or a dependency was redriven.
is( sql(q{
	WITH w AS MATERIALIZED (
		SELECT p.job_id, p.policy, ended(p.job_id) AS ended,
			(SELECT state FROM jobq.job(p.job_id)) AS state, d.n, d.completed, d.failed,
			d.unfinished, d.redriven
		FROM policy p, LATERAL (
			SELECT count(*) AS n, count(*) FILTER (WHERE e = 'completed') AS completed,
				count(*) FILTER (WHERE e <> 'completed') AS failed,
				count(*) FILTER (WHERE e IS NULL) AS unfinished,
				count(*) FILTER (WHERE was_redriven(on_job)) AS redriven,
				count(*) FILTER (WHERE e = 'unknown') AS unknown
			FROM (SELECT d.on_job, ended_for(p.job_id, d.on_job) AS e
				FROM planned d WHERE d.job_id = p.job_id OFFSET 0) d) d
		WHERE unknown = 0 AND NOT EXISTS (SELECT FROM forced f WHERE f.job_id = p.job_id))
	SELECT * FROM w WHERE CASE
		-- All dependencies completed, so the job must have run or been cancelled manually.
		WHEN completed = n THEN ended IS NULL
		-- With after_dead => 'run', it is enough that all dependencies have finished.
		WHEN policy = 'run' AND unfinished = 0 THEN ended IS NULL
		-- With after_dead => 'wait', the job must still be pending unless it was cancelled or
		-- deleted.
		WHEN policy = 'wait' THEN state IS DISTINCT FROM 'pending' AND ended NOT IN ('cancelled', 'deleted')
		WHEN policy = 'cancel' AND failed > redriven THEN ended NOT IN ('cancelled', 'deleted')
		ELSE false END
	LIMIT 20}),
	'',
	"each dependent's outcome matches its after_dead policy");
is( sql(q{SELECT job_id FROM jobq_internal.dependency d
		WHERE NOT EXISTS (SELECT FROM jobq_internal.job j WHERE j.id = d.job_id) LIMIT 10}
	),
	'',
	'finished jobs leave no dependency rows behind');
cmp_ok(sql('SELECT count(*) FROM begun'), '>=', $starts, 'the workload started enough dependents');
for my $policy ('wait', 'cancel', 'run')
{
	cmp_ok(
		sql(qq{SELECT count(*) FROM begun JOIN policy USING (job_id)
			WHERE policy = '$policy' AND batch}
		),
		'>',
		5,
		"the workload ran batches with after_dead => '$policy'");
}
becomes(
	q{
		SELECT bool_and(q.exact
			AND (q.pending, q.ready, q.delayed, q.active, q.dead) = (
				SELECT count(*) FILTER (WHERE j.state = 'pending'),
					count(*) FILTER (WHERE j.state = 'ready'),
					count(*) FILTER (WHERE j.state = 'delayed'),
					count(*) FILTER (WHERE j.state = 'active'),
					count(*) FILTER (WHERE j.state = 'dead')
				FROM jobq.jobs j WHERE j.queue = q.queue))
		FROM jobq.queues q},
	'the counters match the tables');
verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
