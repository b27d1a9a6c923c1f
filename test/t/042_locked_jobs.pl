# problems() and explain_job() identify a transaction that keeps a job locked, and the SQL that they
# suggest in the "fix" column releases the job.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

$node = jobq_node('main', test => 1, conf => "max_prepared_transactions = 1\n");
my ($queue, $id, $token, $session, $pid);
my $queues = 0;

# Claims jobs from a new queue, and runs a statement for the first job in an open transaction.
sub lock_job
{
	my ($statement, %opt) = @_;
	my ($jobs, $group, $lease) = ($opt{jobs} // 1, $opt{group} // 'NULL', $opt{lease} // '1 min');
	$queue = 'q' . ++$queues;
	sql("SELECT jobq.create_queue('$queue', lease => '$lease'" . ($opt{settings} // '') . ')');
	sql("SELECT jobq.enqueue('$queue', group_key => $group) FROM generate_series(1, $jobs)");
	($id, $token) = split /\|/,
	  sql(
		"SELECT job_id, token FROM jobq.dequeue('$queue', $jobs, worker => 'w', group_batch => $jobs) LIMIT 1"
	  );
	$session = JobqSession->new($node);
	$pid = $session->pid;
	$session->query('BEGIN; ' . $statement =~ s/JOB/$id/r =~ s/TOKEN/$token/r);
	return;
}

# Returns columns of the queue's problems, leaving out those that only say that jobs are waiting.
sub problem
{
	my ($columns, $role) = @_;
	return sql(($role ? "SET ROLE $role; " : '')
		. "SELECT $columns FROM jobq.problems() WHERE queue = '$queue' AND kind NOT IN ('backlog', 'no_worker')"
	);
}

sub explained { return sql("SELECT $_[0] FROM jobq.explain_job($id) WHERE kind = 'locked'"); }

sub freed_ok
{
	becomes("SELECT count(*) = 0 FROM jobq.jobs WHERE queue = '$queue' AND state = 'active'",
		'running the suggested fix releases the jobs');
	$session->close;
	return;
}

my $complete = 'SELECT jobq.complete(JOB, TOKEN)';
my $assert = 'SELECT jobq.assert_lease(JOB, TOKEN)';

for my $case (
	[ 'complete', 1, $complete ],
	[ 'fail', 1, q{SELECT jobq.fail(JOB, TOKEN, 'no')} ],
	[ 'step', 1, q{SELECT jobq.step(JOB, TOKEN, 'a', '1')} ],
	[ 'assert_lease', 1, $assert ],
	[ 'extend', 1, 'SELECT jobq.extend(JOB, TOKEN)' ],
	[ 'cancel', 1, 'SELECT jobq.cancel(JOB)' ],
	[ 'a released savepoint', 1, "SAVEPOINT s; $complete; RELEASE s" ],
	[ 'a shared lease', 1, $complete, jobs => 3 ],
	[ 'a FIFO group', 3, $assert, jobs => 3, group => q{'g'} ],
	[ 'a parallel group', 1, $complete, group => q{'g'}, settings => ', group_concurrency => 2' ])
{
	my ($name, $locked, @arguments) = @$case;
	subtest $name => sub {
		lock_job(@arguments);
		is(problem('kind'), '', 'a lock under a valid lease is not a problem');
		like(
			explained('fix'),
			qr/^-- SELECT .*\($pid\)/,
			'the suggested fix is commented out while the lease is valid');
		advance_clock('2 hours');
		poll_until(
			'the scheduler reclaims the jobs that are not locked',
			"SELECT count(*) = $locked FROM jobq.jobs WHERE queue = '$queue' AND state = 'active'");
		is(problem('kind, jobs, job_id'),
			"locked_jobs|$locked|$id", 'only locked_jobs is reported after the lease expires');
		like($_, qr/PID $pid\b/, 'the message names the session')
		  for problem('message'), explained('message');
		is(explained('fix'), problem('fix'), 'problems() and explain_job() offer the same fix');
		sql(problem('fix'));
		freed_ok();
	};
}

subtest 'two sessions share the lock' => sub {
	lock_job($assert);
	my $other = JobqSession->new($node);
	$other->query("BEGIN; SELECT jobq.assert_lease($id, $token)");
	advance_clock('2 min');
	sql(problem('fix'));
	poll_until('the second session is reported',
		sub { problem('message') =~ /PID ${\ $other->pid}\b/ });
	sql(problem('fix'));
	freed_ok();
};

subtest 'privileges, waiting jobs and an outdated fix' => sub {
	lock_job($assert, settings => ', concurrency => 1');
	my $next = sql("SELECT jobq.enqueue('$queue')");
	sql("CREATE ROLE reader; CREATE ROLE stranger; CREATE ROLE monitor IN ROLE pg_monitor;
		SELECT jobq.grant_queue('$queue', 'reader', '{read}'), jobq.grant_queue('q1', 'stranger', '{read}')"
	);
	advance_clock('2 min');
	my $fix = problem('fix');
	is(problem('kind, waiting'),
		'locked_jobs|1', 'problems() blames the lock rather than the concurrency limit');
	is(sql("SELECT fix FROM jobq.explain_job($next) WHERE fix IS NOT NULL"),
		$fix, 'explain_job() offers the same fix for a job waiting on the limit');
	is(problem('kind', 'stranger'), '', 'another tenant sees nothing');
	is(problem('job_id, fix', 'monitor'), "|$fix", 'pg_monitor sees the session, but not the job');
	is(problem(q{message ~ 'waiting for its client', fix}, 'reader'),
		"f|-- $fix", "a reader does not learn the session's state");
	$session->query('ROLLBACK; BEGIN; SELECT pg_current_xact_id()');
	is(sql($fix), '', "an outdated fix does not interrupt the session's next transaction");
	$session->close;
};

subtest 'a long lease' => sub {
	lock_job($complete, lease => '10 hours');
	advance_clock('2 hours');
	like(
		problem('kind, fix'),
		qr/^hung_job\|-- .*\($pid\).*\z/,
		'the suggested fix for a hung job names the session');
	advance_clock('3 hours');
	is(problem('kind'), 'locked_jobs',
		'a silent worker that holds a lock is reported as locked_jobs');
	sql("SELECT jobq.extend($id, $token)");
	advance_clock('6 hours');
	is(problem('kind'), 'hung_job', 'a heartbeat counts even though the lease row is locked');
	$session->close;
};

subtest 'a prepared transaction' => sub {
	lock_job("SAVEPOINT s; $complete; PREPARE TRANSACTION E'it''s\\n; odd'");
	$session->close;
	$node->restart;
	advance_clock('1 week');
	like(
		problem('fix'),
		qr/^-- ROLLBACK PREPARED [^;\n]+;\z/,
		'the ROLLBACK PREPARED fix is escaped and commented out');
	is(explained('fix'), problem('fix'), 'problems() and explain_job() offer the same fix');
	sql(problem('substr(fix, 4)'));
	freed_ok();
};

subtest 'an uncommitted dequeue' => sub {
	lock_job("$complete; COMMIT");
	$id = sql("SELECT jobq.enqueue('$queue')");
	$session->query("BEGIN; SELECT jobq.complete(job_id, token) FROM jobq.dequeue('$queue')");
	like(explained('message'), qr/PID $pid\b/, 'explain_job names the session');
	advance_clock('2 min');
	is(problem('kind'), '',
		'an uncommitted dequeue is not yet reported just after its lease expires');
	advance_clock('10 min');
	is(problem('kind, job_id'), "locked_jobs|$id",
		'a dequeue that stays uncommitted for a long time is reported as locked_jobs');
	sql(problem('substr(fix, 4)'));
	becomes(
		"SELECT count(*) = 1 FROM jobq.dequeue('$queue')",
		'running the suggested fix releases the job');
};

verify_ok($node);
done_testing();
