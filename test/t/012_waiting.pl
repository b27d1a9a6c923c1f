# Test CALL wait() and blocking dequeue(): which locks and snapshots a waiting session holds, what
# wakes it, and how a wait can be interrupted.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;
use Time::HiRes ();

$node = jobq_node('waiting');

sql(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h', lease => '1 hour'),
	jobq.create_queue('empty')}
);
my $waiter = JobqSession->new($node);
my $other = JobqSession->new($node);
my $pid = $waiter->pid;

my $call = q{CALL jobq.wait('{q}', '1 hour')};
my $dequeue =
  q{SELECT concat(payload, ' in attempt ', attempt) FROM jobq.dequeue('q', wait => '1 hour')};
my $call_any = q{CALL jobq.wait('{empty,q}', '1 hour')};
my $dequeue_any =
  q{SELECT concat(payload, ' in attempt ', attempt) FROM jobq.dequeue_any('{empty,q}', wait => '1 hour')};
my %name = (
	$call => 'CALL wait',
	$dequeue => 'dequeue',
	$call_any => 'CALL wait for two queues',
	$dequeue_any => 'dequeue_any');
my %ready = ($call => 'q', $call_any => 'q');    # CALL wait returns a queue name, not a job

# Sends a blocking statement, and returns once the waiter is asleep.
sub wait_with
{
	my ($statement) = @_;
	$waiter->send($statement);
	asleep();
	return;
}

sub asleep
{
	poll_until(
		'the waiter sleeps',
		"SELECT wait_event_type = 'Extension' AND state = 'active'
			FROM pg_stat_activity WHERE pid = $pid"
	);
	return;
}

# Checks the waiter's result. Waits time out after an hour and the scheduler polls only once a
# minute, so a result within 50 seconds proves that the waiter was woken.
sub answers
{
	my ($answer, $name) = @_;
	return is($waiter->result(limit => 50), $answer, $name);
}

subtest 'CALL wait holds no locks or snapshots' => sub {
	wait_with($call);
	is( sql("SELECT backend_xid IS NULL AND backend_xmin IS NULL
			FROM pg_stat_activity WHERE pid = $pid"
		),
		't',
		'the waiter has no transaction ID or snapshot');
	is( sql("SELECT string_agg(DISTINCT locktype, ',')
			FROM pg_locks WHERE pid = $pid AND locktype <> 'virtualxid'"
		),
		'',
		'the waiter holds no locks');
	sql(q{CREATE TABLE t (); DROP TABLE t; VACUUM jobq_internal.ready});
	is(sql(q{SET lock_timeout = '10 s'; SELECT jobq.create_queue('r'), jobq.drop_queue('r')}),
		't|', 'the waiter does not block other sessions');
	sql(q{SELECT jobq.enqueue('q', '1')});
	answers('q', 'a committed enqueue wakes the waiter');
	is(sql(q{SELECT payload FROM jobq.dequeue('q')}),
		'1', 'the job can be claimed after the wakeup');
};

subtest 'waiters wake only on commit' => sub {
	for my $wait ($call, $dequeue, $call_any, $dequeue_any)
	{
		my $name = $name{$wait};
		wait_with($wait);
		$other->query(q{BEGIN; SELECT jobq.enqueue('q', '2')});
		asleep();
		ok(!$waiter->finished, "$name: not woken by an uncommitted enqueue");
		$other->query('ROLLBACK');
		$other->query(
			q{BEGIN; SELECT jobq.enqueue('q', '3'); SAVEPOINT s; SELECT jobq.enqueue('q', '4'); ROLLBACK TO s}
		);
		asleep();
		ok(!$waiter->finished, "$name: not woken by a rolled-back enqueue");
		$other->query('COMMIT');
		answers($ready{$wait} // '3 in attempt 1', "$name: woken by the commit");
		sql(q{SELECT jobq.dequeue('q')}) if $ready{$wait};
	}
};

subtest 'waiters wake whenever a job becomes available' => sub {
	for my $wait ($call, $dequeue, $call_any, $dequeue_any)
	{
		my $name = $name{$wait};
		my $finish = sub {
			my ($answer, $what) = @_;
			answers($ready{$wait} // $answer, "$name: woken by $what");
			is(sql($dequeue), $answer, 'the job can be claimed after the wakeup') if $ready{$wait};
		};

		sql(q{SELECT jobq.enqueue('q', '5')});
		$other->query(q{BEGIN; SELECT payload FROM jobq.dequeue('q')});
		wait_with($wait);
		$other->query('ROLLBACK');
		$finish->('5 in attempt 1', 'a rolled-back claim');

		sql(q{SELECT jobq.enqueue('q', '6')});
		$other->query(q{BEGIN; SAVEPOINT s; SELECT payload FROM jobq.dequeue('q')});
		wait_with($wait);
		$other->query('ROLLBACK TO s');
		$finish->('6 in attempt 1', 'a claim rolled back to a savepoint');
		$other->query('COMMIT');

		my ($job, $token) = split /\|/, sql(
			q{SELECT jobq.enqueue('q', '7') \gset
				SELECT job_id, token FROM jobq.dequeue('q')});
		wait_with($wait);
		sql("SELECT jobq.release($job, $token)");
		$finish->('7 in attempt 1', 'a released job');

		($job, $token) = split /\|/, sql(
			q{SELECT jobq.enqueue('q', '8') \gset
				SELECT job_id, token FROM jobq.dequeue('q')});
		wait_with($wait);
		sql("SELECT jobq.fail($job, $token, 'x', '50 ms')");
		$finish->('8 in attempt 2', 'a retry becoming due');

		wait_with($wait);
		sql(q{SELECT jobq.enqueue('q', '9', delay => '50 ms')});
		$finish->('9 in attempt 1', 'a delayed job becoming due');

		$job = sql(q{SELECT jobq.enqueue('q', '10', delay => '1 h')});
		wait_with($wait);
		sql("SELECT jobq.run_now(ARRAY[$job])");
		$finish->('10 in attempt 1', 'run_now');

		sql(q{SELECT jobq.pause_queue('q'); SELECT jobq.enqueue('q', '11')});
		wait_with($wait);
		ok(!$waiter->finished, "$name: not woken by a job in a paused queue");
		sql(q{SELECT jobq.resume_queue('q')});
		$finish->('11 in attempt 1', 'resume_queue');

		sql(q{SELECT jobq.alter_queue('q', backoff_base => '10 ms'); SELECT jobq.enqueue('q', '12')}
		);
		$other->query(q{BEGIN; SELECT job_id FROM jobq.dequeue('q', lease => '200 ms')});
		wait_with($wait);
		$other->query('COMMIT');
		$finish->('12 in attempt 2', 'an expired lease');

		my $dead = sql(
			q{SELECT jobq.enqueue('q', '13') \gset
				SELECT jobq.fail(job_id, token, 'x', retry => false) FROM jobq.dequeue('q');
				SELECT :enqueue});
		wait_with($wait);
		sql(q{SELECT jobq.redrive('q')});
		$finish->('13 in attempt 1', 'redrive');
	}
};

subtest 'several waiters' => sub {
	my @waiters = map { JobqSession->new($node) } 1 .. 4;
	$_->send(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour')}) for @waiters;
	my $pids = join ',', map { $_->pid } @waiters;
	poll_until(
		'all waiters are asleep',
		"SELECT count(*) = 4 FROM pg_stat_activity
			WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
	);
	sql(q{SELECT jobq.enqueue_many('q', '[21, 22, 23, 24]')});
	is(join(' ', sort map { $_->result } @waiters),
		'21 22 23 24', 'each of four waiters gets a job from one bulk enqueue');
	$_->send(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour')}) for @waiters;
	poll_until(
		'all waiters are asleep',
		"SELECT count(*) = 4 FROM pg_stat_activity
			WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
	);
	for my $n (31 .. 34)
	{
		sql("SELECT jobq.enqueue('q', '$n')");
	}
	is(join(' ', sort map { $_->result } @waiters),
		'31 32 33 34', 'each of four waiters gets a job from separate enqueues');
	$_->close for @waiters;
};

subtest 'a disconnected client gets no job' => sub {
	for my $wait ($dequeue, $call, $dequeue_any, $call_any)
	{
		my $name = $name{$wait};
		my @dead = map { JobqSession->new($node) } 1 .. 2;
		my $pids = join ',', map { $_->pid } @dead;
		$_->send("SET client_connection_check_interval = '1h'; $wait") for @dead;
		poll_until(
			'the clients to be killed are asleep',
			"SELECT count(*) = 2 FROM pg_stat_activity
				WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
		);
		wait_with($wait);
		$_->close for @dead;    # kills psql, since a statement is in progress
		is(sql("SELECT count(*) FROM pg_stat_activity WHERE pid IN ($pids)"),
			'2', "$name: the server has not noticed the disconnects yet");
		sql(q{SELECT jobq.enqueue('q', '35')});
		is( $waiter->result,
			$ready{$wait} // '35 in attempt 1',
			"$name: the wakeup is passed on to a connected waiter");
		is(sql($dequeue), '35 in attempt 1', 'the job can be claimed after the wakeup')
		  if $ready{$wait};
		poll_until('the disconnected sessions exit',
			"SELECT count(*) = 0 FROM pg_stat_activity WHERE pid IN ($pids)");
	}
};

subtest 'a woken client never claims the job' => sub {
	my @idle = map { JobqSession->new($node) } 1 .. 2;
	for (@idle)
	{
		$_->send($call);
		poll_until('the client is asleep',
			q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $_->pid);
	}
	wait_with($dequeue);
	sql(q{SELECT jobq.enqueue('q', '36')});
	answers('36 in attempt 1', 'the job reaches a third waiter after two ignore their wakeups');
	is(join(' ', map { $_->result } @idle), 'q q', 'both unresponsive clients were woken');
	$_->close for @idle;
};

subtest 'a waiter wakes only for groups that match its filter' => sub {
	my $claims =
	  q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_queue_claims_total' AND queue = 'sizes'};
	my $bulk =
	  q{SELECT count(*) FROM jobq.enqueue_many('sizes', '[1, 2, 3]', group_keys => '{%1$s,%1$s,%1$s}')};
	sql(q{SELECT jobq.create_queue('sizes', lease => '1 hour', isolate_above => 2)});
	for my $wait (q{CALL jobq.wait('{sizes}', '1 hour', groups => '%s')},
		q{SELECT group_key FROM jobq.dequeue('sizes', wait => '1 hour', groups => '%s')})
	{
		my $name = $wait =~ /CALL/ ? 'CALL wait' : 'dequeue';
		# The small-group worker goes to sleep first, so it would normally be woken first.
		wait_with(sprintf $wait, 'small');
		$other->send(sprintf $wait, 'big');
		poll_until(
			'both waiters are asleep',
			"SELECT count(*) = 2 FROM pg_stat_activity WHERE pid IN ($pid, "
			  . $other->pid
			  . ") AND wait_event_type = 'Extension'");
		sql(sprintf $bulk, 'big');
		is( $other->result,
			$name eq 'dequeue' ? 'big' : 'sizes',
			"$name: a job in a big group wakes the big-group worker");
		my $before = sql($claims);
		sql(join ';', map { sprintf $bulk, "big$_" } 1 .. 200);
		# CALL wait does not count as a claim, so this check applies only to dequeue().
		cmp_ok(sql($claims) - $before,
			'<', 100, 'big groups do not keep waking the small-group worker')
		  if $name eq 'dequeue';
		ok(!$waiter->finished, 'the small-group worker is still waiting');
		sql(q{SELECT jobq.enqueue('sizes', group_key => 'small')});
		answers($name eq 'dequeue' ? 'small' : 'sizes',
			"$name: a job in a small group wakes the small-group worker");
		sql(q{SELECT jobq.purge_queue('sizes');
			SELECT jobq.complete(job_id, token) FROM jobq.dequeue('sizes', 10)}
		);
	}
	sql(q{SELECT jobq.drop_queue('sizes', force => true)});
};

subtest 'many sessions wait on overlapping queue lists' => sub {
	# Use more lists than fit in shared memory, so that some sessions have to poll.
	my $lists = 70;
	sql('SELECT jobq.create_queue(x)
		FROM (SELECT format(\'many%s\', n) AS x FROM generate_series(1, 12) n) q'
	);
	my @waiters = map { JobqSession->new($node) } 1 .. $lists;
	my $pids = join ',', map { $_->pid } @waiters;
	my @queues;
	for my $i (0 .. $lists - 1)
	{
		# Neighbors share queues, and no two lists are equal.
		$queues[$i] = [ map { 'many' . (1 + $_ % 12) } $i, $i + 1 + int($i / 12) ];
		push @{ $queues[$i] }, 'many' . (1 + ($i + 7) % 12) if $i % 2;
		$waiters[$i]->send("SELECT queue FROM jobq.dequeue_any('{"
			  . join(',', @{ $queues[$i] })
			  . "}', wait => '1 hour')");
	}
	poll_until(
		'all waiters are asleep',
		"SELECT count(*) = $lists FROM pg_stat_activity
			WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
	);
	becomes(
		q{SELECT sum(value) >= 128 FROM jobq.metric_values()
			WHERE name = 'jobq_queue_waiters' AND queue LIKE 'many%'},
		'each queue counts its waiters');
	sql("SELECT jobq.enqueue('many' || n) FROM generate_series(1, 12) n") for 1 .. 12;
	my %got;
	my $wrong = 0;
	for my $i (0 .. $lists - 1)
	{
		my $queue = $waiters[$i]->result;
		$wrong++ unless grep { $_ eq $queue } @{ $queues[$i] };
		$got{$queue}++;
	}
	is($wrong, 0, 'each waiter gets a job from one of its queues');
	$_->close for @waiters;
	is( sql("SELECT count(jobq.drop_queue('many' || n, force => true)) FROM generate_series(1, 12) n"
		),
		'12',
		'all queues can be dropped after the waits');
};

subtest 'a wait with an ID times out before statement_timeout' => sub {
	sql(q{SELECT jobq.create_queue('unhurried')});
	for my $wait (
		q{CALL jobq._wait('{unhurried}', '1 hour', NULL, 1, NULL)},
		q{SELECT jobq._dequeue_any('{unhurried}', 1, NULL, 'w', '1 hour', NULL, NULL, NULL, NULL,
			NULL, 2, protocol => 1)})
	{
		is(sql("SET statement_timeout = '3 s'; $wait"), '', 'the call returns no job');
		is(sql("SET transaction_timeout = '3 s'; $wait"), '', 'so it does for transaction_timeout')
		  if $node->pg_version >= 17;
	}
	sql(q{SELECT jobq.drop_queue('unhurried')});
};

subtest '_is_running() finds a statement by its tag, for any role' => sub {
	my $tag = '/* 0123456789ab */ ';
	my $session = JobqSession->new($node);
	my $pid = $session->pid;
	sql('CREATE ROLE asker; GRANT USAGE ON SCHEMA jobq TO asker');
	$session->send("${tag}SELECT pg_sleep(3600)");
	becomes("SET ROLE asker; SELECT jobq._is_running('$tag')", 'the statement is running');
	is( sql("SELECT bool_or(jobq._is_running(t)) FROM unnest(ARRAY['', '/* 0123', '${tag}SELECT',
			'/* 0123456789ac */ ', NULL]) t"),
		'f',
		'nothing but its whole tag matches');
	sql("SELECT pg_cancel_backend($pid)");
	$session->result;
	becomes("SELECT NOT jobq._is_running('$tag')", 'it has ended');
	$session->close;
};

subtest '_interrupt_wait() ends a wait by its ID' => sub {
	sql(q{CREATE ROLE outsider; SELECT jobq.grant_queue('empty', 'outsider', '{consume}')});
	my $claim = q{SELECT jobq._dequeue_any('%s', 1, NULL, '%s', '1 hour', NULL, NULL, NULL, NULL,
		NULL, %%d, protocol => 1)};
	my %waits = (
		'a claim' => sprintf($claim, '{q}', 'w'),
		'a claim for two queues' => sprintf($claim, '{empty,q}', 'w'),
		'a claim by a drained worker' => sprintf($claim, '{q}', 'drained'),
		'_wait' => q{CALL jobq._wait('{empty,q}', '1 hour', NULL, %d, NULL)});
	$waiter->query(q{SELECT jobq.dequeue('empty', worker => 'drained')});
	sql(q{SELECT jobq.drain_worker('drained')});
	my $id = 0;
	for my $name (sort keys %waits)
	{
		my $wait = sub { return sprintf $waits{$name}, shift };

		$id += 10;
		sql("SELECT jobq._interrupt_wait($id + 1)");
		sql("SET ROLE outsider; SELECT jobq._interrupt_wait($id)");
		wait_with($wait->($id));
		sql("SELECT jobq._interrupt_wait($id + 2)");
		sql("SET ROLE outsider; SELECT jobq._interrupt_wait($id)");
		asleep();
		ok(!$waiter->finished, "$name: not ended by another ID or role");
		$other->query("BEGIN; SELECT jobq._interrupt_wait($id)");
		answers('', "$name: ended before the request commits");
		is($waiter->errors =~ s/.*(?:NOTICE|HINT|LOCATION).*\n?//gr, '', "$name: no error");
		$other->query('ROLLBACK');

		$waiter->send($wait->($id + 1));
		answers('', "$name: ended by a request that arrived first");
	}
	sql(q{SELECT jobq.undrain_worker('drained')});

	# A waiter that leaves must hand the shared timer to another. Wait IDs must never be reused.
	sql(q{SELECT jobq.enqueue('q', '40') \gset
		SELECT jobq.release(job_id, token), jobq.cool_down('q', '2 s') FROM jobq.dequeue('q')});
	$other->send(sprintf $waits{'a claim'}, 3);
	poll_until('the first waiter sleeps',
		q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $other->pid);
	wait_with($dequeue);
	sql('SELECT jobq._interrupt_wait(3)');
	is($other->result, '', 'the first waiter is interrupted');
	answers('40 in attempt 1', 'the second waiter gets the job after the cool-down');
};

subtest 'a waiter that loses its role does not swallow wakeups' => sub {
	sql(q{CREATE ROLE team; CREATE ROLE member IN ROLE team;
		SELECT jobq.create_queue('team1'), jobq.grant_queue('team1', 'team', '{consume}'),
			jobq.grant_queue('empty', 'member', '{consume}')}
	);
	my $pattern = q{SELECT payload FROM jobq.dequeue_any('{team*}', wait => '1 hour')};
	my $former = JobqSession->new($node);
	$former->send("SET ROLE member; $pattern");
	poll_until('the first waiter sleeps',
		q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $former->pid);
	wait_with($pattern);
	sql('REVOKE team FROM member');
	sql(q{SELECT jobq.enqueue('team1', '43')});
	answers('43', 'the job reaches the waiter that may still claim it');
	$former->close;
};

subtest 'a wait can be cancelled promptly' => sub {
	for my $wait ($call, $dequeue, $call_any, $dequeue_any)
	{
		my $name = $name{$wait};
		wait_with($wait);
		sql("SELECT pg_cancel_backend($pid)");
		answers('', "$name: interrupted by pg_cancel_backend()");
		is($waiter->sqlstate, '57014', 'a cancelled wait raises query_canceled');
		is((sqlstate_of($node, "SET statement_timeout = '50 ms'; $wait"))[0],
			'57014', "$name: interrupted by statement_timeout");
		wait_with($wait);
		sql("SELECT pg_terminate_backend($pid)");
		is($waiter->result, undef, "$name: interrupted by pg_terminate_backend()");
		$waiter->close;
		$waiter = JobqSession->new($node);
		$pid = $waiter->pid;
	}
	# Interrupted waiters must not swallow a later wakeup.
	wait_with($dequeue);
	sql(q{SELECT jobq.enqueue('q', '41')});
	answers('41 in attempt 1', 'a new waiter is woken after others were interrupted');

	# Use an unprivileged role, because CALL wait keeps waiting if the role could create the queue.
	$waiter->query(
		q{CREATE ROLE consumer; SELECT jobq.grant_queue('q', 'consumer', '{consume}'); SET ROLE consumer}
	);
	wait_with($call);
	sql(q{SELECT jobq.rename_queue('q', 'q2')});
	sql(q{SELECT jobq.enqueue('q2', '42')});
	is($waiter->result, '', 'renaming a queue interrupts a wait on its old name');
	is($waiter->sqlstate, '42501', 'waiting on a renamed queue raises an error');
	$waiter->query('RESET ROLE');
	sql(q{SELECT jobq.rename_queue('q2', 'q'); SELECT jobq.dequeue('q')});
	wait_with($dequeue);
	sql(q{SELECT jobq.drop_queue('q', force => true)});
	is($waiter->result, '', 'dropping a queue interrupts the wait');
	is($waiter->sqlstate, '42704', 'waiting on a dropped queue raises undefined_object');
	sql(q{SELECT jobq.create_queue('q')});
};

# The commit that wakes a session may also have paused the queue. The session must see the pause
# before it tries to claim a job.
subtest 'one transaction pauses a queue and enqueues a job' => sub {
	sql(q{SELECT jobq.create_queue('paused', lease => '1 hour')});
	my @waiters = map { JobqSession->new($node) } 1 .. 3;
	my $pids = join ', ', map { $_->pid } @waiters;
	my ($taken, $woken) = (0, 0);
	# Each round begins with new waits, so that only this commit wakes the sessions.
	for (1 .. 50)
	{
		$_->send(q{SELECT job_id FROM jobq.dequeue('paused', wait => '1 hour')}) for @waiters;
		poll_until(
			'all waiters are asleep',
			"SELECT count(*) = 3 FROM pg_stat_activity
				WHERE pid IN ($pids) AND wait_event_type = 'Extension'"
		);
		$other->query(q{SELECT jobq.pause_queue('paused'), jobq.enqueue('paused')});
		Time::HiRes::sleep(0.002);
		$taken += 1 - $other->query(q{SELECT jobq.purge_queue('paused', '{ready}')});
		$other->query(
			q{SELECT jobq.resume_queue('paused');
				SELECT jobq.enqueue('paused') FROM generate_series(1, 3)}
		);
		$woken += grep { $_->result } @waiters;
		last if $taken;
	}
	is($taken, 0, 'no waiter claims the job from the paused queue');
	is($woken, 150, 'all waiters get jobs after the queue is resumed');
	$_->close for @waiters;
	sql(q{SELECT jobq.drop_queue('paused', force => true)});
};

subtest 'waiters respect the suspect quota' => sub {
	sql(q{SELECT jobq.create_queue('s', lease => '1 hour'); SELECT jobq.enqueue_many('s', '[1, 2]')}
	);
	my $other_pid = $other->pid;
	my $end = sub {
		sql("SELECT jobq.$_[0](job_ids[1], token) FROM jobq_internal.lease WHERE worker = '$_[1]'");
	};
	sql(q{SELECT jobq.dequeue('s', 2, worker => 'dies'); SELECT jobq.end_leases('dies')})
	  for 1 .. 3;
	# Each call sleeps for 100 ms, unless a wake-up happens to arrive sooner.
	my $begin = Time::HiRes::time();
	my @reported = map { $other->query(q{CALL jobq.wait('{s}', '1 hour')}) } 1 .. 10;
	is_deeply(\@reported, [ ('s') x 10 ], 'CALL wait reports a queue that has only suspects');
	cmp_ok(Time::HiRes::time() - $begin,
		'>=', 0.5, 'a worker without capacity for suspects does not spin');

	# Each job has crashed three times, so it uses a worker's whole suspect quota. Worker "full"
	# waits first, which puts it first in line for a wakeup.
	sql("SELECT jobq.dequeue('s', worker => '$_')") for 'full', 'b';
	wait_with(q{SELECT payload FROM jobq.dequeue('s', worker => 'full', wait => '1 hour')});
	$other->send(q{SELECT payload FROM jobq.dequeue('s', worker => 'idle', wait => '1 hour')});
	poll_until('both waiters are asleep',
		"SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $other_pid");
	$end->('release', 'b');
	is($other->result(limit => 50), '2', 'a worker at its suspect quota passes the wakeup on');
	$end->('release', 'idle');
	asleep();
	ok(!$waiter->finished, 'a worker at its suspect quota keeps waiting');
	$end->('complete', 'full');
	answers('2', 'the worker gets the next suspect after completing its first');
	sql(q{SELECT jobq.drop_queue('s', force => true)});
};

subtest 'concurrency capacity becomes available during a wait' => sub {
	for my $counted (1, 0)
	{
		# This lock keeps the scheduler from counting the jobs in the new queues.
		$other->query('BEGIN; LOCK TABLE jobq_internal.blocked_group') unless $counted;
		sql(q{SELECT jobq.create_queue(name, concurrency => 1, limit_name => 'api', lease => '1 h'),
				jobq.enqueue_many(name, '[1, 2, 3]')
			FROM unnest('{bulk,urgent}'::text[]) name});
		poll_until('the jobs are counted',
			q{SELECT bool_and(exact) FROM jobq.queues WHERE limit_name = 'api'})
		  if $counted;
		my ($job, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('bulk')});
		my $urgent = q{SELECT payload FROM jobq.dequeue('urgent', wait => '1 hour')};
		wait_with($urgent);
		is(sql("SELECT count(*) FROM jobq.complete_and_dequeue($job, $token, 'bulk')"),
			'0', "one queue cannot monopolize a shared limit (counted: $counted)");
		answers('1', 'the waiter on the other queue gets the freed capacity');
		$other->query('COMMIT') unless $counted;
		wait_with($urgent);
		sql(q{SELECT jobq.alter_queue('urgent', concurrency => 2)});
		answers('2', 'raising the concurrency limit wakes a waiter');
		sql(q{SELECT jobq.drop_queue(name, force => true) FROM unnest('{bulk,urgent}'::text[]) name}
		);
	}
};

subtest 'a queue is created during a wait' => sub {
	for my $queues ('new*', 'new')
	{
		wait_with(qq{CALL jobq.wait('{empty,$queues}', '1 hour')});
		sql(q{SELECT jobq.create_queue('new'), jobq.enqueue('new')});
		answers('new', "$queues: creating a queue with a job wakes the waiter");
		sql(q{SELECT jobq.drop_queue('new', force => true)});
		wait_with(qq{SELECT queue FROM jobq.dequeue_any('{$queues}', wait => '1 hour')});
		sql(q{SELECT jobq.create_queue('new')});
		becomes(
			q{SELECT value = 1 FROM jobq.metric_values()
				WHERE name = 'jobq_queue_waiters' AND queue = 'new'},
			"$queues: the session starts waiting on the new queue");
		sql(q{SELECT jobq.enqueue('new')});
		answers('new', "$queues: the waiter gets the new queue's first job");
		sql(q{SELECT jobq.drop_queue('new', force => true)});
	}

	# Altering another queue forces the commit to reload queue "new", using an index that was
	# rebuilt in the meantime.
	$other->query(q{BEGIN; SELECT jobq.create_queue('new'), jobq.enqueue('new')});
	sql('REINDEX TABLE CONCURRENTLY jobq_internal.cool_down');
	sql(q{SELECT jobq.alter_queue('empty', max_attempts => 5)});
	wait_with(q{CALL jobq.wait('{empty,new}', '1 hour')});
	$other->query('COMMIT');
	answers('new', 'the waiter is woken despite a concurrent REINDEX');
	sql(q{SELECT jobq.drop_queue('new', force => true)});
};

$_->close for $waiter, $other;
verify_ok($node);
$node->stop;
server_alive_ok($node);
done_testing();
