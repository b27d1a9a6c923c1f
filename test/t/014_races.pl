# Regression tests for race conditions: the scheduler against a worker, drop_queue() against a
# commit, rolled-back claims, and short-lived queues.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# Disable rescans, which would hide a lost ticket.
$node = jobq_node(
	'races',
	debug => 1,
	conf => "jobq.rescan_interval = 0\n"
	  . "jobq.scheduler_idle_timeout = 60s\n"
	  . "jobq.debug_point = 'lease-expired,claim-rolled-back'\n");

# Waits for the session's statements, and returns the SQLSTATE, or "hangs" on timeout.
sub outcome
{
	my ($session) = @_;
	eval { $session->result(limit => 50); 1 } or return 'hangs';
	return $session->sqlstate;
}

# While this session holds a debug point's lock, the scheduler stops there.
my $holder = JobqSession->new($node);

sub hold { return $holder->query("SELECT pg_advisory_lock(hashtext('$_[0]'))"); }
sub unlock { return $holder->query("SELECT pg_advisory_unlock(hashtext('$_[0]'))"); }

sub scheduler_stops
{
	return becomes(
		q{SELECT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND wait_event = 'advisory')},
		$_[0]);
}

subtest 'an expired lease is reclaimed even if it is updated between the scan and the lock' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h')});
	my %first = (
		release => 'ready 0',
		progress => 'ready 1',
		cancel => 'cancelled 1',
		fail => 'delayed 1',
		extend => 'ready 1',
		complete => 'completed 1');
	for my $function (sort keys %first)
	{
		my ($first, $second) = split /\n/,
		  sql(q{SELECT jobq.enqueue('q') FROM generate_series(1, 2)});
		hold('lease-expired');
		my $token = sql(q{SELECT token FROM jobq.dequeue('q', 2, lease => '200 ms') LIMIT 1});
		scheduler_stops("$function: the scheduler has found the expired lease");
		sql(    "SELECT jobq.$function($first"
			  . ($function eq 'cancel' ? '' : ", $token")
			  . ($function eq 'progress' ? ", '1'" : $function eq 'extend' ? ", '1 s'" : '')
			  . ')');
		unlock('lease-expired');
		becomes('SELECT count(*) = 0 FROM jobq_internal.lease',
			"$function: the lease is reclaimed");
		is(sql("SELECT state || ' ' || attempt FROM jobq.job($first)"),
			$first{$function}, "$function: the updated job has the expected state");
		is( sql("SELECT state || ' ' || attempt || ' ' || last_error FROM jobq.job($second)"),
			'ready 1 lease expired',
			"$function: the other job in the lease is requeued");
		sql(q{SELECT jobq.purge_queue('q')});
	}
	verify_ok($node);
};

subtest 'more rolled-back claims than can be tracked' => sub {
	need_debug_points();
	my $jobs = 3000;
	my %claims = (
		# Each job in turn reaches the limit on consecutive rollbacks, after which claims skip it.
		single =>
		  q{DO $$ BEGIN FOR i IN 1 .. 4500 LOOP PERFORM FROM jobq.dequeue('p single'); ROLLBACK; END LOOP; END $$},
		# The first jobs reach that limit, and later jobs then compete with them for the shared
		# memory entries that count rollbacks.
		batched => join(';',
			map { "BEGIN; SELECT count(*) FROM jobq.dequeue('p batched', $_); ROLLBACK" } 1000,
			1000, 1000, ($jobs) x 4));
	sql(q{SELECT jobq.create_queue('filler')});
	for my $how (sort keys %claims)
	{
		my $queue = "p $how";
		sql("SELECT jobq.create_queue('$queue',
			backoff => 'fixed', backoff_base => '0', max_attempts => 1000)"
		);
		# IDs that differ by 16,384 share a rollback counter entry, so the second half of the jobs
		# collides with the first.
		sql("SELECT count(*) FROM jobq.enqueue_many('$_->[0]',
			(SELECT jsonb_agg(n) FROM generate_series(1, $_->[1]) n))"
		) for [ $queue, $jobs / 2 ], [ 'filler', 16384 - $jobs / 2 ], [ $queue, $jobs / 2 ];
		hold('claim-rolled-back');
		sql($claims{$how});
		scheduler_stops("$how: some jobs reach the rollback limit");
		my ($done, $again) = (0, 0);
		my $take = sub {
			my ($n, $later) = split /\|/, sql(
				"SELECT count(*) FILTER (WHERE ok), count(*) FILTER (WHERE attempt > 1)
					FROM (SELECT attempt, jobq.complete(job_id, token) AS ok FROM jobq.dequeue('$queue', 500)) x");
			$done += $n;
			$again += $later;
			return $n;
		};
		poll_until("$how: jobs below the limit are drained", sub { return !$take->(); });
		cmp_ok($done, '<', $jobs, "$how: jobs at the rollback limit are skipped");
		unlock('claim-rolled-back');
		poll_until("$how: the remaining jobs are drained",
			sub { $take->(); return $done >= $jobs; });
		is($done, $jobs, "$how: every job is eventually delivered");
		cmp_ok($again, '>', 0, "$how: some jobs were charged an attempt");
		is( sql("SELECT ready || ' ' || delayed || ' ' || active
				FROM jobq.queues WHERE queue = '$queue'"
			),
			'0 0 0',
			"$how: the queue ends up empty");
	}
	sql(q{SELECT jobq.drop_queue('filler', force => true)});
	verify_ok($node);
};

subtest 'dropping two queues races with a commit that enqueues to both' => sub {
	for my $drops ([ 'd2', 'd1' ], [ 'd1', 'd2' ])
	{
		for my $enqueues ([ 'd1', 'd2' ], [ 'd2', 'd1' ])
		{
			my $name = "drop @$drops, enqueue @$enqueues";
			my ($dropper, $producer) = map { JobqSession->new($node) } 1 .. 2;
			sql(q{SELECT jobq.create_queue('d1'); SELECT jobq.create_queue('d2')});
			$producer->query('BEGIN');
			$producer->query("SELECT jobq.enqueue('$_')") for @$enqueues;
			$dropper->query("BEGIN; SELECT jobq.drop_queue('$drops->[0]')");
			$producer->send('COMMIT');
			becomes(
				'SELECT wait_event_type = \'Lock\' FROM pg_stat_activity WHERE pid = '
				  . $producer->pid,
				"$name: the commit waits");
			$dropper->send("SELECT jobq.drop_queue('$drops->[1]')");
			my $dropped = outcome($dropper);
			$dropper->send('COMMIT');
			$dropped .= ' ' . outcome($dropper);
			my $committed = outcome($producer);
			like(
				"$dropped, $committed",
				qr/^(?:00000 00000, (?:42704|40P01)|40P01 00000, 00000)$/,
				"$name: exactly one transaction fails");
			if ("$dropped $committed" =~ /hangs/)
			{
				sql(    'SELECT pg_terminate_backend(pid, 10000) FROM unnest(ARRAY['
					  . join(', ', $dropper->pid, $producer->pid)
					  . ']) pid');
			}
			$_->close for $dropper, $producer;
			# The failed transaction must not leave anything behind that blocks later calls.
			my $left = $committed eq '00000' ? 2 : 0;
			is(sql(q{SELECT count(*) FROM jobq.queues WHERE queue IN ('d1', 'd2')}),
				$left, "$name: either both queues remain or neither does");
			is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue IN ('d1', 'd2')}),
				$left, "$name: each remaining queue has its job");
			sql(q{SET statement_timeout = '50 s';
				SELECT jobq.enqueue(queue), jobq.drop_queue(queue, force => true)
					FROM jobq.queues WHERE queue IN ('d1', 'd2')}
			);
			verify_ok($node, "$name: verify() passes");
		}
	}
};

subtest 'extend() runs concurrently with an uncommitted call on the same lease' => sub {
	sql(q{SELECT jobq.create_queue('x', lease => '1 hour')});
	my ($worker, $heart) = map { JobqSession->new($node) } 1 .. 2;
	$heart->query(q{SET statement_timeout = '50 s'});
	for my $function ('complete', 'release', 'fail', 'all')
	{
		my @ids = split /\n/, sql(q{SELECT jobq.enqueue('x') FROM generate_series(1, 4)});
		my $token = sql(q{SELECT token FROM jobq.dequeue('x', 4) LIMIT 1});
		sql("SELECT jobq.complete($ids[3], $token)");
		sql("SELECT jobq.cancel($ids[1])");
		$worker->query('BEGIN');
		$worker->query(
			$function eq 'all'
			? "SELECT jobq.complete_many(ARRAY[$ids[0], $ids[1], $ids[2]],
				array_fill($token, ARRAY[3]))"
			: "SELECT jobq.$function($ids[0], $token)");
		$worker->errors;
		is($heart->query("SELECT jobq.extend($ids[1], $token)"),
			'cancel', "$function: extend() reports the cancellation request");
		is($heart->query("SELECT jobq.extend($ids[2], $token)"),
			'ok', "$function: extend() returns ok for an uncancelled job");
		is( $heart->query(
				"SELECT string_agg(status, ' ' ORDER BY n)
					FROM unnest(ARRAY[$ids[0], $ids[1], $ids[2], $ids[3]]) WITH ORDINALITY u (job_id, n)
						JOIN jobq.extend_many(ARRAY[$ids[0], $ids[1], $ids[2], $ids[3]],
							array_fill($token, ARRAY[4])) USING (job_id)"
			),
			'ok cancel ok lost',
			"$function: extend_many() reports each job's status");
		is($heart->state("SELECT jobq.extend($ids[3], $token)"),
			'JQ001', "$function: extend() rejects a completed job");
		is($heart->state("SELECT jobq.extend($ids[3] + 1000, $token)"),
			'JQ001', "$function: extend() rejects a job that is not in the lease");
		$worker->query('ROLLBACK');
		sql("SELECT count(*)
			FROM jobq.complete_many(ARRAY[$ids[0], $ids[1], $ids[2]], array_fill($token, ARRAY[3]))"
		);
	}
	is(sql('SELECT count(*) FROM jobq_internal.lease'), '0', 'no lease is left');
	$_->close for $worker, $heart;
	verify_ok($node);
};

subtest 'resume_queue wakes waiters' => sub {
	sql(q{SELECT jobq.create_queue('w', lease => '1 hour')});
	my @waiters = map { JobqSession->new($node) } 1 .. 3;
	my $pids = join ', ', map { $_->pid } @waiters;
	my $asleep =
	  "SELECT count(*) = 3 FROM pg_stat_activity WHERE pid IN ($pids) AND wait_event_type = 'Extension'";
	for my $wait (q{SELECT 'w' FROM jobq.dequeue('w', wait => '1 hour')},
		q{CALL jobq.wait('{w}', '1 hour')})
	{
		for my $when ('before', 'during')
		{
			my $name = "$wait, paused $when";
			sql(q{SELECT jobq.pause_queue('w')}) if $when eq 'before';
			$_->send($wait) for @waiters;
			becomes($asleep, "$name: all waiters are asleep");
			sql(q{SELECT jobq.pause_queue('w')}) if $when eq 'during';
			sql(q{SELECT jobq.enqueue('w') FROM generate_series(1, 3)});
			becomes($asleep, "$name: waiters stay asleep while the queue is paused");
			sql(q{SELECT jobq.resume_queue('w')});
			my $got = join ' ', map { $_->result } @waiters;
			is($got, 'w w w', "$name: every waiter wakes when the queue is resumed");
			sql(q{SELECT jobq.purge_queue('w')});
		}
	}
	$_->close for @waiters;
};

subtest 'a commit that stalls during two recounts is counted once' => sub {
	need_debug_points();
	my $session = JobqSession->new($node);
	$session->query(q{SET jobq.debug_point = 'commit-visible'});
	hold('commit-visible');
	$session->send(q{SELECT jobq.create_queue('stalled'), jobq.enqueue('stalled')});
	poll_until('the commit is visible',
		q{SELECT count(*) = 1 FROM jobq.queues WHERE queue = 'stalled'});
	for my $queue ('first recount', 'second recount')
	{
		sql("SELECT jobq.create_queue('$queue')");
		poll_until("the $queue has finished", 'SELECT bool_and(exact) FROM jobq.queues');
	}
	unlock('commit-visible');
	$session->result;
	poll_until('the counts are exact', 'SELECT bool_and(exact) FROM jobq.queues');
	is(sql(q{SELECT ready FROM jobq.queues WHERE queue = 'stalled'}), '1', 'one job is ready');
	$session->close;
};

$holder->close;
verify_ok($node);
$node->stop;
server_alive_ok($node);

subtest 'short-lived queues do not leak slots' => sub {
	$node = jobq_node('slots',
		conf =>
		  "jobq.rescan_interval = 0\njobq.max_queues = 8\njobq.scheduler_idle_timeout = 60s\n");
	my $session = JobqSession->new($node);
	my $exact = sub {
		my ($queue, $name) = @_;
		sql("SELECT jobq.create_queue('$queue')");
		becomes(
			"SELECT c.exact FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
				WHERE q.name = '$queue'",
			$name);
		# Check that the queue's waiters are woken, too.
		$session->send("SELECT payload FROM jobq.dequeue('$queue', wait => '1 hour')");
		becomes(
			'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = '
			  . $session->pid,
			"$name: a waiter sleeps");
		sql("SELECT jobq.enqueue('$queue', '7')");
		is($session->result, '7', "$name: an enqueue wakes the waiter");
		sql("SELECT jobq.drop_queue('$queue', force => true)");
	};

	$session->query("BEGIN; SELECT jobq.create_queue('gone $_'), jobq.enqueue('gone $_'); ROLLBACK")
	  for 1 .. 40;
	$exact->('new', 'a queue gets a slot after many rolled-back creations');
	$session->query(
		"BEGIN; SAVEPOINT s; SELECT jobq.create_queue('gone $_'), jobq.enqueue('gone $_'); ROLLBACK TO s; COMMIT"
	) for 1 .. 40;
	$exact->('new', 'a queue gets a slot after many savepoint rollbacks');

	my @waiters = map { JobqSession->new($node) } 1 .. 2;
	my $pids = join ', ', map { $_->pid } @waiters;
	# Use an unprivileged role, because CALL wait keeps waiting if the role could create the queue.
	$waiters[1]
	  ->query('CREATE ROLE consumer; GRANT USAGE ON SCHEMA jobq TO consumer; SET ROLE consumer');
	for my $n (1 .. 20)
	{
		sql("SELECT jobq.create_queue('dropped $n'),
			jobq.grant_queue('dropped $n', 'consumer', '{consume}')"
		);
		$waiters[0]->send("SELECT * FROM jobq.dequeue('dropped $n', wait => '1 hour')");
		$waiters[1]->send("CALL jobq.wait('{dropped $n}', '1 hour')");
		poll_until(
			'both waiters are asleep',
			"SELECT count(*) = 2 FROM pg_stat_activity
				WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
		);
		sql("SELECT jobq.drop_queue('dropped $n', force => true)");
		my $states = join ' ', map { outcome($_) } @waiters;
		is($states, '42704 42501', 'waiters on a dropped queue get an error')
		  if $n == 1 || $states ne '42704 42501';
	}
	$exact->('new', 'a queue gets a slot after many queues with waiters are dropped');
	$_->close for @waiters;

	# A recount cannot see an uncommitted queue, but must not give its slot to another.
	$session->query(
		q{BEGIN;
			SELECT jobq.create_queue('late'), jobq.enqueue('late', '1', delay => '300 ms'),
				jobq.enqueue('late', '2')}
	);
	sql(q{SELECT jobq.create_queue('other')});
	becomes(
		q{SELECT c.exact FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE q.name = 'other'},
		'a recount finishes while another queue is being created');
	sql(q{SELECT jobq.create_queue('third')});
	$session->query('COMMIT');
	is(sql(q{SELECT enqueued_total FROM jobq.queues WHERE queue = 'late'}),
		'2', 'jobs are counted in a queue that the recount missed');
	becomes(q{SELECT count(*) = 2 FROM jobq_internal.ready},
		'a delayed job is promoted in a queue that the recount missed');
	is( sql(q{SELECT string_agg(payload::text, ' ' ORDER BY payload::text)
			FROM jobq.dequeue('late', 10)}
		),
		'1 2',
		'jobs can be claimed from a queue that the recount missed');
	becomes(
		q{SELECT exact AND active = 2 FROM jobq.queues WHERE queue = 'late'},
		'counts become exact in a queue that the recount missed');
	$session->close;
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

subtest 'due jobs are claimed in priority order without a scheduler' => sub {
	# Our launcher and the logical replication launcher use both slots, leaving none for a
	# scheduler.
	$node = jobq_node('bare',
		conf =>
		  "jobq.rescan_interval = 0\nmax_worker_processes = 2\nmax_logical_replication_workers = 4\n"
	);
	# Each check uses a new queue in which every lane has already been scanned and found empty.
	my $queue = '';
	my $fresh = sub {
		$queue = "q$_[0]";
		sql("SELECT jobq.create_queue('$queue',
			lease => '1 hour', backoff => 'fixed', backoff_base => '0')"
		);
		sql("SELECT jobq.enqueue('$queue', priority => p),
				jobq.enqueue('$queue', priority => p, delay => '1 ms')
			FROM unnest('{1,2,3,5,7,9}'::int[]) p"
		);
		poll_until(
			'the queue is drained',
			sub {
				sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('$queue', 100)");
				return sql(
					"SELECT count(*) FROM jobq.jobs WHERE queue = '$queue' AND state <> 'completed'"
				) eq '0';
			});
		sql("SELECT count(*) FROM jobq.dequeue('$queue', 100)") for 1 .. 3;
	};
	my $due = sub {
		return becomes('SELECT max(visible_at) < clock_timestamp() FROM jobq_internal.delayed',
			$_[0]);
	};
	my $make = sub {
		sql("SELECT jobq.enqueue('$queue', '\"due 5\"', priority => 5, delay => '50 ms'),
			jobq.enqueue('$queue', '\"due 1\"', priority => 1, delay => '60 ms'),
			jobq.enqueue('$queue', '\"ready 3\"', priority => 3),
			jobq.enqueue('$queue', '\"ready 7\"', priority => 7)"
		);
		$due->('the delayed jobs are due');
	};
	my $take = sub {
		return sql("SELECT string_agg(payload #>> '{}', ', ') FROM jobq.dequeue('$queue', $_[0])");
	};

	$fresh->(1);
	$make->();
	is($take->(1), $_, "single claims follow priority order: $_")
	  for 'due 1', 'ready 3', 'due 5', 'ready 7';
	$fresh->(2);
	$make->();
	is( $take->(3),
		'due 1, ready 3, due 5',
		'a multi-job claim merges due and ready jobs by priority');
	is($take->(3), 'ready 7', 'the lowest-priority job is claimed last');

	$fresh->(3);
	sql("SELECT jobq.enqueue('$queue', '\"worse\"', priority => 9, delay => '10 ms'),
		jobq.enqueue('$queue', '\"better\"', priority => 2)"
	);
	$due->('the low-priority job is due');
	is($take->(1), 'better', 'a ready job is claimed before a lower-priority due job');
	is(sql("CALL jobq.wait('{$queue}', '1 hour')"), $queue, 'CALL wait sees a due job');
	is(sql("BEGIN; SELECT payload #>> '{}' FROM jobq.dequeue('$queue'); ROLLBACK"),
		'worse', 'a due job can be claimed in a transaction that rolls back');
	is($take->(1), 'worse', 'a due job can be claimed again after a rollback');

	# Concurrent claims
	$fresh->(4);
	$make->();
	my $other = JobqSession->new($node);
	$other->query('BEGIN');
	is($other->query("SELECT payload #>> '{}' FROM jobq.dequeue('$queue')"),
		'due 1', 'an uncommitted claim gets the first job');
	is($take->(1), 'ready 3', 'a concurrent claim gets the second job without blocking');
	$other->query('ROLLBACK');
	is($take->(3), 'due 1, due 5, ready 7', 'no job is lost when the first claim rolls back');

	# The due job is the only job in the queue.
	$fresh->(5);
	sql("SELECT jobq.enqueue('$queue', '\"only\"', priority => 3, delay => '10 ms')");
	$due->('the only job is due');
	is($take->(1), 'only', 'dequeue() finds a due job in an otherwise empty queue');

	# A job becomes due while a session is waiting.
	$fresh->(6);
	$other->send("SELECT payload #>> '{}' FROM jobq.dequeue('$queue', wait => '1 hour')");
	becomes(
		'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = ' . $other->pid,
		'dequeue() is waiting');
	sql("SELECT jobq.enqueue('$queue', '\"next\"', priority => 3, delay => '300 ms')");
	is($other->result, 'next', 'a waiting dequeue() gets a job when it becomes due');

	# An expired lease
	$fresh->(7);
	sql("SELECT jobq.enqueue('$queue', '\"expired\"', priority => 3)");
	sql("SELECT job_id FROM jobq.dequeue('$queue', lease => '100 ms')");
	becomes(
		'SELECT max(lease_until) < clock_timestamp() FROM jobq_internal.lease l
			WHERE (SELECT max(token) FROM jobq_internal.lease) = l.token',
		'the lease has expired');
	close_sessions();    # each session throttles its scans for expired leases
	is(sql("SELECT payload #>> '{}' || ' ' || attempt FROM jobq.dequeue('$queue')"),
		'expired 2', 'dequeue() reclaims an expired lease');
	$other->close;
	is(sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}),
		'0', 'no scheduler is running');
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

done_testing();
