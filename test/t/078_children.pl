# Child jobs through a dump and a crash. JOBQ_CHILDREN=100000 tries the cancellation with so many.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Cluster;
use Test::More;

my $leaves = $ENV{JOBQ_CHILDREN} // 6_000;
$node = jobq_node('children', conf => "fsync = off\nmax_prepared_transactions = 1\n");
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
	my $child = sql(q{SELECT job_id FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}')});
	my $file = $node->basedir . '/dump';
	sql('CREATE DATABASE copy TEMPLATE template0');
	$node->command_ok([ 'pg_dump', '-Fc', '-f', $file, 'postgres' ], 'pg_dump');
	$node->command_ok([ 'pg_restore', '-d', 'copy', $file ], 'pg_restore');
	sql('SELECT jobq.adopt()', 'copy');
	is(sql("SELECT jobq.signal($child, 'b', '2')", 'copy'), 'woken', 'the child gets a signal');
	sql(q{SELECT jobq.complete(d.job_id, d.token, s.payload -> 'payload')
		FROM jobq.dequeue('leaf') d, jobq.suspend(d.job_id, d.token, 'w', any_of => '{a,b}') s}, 'copy');
	is(sql(q{SELECT run_children('root', 'leaf', 2)}, 'copy'), 'ended 1, ended 2', 'the parent gets both results');
	verify_ok($node, 'verify', 'copy');
	sql(q{SELECT jobq.purge_queue(q, '{suspended}') FROM unnest('{root,leaf}'::text[]) q});
};

subtest 'a cancellation continues after a crash' => sub {
	my $counts = q{SELECT string_agg(concat_ws('/', ready, suspended, pending), ' ' ORDER BY queue) FROM jobq.queues};
	my $each = $leaves / 10;
	my $root = sql(q{SELECT jobq.enqueue('root')});
	sql(q{SELECT run_children('root', 'branch', 10)});
	sql(qq{SELECT run_children('branch', 'leaf', $each)});
	is(sql($counts), "0/10/0 $leaves/0/0 0/1/0", 'three levels');
	# This lock on one branch outlasts the crash.
	sql(q{BEGIN; SELECT FROM jobq_internal.delayed d JOIN jobq_internal.queue q ON q.id = d.queue_id WHERE q.name = 'branch' LIMIT 1 FOR UPDATE OF d;
		PREPARE TRANSACTION 'lock'});
	is(sql("SELECT jobq.cancel($root)"), 'cancelled', 'the root is cancelled');
	$node->stop('immediate');
	$node->start;
	becomes("SELECT ($counts) = '0/1/0 $each/0/0 0/0/0'", 'so is all but the locked branch', long => 1);
	sql(q{ROLLBACK PREPARED 'lock'});
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job) AND NOT EXISTS (SELECT FROM jobq_internal.unresolved)', 'and then that one', long => 1);
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE state = 'cancelled'}), $leaves + 11, 'each job once');
	cmp_ok(sql(q{SELECT max(n) FROM (SELECT count(*) AS n FROM jobq.jobs WHERE state = 'cancelled' GROUP BY finished_at) t}),
		'<=', 1000, 'in small transactions');
	verify_ok($node);
};

$node->stop;
done_testing();
