# Test dependencies and batches in situations that a regression test cannot create: crashes, a
# stalled scheduler, dumps, handlers, old snapshots, and concurrent sessions.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

$node = jobq_node('main',
	conf =>
	  "jobq.scheduler_idle_timeout = 60\nmax_connections = 40\nautovacuum = off\njobq.commit_timeout = 0\n"
);

# Lists a queue's jobs and their states in ID order. Each job's payload is its name.
sub states
{
	my ($queue, $db) = @_;
	return sql(
		qq{SELECT string_agg(payload #>> '{}' || ' ' || state, ', ' ORDER BY job_id)
			FROM jobq.jobs WHERE queue = '$queue'},
		$db);
}

sub counts_ok
{
	my ($name, $db) = @_;
	return becomes(
		q{
		SELECT bool_and(q.exact
			AND (q.pending, q.ready, q.delayed, q.active, q.dead) = (
				SELECT count(*) FILTER (WHERE j.state = 'pending'),
					count(*) FILTER (WHERE j.state = 'ready'),
					count(*) FILTER (WHERE j.state = 'delayed'),
					count(*) FILTER (WHERE j.state = 'active'),
					count(*) FILTER (WHERE j.state = 'dead')
				FROM jobq.jobs j WHERE j.queue = q.queue))
		FROM jobq.queues q}, $name, db => $db);
}

# SQL helpers that refer to jobs by name. "after" is a space-separated list of names.
sql(q{
	CREATE TABLE claimed (n serial, job text, job_id bigint, token bigint);
	CREATE FUNCTION id(job text) RETURNS bigint LANGUAGE sql AS
		$$ SELECT max(job_id) FROM jobq.jobs WHERE payload = to_jsonb(job) $$;
	CREATE FUNCTION ids(jobs text) RETURNS bigint[] LANGUAGE sql AS
		$$ SELECT array_agg(id(j)) FROM string_to_table(jobs, ' ') j $$;
	CREATE FUNCTION put(queue text, job text, after text DEFAULT NULL,
			after_dead text DEFAULT 'wait', batch text DEFAULT NULL, group_key text DEFAULT NULL)
		RETURNS bigint LANGUAGE sql AS
		$$ SELECT jobq.enqueue(queue, to_jsonb(job), group_key => group_key, after => ids(after),
			after_dead => after_dead, batch => id(batch)) $$;
	CREATE FUNCTION take(queue text, n int DEFAULT 1) RETURNS text LANGUAGE sql AS $$
		WITH d AS MATERIALIZED (
				SELECT payload #>> '{}' AS job, job_id, token FROM jobq.dequeue(queue, n, '1 h')),
			h AS (INSERT INTO claimed (job, job_id, token) SELECT job, job_id, token FROM d)
		SELECT coalesce(string_agg(job, ' ' ORDER BY job_id), 'nothing') FROM d $$;
	CREATE FUNCTION done(job text) RETURNS boolean LANGUAGE sql AS $$
		SELECT jobq.complete(job_id, token)
		FROM claimed h WHERE h.job = $1 ORDER BY n DESC LIMIT 1 $$;
	CREATE FUNCTION failed(job text) RETURNS text LANGUAGE sql AS $$
		SELECT jobq.fail(job_id, token, 'broken', retry => false)
		FROM claimed h WHERE h.job = $1 ORDER BY n DESC LIMIT 1 $$}
);

subtest 'dependencies and batches survive a crash' => sub {
	sql(q{SELECT jobq.create_queue('crash')});
	sql(q{SELECT put('crash', 'a'), put('crash', 'b'), put('crash', 'c')});
	sql(q{SELECT put('crash', 'd', 'a b'), put('crash', 'e', 'b', 'cancel'),
		put('crash', 'f', 'b', 'run', group_key => 'g')}
	);
	sql(q{SELECT jobq.open_batch('crash', '"open"'), jobq.open_batch('crash', '"closed"')});
	sql(q{SELECT put('crash', 'g', batch => 'open'), put('crash', 'h', batch => 'closed'),
		put('crash', 'i', batch => 'closed', after => 'h'), jobq.close_batch(id('closed'))}
	);
	is(sql(q{SET jobq.async_dequeue = off; SELECT take('crash', 10)}),
		'a b c g h', 'only jobs without dependencies can be claimed');
	is(sql(q{SELECT done('a')}), 't', 'job a completes before the crash');
	# These transactions are still open at the crash, so they must have no effect.
	my @s = map { JobqSession->new($node) } 1 .. 4;
	$_->query('BEGIN') for @s;
	$s[0]->query(q{SELECT done('b')});
	$s[1]->query(q{SELECT done('g'), jobq.close_batch(id('open'))});
	$s[2]->query(q{SELECT put('crash', 'never', 'c'), put('crash', 'never', batch => 'open')});
	$s[3]->query(q{SELECT jobq.alter_job(id('e'), priority => 5)});
	my $before = states('crash');
	my $waits = sql('SELECT * FROM jobq.dependencies ORDER BY job_id, on_job');
	$node->stop('immediate');
	$node->start;
	is(states('crash'), $before, 'the crash leaves job states unchanged');
	is(sql('SELECT * FROM jobq.dependencies ORDER BY job_id, on_job'),
		$waits, 'the crash leaves dependencies unchanged');
	counts_ok('counters match the tables after the crash');
	verify_ok($node, 'verify() passes after the crash');
	is(sql(q{SELECT failed('b')}), 'dead', 'job b fails permanently');
	is(sql(q{SELECT state FROM jobq.job(id('d'))}),
		'pending', "after_dead => 'wait' leaves the dependent pending");
	is(sql(q{SELECT state FROM jobq.job(id('e'))}),
		'cancelled', "after_dead => 'cancel' cancels the dependent");
	is(sql(q{SELECT state FROM jobq.job(id('f'))}),
		'ready', "after_dead => 'run' releases the dependent");
	is(sql(q{SELECT done('h')}), 't', 'batch member h completes');
	is(sql(q{SELECT take('crash', 10)}), 'f i', 'released dependents can be claimed');
	is(sql(q{SELECT done('f'), done('i')}), 't|t', 'the released dependents complete');
	is(sql(q{SELECT take('crash', 10), done('closed')}),
		'closed|t', "a closed batch's callback runs after its members")
	  or diag(states('crash'));
	# These changes commit just before the crash, so they must survive.
	sql(q{SELECT done('g')});
	sql(q{SELECT jobq.close_batch(id('open'))});
	$node->stop('immediate');
	$node->start;
	is(sql(q{SELECT take('crash')}), 'open',
		'a batch closed just before a crash runs its callback');
	$node->restart;
	counts_ok('counters match the tables after a restart');
	is(sql(q{SELECT state FROM jobq.job(id('d'))}),
		'pending', 'a job with a dead dependency stays pending across restarts');
	is(sql(q{SELECT jobq.redrive('crash', ids('b'))}), '1', 'the dead dependency is redriven');
	is(sql(q{SELECT take('crash')}), 'b', 'the redriven job is claimed');
	is(sql(q{SELECT done('b'), done('c'), done('open')}),
		't|t|t', 'the redriven job and the other active jobs complete');
	is(sql(q{SELECT take('crash', 10), done('d')}),
		'd|t', 'the dependent runs after its redriven dependency completes');
	is(sql(q{SELECT count(*) FROM jobq_internal.dependency}), '0', 'no dependency rows are left');
	$_->close for @s;
	verify_ok($node);
};

# Returns true if the session's statement is still running after $seconds.
sub waits_in
{
	my ($s, $seconds) = @_;
	my $end = Time::HiRes::time() + $seconds;
	while (Time::HiRes::time() < $end)
	{
		return 0 if $s->finished;
		Time::HiRes::sleep(0.01);
	}
	return 1;
}

subtest "a queue's first dependent races with a finishing job's commit" => sub {
	need_debug_points();
	# Finish a job in a queue that has never had dependents, and stall the commit after it has
	# checked for them.
	my $round = 0;
	for my $end ('done', 'failed')
	{
		for my $how ('alone', 'two', 'cancelled')
		{
			my $q = 'first' . ++$round;
			my $x = "x$round";
			# Reinstall the extension, so that no dependency has ever existed.
			sql('DROP EXTENSION jobq; CREATE EXTENSION jobq');
			sql(qq{SELECT jobq.create_queue('$q'), jobq.create_queue('later')});
			sql(qq{SELECT put('$q', 'before $round'), put('$q', '$x')});
			sql(qq{SELECT take('$q', 2), done('before $round')});
			my $lock = JobqSession->new($node);
			$lock->query(q{SELECT pg_advisory_lock(hashtext('backlog-precommit'))});
			my $ender = JobqSession->new($node);
			$ender->query(q{SET jobq.debug_point = 'backlog-precommit'; BEGIN});
			$ender->query(qq{SELECT $end('$x'), put('$q', 'grouped', group_key => 'g')});
			$ender->send('COMMIT');
			becomes(
				'SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid = '
				  . $ender->pid . ')',
				"$end, $how: the commit stops at the debug point");
			# The first producer marks the queue as having dependents, and waits for the commit. If
			# it is cancelled, the next producer has to wait instead.
			my (@producers, @wait);
			for my $n (1 .. ($how eq 'alone' ? 1 : 3))
			{
				my $s = JobqSession->new($node);
				$s->send(
					qq{SELECT put('later', 'wait$n', '$x'),
						put('later', 'cancel$n', '$x', 'cancel'),
						put('later', 'run$n', '$x', 'run')}
				);
				push @wait, waits_in($s, 0.2);
				if ($how eq 'cancelled' && $n == 1)
				{
					sql('SELECT pg_cancel_backend(' . $s->pid . ')');
					$s->result;
					$s->close;
					next;
				}
				push @producers, $s;
			}
			note("$end, $how: producers wait for the commit: @wait");
			$lock->query(q{SELECT pg_advisory_unlock_all()});
			$_->result for $ender, @producers;
			becomes(
				qq{
				SELECT count(*) > 0 AND bool_and(state
					= CASE WHEN '$end' = 'done' OR payload #>> '{}' ~ '^run' THEN 'ready'
						WHEN payload #>> '{}' ~ '^wait' THEN 'pending' ELSE 'cancelled' END)
				FROM jobq.jobs WHERE queue = 'later'},
				"$end, $how: each dependent follows its after_dead policy");
			$_->close for @producers, $ender, $lock;
			verify_ok($node, "$end, $how: verify() passes");
		}
	}
};

subtest 'two-phase commit and a restart' => sub {
	# The prepared dependencies become visible only after a restart, when a session has already
	# checked for dependencies and found none.
	sql('DROP EXTENSION jobq; CREATE EXTENSION jobq');
	sql(q{SELECT jobq.create_queue('two_phase')});
	# Prepare each kind separately. PREPARE may be rejected, but if it succeeds, the jobs must run.
	my @kinds = (
		[ 'waiting', q{SELECT put('two_phase', 'waiting'), put('two_phase', 'b', 'waiting')} ],
		[ 'batch', q{SELECT jobq.open_batch('two_phase', '"batch"')} ]);
	my %prepared;
	for (@kinds)
	{
		my ($kind, $query) = @$_;
		$prepared{$kind} = 1
		  if $node->psql('postgres', "BEGIN; $query; PREPARE TRANSACTION '$kind'",
			on_error_stop => 1) == 0;
	}
	note('prepared: ' . join(' ', sort keys %prepared));
	$node->restart;
	sql(q{SELECT put('two_phase', 'other')});
	sql(q{SELECT take('two_phase'), done('other')});
	sql("COMMIT PREPARED '$_'") for sort keys %prepared;
	if ($prepared{waiting})
	{
		becomes(
			q{SELECT take('two_phase', 10) = 'waiting'},
			'the prepared dependency can be claimed');
		sql(q{SELECT done('waiting')});
		becomes(
			q{SELECT state = 'ready' FROM jobq.job(id('b'))},
			'the prepared dependent becomes ready');
	}
	if ($prepared{batch})
	{
		sql(q{SELECT jobq.close_batch(id('batch'))});
		becomes(
			q{SELECT state = 'ready' FROM jobq.job(id('batch'))},
			'the prepared batch becomes ready when it is closed');
	}
	verify_ok($node);
	# A prepared completion releases its dependents when it commits.
	sql(q{SELECT put('two_phase', 'p')});
	sql(q{SELECT take('two_phase', 10)});
	my $r = $node->psql(
		'postgres',
		q{BEGIN; SELECT done('p'); PREPARE TRANSACTION 'completion'},
		on_error_stop => 1);
	if ($r == 0)
	{
		sql(q{SELECT put('two_phase', 'q', 'p'), put('two_phase', 'r', 'p', 'cancel')});
		$node->restart;
		is(sql(q{SELECT state FROM jobq.job(id('q'))}),
			'pending', 'a dependent stays pending while the completion is prepared');
		sql(q{COMMIT PREPARED 'completion'});
		becomes(q{SELECT bool_and(state = 'ready') FROM jobq.jobs WHERE payload IN ('"q"', '"r"')},
			'dependents become ready after COMMIT PREPARED');
	}
	sql(q{SELECT jobq.drop_queue(q.queue, force => true) FROM jobq.queues q});
	verify_ok($node);
};

subtest 'a commit is interrupted after resolving dependencies' => sub {
	need_debug_points();
	# Terminate the session or crash the server just before the commit record is written.
	for my $how ('terminated', 'crash')
	{
		sql(q{SELECT jobq.create_queue('mid')});
		sql(q{SELECT put('mid', 'a'), put('mid', 'b')});
		sql(q{SELECT put('mid', 'w', 'a b'), put('mid', 'c', 'a', 'cancel'),
			put('mid', 'cc', 'c', 'cancel'), jobq.open_batch('mid', '"batch"')}
		);
		sql(q{SELECT put('mid', 'm', batch => 'batch'), jobq.close_batch(id('batch'))});
		sql(q{SELECT take('mid', 10)});
		my $lock = JobqSession->new($node);
		$lock->query(q{SELECT pg_advisory_lock(hashtext('backlog-precommit'))});
		my $s = JobqSession->new($node);
		$s->query(q{SET jobq.debug_point = 'backlog-precommit'; BEGIN});
		$s->query(q{SELECT failed('a'), done('m'), put('mid', 'grouped', group_key => 'g')});
		$s->send('COMMIT');
		becomes('SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid = ' . $s->pid . ')',
			"$how: the commit stops at the debug point");
		my $waiter = JobqSession->new($node);
		$waiter->send(q{SELECT done('b')});
		if ($how eq 'crash')
		{
			$node->stop('immediate');
			$node->start;
		}
		else
		{
			sql('SELECT pg_terminate_backend(' . $s->pid . ', 10000)');
			is($waiter->result, 't',
				'a concurrent completion succeeds after the session is terminated');
			$lock->query('SELECT pg_advisory_unlock_all()');
		}
		$_->close for $lock, $s, $waiter;
		sql(q{SELECT done('b')}) if $how eq 'crash';
		is( states('mid'),
			'a active, b completed, w pending, c pending, cc pending, batch pending, m active',
			"$how: the interrupted commit has no effect");
		is(sql(q{SELECT done('a'), done('m')}), 't|t', "$how: the jobs can still be completed");
		is( states('mid'),
			'a completed, b completed, w ready, c ready, cc pending, batch ready, m completed',
			"$how: all dependent jobs are ready");
		counts_ok("$how: counters match the tables");
		verify_ok($node);
		sql(q{SELECT jobq.drop_queue('mid', force => true)});
	}
};

subtest 'dependencies resolve while the scheduler is stalled' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('alone'), jobq.create_queue('bait')});
	sql(q{SELECT put('alone', 'a'), put('alone', 'b'), put('alone', 'c')});
	sql(q{SELECT put('alone', 'd', 'a'), put('alone', 'e', 'a', group_key => 'g'),
		put('alone', 'f', 'b', 'cancel'), put('alone', 'g', 'f', 'run'),
		jobq.open_batch('alone', '"batch"')}
	);
	sql(q{SELECT jobq.enqueue('alone', '"later"', delay => '10 ms', after => ids('c'))});
	sql(q{SELECT put('alone', 'm', batch => 'batch')});
	# Stall the scheduler at a debug point.
	my $lock = JobqSession->new($node);
	$lock->query(q{SELECT pg_advisory_lock(hashtext('ttl-taken'))});
	configure(q{jobq.debug_point = 'ttl-taken'});
	sql(q{SELECT jobq.enqueue('bait', expires_in => '1 ms')});
	becomes(
		q{SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE NOT l.granted AND a.backend_type = 'jobq scheduler')},
		'the scheduler stops at the debug point');
	is(sql(q{SELECT take('alone', 10)}), 'a b c m', 'jobs without dependencies are claimed');
	is( sql(q{SELECT done('a'), failed('b'), done('c'), done('m'), jobq.close_batch(id('batch'))}),
		't|dead|t|t|t', 'the dependencies finish and the batch is closed');
	is( states('alone'),
		'a completed, b dead, c completed, d ready, e ready, f cancelled, g ready, '
		  . 'batch ready, later ready, m completed',
		'dependents are resolved without the scheduler');
	is( sql(q{SELECT take('alone', 10)}),
		'd e g batch later',
		'dependents can be claimed without the scheduler');
	is(sql(q{SELECT done(j) FROM unnest('{d,e,g,batch,later}'::text[]) j}),
		"t\nt\nt\nt\nt", 'dependents complete without the scheduler');
	is( sql(q{SELECT a.backend_type FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE NOT l.granted}
		),
		'jobq scheduler',
		'the scheduler is still stalled');
	configure(q{jobq.debug_point = ''});
	$lock->query(q{SELECT pg_advisory_unlock_all()});
	$lock->close;
	becomes(q{SELECT expired_total = 1 FROM jobq.queues WHERE queue = 'bait'},
		'the scheduler resumes');
	verify_ok($node);
};

subtest 'dependencies resolve while jobq is disabled' => sub {
	sql(q{SELECT jobq.create_queue('off')});
	sql(q{SELECT put('off', 'a'), jobq.open_batch('off', '"batch"')});
	sql(q{SELECT put('off', 'b', 'a'), put('off', 'm', batch => 'batch'),
		jobq.close_batch(id('batch'))}
	);
	is(sql(q{SELECT take('off', 10)}),
		'a m', 'the dependencies are claimed before jobq is disabled');
	configure('jobq.enabled = off');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'jobq scheduler')},
		'the scheduler exits');
	is(sql(q{SELECT done('a'), done('m')}), 't|t', 'jobs can be completed while jobq is disabled');
	is( states('off'),
		'a completed, batch ready, b ready, m completed',
		'dependents become ready while jobq is disabled');
	configure('jobq.enabled = on');
	is(sql(q{SELECT take('off', 10), done('batch'), done('b')}),
		'batch b|t|t', 'dependents run once jobq is re-enabled');
	verify_ok($node);
};

subtest 'dump and restore' => sub {
	sql(q{SELECT jobq.create_queue('dumped')});
	sql(q{SELECT put('dumped', 'a'), put('dumped', 'dies'), jobq.open_batch('dumped', '"open"'),
		jobq.open_batch('dumped', '"closed"', after_dead => 'run')}
	);
	sql(q{SELECT put('dumped', 'b', 'a'), put('dumped', 'c', 'b', 'cancel', group_key => 'g'),
		put('dumped', 'm', batch => 'open'), put('dumped', 'n', 'a', batch => 'closed'),
		put('dumped', 'o', batch => 'closed'), jobq.close_batch(id('closed'))});
	sql(q{SELECT jobq.enqueue('dumped', '"later"', run_at => '2100-01-01', after => ids('a')),
		jobq.enqueue('dumped', '"keyed"', unique_key => 'k', after => ids('a'))}
	);
	# Set up a batch with a dead member whose callback runs anyway, and a job that waits for a dead
	# job.
	is(sql(q{SELECT take('dumped', 4)}),
		'a dies m o', 'jobs without dependencies are claimed before the dump');
	sql(q{SELECT failed('dies'), failed('o')});
	sql(q{SELECT jobq.release(job_id, token) FROM claimed WHERE job_id IN (id('a'), id('m'))});
	sql(q{SELECT put('dumped', 'stays', 'dies')});
	my $picture =
	  q{SELECT d.job_id, d.queue, d.on_job, d.state FROM jobq.dependencies d ORDER BY 1, 3};
	my ($before, $jobs) = (sql($picture), states('dumped'));
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump.sql';
	$node->command_ok([ 'pg_dump', '-f', $dump, 'postgres' ], 'the dump succeeds');
	like(slurp_file($dump), qr/^COPY jobq_internal\.dependency /m, 'dependencies are dumped');
	sql('CREATE DATABASE copy');
	$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'copy' ],
		'the restore succeeds');
	is(sql($picture, 'copy'), $before, 'dependencies are restored');
	is(states('dumped', 'copy'), $jobs, 'job states are restored');
	verify_ok($node, 'verify() passes in the copy', 'copy');
	my $copy = sub { return sql(shift, 'copy'); };
	# Batches can be modified before the copy is adopted.
	is( $copy->(q{SELECT put('dumped', 'p', batch => 'closed') > 0, jobq.close_batch(id('open'))}),
		't|t', 'batches can be extended and closed in an unadopted copy');
	verify_ok($node, 'verify() reports no violations', 'copy');
	$copy->('SELECT jobq.adopt()');
	is($copy->(q{SELECT take('dumped', 10)}),
		'a m p', 'jobs without dependencies can be claimed after adopt()');
	is($copy->(q{SELECT done('a'), done('m'), done('p')}),
		't|t|t', 'the dependencies complete in the copy');
	is( $copy->(q{SELECT take('dumped', 10)}),
		'open b n keyed',
		'dependents become ready in the copy');
	is($copy->(q{SELECT jobq.enqueue('dumped', unique_key => 'k') = id('keyed')}),
		't', 'a restored dependent keeps its unique key');
	is($copy->(q{SELECT done('b'), done('n'), done('open'), done('keyed')}),
		't|t|t|t', 'the dependents complete in the copy');
	is($copy->(q{SELECT take('dumped', 10)}),
		'closed c', 'second-level dependents become ready in the copy');
	is( $copy->(
			q{SELECT d.state FROM jobq.dependencies d
				WHERE d.job_id = id('closed') AND d.state <> 'completed'}
		),
		'dead',
		"the copy remembers the batch's dead member");
	is( $copy->(
			q{SELECT done('closed'), done('c'),
				(SELECT count(*) FROM jobq.run_now(ids('later stays')) WHERE status = 'ok')}
		),
		't|t|2',
		'the remaining jobs can be completed or forced to run');
	counts_ok('counters match the tables in the copy', 'copy');
	verify_ok($node, 'verify() passes in the copy after running jobs', 'copy');
	is(states('dumped'), $jobs, 'the original has not changed');
	sql('DROP DATABASE copy WITH (FORCE)');
	sql(q{SELECT jobq.drop_queue('dumped', force => true)});
	verify_ok($node);
};

subtest 'handlers add members to their own batch' => sub {
	sql(q{
		SELECT jobq.create_queue('inside', max_attempts => 1, keep_completed => '1 day'), jobq.create_queue('callback');
		CREATE TABLE ran (what text, members bigint);
		-- Each member adds two more until depth reaches 0. Optionally, half the leaves fail.
		CREATE FUNCTION member(payload jsonb) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN
			IF (payload ->> 'depth')::int > 0 THEN
				PERFORM count(*) FROM jobq.enqueue_many(
					'inside',
					(SELECT jsonb_agg(payload
							|| jsonb_build_object('depth', (payload ->> 'depth')::int - 1, 'n', n))
						FROM generate_series(1, 2) n),
					batch => (payload ->> 'batch')::bigint);
			ELSIF (payload ->> 'n')::int = 2 AND payload ? 'fails' THEN
				RAISE EXCEPTION 'no';
			END IF;
			INSERT INTO ran VALUES ('member', NULL);
		END
		$$;
		CREATE FUNCTION callback(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN
			INSERT INTO ran SELECT 'callback', count(*) FROM ran WHERE what = 'member';
			INSERT INTO ran
				SELECT 'failed', count(*)
				FROM jobq.dependencies d WHERE d.job_id = job.job_id AND d.state = 'dead';
		END
		$$;
		SELECT jobq.set_handler('inside', 'member', concurrency => 3), jobq.set_handler('callback', 'callback')}
	);
	my $batch = sql(q{SELECT jobq.open_batch('callback')});
	sql(qq{SELECT jobq.enqueue('inside', '{"batch": $batch, "depth": 6, "n": 1}', batch => $batch),
		jobq.close_batch($batch)}
	);
	becomes("SELECT state = 'completed' FROM jobq.job($batch)", 'the callback has run');
	is(sql(q{SELECT members FROM ran WHERE what = 'callback'}),
		'127', 'the callback runs after all recursively added members');
	is(sql(q{SELECT members FROM ran WHERE what = 'failed'}),
		'0', 'the callback sees no dead members');
	sql('TRUNCATE ran');
	$batch = sql(q{SELECT jobq.open_batch('callback', after_dead => 'run')});
	sql(qq{SELECT jobq.enqueue('inside', '{"batch": $batch, "depth": 4, "n": 1, "fails": true}',
			batch => $batch),
		jobq.close_batch($batch)}
	);
	becomes(
		"SELECT state = 'completed' FROM jobq.job($batch)",
		'the callback runs despite dead members');
	is( sql(q{SELECT string_agg(members::text, ' ' ORDER BY what) FROM ran WHERE what <> 'member'}),
		'23 8',
		'the callback sees which members are dead');
	verify_ok($node);
};

subtest 'fan-in and fan-out with 50,000 jobs' => sub {
	sql(q{SELECT jobq.create_queue('wide', keep_completed => '0')});
	sql(q{SELECT count(*)
		FROM jobq.enqueue_many('wide', (SELECT jsonb_agg(n) FROM generate_series(1, 50000) n))}
	);
	query_cpu_ok(
		q{SELECT jobq.enqueue('wide', '"last"', priority => 2000,
			after => (SELECT array_agg(id ORDER BY random()) FROM jobq_internal.job
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'wide')))},
		10,
		'enqueueing a job with 50,000 dependencies is fast');
	is(sql(q{SELECT count(*) FROM jobq.dependencies WHERE queue = 'wide'}),
		'50000', 'all 50,000 dependencies are recorded');
	my $resolved = sub {
		becomes(
			'SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)',
			'the scheduler resolves the remaining dependents',
			long => 1);
	};
	$resolved->();
	my $done = 0;
	while (1)
	{
		my $n = sql(
			q{SELECT count(*)
				FROM (SELECT array_agg(job_id) j, array_agg(token) t
						FROM jobq.dequeue('wide', 5000)) d,
					jobq.complete_many(d.j, d.t)}
		);
		last if $n == 0 || $done >= 50001;
		$done += $n;
		is( sql(q{SELECT pending FROM jobq.queues WHERE queue = 'wide'}),
			$done < 50000 ? '1' : '0',
			"the pending count is correct after $done completions") if $done % 5000 == 0;
	}
	is($done, 50001, 'the dependent runs after all 50,000 dependencies');
	# Fan-out: 50,000 jobs depend on one.
	my $one = sql(q{SELECT jobq.enqueue('wide', '"first"')});
	sql(qq{SELECT count(*) FROM jobq.enqueue_many('wide',
		(SELECT jsonb_agg(n) FROM generate_series(1, 50000) n), after => '{$one}')}
	);
	is( query_cpu_ok(
			q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('wide')},
			10,
			'completing a job with 50,000 dependents is fast'),
		't',
		'a job with 50,000 dependents completes');
	$node->stop('immediate');
	close_sessions();
	$node->start;
	$resolved->();
	is(sql(q{SELECT pending, ready FROM jobq.queues WHERE queue = 'wide'}),
		'0|50000', 'all 50,000 dependents become ready despite a crash');
	is(sql(q{SELECT jobq.purge_queue('wide')}), '50000', 'the released dependents can be purged');
	# Cancellation cascades to all dependents.
	$one = sql(q{SELECT jobq.enqueue('wide', '"first"')});
	sql(qq{SELECT count(*)
		FROM jobq.enqueue_many('wide', (SELECT jsonb_agg(n) FROM generate_series(1, 50000) n),
			after => '{$one}', after_dead => 'cancel')}
	);
	is( query_cpu_ok(
			"SELECT jobq.cancel($one)",
			10, 'cancelling a job with 50,000 dependents is fast'),
		'cancelled',
		'a job with 50,000 dependents is cancelled');
	$resolved->();
	is(sql(q{SELECT pending, ready FROM jobq.queues WHERE queue = 'wide'}),
		'0|0', 'the cancellation reaches all 50,000 dependents');
	verify_ok($node);
};

# Returns the total buffer accesses to jobq's tables, including this session's.
sub buffers
{
	my ($s) = @_;
	close_sessions();    # flush the cached session's statistics now
	$s->query('SELECT pg_stat_force_next_flush()');
	return $s->query(
		q{
		SELECT sum(coalesce(heap_blks_hit, 0)
			+ coalesce(heap_blks_read, 0) + coalesce(idx_blks_hit, 0) + coalesce(idx_blks_read, 0))
		FROM pg_statio_user_tables WHERE schemaname = 'jobq_internal'});
}

subtest 'an old snapshot' => sub {
	my $n = 10000;
	my $old = JobqSession->new($node);
	$old->query('BEGIN ISOLATION LEVEL REPEATABLE READ');
	$old->query('SELECT 1');
	sql(q{SELECT jobq.create_queue('old', keep_completed => '0');
		CREATE TABLE job (n int, job_id bigint, token bigint, batch bigint)}
	);
	for my $order ('n', 'n DESC', 'random()')
	{
		my $batch = sql(q{SELECT jobq.open_batch('old', '"batch"', priority => 2000)});
		sql(qq{SELECT count(*) FROM jobq.enqueue_many('old',
			(SELECT jsonb_agg(n) FROM generate_series(1, $n) n), batch => $batch)}
		);
		sql(qq{SELECT jobq.close_batch($batch)});
		my $s = JobqSession->new($node);
		$s->query('TRUNCATE job');
		$s->query(
			q{INSERT INTO job
				SELECT payload::int, job_id, token FROM jobq.dequeue('old', 10000, '1 h')}
		) for 1 .. $n / 10000;
		is($s->query('SELECT count(*) FROM job'), $n, "$order: all members are claimed");
		$s->query(
			"CREATE TEMP TABLE todo AS
				SELECT row_number() OVER (ORDER BY $order) AS i, job_id, token FROM job"
		);
		$s->query('CREATE UNIQUE INDEX ON todo (i)');
		my $some = sub {
			my ($from, $to) = @_;
			my $before = buffers($s);
			$s->query(
				qq{DO \$\$
					DECLARE
						r record;
					BEGIN
						FOR r IN SELECT * FROM todo WHERE i BETWEEN $from AND $to ORDER BY i LOOP
					PERFORM jobq.complete(r.job_id, r.token); COMMIT; END LOOP; END \$\$});
			return (buffers($s) - $before) / ($to - $from + 1);
		};
		my $first = $some->(1, 1000);
		$some->(1001, $n - 1000);
		my $last = $some->($n - 999, $n - 1);
		note(
			sprintf(
				'%s: %.1f buffers per completion at first, %.1f at last', $order, $first, $last));
		# In random order, a completion has to skip the finished members between two unfinished
		# ones. That is n / k entries with k members left, or O(n log n) in total.
		my $limit = $order eq 'random()' ? 400 : 1.5 * $first + 10;
		cmp_ok(
			$last, '<=', $limit,
			sprintf(
				'%s: completion cost stays bounded (%.1f, then %.1f buffers)',
				$order, $first, $last));
		is($s->query("SELECT state FROM jobq.job($batch)"),
			'pending', "$order: the batch is pending with one member left");
		$s->query("SELECT jobq.complete(job_id, token) FROM todo WHERE i = $n");
		is($s->query("SELECT state FROM jobq.job($batch)"),
			'ready', "$order: the batch is ready after its last member");
		is( $s->query(
				q{SELECT count(*)
					FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('old')) c}
			),
			'1',
			"$order: the callback runs");
		$s->close;
	}
	# In a long-lived batch, the cost per member must not grow over time.
	my $batch = sql(q{SELECT jobq.open_batch('old', '"batch"', priority => 2000)});
	my $s = JobqSession->new($node);
	my $round = sub {
		my $before = buffers($s);
		$s->query(
			qq{DO \$\$ BEGIN FOR i IN 1 .. 500 LOOP
				PERFORM jobq.enqueue('old', batch => $batch); COMMIT;
				PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('old'); COMMIT; END LOOP; END \$\$});
		return (buffers($s) - $before) / 500;
	};
	my $first = $round->();
	$round->() for 1 .. 10;
	my $last = $round->();
	cmp_ok(
		$last, '<=',
		1.5 * $first + 10,
		sprintf('the cost per member stays flat (%.1f, then %.1f buffers)', $first, $last));
	is($s->query("SELECT jobq.close_batch($batch)"), 't', 'the long-lived batch can be closed');
	is($s->query("SELECT state FROM jobq.job($batch)"),
		'ready', 'the long-lived batch becomes ready');
	$s->close;
	$old->query('COMMIT');
	$old->close;
	verify_ok($node);
};

server_alive_ok($node);
$node->stop;
done_testing();
