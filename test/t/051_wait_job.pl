# CALL wait_job(): what wakes it, what it returns, and which locks and snapshots it has while it
# waits.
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

# All waiters wait for the job and are asleep.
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

# $make returns a job and the statement that ends it. A waiter also looks by itself after 5 s, so
# only an earlier answer proves that it was woken. A slow machine can need several tries for that.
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
	becomes($try, "$name wakes them");
	is($_, $answer, "$name: the answer") for @answers;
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

subtest 'it holds nothing' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	my $pid = $waiters[0]->pid;
	is( sql("SELECT backend_xid IS NULL AND backend_xmin IS NULL
			FROM pg_stat_activity WHERE pid = $pid"
		),
		't',
		'no transaction id, no snapshot');
	is( sql("SELECT string_agg(DISTINCT locktype, ',')
			FROM pg_locks WHERE pid = $pid AND locktype <> 'virtualxid'"
		),
		'',
		'no lock');
	sql(qq{SELECT jobq.complete($job, $token, '{"answer": 42}')});
	answers('completed|{"answer": 42}', 'the completion wakes it, with the result');
	is( sql("CALL jobq.wait_job($job)"),
		'completed|{"answer": 42}',
		'afterwards it answers without a wait');
};

subtest 'every end of a job' => sub {
	woken_ok(
		'a completion',
		'completed|',
		sub {
			my ($job, $token) = take('q');
			return ($job, "SELECT jobq.complete($job, $token)");
		});
	woken_ok(
		'a death',
		'dead|',
		sub {
			my ($job, $token) = take('q');
			return ($job, "SELECT jobq.fail($job, $token, 'x', retry => false)");
		});
	woken_ok(
		'a cancel',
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
		'a completion without a history',
		'completed|1',
		sub {
			my ($job, $token) = take('brief');
			return ($job, "SELECT jobq.complete($job, $token, '1')");
		});
	woken_ok(
		'a lease that expires',
		'dead|',
		sub {
			my $job = sql(q{SELECT jobq.enqueue('q', max_attempts => 1)});
			return ($job, q{SELECT 1 FROM jobq.dequeue('q', lease => '100 ms')});
		});
	woken_ok(
		'one of a group',
		'completed|7',
		sub {
			my ($job, $token) = take('q', q{, group_key => 'g'});
			return ($job, "SELECT * FROM jobq.complete_many(ARRAY[$job], ARRAY[$token], '[7]')");
		});
	woken_ok(
		'the drop of its queue',
		'|',
		sub {
			sql(q{SELECT jobq.create_queue('gone')});
			return (sql(q{SELECT jobq.enqueue('gone')}),
				q{SELECT jobq.drop_queue('gone', force => true)});
		});
};

subtest 'what is no end' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	$other->query("BEGIN; SELECT jobq.complete($job, $token)");
	$other->query('ROLLBACK');
	$other->query("BEGIN; SAVEPOINT s; SELECT jobq.complete($job, $token); ROLLBACK TO s; COMMIT");
	sql("SELECT jobq.fail($job, $token, 'x', '10 ms')");
	poll_until('it is ready again', "SELECT state = 'ready' FROM jobq.jobs WHERE job_id = $job");
	asleep($_) for @waiters;
	ok(!$_->finished, 'neither a rollback nor a retry') for @waiters;
	($job, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')});
	$other->query("BEGIN; SELECT jobq.complete($job, $token)");
	asleep($_) for @waiters;
	ok(!$_->finished, 'nor a completion that is not committed') for @waiters;
	$other->query('COMMIT');
	answers('completed|', 'its commit is');
};

subtest 'a wait that begins between the end of a job without a history and its commit' => sub {
	for my $prepared (0, 1)
	{
		my ($job, $token) = take('brief');
		$other->query("BEGIN; SELECT jobq.complete($job, $token, '1')");
		$other->query(q{PREPARE TRANSACTION 'brief'}) if $prepared;
		wait_for($job);
		$other->query($prepared ? q{COMMIT PREPARED 'brief'} : 'COMMIT');
		answers('completed|1', $prepared ? 'in two phases' : 'in one phase');
	}
};

subtest 'a prepared transaction' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	sql("BEGIN; SELECT jobq.complete($job, $token); PREPARE TRANSACTION 'p'");
	sql(q{COMMIT PREPARED 'p'});
	answers('completed|', 'is noticed within seconds');
};

subtest 'the time is over' => sub {
	my ($job) = take('q');
	is(sql("CALL jobq.wait_job($job, '50 ms')"), 'active|', 'active');
	$job = sql(q{SELECT jobq.enqueue('q', delay => '1 h')});
	is(sql("CALL jobq.wait_job($job, '0')"), 'delayed|', 'delayed');
	$job = sql(qq{SELECT jobq.enqueue('q', after => ARRAY[$job])});
	is(sql("CALL jobq.wait_job($job, '0')"), 'pending|', 'pending');
	$job = sql(q{SELECT jobq.enqueue('q')});
	is(sql("CALL jobq.wait_job($job, '0')"), 'ready|', 'ready');
	$job = sql(q{SELECT jobq.enqueue('q', group_key => 'g')});
	is(sql("CALL jobq.wait_job($job, '0')"), 'ready|', 'in the backlog of its group');
	is(sql("CALL jobq.wait_job(1)"), '|', 'no such job: at once');
	is(sql("CALL jobq.wait_job(NULL)"), '|', 'none that find_job has found: the same');
	my $start = Time::HiRes::time();
	is(sql("CALL jobq.wait_job(job_id => $job, timeout => '1 s')"), 'ready|', 'names of arguments');
	cmp_ok(Time::HiRes::time() - $start, '>', 0.9, 'not before the time');
};

subtest 'where it cannot run' => sub {
	is((sqlstate_of($node, 'BEGIN; CALL jobq.wait_job(1)'))[0], '25001', 'in a transaction block');
	is((sqlstate_of($node, q{CALL jobq.wait_job(1, '-1 s')}))[0], '22023', 'a negative timeout');
	is((sqlstate_of($node, q{CALL jobq.wait_job(1, '2 days')}))[0], '22023', 'too long a timeout');
	is( (   sqlstate_of(
				$node,
				'CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS
						$$ BEGIN CALL jobq.wait_job(1); END $$;
					SELECT f()'
			))[0],
		'42601',
		'plpgsql wants variables for the answers');
	is( (   sqlstate_of(
				$node,
				'DO $$ DECLARE s text; r jsonb; BEGIN CALL jobq.wait_job(1, state => s, result => r); END $$'
			))[0],
		'00000',
		'in a DO block of its own it can');
};

subtest 'a waiter that is stopped' => sub {
	my ($job, $token) = take('q');
	wait_for($job);
	sql('SELECT pg_cancel_backend(' . $waiters[0]->pid . ')');
	$waiters[0]->errors;
	$waiters[0]->result;
	is($waiters[0]->sqlstate, '57014', 'cancelled');
	is($waiters[0]->query("CALL jobq.wait_job($job, '0')"), 'active|', 'its session continues');
	my $third = JobqSession->new($node);
	$third->send("CALL jobq.wait_job($job, '1 hour')");
	asleep($third);
	sql('SELECT pg_terminate_backend(' . $third->pid . ')');
	becomes(sub { $third->finished }, 'terminated');
	$waiters[0]->send("CALL jobq.wait_job($job, '1 hour')");
	asleep($waiters[0]);
	sql("SELECT jobq.complete($job, $token)");
	answers('completed|', 'the others are woken as before');
};

verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
