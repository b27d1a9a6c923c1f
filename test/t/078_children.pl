# Child jobs across a dump and a crash, and how long job outcomes are kept. Set JOBQ_CHILDREN=100000
# to test cancellation with that many children.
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
	-- Lets each ready job of a queue wait for n children in another one. Returns the answers.
	CREATE FUNCTION run_children(parents text, children text, n int) RETURNS text LANGUAGE sql AS $$
		SELECT string_agg(DISTINCT concat_ws(' ', a.status, a.result), ', ')
		FROM jobq.dequeue(parents, 100) d, jobq.await(d.job_id, d.token, jobq.spawn(d.job_id, d.token, 'children',
			(SELECT jsonb_agg(jsonb_build_object('queue', children)) FROM generate_series(1, n)))) a $$});

subtest 'a dump has a parent, the results of its children, and a wait for several signals' => sub {
	sql(q{SELECT jobq.enqueue('root')});
	sql(q{SELECT run_children('root', 'leaf', 2)});
	sql(q{SELECT jobq.complete(job_id, token, '1') FROM jobq.dequeue('leaf')});
	my $child = sql(
		q{SELECT job_id
			FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}')}
	);
	my $file = $node->basedir . '/dump';
	sql('CREATE DATABASE copy TEMPLATE template0');
	$node->command_ok([ 'pg_dump', '-Fc', '-f', $file, 'postgres' ], 'pg_dump');
	$node->command_ok([ 'pg_restore', '-d', 'copy', $file ], 'pg_restore');
	sql('SELECT jobq.adopt()', 'copy');
	is(sql("SELECT jobq.signal($child, 'b', '2')", 'copy'), 'woken', 'the child gets a signal');
	sql(q{SELECT jobq.complete(d.job_id, d.token, s.payload -> 'payload')
		FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}') s}, 'copy');
	is( sql(q{SELECT run_children('root', 'leaf', 2)}, 'copy'),
		'ended 1, ended 2',
		'the parent gets both results');
	verify_ok($node, 'verify', 'copy');
	sql(q{SELECT jobq.purge_queue(q, '{suspended}') FROM unnest('{root,leaf}'::text[]) q});
};

subtest 'a cancellation continues after a crash' => sub {
	my $counts =
	  q{SELECT string_agg(concat_ws('/', ready, suspended, pending), ' ' ORDER BY queue) FROM jobq.queues};
	my $each = $leaves / 10;
	my $root = sql(q{SELECT jobq.enqueue('root')});
	sql(q{SELECT run_children('root', 'branch', 10)});
	sql(qq{SELECT run_children('branch', 'leaf', $each)});
	is(sql($counts), "0/10/0 $leaves/0/0 0/1/0", 'three levels');
	# This lock on one branch outlasts the crash.
	sql(q{BEGIN;
		SELECT FROM jobq_internal.delayed d JOIN jobq_internal.queue q ON q.id = d.queue_id
			WHERE q.name = 'branch' LIMIT 1 FOR UPDATE OF d;
		PREPARE TRANSACTION 'lock'});
	is(sql("SELECT jobq.cancel($root)"), 'cancelled', 'the root is cancelled');
	$node->stop('immediate');
	$node->start;
	becomes(
		"SELECT ($counts) = '0/1/0 $each/0/0 0/0/0'",
		'so is all but the locked branch',
		long => 1);
	sql(q{ROLLBACK PREPARED 'lock'});
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)
			AND NOT EXISTS (SELECT FROM jobq_internal.unresolved)',
		'and then that one',
		long => 1);
	is( sql(q{SELECT count(*) FROM jobq.jobs WHERE state = 'cancelled'}),
		$leaves + 11,
		'each job once');
	cmp_ok(
		sql(q{SELECT max(n) FROM (
			SELECT count(*) AS n FROM jobq.jobs WHERE state = 'cancelled' GROUP BY finished_at) t}
		),
		'<=',
		1000,
		'in small transactions');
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

# Lets two hours pass, and waits until the scheduler has deleted the outcome of a job.
sub forget
{
	my ($id) = @_;
	sql("SELECT jobq.test_clock('@{[ $hours += 2 ]} hours')");
	becomes(
		"SELECT NOT EXISTS (SELECT FROM jobq_internal.outcome WHERE job_id = $id)",
		'the outcome is forgotten',
		long => 1);
	return;
}

subtest 'a death does not outlast a later end' => sub {
	my $id = sql($new_job);
	sql($fail);
	is(sql("SELECT awaited($id)"), 'dead broken', 'the job is dead');
	sql(q{SELECT jobq.redrive('brief')});
	is( sql("BEGIN; $complete; SELECT awaited($id); ROLLBACK"),
		"t\ncompleted 7",
		'a completion counts in its own transaction');
	sql("BEGIN; SELECT jobq.delete_jobs(ARRAY[$id]); PREPARE TRANSACTION 'p'; COMMIT PREPARED 'p'");
	is(sql("SELECT awaited($id)"), 'deleted', 'and so does a prepared deletion');
};

subtest 'nor an end that is not committed when the job is first named' => sub {
	my $open = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('unnamed')});
	my $id = sql(q{SELECT jobq.enqueue('unnamed')});
	sql(q{SELECT jobq.fail(job_id, token, 'broken', retry => false) FROM jobq.dequeue('unnamed')});
	$open->query("BEGIN; SELECT jobq.redrive('unnamed'); SELECT jobq.delete_jobs(ARRAY[$id])");
	is(sql("SELECT awaited($id)"), 'dead broken', 'before the commit');
	$open->query('COMMIT');
	is(sql("SELECT awaited($id)"), 'deleted', 'after it');
	$open->close;
};

subtest 'a late failure changes the error that is kept' => sub {
	my $id = sql($new_job);
	my $token = sql(q{SELECT token FROM jobq.dequeue('brief', lease => '10 ms')});
	becomes("SELECT state = 'dead' FROM jobq.job($id)", 'the lease expires');
	is(sql("SELECT awaited($id)"), 'dead lease expired', 'the first error');
	sql("SELECT jobq.fail($id, $token, 'late'); SELECT jobq.delete_jobs(ARRAY[$id])");
	is(sql("SELECT awaited($id)"), 'dead late', 'the second one');
};

subtest 'a job ends and is gone while a transaction has named it' => sub {
	my $open = JobqSession->new($node);
	my $id = sql($new_job);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql("$fail; SELECT jobq.delete_jobs(ARRAY[$id])");
	$open->query('COMMIT');
	is(sql("SELECT state FROM jobq.dependencies WHERE on_job = $id"), 'dead', 'a death is kept');

	$id = sql($new_job);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql($complete);
	forget($id);
	is($open->state('COMMIT'),
		'42704', 'after hours, the commit fails, so no dependent waits for ever');

	$id = sql($new_job);
	sql($fail);
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql("SELECT jobq.redrive('brief'); $complete");
	forget($id);
	is($open->state('COMMIT'), '42704', 'also if it knows of an earlier death');

	$id = sql($new_job);
	sql($complete);
	$open->query("BEGIN; SELECT awaited($id); PREPARE TRANSACTION 'p'");
	forget($id);
	sql(q{COMMIT PREPARED 'p'});
	is(sql("SELECT awaited($id)"), 'completed 7', 'a prepared transaction has its own copy');

	$id = sql($new_job);
	sql($fail);
	$open->query("BEGIN; SELECT awaited($id)");
	is($open->state(q{PREPARE TRANSACTION 'p'}), '0A000',
		'but not of a death, which may be undone');

	$id = sql($new_job);
	$open->query(
		"BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id]), jobq.delete_jobs(ARRAY[$id])");
	forget($id);
	is($open->state('COMMIT'), '00000', 'a long transaction knows what it has deleted itself');
	$open->close;
	verify_ok($node);
};

subtest 'an unknown job stays so when another transaction commits a copy of its end' => sub {
	my $open = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('purged', keep_completed => '1 day')});
	my $id = sql(q{SELECT jobq.enqueue('purged')});
	sql(q{SELECT jobq.complete(job_id, token, '7') FROM jobq.dequeue('purged')});
	$open->query("BEGIN; SELECT jobq.enqueue('waits', after => ARRAY[$id])");
	sql(q{SELECT jobq.purge_queue('purged', '{completed}')});
	is(sql("SELECT awaited($id)"), 'unknown', 'before the commit');
	$open->query('COMMIT');
	is(sql("SELECT awaited($id)"), 'unknown', 'after it');
	is(sql("SELECT state, result FROM jobq.dependencies WHERE on_job = $id ORDER BY job_id"),
		"unknown|\ncompleted|7", 'each job has its own answer');
	$open->close;
};

subtest 'run_now does not wait for an open replace of a child' => sub {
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
		'waiting|f', 'and keeps its child');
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
		'dead', 'a prepared death is kept');
	$open->close;
	sql(q{ROLLBACK PREPARED 'other'});
};

# In each case, the history of the job is over soon after its end commits. A dependent commits then.
for my $case (
	[ 'a prepared completion', '2 hours', q{PREPARE TRANSACTION 'p'}, 240, q{COMMIT PREPARED 'p'} ],
	[
		'that of a redriven job',
		'2 hours',
		q{PREPARE TRANSACTION 'p'},
		240,
		q{COMMIT PREPARED 'p'},
		'dead'
	],
	[ 'a completion in a long transaction', '2 hours', 'SELECT', 240, 'COMMIT' ],
	[ 'a long completion of a redriven job', '2 hours', 'SELECT', 240, 'COMMIT', 'dead' ],
	[
		'a long completion that is purged',
		'1 day', 'SELECT', 120, q{COMMIT; SELECT jobq.purge_queue('late', '{completed}')}
	],
	[
		'a completion before keep_completed is raised', '0',
		'SELECT', 0,
		q{SELECT jobq.alter_queue('late', keep_completed => '1 day'); COMMIT}
	])
{
	my ($name, $keep, $first, $minutes, $last, $was_dead) = @$case;
	subtest "$name reaches a dependent that commits later" => sub {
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
			'the scheduler deletes what is over', long => 1);
		$producer->query('COMMIT');
		is(sql("SELECT state, result FROM jobq.dependencies WHERE job_id = $dependent"),
			'completed|7', 'the dependent has the result');
		is(sql("SELECT state FROM jobq.job($dependent)"), 'ready', 'and is ready');
		$_->close for $worker, $producer;
		sql(q{SELECT jobq.drop_queue('late')});
		verify_ok($node);
	};
}

subtest 'an end is kept for a job that does not wait for it any more, also after a restart' => sub {
	my $await = q{SELECT concat_ws(' ', a.status, a.state, a.result)
		FROM jobq.dequeue('waits') d, jobq.await(d.job_id, d.token, ARRAY[%d]) a};
	sql('CREATE DATABASE idle TEMPLATE template0');
	sql(q{CREATE EXTENSION jobq;
		SELECT jobq.create_queue('brief', keep_completed => '0'), jobq.create_queue('waits')},
		'idle');
	my $id = sql($new_job, 'idle');
	my $waiter = sql(q{SELECT jobq.enqueue('waits')}, 'idle');
	is(sql(sprintf($await, $id), 'idle'), 'suspended', 'the job waits');
	sql("SELECT jobq.run_now(ARRAY[$waiter])", 'idle');
	sql('TRUNCATE jobq_internal.dependency', 'idle');    # as a vacuum does with an empty table
	$node->restart;
	sql($complete, 'idle');
	is(sql(sprintf($await, $id), 'idle'), 'ended completed 7', 'its next run has the result');
	verify_ok($node, 'verify', 'idle');
};

$node->stop;
done_testing();
