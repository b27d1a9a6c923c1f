# A stalled commit must not cost other jobs their leases, and an open prepared transaction must not
# stop a queue.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

$node = jobq_node('main', test => 1, conf => <<'CONF');
synchronous_standby_names = absent
synchronous_commit = local
max_wal_senders = 2
wal_level = replica
max_prepared_transactions = 2
CONF

subtest 'no lease expires while a commit waits for the standby' => sub {
	my $stalled = JobqSession->new($node);
	my $pid = $stalled->pid;
	sql(q{SELECT jobq.create_queue('q', timeout => '1 hour'), jobq.create_queue('other')});
	my $id = sql(q{SELECT jobq.enqueue('q')});
	my $token = sql(q{SELECT token FROM jobq.dequeue('q', lease => '1 hour')});
	$stalled->send(q{SET synchronous_commit = on; SELECT jobq.enqueue('other')});
	becomes(
		qq{SELECT count(*) = 1 FROM jobq.problems()
			WHERE kind = 'stalled_commit' AND key = '$pid' AND message ~ 'synchronous standby'},
		'problems() names the session and what it is waiting for');
	is(sql(q{SELECT condition FROM jobq.status WHERE queue = 'q'}),
		'stalled_commit', 'the stall concerns every queue');

	# The scheduler expires jobs after it has looked for expired leases.
	for my $round (1, 2)
	{
		my $canary = sql(q{SELECT jobq.enqueue('other', expires_in => '1 hour')});
		advance_clock('2 hours');
		poll_until('the scheduler has caught up',
			"SELECT state = 'expired' FROM jobq.job($canary)");
		is(sql("SELECT state FROM jobq.job($id)"),
			'active', "round $round: the job keeps its lease");
	}

	like(
		sql("SELECT message FROM jobq.explain_job($id) WHERE kind = 'stalled_commit'"),
		qr/no job is reclaimed .* PID $pid /,
		'explain_job() names the hold');

	sql("SELECT pg_cancel_backend($pid)");
	$stalled->result;
	is(sql(q{SELECT count(*) FROM jobq.problems() WHERE kind = 'stalled_commit'}),
		0, 'the problem ends with the commit');
	advance_clock('1 min');
	becomes("SELECT state <> 'active' FROM jobq.job($id)", 'the lease then expires');
	$stalled->close;
};

subtest 'COMMIT PREPARED frees a concurrency slot while another transaction stays prepared' => sub {
	my $session = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('one', concurrency => 1), jobq.enqueue_many('one', '[1, 2, 3]')}
	);
	poll_until('the counts are exact', 'SELECT bool_and(exact) FROM jobq.queues');
	$session->query(q{BEGIN; SELECT jobq.enqueue('other'); PREPARE TRANSACTION 'open'});
	for my $n (1 .. 3)
	{
		my $lease =
		  $session->query(
			q{SELECT job_id || ', ' || token FROM jobq.dequeue('one', wait => '30 s')});
		ok($lease, "job $n starts") or last;
		$session->query(
			"BEGIN; SELECT jobq.complete($lease); PREPARE TRANSACTION 'done'; COMMIT PREPARED 'done'"
		);
		# The scheduler checks less and less often, until the next transaction is prepared.
		advance_clock('1 hour');
	}
	becomes(q{SELECT active = 0 AND ready = 0 FROM jobq.queues WHERE queue = 'one'},
		'the counts are up to date');
	$session->query(q{ROLLBACK PREPARED 'open'});
	$session->close;
};

verify_ok($node);
server_alive_ok($node);
done_testing();
