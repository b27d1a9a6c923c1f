# Test CALL wait_job(): what wakes it, what it returns, and which locks and snapshots it holds while
# waiting.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;
use Time::HiRes ();

$node = jobq_node('wait_job');

sql(q{SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '1 h'),
	jobq.create_queue('brief', keep_completed => '0')}
);
my @waiters = map { JobqSession->new($node) } 1 .. 2;
my $other = JobqSession->new($node);

sub asleep
{
	my ($w) = @_;
	my $pid = $w->pid;
	poll_until(
		'the waiter sleeps',
		"SELECT wait_event_type = 'Extension' AND state = 'active'
			FROM pg_stat_activity WHERE pid = $pid"
	);
	return;
}

# Makes all waiters wait for the job, and returns once they are asleep.
sub wait_for
{
	my ($job) = @_;
	for my $w (@waiters)
	{
		$w->send("CALL jobq.wait_job($job, '1 hour')");
		asleep($w);
	}
	return;
}

sub answers
{
	my ($answer, $name) = @_;
	is($_->result, $answer, $name) for @waiters;
	return;
}

# Checks that finishing a job wakes its waiters. $make returns a job ID and a statement that
# finishes the job. Waiters also poll every 5 s, so only a faster response proves a wakeup. A slow
# machine may need several tries.
sub woken_ok
{
	my ($name, $answer, $make) = @_;
	my @answers;
	my $try = sub {
		my ($job, $statement) = $make->();
		my $start = Time::HiRes::time();
		wait_for($job);
		sql($statement);
		@answers = map { $_->result } @waiters;
		return Time::HiRes::time() - $start < 4.9;
	};
	becomes($try, "$name wakes the waiters");
	is($_, $answer, "wait_job() returns the right outcome after $name") for @answers;
	return;
}

sub take
{
	my ($queue, $more) = @_;
	my ($job, $token) = split /\|/,
	  sql(  "SELECT jobq.enqueue('$queue'"
		  . ($more // '')
		  . ") AS job \\gset\nSELECT job_id, token FROM jobq.dequeue('$queue')");
	return ($job, $token);
}

subtest 'wait_job() holds no locks or snapshots' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	my $pid = $waiters[0]->pid;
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
	sql(qq{SELECT jobq.complete($job, $token, '{"answer": 42}')});
	answers('completed|{"answer": 42}', 'the waiter gets the result on completion');
	is( sql("CALL jobq.wait_job($job)"),
		'completed|{"answer": 42}',
		'wait_job() returns immediately for a finished job');
};

subtest 'every way of finishing a job wakes its waiters' => sub {
	woken_ok(
		'a completion',
		'completed|',
		sub {
			my ($job, $token) = take('q');
			return ($job, "SELECT jobq.complete($job, $token)");
		});
	woken_ok(
		'a permanent failure',
		'dead|',
		sub {
			my ($job, $token) = take('q');
			return ($job, "SELECT jobq.fail($job, $token, 'x', retry => false)");
		});
	woken_ok(
		'a cancellation',
		'cancelled|',
		sub {
			my $job = sql(q{SELECT jobq.enqueue('q', delay => '1 h')});
			return ($job, "SELECT jobq.cancel($job)");
		});
	woken_ok(
		'a deletion',
		'|',
		sub {
			my $job = sql(q{SELECT jobq.enqueue('q')});
			return ($job, "SELECT jobq.delete_jobs(ARRAY[$job])");
		});
	woken_ok(
		'a completion with keep_completed = 0',
		'completed|1',
		sub {
			my ($job, $token) = take('brief');
			return ($job, "SELECT jobq.complete($job, $token, '1')");
		});
	woken_ok(
		'an expired last attempt',
		'dead|',
		sub {
			my $job = sql(q{SELECT jobq.enqueue('q', max_attempts => 1)});
			return ($job, q{SELECT 1 FROM jobq.dequeue('q', lease => '100 ms')});
		});
	woken_ok(
		"a grouped job's completion",
		'completed|7',
		sub {
			my ($job, $token) = take('q', q{, group_key => 'g'});
			return ($job, "SELECT * FROM jobq.complete_many(ARRAY[$job], ARRAY[$token], '[7]')");
		});
	woken_ok(
		'dropping the queue',
		'|',
		sub {
			sql(q{SELECT jobq.create_queue('gone')});
			return (sql(q{SELECT jobq.enqueue('gone')}),
				q{SELECT jobq.drop_queue('gone', force => true)});
		});
};

subtest 'wait_job() keeps waiting until the job has finished' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	$other->query("BEGIN; SELECT jobq.complete($job, $token)");
	$other->query('ROLLBACK');
	$other->query("BEGIN; SAVEPOINT s; SELECT jobq.complete($job, $token); ROLLBACK TO s; COMMIT");
	sql("SELECT jobq.fail($job, $token, 'x', '10 ms')");
	poll_until('the job is ready for its retry',
		"SELECT state = 'ready' FROM jobq.jobs WHERE job_id = $job");
	asleep($_) for @waiters;
	ok(!$_->finished, 'wait_job() keeps waiting after a rollback and a retry') for @waiters;
	($job, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')});
	$other->query("BEGIN; SELECT jobq.complete($job, $token)");
	asleep($_) for @waiters;
	ok(!$_->finished, 'wait_job() keeps waiting while the completion is uncommitted') for @waiters;
	$other->query('COMMIT');
	answers('completed|', 'wait_job() returns when the completion commits');
};

subtest 'a wait starts between complete() and its commit, with keep_completed = 0' => sub {
	for my $prepared (0, 1)
	{
		my ($job, $token) = take('brief');
		$other->query("BEGIN; SELECT jobq.complete($job, $token, '1')");
		$other->query(q{PREPARE TRANSACTION 'brief'}) if $prepared;
		wait_for($job);
		$other->query($prepared ? q{COMMIT PREPARED 'brief'} : 'COMMIT');
		answers('completed|1',
			$prepared
			? 'the waiter gets the result after COMMIT PREPARED'
			: 'the waiter gets the result after COMMIT');
	}
};

subtest 'a prepared transaction' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	sql("BEGIN; SELECT jobq.complete($job, $token); PREPARE TRANSACTION 'p'");
	sql(q{COMMIT PREPARED 'p'});
	answers('completed|', 'the waiter notices COMMIT PREPARED');
};

subtest 'wait_job() returns the current state on timeout' => sub {
	my ($job) = take('q');
	is(sql("CALL jobq.wait_job($job, '50 ms')"), 'active|', 'an active job is reported as active');
	$job = sql(q{SELECT jobq.enqueue('q', delay => '1 h')});
	is(sql("CALL jobq.wait_job($job, '0')"), 'delayed|', 'a delayed job is reported as delayed');
	$job = sql(qq{SELECT jobq.enqueue('q', after => ARRAY[$job])});
	is(sql("CALL jobq.wait_job($job, '0')"), 'pending|', 'a pending job is reported as pending');
	$job = sql(q{SELECT jobq.enqueue('q')});
	is(sql("CALL jobq.wait_job($job, '0')"), 'ready|', 'a ready job is reported as ready');
	$job = sql(q{SELECT jobq.enqueue('q', group_key => 'g')});
	is(sql("CALL jobq.wait_job($job, '0')"),
		'ready|', "a job in a group's backlog is reported as ready");
	is(sql("CALL jobq.wait_job(1)"), '|', 'an unknown job returns nulls');
	is(sql("CALL jobq.wait_job(NULL)"), '|', 'a null job ID returns nulls');
	my $start = Time::HiRes::time();
	is(sql("CALL jobq.wait_job(job_id => $job, timeout => '1 s')"),
		'ready|', 'named arguments work');
	cmp_ok(Time::HiRes::time() - $start, '>', 0.9, 'wait_job() waits for the full timeout');
};

subtest 'invalid calls' => sub {
	is((sqlstate_of($node, 'BEGIN; CALL jobq.wait_job(1)'))[0],
		'25001', 'wait_job() is rejected in a transaction block');
	is((sqlstate_of($node, q{CALL jobq.wait_job(1, '-1 s')}))[0],
		'22023', 'a negative timeout is rejected');
	is((sqlstate_of($node, q{CALL jobq.wait_job(1, '2 days')}))[0],
		'22023', 'an excessive timeout is rejected');
	is( (   sqlstate_of(
				$node,
				'CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS
						$$ BEGIN CALL jobq.wait_job(1); END $$;
					SELECT f()'
			))[0],
		'42601',
		'PL/pgSQL requires variables for the output parameters');
	is( (   sqlstate_of(
				$node,
				'DO $$ DECLARE s text; r jsonb; BEGIN CALL jobq.wait_job(1, state => s, result => r); END $$'
			))[0],
		'00000',
		'wait_job() works in a top-level DO block');
};

subtest 'interrupting a waiter' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	sql('SELECT pg_cancel_backend(' . $waiters[0]->pid . ')');
	$waiters[0]->errors;
	$waiters[0]->result;
	is($waiters[0]->sqlstate, '57014', 'wait_job() can be cancelled');
	is($waiters[0]->query("CALL jobq.wait_job($job, '0')"),
		'active|', 'the session is usable after a cancelled wait');
	my $third = JobqSession->new($node);
	$third->send("CALL jobq.wait_job($job, '1 hour')");
	asleep($third);
	sql('SELECT pg_terminate_backend(' . $third->pid . ')');
	becomes(sub { $third->finished }, 'a waiting session can be terminated');
	$waiters[0]->send("CALL jobq.wait_job($job, '1 hour')");
	asleep($waiters[0]);
	sql("SELECT jobq.complete($job, $token)");
	answers('completed|', 'the remaining waiters are still woken');
};

verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
