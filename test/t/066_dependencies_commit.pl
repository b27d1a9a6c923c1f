# Test enqueueing a dependent while the completion of its dependency is still being committed. The
# dependent must see that job as finished. Also check that a commit that hangs while holding job
# locks neither blocks the scheduler nor loses a job's outcome.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# We stall a commit by making just that session wait for a nonexistent synchronous standby.
$node = jobq_node(
	'commit',
	test => 1,
	init => [ allows_streaming => 1 ],
	conf =>
	  "synchronous_standby_names = 'nowhere'\nsynchronous_commit = local\nmax_prepared_transactions = 1\n"
);

# Completes a job in a new queue, and stalls the commit. Returns the job ID and the session.
sub completes
{
	my ($queue) = @_;
	my $s = JobqSession->new($node);
	sql("SELECT jobq.create_queue('$queue')");
	my $job = sql("SELECT jobq.enqueue('$queue')");
	my ($id, $token) = split /\|/, sql("SELECT job_id, token FROM jobq.dequeue('$queue')");
	$s->query('SET synchronous_commit = on');
	$s->send("SELECT jobq.complete($id, $token)");
	poll_until('the commit is stalled',
		"SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
	return ($job, $s);
}

# Starts a session that enqueues a dependent of $job in another queue.
sub waits_for
{
	my ($job) = @_;
	my $s = JobqSession->new($node);
	$s->send("SELECT jobq.enqueue('waiting', after => ARRAY[$job])");
	return $s;
}

# Waits until each session has either finished its statement or blocked.
sub have_begun
{
	my ($name, @naming) = @_;
	poll_until(
		"$name: the sessions finish or block",
		sub {
			return !grep {
				!$_->finished && sql(
					'SELECT coalesce(bool_and(clock_timestamp() - query_start < \'0.3 s\'), true) FROM pg_stat_activity
						WHERE state = \'active\' AND pid = ' . $_->pid) eq 't'
			} @naming;
		});
	return;
}

sub ends_well
{
	my ($name, $job, $committing, @naming) = @_;
	have_begun($name, @naming);
	sql('SELECT pg_cancel_backend(' . $committing->pid . ')');
	$committing->result;
	is($_->sqlstate, '00000', "$name: the dependent is enqueued")
	  for grep { $_->result; 1 } @naming;
	is(sql("SELECT state FROM jobq.job($job)"), 'completed', "$name: the dependency is completed");
	is( sql("SELECT count(*), count(*) FILTER (WHERE state = 'ready')
			FROM jobq.jobs WHERE queue = 'waiting'"
		),
		@naming . '|' . @naming,
		"$name: no dependent is left waiting for the completed job");
	verify_ok($node, "$name: verify() passes");
	sql("SELECT jobq.purge_queue('waiting')");
	return;
}

sql("SELECT jobq.create_queue('waiting')");

# The dependency table is still empty, so every queue starts out marked as having no dependents.
{
	my ($job, $s) = completes('first');
	ends_well('first dependent on a queue', $job, $s, waits_for($job));
}
sql('VACUUM jobq_internal.dependency');
is(sql("SELECT pg_relation_size('jobq_internal.dependency')"),
	0, 'the dependency table is empty again');
{
	my ($job, $s) = completes('second');
	sql(q{BEGIN; SELECT jobq.enqueue('second', '"own"') AS own \gset
		SELECT jobq.enqueue('second', after => ARRAY[:own]); COMMIT});
	ends_well('after a dependency within one transaction', $job, $s, waits_for($job));
}
sql("SELECT jobq.purge_queue('second', '{ready,pending}')");
sql('VACUUM jobq_internal.dependency');
{
	my ($job, $s) = completes('third');
	my $one = waits_for($job);
	my $two = waits_for($job);
	ends_well('two concurrent dependents', $job, $s, $one, $two);
}

# Runs a statement in a new session and stalls its commit. Returns the session.
sub hangs
{
	my $s = JobqSession->new($node);
	$s->query('SET synchronous_commit = on');
	$s->send(shift);
	poll_until('the commit is stalled',
		"SELECT wait_event = 'SyncRep' FROM pg_stat_activity WHERE pid = " . $s->pid);
	return $s;
}

sub continues
{
	my ($s) = @_;
	sql('SELECT pg_cancel_backend(' . $s->pid . ')');
	$s->result;
	return;
}

# The scheduler must be able to fail jobs while a stalled commit is adding a dependency on them.
# Test both with a few jobs, which are locked individually, and with many, which use striped locks.
for my $n (5, 50)
{
	my $q = "named$n";
	sql("SELECT jobq.create_queue('$q', max_attempts => 1, keep_completed => '0'),
		jobq.create_queue('after$n')"
	);
	my $ids = sql("SELECT array_agg(jobq.enqueue('$q')) FROM generate_series(1, $n)");
	my $names = "SELECT jobq.enqueue('after$n', after => '$ids', after_dead => 'run')";
	sql($names);
	sql("SELECT count(*) FROM jobq.dequeue('$q', $n, lease => '1 h')");
	my $s = hangs($names);
	advance_clock('2 h');
	becomes(
		"SELECT count(*) = $n FROM jobq.jobs WHERE queue = '$q' AND state = 'dead'",
		"$n jobs: expired leases are reclaimed despite the stalled commit");
	if ($n == 5)
	{
		my $other = sql("SELECT jobq.enqueue('$q')");
		sql("SELECT count(jobq.enqueue('waiting', after => '{$other}', after_dead => 'run'))
			FROM generate_series(1, 3)"
		);
		sql("SELECT count(*) FROM jobq.dequeue('$q', lease => '1 h')");
		advance_clock('2 h');
		becomes("SELECT count(*) = 3 FROM jobq.jobs WHERE queue = 'waiting' AND state = 'ready'",
			"an unrelated job's dependents are resolved during the stall");
	}
	continues($s);
	becomes("SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'after$n' AND state = 'ready'",
		"$n jobs: both dependents are released after the stall");
}

# Each commit that adds a dependency on a job locks that job. Overlapping commits could keep it
# locked forever, so the scheduler must join the lock's wait queue.
{
	sql("SELECT jobq.create_queue('hot', max_attempts => 1), jobq.create_queue('producers')");
	my $job = sql("SELECT jobq.enqueue('hot')");
	my $names = "SELECT jobq.enqueue('producers', after => '{$job}', after_dead => 'run')";
	my $first = sql($names);
	sql("SELECT count(*) FROM jobq.dequeue('hot', lease => '1 h')");
	my $s = hangs($names);
	advance_clock('2 h');
	poll_until('the lease expires', "SELECT state = 'dead' FROM jobq.job($job)");
	becomes("SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted",
		"the scheduler queues for the job's lock");
	continues($s);
	becomes(
		"SELECT state = 'ready' FROM jobq.job($first)",
		'the scheduler resolves the dependent after the stall');
}

# The scheduler cancels a batch while a new member's commit is stalled.
{
	sql("SELECT jobq.create_queue('batches')");
	my $parent = sql("SELECT jobq.open_batch('batches')");
	my $batch = sql("SELECT jobq.open_batch('batches', batch => $parent)");
	my $locks = JobqSession->new($node);
	$locks->query("BEGIN; SELECT FROM jobq_internal.delayed WHERE job_id = $batch FOR UPDATE");
	sql("SELECT jobq.cancel($parent)");
	my $s = hangs("SELECT jobq.enqueue('batches', batch => $batch)");
	$locks->query('ROLLBACK');
	becomes("SELECT state = 'cancelled' FROM jobq.job($batch)", 'the batch is cancelled');
	poll_until("the scheduler has scanned the batch's members",
		'SELECT count(*) = 0 FROM jobq_internal.unresolved WHERE cancels');
	continues($s);
	becomes(
		"SELECT count(*) = 0 FROM jobq.jobs
			WHERE queue = 'batches' AND state IN ('ready', 'pending')",
		'the concurrently added member is cancelled');
}

# Starts a job in a new queue. Returns its id, and the statement that completes it.
sub started
{
	my ($queue, $keep) = @_;
	sql("SELECT jobq.create_queue('$queue',
			keep_completed => '$keep', lease => '1 day', max_attempts => 1);
		SELECT jobq.enqueue('$queue')"
	);
	my ($job, $token) = split /\|/, sql("SELECT job_id, token FROM jobq.dequeue('$queue')");
	return ($job, "SELECT jobq.complete($job, $token, '7')");
}

# If a job is completed when no dependents are expected, its outcome is not retained. Calls that run
# concurrently with that commit must therefore behave as if they ran after it.
for my $own (0, 1)
{
	my ($job, $completes) = started("unaware$own", '0');
	sql("SELECT jobq.enqueue('waiting', after => ARRAY[jobq.enqueue('unaware$own')])") if $own;
	my ($waiter, $ends) = started("waiter$own", '0');
	my $token = (split /, /, $ends)[1];
	my $s = hangs($completes);
	my @naming = (waits_for($job), waits_for($job), JobqSession->new($node));
	$naming[2]->send("SELECT status, state FROM jobq.await($waiter, $token, '{$job}')");
	have_begun("own dependents: $own", @naming);
	continues($s);
	is($_->sqlstate, '42704',
		"own dependents: $own: a dependency on a job with no retained outcome is rejected")
	  for grep { $_->result; 1 } @naming[ 0, 1 ];
	is($naming[2]->result, 'ended|unknown',
		"own dependents: $own: await() reports the outcome as unknown");
	sql($ends);
}

sub has_result
{
	my ($job, $name) = @_;
	is( sql("SELECT j.state, d.state, d.result
			FROM jobq.dependencies d, jobq.job(d.job_id) j WHERE d.on_job = $job"
		),
		'ready|completed|7',
		$name);
	return;
}

{
	my ($worker, $producer) = map { JobqSession->new($node) } 1 .. 2;
	my ($job, $completes) = started('erased', '1 day');
	$worker->query("BEGIN; $completes; SELECT jobq.delete_jobs('{$job}')");
	$producer->query("BEGIN; SELECT jobq.enqueue('waiting', after => '{$job}')");
	$_->query('COMMIT') for $worker, $producer;
	has_result($job,
		'a dependent gets the result of a job completed and deleted in one transaction');

	$job = $worker->query("BEGIN; SELECT jobq.enqueue('erased')") =~ s/\D//gr;
	is( $producer->state("SELECT jobq.enqueue('waiting', after => '{$job}', after_dead => 'run')"),
		'42704', 'a dependency on an uncommitted job is rejected');

	($job, $completes) = started('dropped', '1 day');
	$producer->query("BEGIN; SELECT jobq.enqueue('waiting', after => '{$job}')");
	sql($completes);
	$worker->query(q{ROLLBACK; BEGIN; SELECT jobq.purge_queue('dropped', '{completed}')});
	my $drops = JobqSession->new($node);
	$drops->send(q{SELECT jobq.drop_queue('dropped')});
	poll_until('drop_queue() is blocked',
		"SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = " . $drops->pid);
	$worker->query('ROLLBACK');
	$drops->result;
	$producer->query('COMMIT');
	has_result($job,
		'drop_queue() preserves an outcome that a dependent needs, even after a lock wait');

	($job, $completes) = started('revived', '1 day');
	my $dies = $completes =~ s/complete/fail/r;
	$worker->query("BEGIN; $dies; SELECT jobq.redrive('revived')");
	is($worker->state(q{PREPARE TRANSACTION 'p'}),
		'0A000', 'PREPARE is rejected after failing and redriving a job');
	$worker->query("BEGIN; $dies; SAVEPOINT s; SELECT jobq.redrive('revived'); ROLLBACK TO s");
	is($worker->state(q{PREPARE TRANSACTION 'p'}),
		'00000', 'PREPARE is allowed if the redrive was rolled back');
	sql(q{COMMIT PREPARED 'p'});
	$_->close for $worker, $producer, $drops;

	($job, $completes) = started('awaited', '0');
	my ($waiter, $ends) = started('awaits', '0');
	my $token = (split /, /, $ends)[1];
	is( sql("BEGIN; $completes; SELECT state, result FROM jobq.await($waiter, $token, '{$job}'); $ends; COMMIT"
		),
		"t\ncompleted|7\nt",
		'await() sees a completion from its own transaction');
}

# Advances the clock, and waits for the scheduler to catch up.
sub passes
{
	my ($time) = @_;
	my $id = sql("SELECT jobq.enqueue('waiting', delay => '$time')");
	advance_clock($time);
	poll_until('a job is due',
		"SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)");
	poll_until(
		'the scheduler sleeps',
		"SELECT wait_event_type = 'Extension'
			FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'"
	);
	return;
}

# Stalls a commit for four simulated hours. A second of real time must pass too, or jobq would treat
# this as a clock jump.
sub hangs_for_hours
{
	my $s = hangs(shift);
	poll_until(
		'a second passes',
		"SELECT clock_timestamp() > query_start + '1 s' FROM pg_stat_activity WHERE pid = "
		  . $s->pid);
	passes('4 h');
	return $s;
}

{
	my ($job, $completes) = started('prepared', '0');
	sql("BEGIN; $completes; PREPARE TRANSACTION 'p'");
	my $s = hangs("SELECT jobq.enqueue('waiting', after => '{$job}')");
	sql(q{COMMIT PREPARED 'p'});
	passes('2 min');
	continues($s);
	becomes(
		"SELECT j.state = 'ready' FROM jobq.dependencies d, jobq.job(d.job_id) j
			WHERE d.on_job = $job",
		'a dependent sees a COMMIT PREPARED that happens during its own commit');

	($job, $completes) = started('prepared_late', '0');
	passes('2 days');
	poll_until('the job becomes dead', "SELECT state = 'dead' FROM jobq.job($job)");
	sql("BEGIN; $completes; PREPARE TRANSACTION 'p'");
	my $dependent = sql("SELECT jobq.enqueue('waiting', after => '{$job}')");
	sql(q{COMMIT PREPARED 'p'});
	becomes(
		"SELECT state = 'ready' FROM jobq.job($dependent)",
		'a dependent sees a prepared completion of a dead job');
}

for my $case ([ 'no_history', '0' ], [ 'history', '1 hour' ], [ 'purged', '1 day' ])
{
	my ($queue, $keep) = @$case;
	my ($job, $completes) = started($queue, $keep);
	my $names = "BEGIN; SELECT jobq.enqueue('waiting', after => '{$job}')";
	sql("$names; ROLLBACK");
	my $s = hangs_for_hours($completes);
	my $producer = JobqSession->new($node);
	$producer->query($names);
	continues($s);
	sql("SELECT jobq.purge_queue('$queue', '{completed}')") if $queue eq 'purged';
	passes('10 min');
	$producer->query('COMMIT');
	has_result($job,
		"$queue: a dependent that commits after a long-stalled completion gets the result");
	passes('2 h');
	becomes("SELECT NOT EXISTS (SELECT FROM jobq_internal.history WHERE id = $job)",
		"$queue: the history row is eventually removed");
}
{
	my ($job, $completes) = started('producer', '0');
	my $names = "SELECT jobq.enqueue('waiting', after => '{$job}')";
	sql("BEGIN; $names; ROLLBACK; $completes");
	continues(hangs_for_hours($names));
	has_result($job, 'a dependent gets the result after its own commit stalls for hours');
}
becomes('SELECT count(*) = 0 FROM jobq_internal.unresolved', 'no unresolved dependencies are left');
verify_ok($node, 'verify() reports no violations');
server_alive_ok($node);
done_testing();
