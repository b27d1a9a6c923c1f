# Dependencies and batches in situations that a regression test cannot create: crash, no scheduler,
# dump, handlers, an old snapshot, and many sessions.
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

# Jobs of a queue and their states, in the order of their ids; a payload names its job.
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

# What a test starts with, called by name. after is a list of names, a batch a name.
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

subtest 'crash' => sub {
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
		'a b c g h', 'all that waits for nothing is taken');
	is(sql(q{SELECT done('a')}), 't', 'one is done');
	# Open when the server goes down: they have never been.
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
	is(states('crash'), $before, 'every job is as it was');
	is(sql('SELECT * FROM jobq.dependencies ORDER BY job_id, on_job'),
		$waits, 'and waits for what it waited for');
	counts_ok('counters');
	verify_ok($node, 'verify after the crash');
	is(sql(q{SELECT failed('b')}), 'dead', 'one dies');
	is(sql(q{SELECT state FROM jobq.job(id('d'))}), 'pending', 'wait');
	is(sql(q{SELECT state FROM jobq.job(id('e'))}), 'cancelled', 'cancel');
	is(sql(q{SELECT state FROM jobq.job(id('f'))}), 'ready', 'run');
	is(sql(q{SELECT done('h')}), 't', 'done');
	is(sql(q{SELECT take('crash', 10)}), 'f i', 'the chain continues');
	is(sql(q{SELECT done('f'), done('i')}), 't|t', 'done');
	is(sql(q{SELECT take('crash', 10), done('closed')}), 'closed|t', 'the closed batch')
	  or diag(states('crash'));
	# Committed just before the crash: it counts.
	sql(q{SELECT done('g')});
	sql(q{SELECT jobq.close_batch(id('open'))});
	$node->stop('immediate');
	$node->start;
	is(sql(q{SELECT take('crash')}), 'open', 'the other one');
	$node->restart;
	counts_ok('counters after a restart');
	is(sql(q{SELECT state FROM jobq.job(id('d'))}), 'pending', 'wait, still');
	is(sql(q{SELECT jobq.redrive('crash', ids('b'))}), '1', 'redriven');
	is(sql(q{SELECT take('crash')}), 'b', 'taken');
	is(sql(q{SELECT done('b'), done('c'), done('open')}), 't|t|t', 'done');
	is(sql(q{SELECT take('crash', 10), done('d')}), 'd|t', 'and it becomes ready');
	is(sql(q{SELECT count(*) FROM jobq_internal.dependency}), '0', 'no process waits');
	$_->close for @s;
	verify_ok($node);
};

# Whether a session waits for the end of a commit in progress, at the moment.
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

subtest 'the first that waits' => sub {
	need_debug_points();
	# A job ends in a queue on whose jobs no other has depended so far; its commit stops where it is too late to look.
	my $round = 0;
	for my $end ('done', 'failed')
	{
		for my $how ('alone', 'two', 'cancelled')
		{
			my $q = 'first' . ++$round;
			my $x = "x$round";
			# So it must be an extension that has had no dependencies.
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
				"$end, $how: the commit stands still");
			# The first of them starts to watch the queue, and waits; when it is cancelled, another one has to.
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
				FROM jobq.jobs WHERE queue = 'later'}, "$end, $how: each job that can become ready does");
			$_->close for @producers, $ender, $lock;
			verify_ok($node, "$end, $how: verify");
		}
	}
};

subtest 'two-phase commit and a restart' => sub {
	# What the transaction brings is visible only after the restart, and after a session has looked
	# whether there is anything.
	sql('DROP EXTENSION jobq; CREATE EXTENSION jobq');
	sql(q{SELECT jobq.create_queue('two_phase')});
	# Each kind by itself; it may be refused, or work.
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
		becomes(q{SELECT take('two_phase', 10) = 'waiting'}, 'its job can be taken');
		sql(q{SELECT done('waiting')});
		becomes(q{SELECT state = 'ready' FROM jobq.job(id('b'))},
			'and the other one becomes ready');
	}
	if ($prepared{batch})
	{
		sql(q{SELECT jobq.close_batch(id('batch'))});
		becomes(q{SELECT state = 'ready' FROM jobq.job(id('batch'))}, 'the batch is closed');
	}
	verify_ok($node);
	# A completion that was prepared takes effect later, also on the jobs that wait for it.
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
			'pending', 'waits for a prepared transaction');
		sql(q{COMMIT PREPARED 'completion'});
		becomes(q{SELECT bool_and(state = 'ready') FROM jobq.jobs WHERE payload IN ('"q"', '"r"')},
			'until it is committed');
	}
	sql(q{SELECT jobq.drop_queue(q.queue, force => true) FROM jobq.queues q});
	verify_ok($node);
};

subtest 'in the middle of a commit' => sub {
	need_debug_points();
	# A session is terminated, or the server goes down, when all is done but for the commit record.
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
			"$how: the commit stands still");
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
			is($waiter->result, 't', 'the other one continues');
			$lock->query('SELECT pg_advisory_unlock_all()');
		}
		$_->close for $lock, $s, $waiter;
		sql(q{SELECT done('b')}) if $how eq 'crash';
		is( states('mid'),
			'a active, b completed, w pending, c pending, cc pending, batch pending, m active',
			"$how: nothing has happened");
		is(sql(q{SELECT done('a'), done('m')}), 't|t', "$how: again");
		is( states('mid'),
			'a completed, b completed, w ready, c ready, cc pending, batch ready, m completed',
			"$how: all dependent jobs are ready");
		counts_ok("$how: counters");
		verify_ok($node);
		sql(q{SELECT jobq.drop_queue('mid', force => true)});
	}
};

subtest 'without a scheduler' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('alone'), jobq.create_queue('bait')});
	sql(q{SELECT put('alone', 'a'), put('alone', 'b'), put('alone', 'c')});
	sql(q{SELECT put('alone', 'd', 'a'), put('alone', 'e', 'a', group_key => 'g'),
		put('alone', 'f', 'b', 'cancel'), put('alone', 'g', 'f', 'run'),
		jobq.open_batch('alone', '"batch"')}
	);
	sql(q{SELECT jobq.enqueue('alone', '"later"', delay => '10 ms', after => ids('c'))});
	sql(q{SELECT put('alone', 'm', batch => 'batch')});
	# The scheduler waits at the debug point.
	my $lock = JobqSession->new($node);
	$lock->query(q{SELECT pg_advisory_lock(hashtext('ttl-taken'))});
	configure(q{jobq.debug_point = 'ttl-taken'});
	sql(q{SELECT jobq.enqueue('bait', expires_in => '1 ms')});
	becomes(
		q{SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE NOT l.granted AND a.backend_type = 'jobq scheduler')},
		'the scheduler stands still');
	is(sql(q{SELECT take('alone', 10)}), 'a b c m', 'taken');
	is( sql(q{SELECT done('a'), failed('b'), done('c'), done('m'), jobq.close_batch(id('batch'))}),
		't|dead|t|t|t', 'ended');
	is( states('alone'),
		'a completed, b dead, c completed, d ready, e ready, f cancelled, g ready, '
		  . 'batch ready, later ready, m completed',
		'all dependent jobs are ready');
	is(sql(q{SELECT take('alone', 10)}), 'd e g batch later', 'and can be taken');
	is(sql(q{SELECT done(j) FROM unnest('{d,e,g,batch,later}'::text[]) j}), "t\nt\nt\nt\nt",
		'done');
	is( sql(q{SELECT a.backend_type FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE NOT l.granted}
		),
		'jobq scheduler',
		'the scheduler has not helped');
	configure(q{jobq.debug_point = ''});
	$lock->query(q{SELECT pg_advisory_unlock_all()});
	$lock->close;
	becomes(q{SELECT expired_total = 1 FROM jobq.queues WHERE queue = 'bait'},
		'the scheduler continues');
	verify_ok($node);
};

subtest 'disabled' => sub {
	sql(q{SELECT jobq.create_queue('off')});
	sql(q{SELECT put('off', 'a'), jobq.open_batch('off', '"batch"')});
	sql(q{SELECT put('off', 'b', 'a'), put('off', 'm', batch => 'batch'),
		jobq.close_batch(id('batch'))}
	);
	is(sql(q{SELECT take('off', 10)}), 'a m', 'taken');
	configure('jobq.enabled = off');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'jobq scheduler')},
		'no scheduler');
	is(sql(q{SELECT done('a'), done('m')}), 't|t', 'completed while jobq.enabled is off');
	is( states('off'),
		'a completed, batch ready, b ready, m completed',
		'and the dependent jobs are ready');
	configure('jobq.enabled = on');
	is(sql(q{SELECT take('off', 10), done('batch'), done('b')}), 'batch b|t|t', 'taken');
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
	# one of a batch has failed and its callback will run all the same; one waits for a job that is dead
	is(sql(q{SELECT take('dumped', 4)}), 'a dies m o', 'taken');
	sql(q{SELECT failed('dies'), failed('o')});
	sql(q{SELECT jobq.release(job_id, token) FROM claimed WHERE job_id IN (id('a'), id('m'))});
	sql(q{SELECT put('dumped', 'stays', 'dies')});
	my $picture =
	  q{SELECT d.job_id, d.queue, d.on_job, d.state FROM jobq.dependencies d ORDER BY 1, 3};
	my ($before, $jobs) = (sql($picture), states('dumped'));
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump.sql';
	$node->command_ok([ 'pg_dump', '-f', $dump, 'postgres' ], 'dump');
	like(slurp_file($dump), qr/^COPY jobq_internal\.dependency /m, 'what they wait for is dumped');
	sql('CREATE DATABASE copy');
	$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'copy' ],
		'restore');
	is(sql($picture, 'copy'), $before, 'and restored');
	is(states('dumped', 'copy'), $jobs, 'so are they');
	verify_ok($node, 'verify of the copy', 'copy');
	my $copy = sub { return sql(shift, 'copy'); };
	# Before it is adopted it can be added to, and nothing runs.
	is( $copy->(q{SELECT put('dumped', 'p', batch => 'closed') > 0, jobq.close_batch(id('open'))}),
		't|t', 'a batch of the copy is added to and closed');
	verify_ok($node, 'verify', 'copy');
	$copy->('SELECT jobq.adopt()');
	is($copy->(q{SELECT take('dumped', 10)}),
		'a m p', 'adopted, what waited for nothing can be taken');
	is($copy->(q{SELECT done('a'), done('m'), done('p')}), 't|t|t', 'done');
	is( $copy->(q{SELECT take('dumped', 10)}),
		'open b n keyed',
		'and the dependent jobs become ready');
	is($copy->(q{SELECT jobq.enqueue('dumped', unique_key => 'k') = id('keyed')}),
		't', 'a key is a key');
	is($copy->(q{SELECT done('b'), done('n'), done('open'), done('keyed')}), 't|t|t|t', 'done');
	is($copy->(q{SELECT take('dumped', 10)}), 'closed c', 'on and on');
	is( $copy->(
			q{SELECT d.state FROM jobq.dependencies d
				WHERE d.job_id = id('closed') AND d.state <> 'completed'}
		),
		'dead',
		'a member that has failed is known there');
	is( $copy->(
			q{SELECT done('closed'), done('c'),
				(SELECT count(*) FROM jobq.run_now(ids('later stays')) WHERE status = 'ok')}
		),
		't|t|2',
		'the others');
	counts_ok('counters of the copy', 'copy');
	verify_ok($node, 'verify there', 'copy');
	is(states('dumped'), $jobs, 'the original has not changed');
	sql('DROP DATABASE copy WITH (FORCE)');
	sql(q{SELECT jobq.drop_queue('dumped', force => true)});
	verify_ok($node);
};

subtest 'handlers' => sub {
	sql(q{
		SELECT jobq.create_queue('inside', max_attempts => 1, keep_completed => '1 day'), jobq.create_queue('callback');
		CREATE TABLE ran (what text, members bigint);
		-- a member with a depth adds two that are one less deep; some fail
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
		'127', 'after all members of members');
	is(sql(q{SELECT members FROM ran WHERE what = 'failed'}), '0', 'of which none has failed');
	sql('TRUNCATE ran');
	$batch = sql(q{SELECT jobq.open_batch('callback', after_dead => 'run')});
	sql(qq{SELECT jobq.enqueue('inside', '{"batch": $batch, "depth": 4, "n": 1, "fails": true}',
			batch => $batch),
		jobq.close_batch($batch)}
	);
	becomes("SELECT state = 'completed' FROM jobq.job($batch)", 'the callback has run');
	is( sql(q{SELECT string_agg(members::text, ' ' ORDER BY what) FROM ran WHERE what <> 'member'}),
		'23 8',
		'and sees which have failed');
	verify_ok($node);
};

subtest 'wide' => sub {
	sql(q{SELECT jobq.create_queue('wide', keep_completed => '0')});
	sql(q{SELECT count(*)
		FROM jobq.enqueue_many('wide', (SELECT jsonb_agg(n) FROM generate_series(1, 50000) n))}
	);
	query_cpu_ok(
		q{SELECT jobq.enqueue('wide', '"last"', priority => 2000,
			after => (SELECT array_agg(id ORDER BY random()) FROM jobq_internal.job
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'wide')))},
		10,
		'one that waits for fifty thousand');
	is(sql(q{SELECT count(*) FROM jobq.dependencies WHERE queue = 'wide'}), '50000', 'it does');
	my $resolved = sub {
		becomes(
			'SELECT NOT EXISTS (SELECT FROM jobq_internal.unresolved)',
			'the scheduler has done the rest',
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
			"after $done") if $done % 5000 == 0;
	}
	is($done, 50001, 'the last one comes last');
	# and the other way round
	my $one = sql(q{SELECT jobq.enqueue('wide', '"first"')});
	sql(qq{SELECT count(*) FROM jobq.enqueue_many('wide',
		(SELECT jsonb_agg(n) FROM generate_series(1, 50000) n), after => '{$one}')}
	);
	is( query_cpu_ok(
			q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('wide')},
			10, 'quickly'),
		't',
		'one completion makes fifty thousand ready');
	$node->stop('immediate');
	close_sessions();
	$node->start;
	$resolved->();
	is(sql(q{SELECT pending, ready FROM jobq.queues WHERE queue = 'wide'}),
		'0|50000', 'all of them, also after a crash');
	is(sql(q{SELECT jobq.purge_queue('wide')}), '50000', 'and can be purged');
	# cancelled with it
	$one = sql(q{SELECT jobq.enqueue('wide', '"first"')});
	sql(qq{SELECT count(*)
		FROM jobq.enqueue_many('wide', (SELECT jsonb_agg(n) FROM generate_series(1, 50000) n),
			after => '{$one}', after_dead => 'cancel')}
	);
	is(query_cpu_ok("SELECT jobq.cancel($one)", 10, 'quickly'),
		'cancelled', 'fifty thousand are cancelled by one');
	$resolved->();
	is(sql(q{SELECT pending, ready FROM jobq.queues WHERE queue = 'wide'}), '0|0', 'all of them');
	verify_ok($node);
};

# Buffers of all tables of the extension, the session's own counts included.
sub buffers
{
	my ($s) = @_;
	close_sessions();    # which counts its buffers now, and not later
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
		is($s->query('SELECT count(*) FROM job'), $n, "$order: all members are taken");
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
		# In no order it has to look over those that are done between two that are not: n / k of
		# them for the k-th last one, n log n in all.
		my $limit = $order eq 'random()' ? 400 : 1.5 * $first + 10;
		cmp_ok(
			$last, '<=', $limit,
			sprintf(
				'%s: a completion costs no more at the end (%.1f buffers, %.1f)',
				$order, $first, $last));
		is($s->query("SELECT state FROM jobq.job($batch)"), 'pending', "$order: all but one");
		$s->query("SELECT jobq.complete(job_id, token) FROM todo WHERE i = $n");
		is($s->query("SELECT state FROM jobq.job($batch)"), 'ready', "$order: all");
		is( $s->query(
				q{SELECT count(*)
					FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('old')) c}
			),
			'1',
			"$order: the callback");
		$s->close;
	}
	# A batch that lives long: members come and go in it, and each costs the same.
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
		sprintf('a member that comes and goes (%.1f buffers, then %.1f)', $first, $last));
	is($s->query("SELECT jobq.close_batch($batch)"), 't', 'it is closed');
	is($s->query("SELECT state FROM jobq.job($batch)"), 'ready', 'and runs');
	$s->close;
	$old->query('COMMIT');
	$old->close;
	verify_ok($node);
};

server_alive_ok($node);
$node->stop;
done_testing();
