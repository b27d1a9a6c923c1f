# Test child jobs across a dump and a crash, and how long job outcomes are retained. Set
# JOBQ_CHILDREN=100000 to test cancellation with that many children.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;

my $leaves = $ENV{JOBQ_CHILDREN} // 6_000;
$node =
  jobq_node('children', conf => "fsync = off\nmax_prepared_transactions = 2\njobq.test = on\n");
sql(q{
	SELECT jobq.create_queue(q, lease => '1 hour') FROM unnest('{root,branch,leaf}'::text[]) q;
	-- Make each ready job in "parents" spawn and await n children. Returns the await() results.
	CREATE FUNCTION run_children(parents text, children text, n int) RETURNS text LANGUAGE sql AS $$
		SELECT string_agg(DISTINCT concat_ws(' ', a.status, a.result), ', ')
		FROM jobq.dequeue(parents, 100) d, jobq.await(d.job_id, d.token, jobq.spawn(d.job_id, d.token, 'children',
			(SELECT jsonb_agg(jsonb_build_object('queue', children)) FROM generate_series(1, n)))) a $$});

subtest "a dump preserves a parent, its children's results and a multi-signal wait" => sub {
	sql(q{SELECT jobq.enqueue('root')});
	sql(q{SELECT run_children('root', 'leaf', 2)});
	sql(q{SELECT jobq.complete(job_id, token, '1') FROM jobq.dequeue('leaf')});
	my $child = sql(
		q{SELECT job_id
			FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}')}
	);
	my $file = $node->basedir . '/dump';
	sql('CREATE DATABASE copy TEMPLATE template0');
	$node->command_ok([ 'pg_dump', '-Fc', '-f', $file, 'postgres' ], 'pg_dump succeeds');
	$node->command_ok([ 'pg_restore', '-d', 'copy', $file ], 'pg_restore succeeds');
	sql('SELECT jobq.adopt()', 'copy');
	is(sql("SELECT jobq.signal($child, 'b', '2')", 'copy'), 'woken', 'the child gets a signal');
	sql(q{SELECT jobq.complete(d.job_id, d.token, s.payload -> 'payload')
		FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}') s}, 'copy');
	is( sql(q{SELECT run_children('root', 'leaf', 2)}, 'copy'),
		'ended 1, ended 2',
		'the parent gets both results');
	verify_ok($node, 'verify() reports no violations', 'copy');
	sql(q{SELECT jobq.purge_queue(q, '{suspended}') FROM unnest('{root,leaf}'::text[]) q});
};

subtest 'a cancellation continues after a crash' => sub {
	my $counts =
	  q{SELECT string_agg(concat_ws('/', ready, suspended, pending), ' ' ORDER BY queue) FROM jobq.queues};
	my $each = $leaves / 10;
	my $root = sql(q{SELECT jobq.enqueue('root')});
	sql(q{SELECT run_children('root', 'branch', 10)});
	sql(qq{SELECT run_children('branch', 'leaf', $each)});
	is(sql($counts), "0/10/0 $leaves/0/0 0/1/0", 'setup created a three-level job tree');
	# Lock one branch in a prepared transaction, so that the lock survives the crash.
	sql(q{BEGIN;
		SELECT FROM jobq_internal.delayed d JOIN jobq_internal.queue q ON q.id = d.queue_id
			WHERE q.name = 'branch' LIMIT 1 FOR UPDATE OF d;
		PREPARE TRANSACTION 'lock'});
	is(sql("SELECT jobq.cancel($root)"), 'cancelled', 'the root is cancelled');
	$node->stop('immediate');
	$node->start;
	becomes(
		"SELECT ($counts) = '0/1/0 $each/0/0 0/0/0'",
		'all descendants outside the locked branch are cancelled',
		long => 1);
	sql(q{ROLLBACK PREPARED 'lock'});
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)
			AND NOT EXISTS (SELECT FROM jobq_internal.unresolved)',
		'the remaining branch is cancelled once it is unlocked',
		long => 1);
	is( sql(q{SELECT count(*) FROM jobq.jobs WHERE state = 'cancelled'}),
		$leaves + 11,
		'each job is cancelled exactly once');
	cmp_ok(
		sql(q{SELECT max(n) FROM (
			SELECT count(*) AS n FROM jobq.jobs WHERE state = 'cancelled' GROUP BY finished_at) t}
		),
		'<=',
		1000,
		'no transaction cancels more than 1,000 jobs');
	verify_ok($node);
};

sql(q{
	SELECT jobq.create_queue('brief', keep_completed => '0', max_attempts => 1),
		jobq.create_queue('waits', lease => '30 days');
	CREATE TABLE waiter AS SELECT 0::bigint AS job_id, 0::bigint AS token;
	CREATE FUNCTION awaited(id bigint) RETURNS text LANGUAGE sql AS $$
		SELECT concat_ws(' ', a.state, a.result, a.error) FROM waiter w, jobq.await(w.job_id, w.token, ARRAY[id]) a $$;
	SELECT jobq.enqueue('waits');
	UPDATE waiter SET (job_id, token) = (SELECT job_id, token FROM jobq.dequeue('waits'))});
my $complete = q{SELECT jobq.complete(job_id, token, '7') FROM jobq.dequeue('brief')};
my $fail = q{SELECT jobq.fail(job_id, token, 'broken') FROM jobq.dequeue('brief')};
my $new_job = q{SELECT jobq.enqueue('brief')};
my $hours = 0;

# Advances the clock by two hours, and waits for the scheduler to delete a job's outcome.
sub forget
{
	my ($id) = @_;
	sql("SELECT jobq.test_clock('@{[ $hours += 2 ]} hours')");
	becomes(
		"SELECT NOT EXISTS (SELECT FROM jobq_internal.outcome WHERE job_id = $id)",
		'the scheduler deletes the old outcome',
		long => 1);
	return;
}

subtest "a redriven job's new outcome replaces its dead outcome" => sub {
	my $id = sql($new_job);
	sql($fail);
	is(sql("SELECT awaited($id)"), 'dead broken', 'await() reports the job as dead');
	sql(q{SELECT jobq.redrive('brief')});
	is( sql("BEGIN; $complete; SELECT awaited($id); ROLLBACK"),
		"t\ncompleted 7",
		'await() sees a completion from its own transaction');
	sql("BEGIN; SELECT jobq.delete_jobs(ARRAY[$id]); PREPARE TRANSACTION 'p'; COMMIT PREPARED 'p'");
	is(sql("SELECT awaited($id)"), 'deleted', 'await() sees a deletion by a prepared transaction');
};

subtest 'a job is first awaited while its redrive and deletion are uncommitted' => sub {
	my $open = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('unnamed')});
	my $id = sql(q{SELECT jobq.enqueue('unnamed')});
	sql(q{SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('unnamed')});
	$open->query("BEGIN; SELECT jobq.redrive('unnamed'); SELECT jobq.delete_jobs(ARRAY[$id])");
	is(sql("SELECT awaited($id)"),
		'dead broken', 'await() reports the job as dead before the commit');
	$open->query('COMMIT');
	is(sql("SELECT awaited($id)"), 'deleted',
		'await() reports the job as deleted after the commit');
	$open->close;
};

subtest 'a late fail() updates the retained error' => sub {
	my $id = sql($new_job);
	my $token = sql(q{SELECT token FROM jobq.dequeue('brief', lease => '10 ms')});
	becomes("SELECT state = 'dead' FROM jobq.job($id)", 'the lease expires');
	is( sql("SELECT awaited($id)"),
		'dead lease expired',
		'await() reports the lease expiry as the error');
	sql("SELECT jobq.fail($id, $token, 'late'); SELECT jobq.delete_jobs(ARRAY[$id])");
	is(sql("SELECT awaited($id)"), 'dead late', 'await() reports the error from the late fail()');
};

subtest 'a job finishes and is removed while an open transaction references it' => sub {
	my $open = JobqSession->new($node);
	my $id = sql($new_job);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql("$fail; SELECT jobq.delete_jobs(ARRAY[$id])");
	$open->query('COMMIT');
	is(sql("SELECT state FROM jobq.dependencies WHERE on_job = $id"),
		'dead', "a deleted dead job's outcome is retained for the dependent");

	$id = sql($new_job);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql($complete);
	forget($id);
	is($open->state('COMMIT'),
		'42704', "a dependent's commit fails if the outcome has since been deleted");

	$id = sql($new_job);
	sql($fail);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql("SELECT jobq.redrive('brief'); $complete");
	forget($id);
	is($open->state('COMMIT'),
		'42704', "a dependent's commit fails instead of using the outcome from before a redrive");

	$id = sql($new_job);
	sql($complete);
	$open->query("BEGIN; SELECT awaited($id); PREPARE TRANSACTION 'p'");
	forget($id);
	sql(q{COMMIT PREPARED 'p'});
	is(sql("SELECT awaited($id)"),
		'completed 7', 'a prepared transaction keeps its own copy of a completed outcome');

	$id = sql($new_job);
	sql($fail);
	$open->query("BEGIN; SELECT awaited($id)");
	is($open->state(q{PREPARE TRANSACTION 'p'}),
		'0A000', 'PREPARE is rejected after awaiting a dead job');

	$id = sql($new_job);
	$open->query(
		"BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id]), jobq.delete_jobs(ARRAY[$id])");
	forget($id);
	is($open->state('COMMIT'),
		'00000', 'a long transaction can depend on a job that it deleted itself');
	$open->close;
	verify_ok($node);
};

subtest 'an unknown outcome stays unknown even if another transaction has saved it' => sub {
	my $open = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('purged', keep_completed => '1 day')});
	my $id = sql(q{SELECT jobq.enqueue('purged')});
	sql(q{SELECT jobq.complete(job_id, token, '7') FROM jobq.dequeue('purged')});
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql(q{SELECT jobq.purge_queue('purged', '{completed}')});
	is(sql("SELECT awaited($id)"), 'unknown', 'await() reports a purged job as unknown');
	$open->query('COMMIT');
	is(sql("SELECT awaited($id)"),
		'unknown', 'await() still reports unknown after the other commit');
	is(sql("SELECT state, result FROM jobq.dependencies WHERE on_job = $id ORDER BY job_id"),
		"unknown|\ncompleted|7", 'each dependent keeps the outcome that it saw');
	$open->close;
};

subtest 'run_now() does not block on an uncommitted replacement of a child' => sub {
	my $open = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('keyed')});
	my $id = sql(q{SELECT jobq.enqueue('keyed')});
	sql(q{SELECT FROM jobq.dequeue('keyed') d,
		jobq.await(d.job_id, d.token, jobq.spawn(d.job_id, d.token, 's', '[{"unique_key": "k"}]'))}
	);
	$open->query(
		q{BEGIN; SELECT jobq.enqueue('keyed', '1', unique_key => 'k', on_conflict => 'replace')});
	is(sql("SET lock_timeout = '1 s'; SELECT status FROM jobq.run_now(ARRAY[$id])"),
		'replayed', 'the parent is woken');
	$open->query('COMMIT');
	is(sql("SELECT state, waits FROM jobq.dependencies WHERE job_id = $id"),
		'waiting|f', 'the woken parent keeps its child');
	$open->close;
};

subtest 'one prepared transaction does not hold up the dependents of another' => sub {
	my ($completes, $dies) = map { sql($new_job) } 1 .. 2;
	my @tokens = split /\n/,
	  sql(q{SELECT token FROM jobq.dequeue('brief', 2, lease => '1 hour') ORDER BY job_id});
	sql(q{BEGIN; SELECT jobq.enqueue('waits'); PREPARE TRANSACTION 'other'});
	sql("BEGIN;
		SELECT jobq.complete($completes, $tokens[0]), jobq.fail($dies, $tokens[1], 'broken');
		PREPARE TRANSACTION 'p'"
	);
	my $dependent = sql("SELECT jobq.enqueue('waits', after => ARRAY[$completes])");
	my $open = JobqSession->new($node);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$dies])");
	sql(q{COMMIT PREPARED 'p'});
	becomes("SELECT state = 'ready' FROM jobq.job($dependent)", 'the dependent becomes ready');
	sql("SELECT jobq.delete_jobs(ARRAY[$dies])");
	$open->query('COMMIT');
	is(sql("SELECT state FROM jobq.dependencies WHERE on_job = $dies"),
		'dead', 'a dead outcome from a prepared transaction is retained');
	$open->close;
	sql(q{ROLLBACK PREPARED 'other'});
};

# In each case, the job's history row is removed soon after the completion commits, and only then
# does a dependent commit.
for my $case (
	[ 'a prepared completion', '2 hours', q{PREPARE TRANSACTION 'p'}, 240, q{COMMIT PREPARED 'p'} ],
	[
		"a redriven job's prepared completion",
		'2 hours', q{PREPARE TRANSACTION 'p'},
		240, q{COMMIT PREPARED 'p'}, 'dead'
	],
	[ 'a completion in a long transaction', '2 hours', 'SELECT', 240, 'COMMIT' ],
	[
		"a redriven job's completion in a long transaction",
		'2 hours', 'SELECT', 240, 'COMMIT', 'dead'
	],
	[
		'a purged completion from a long transaction',
		'1 day', 'SELECT', 120, q{COMMIT; SELECT jobq.purge_queue('late', '{completed}')}
	],
	[
		'a completion before keep_completed is raised', '0',
		'SELECT', 0,
		q{SELECT jobq.alter_queue('late', keep_completed => '1 day'); COMMIT}
	])
{
	my ($name, $keep, $first, $minutes, $last, $was_dead) = @$case;
	subtest "$name is visible to a dependent that commits later" => sub {
		my ($worker, $producer) = map { JobqSession->new($node) } 1 .. 2;
		sql("SELECT jobq.create_queue('late', lease => '1 day', keep_completed => '$keep')");
		my $id = sql(q{SELECT jobq.enqueue('late')});
		sql(q{SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('late');
			SELECT jobq.redrive('late')}
		) if $was_dead;
		my $token = sql(q{SELECT token FROM jobq.dequeue('late')});
		$worker->query("BEGIN; SELECT jobq.complete($id, $token, '7'); $first");
		sql("SELECT jobq.test_clock('@{[ $hours += $minutes / 60 ]} hours')");
		my $dependent =
		  $producer->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])") =~ s/\D//gr;
		$worker->query($last);
		sql("SELECT jobq.test_clock('@{[ $hours += 0.25 ]} hours')");
		becomes(
			"SELECT NOT EXISTS (SELECT FROM jobq_internal.history WHERE id = $id)
				AND NOT EXISTS (SELECT FROM jobq_internal.outcome
					WHERE job_id = $id AND check_at < now() + '$hours hours' - interval '5 min')",
			'the scheduler deletes the expired history', long => 1);
		$producer->query('COMMIT');
		is(sql("SELECT state, result FROM jobq.dependencies WHERE job_id = $dependent"),
			'completed|7', 'the dependent has the result');
		is(sql("SELECT state FROM jobq.job($dependent)"), 'ready', 'the dependent is ready');
		$_->close for $worker, $producer;
		sql(q{SELECT jobq.drop_queue('late')});
		verify_ok($node);
	};
}

subtest 'an outcome is retained for a job woken early, even across a restart' => sub {
	my $await = q{SELECT concat_ws(' ', a.status, a.state, a.result)
		FROM jobq.dequeue('waits') d, jobq.await(d.job_id, d.token, ARRAY[%d]) a};
	sql('CREATE DATABASE idle TEMPLATE template0');
	sql(q{CREATE EXTENSION jobq;
		SELECT jobq.create_queue('brief', keep_completed => '0'), jobq.create_queue('waits')},
		'idle');
	my $id = sql($new_job, 'idle');
	my $waiter = sql(q{SELECT jobq.enqueue('waits')}, 'idle');
	is(sql(sprintf($await, $id), 'idle'), 'suspended', 'await() suspends the job');
	sql("SELECT jobq.run_now(ARRAY[$waiter])", 'idle');
	# Simulate vacuum truncating the empty table.
	sql('TRUNCATE jobq_internal.dependency', 'idle');
	$node->restart;
	sql($complete, 'idle');
	is( sql(sprintf($await, $id), 'idle'),
		'ended completed 7',
		"the woken job's next await() gets the result");
	verify_ok($node, 'verify() reports no violations', 'idle');
};

$node->stop;
done_testing();
