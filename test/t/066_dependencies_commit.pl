# A commit that completes a job is in progress when a session starts to enqueue jobs that depend on
# jobs of the queue. A session that names this job sees that it has ended. And a commit that hangs
# with the locks of jobs does not hold up the scheduler.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# Only the completing session waits for the standby that does not exist: so its commit takes as long as the test likes.
$node = jobq_node('commit', test => 1, init => [ allows_streaming => 1 ], conf => "synchronous_standby_names = 'nowhere'\nsynchronous_commit = local\n");

# Completes a job of a queue on whose jobs no other depends yet; returns the job and the session.
sub completes
{
	my ($queue) = @_;
	my $s = JobqSession->new($node);
	sql("SELECT jobq.create_queue('$queue')");
	my $job = sql("SELECT jobq.enqueue('$queue')");
	my ($id, $token) = split /\|/, sql("SELECT job_id, token FROM jobq.dequeue('$queue')");
	$s->query('SET synchronous_commit = on');
	$s->send("SELECT jobq.complete($id, $token)");
	poll_until('its commit is under way', "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
	return ($job, $s);
}

# A session enqueues a job after it, in another queue.
sub waits_for
{
	my ($job) = @_;
	my $s = JobqSession->new($node);
	$s->send("SELECT jobq.enqueue('waiting', after => ARRAY[$job])");
	return $s;
}

sub ends_well
{
	my ($name, $job, $committing, @naming) = @_;
	# those that do not wait have committed by then
	poll_until("$name: they have begun", sub {
		return !grep { !$_->finished && sql('SELECT coalesce(bool_and(clock_timestamp() - query_start < \'0.3 s\'), true) FROM pg_stat_activity
			WHERE state = \'active\' AND pid = ' . $_->pid) eq 't' } @naming;
	});
	sql('SELECT pg_cancel_backend(' . $committing->pid . ')');
	$committing->result;
	is($_->sqlstate, '00000', "$name: enqueued") for grep { $_->result; 1 } @naming;
	is(sql("SELECT state FROM jobq.job($job)"), 'completed', "$name: it has completed");
	is(sql("SELECT count(*), count(*) FILTER (WHERE state = 'ready') FROM jobq.jobs WHERE queue = 'waiting'"), @naming . '|' . @naming,
		"$name: none waits for what has ended");
	verify_ok($node, "$name: verify");
	sql("SELECT jobq.purge_queue('waiting')");
	return;
}

sql("SELECT jobq.create_queue('waiting')");

# dependency is empty until here, so each queue is found not to be waited for
{
	my ($job, $s) = completes('first');
	ends_well('the first one that names a job of the queue', $job, $s, waits_for($job));
}
sql('VACUUM jobq_internal.dependency');
is(sql("SELECT pg_relation_size('jobq_internal.dependency')"), 0, 'empty again');
{
	my ($job, $s) = completes('second');
	sql(q{BEGIN; SELECT jobq.enqueue('second', '"own"') AS own \gset
		SELECT jobq.enqueue('second', after => ARRAY[:own]); COMMIT});
	ends_well('after one that need not wait, for it named its own', $job, $s, waits_for($job));
}
sql("SELECT jobq.purge_queue('second', '{ready,pending}')");
sql('VACUUM jobq_internal.dependency');
{
	my ($job, $s) = completes('third');
	my $one = waits_for($job);
	my $two = waits_for($job);
	ends_well('two at once', $job, $s, $one, $two);
}

# Leaves a session in the commit of a statement.
sub hangs
{
	my $s = JobqSession->new($node);
	$s->query('SET synchronous_commit = on');
	$s->send(shift);
	poll_until('its commit hangs', "SELECT wait_event = 'SyncRep' FROM pg_stat_activity WHERE pid = " . $s->pid);
	return $s;
}

sub continues
{
	my ($s) = @_;
	sql('SELECT pg_cancel_backend(' . $s->pid . ')');
	$s->result;
	return;
}

# The scheduler ends jobs that a hanging commit has named: some with their own locks, many with stripes.
for my $n (5, 50)
{
	my $q = "named$n";
	sql("SELECT jobq.create_queue('$q', max_attempts => 1, keep_completed => '0'), jobq.create_queue('after$n')");
	my $ids = sql("SELECT array_agg(jobq.enqueue('$q')) FROM generate_series(1, $n)");
	my $names = "SELECT jobq.enqueue('after$n', after => '$ids', after_dead => 'run')";
	sql($names);
	sql("SELECT count(*) FROM jobq.dequeue('$q', $n, lease => '1 h')");
	my $s = hangs($names);
	advance_clock('2 h');
	becomes("SELECT count(*) = $n FROM jobq.jobs WHERE queue = '$q' AND state = 'dead'", "$n jobs: their leases end");
	if ($n == 5)
	{
		my $other = sql("SELECT jobq.enqueue('$q')");
		sql("SELECT count(jobq.enqueue('waiting', after => '{$other}', after_dead => 'run')) FROM generate_series(1, 3)");
		sql("SELECT count(*) FROM jobq.dequeue('$q', lease => '1 h')");
		advance_clock('2 h');
		becomes("SELECT count(*) = 3 FROM jobq.jobs WHERE queue = 'waiting' AND state = 'ready'", 'the dependents of another job are resolved');
	}
	continues($s);
	becomes("SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'after$n' AND state = 'ready'", "$n jobs: both dependents learn of the deaths");
}

# If commits that name a job overlap, its lock is never free. So the scheduler also waits for it.
{
	sql("SELECT jobq.create_queue('hot', max_attempts => 1), jobq.create_queue('producers')");
	my $job = sql("SELECT jobq.enqueue('hot')");
	my $names = "SELECT jobq.enqueue('producers', after => '{$job}', after_dead => 'run')";
	my $first = sql($names);
	sql("SELECT count(*) FROM jobq.dequeue('hot', lease => '1 h')");
	my $s = hangs($names);
	advance_clock('2 h');
	poll_until('its lease ends', "SELECT state = 'dead' FROM jobq.job($job)");
	becomes("SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", 'the scheduler asks for its turn');
	continues($s);
	becomes("SELECT state = 'ready' FROM jobq.job($first)", 'and resolves the dependent');
}

# The scheduler cancels a batch while the commit of a new member hangs.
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
	poll_until('its members were searched', 'SELECT count(*) = 0 FROM jobq_internal.unresolved WHERE cancels');
	continues($s);
	becomes("SELECT count(*) = 0 FROM jobq.jobs WHERE queue = 'batches' AND state IN ('ready', 'pending')", 'and so is the new member');
}
becomes('SELECT count(*) = 0 FROM jobq_internal.unresolved', 'nothing is left');
verify_ok($node, 'verify');
server_alive_ok($node);
done_testing();
