# Concurrency limits and rate limits must hold under load, and across restarts and crashes.
use strict;
use warnings;

use Jobq;
use List::Util qw(sum);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# Only a running scheduler saves the exact rates at shutdown, so it must not exit when it is idle.
$node = jobq_node('limits',
	conf => "max_connections = 120\nautovacuum = off\nfull_page_writes = off\n"
	  . "log_statement = none\njobq.scheduler_idle_timeout = 1d\n");

sql(q{
	CREATE TABLE sample (n bigint);
	-- Record how many jobs in the queue are currently leased.
	CREATE FUNCTION sample(q text) RETURNS void LANGUAGE sql AS $$
		INSERT INTO sample
			SELECT count(*)
			FROM jobq_internal.lease l CROSS JOIN unnest(l.job_ids) i
				JOIN jobq_internal.job j ON j.id = i AND coalesce(j.left_token, 0) < l.token
				JOIN jobq_internal.queue ON queue.id = j.queue_id
			WHERE queue.name = $1
	$$;
	SELECT jobq.create_queue('five', concurrency => 5, lease => '10 min');
	SELECT jobq.create_queue('paced', rate_limit => 50, rate_burst => 10);
	SELECT jobq.create_queue('one', concurrency => 3, limit_name => 'shared'),
		jobq.create_queue('two', concurrency => 3, limit_name => 'shared');
});

sub fill
{
	return sql(
		"SELECT count(*)
			FROM jobq.enqueue_many('$_[0]', (SELECT jsonb_agg(i) FROM generate_series(1, $_[1]) i))"
	);
}

# Each worker claims a job, samples the active count, and then completes, fails or releases the job.
# Some roll back first.
my $script = PostgreSQL::Test::Utils::tempdir() . '/worker.sql';
append_to_file(
	$script, q{
\set what random(1, 10)
SELECT coalesce(max(job_id), 0) AS j, coalesce(max(token), 0) AS t FROM jobq.dequeue('five', wait => '200 ms') \gset
\if :j > 0
SELECT sample('five');
\sleep 3 ms
\if :what = 1
SELECT jobq.fail(:j, :t, retry_in => '0');
\elif :what = 2
SELECT jobq.release(:j, :t);
\elif :what = 3
BEGIN;
SELECT jobq.complete(:j, :t);
SELECT count(*) FROM jobq.dequeue('five');
ROLLBACK;
SELECT jobq.complete(:j, :t);
\else
SELECT jobq.complete(:j, :t);
\endif
\endif
});

# Runs 50 workers until they have processed $jobs jobs and reached the limit at least once.
sub work
{
	my ($jobs) = @_;
	my $pgbench = start_pgbench('-c', 50, '-j', 2, '-f', $script);
	becomes(
		"SELECT count(*) >= $jobs AND max(n) >= 5 FROM sample",
		'the workers reach the concurrency limit',
		long => 1);
	return stop_pgbench_ok($pgbench, '50 workers run without errors');
}

fill('five', 30000);
work(1500);
is(sql('SELECT max(n) FROM sample'), 5, 'peak concurrency equals the limit of five');
is(sql(q{SELECT active FROM jobq.queues WHERE queue = 'five'}), 0, 'no job is left active');

# A hundred workers waiting on a saturated limit should use almost no CPU time.
is(sql(q{SELECT count(*) FROM jobq.dequeue('five', 10)}),
	5, 'dequeue() claims only up to the limit');
subtest 'workers wait on a saturated limit' => sub {
	need_proc();
	append_to_file("$script.idle", q{SELECT count(*) FROM jobq.dequeue('five', wait => '1 hour');});
	my $pgbench = start_pgbench('-c', 100, '-f', "$script.idle");
	my $waiters =
	  q{FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event_type = 'Extension'};
	my @pids;
	poll_until('100 workers are waiting',
		sub { (@pids = split /\n/, sql("SELECT pid $waiters")) == 100 });
	my $used = sub {
		sum(map { cpu_seconds($_) } @pids);
	};
	becomes(sub { my $before = $used->(); sleep 1; return $used->() - $before < 0.055 },
		'waiting workers use almost no CPU time');
	sql('SELECT pg_terminate_backend(pid) FROM unnest(ARRAY[' . join(', ', @pids) . ']) pid');
	$pgbench->{run}->finish;
};
sql(q{SELECT jobq.release(i, l.token) FROM jobq_internal.lease l, unnest(l.job_ids) i});

# Keep five jobs leased across a crash.
is(sql(q{SET jobq.async_dequeue = off; SELECT count(*) FROM jobq.dequeue('five', 10)}),
	5, 'five jobs are claimed before the crash');
$node->stop('immediate');
$node->start;
is(sql(q{SELECT count(*) FROM jobq.dequeue('five', 10)}),
	0, 'active jobs count against the limit immediately after a crash');
sql('TRUNCATE sample');
$node->command_ok([ 'pgbench', '-n', '-c', 20, '-t', 3, '-f', $script, 'postgres' ],
	'20 workers run without errors');
is(sql('SELECT count(*) FROM sample'), 0, 'no worker exceeds the limit after a crash');
sql(q{SELECT jobq.release(i, l.token) FROM jobq_internal.lease l, unnest(l.job_ids) i});
work(500);
is(sql('SELECT max(n) FROM sample'),
	5, 'peak concurrency is five again after the old leases are released');

# A limit shared by two queues
fill('one', 100);
fill('two', 100);
my @taken = map { sql("SELECT count(*) FROM jobq.dequeue('$_', 2)") } qw(one two one two);
is("@taken", '2 1 0 0', 'two queues share a limit of three');

# No one-second window may exceed the rate plus the burst.
fill('paced', 3000);
append_to_file(
	"$script.paced", q{
SELECT coalesce(max(job_id), 0) AS j, coalesce(max(token), 0) AS t FROM jobq.dequeue('paced', wait => '500 ms') \gset
\if :j > 0
SELECT jobq.complete(:j, :t);
\endif
});
my $seconds =
  q{(SELECT count(*) OVER (ORDER BY started_at RANGE BETWEEN CURRENT ROW AND '999999 us' FOLLOWING) AS n
	FROM jobq.jobs WHERE queue = 'paced' AND state = 'completed') w};
my $paced = start_pgbench('-c', 8, '-f', "$script.paced");
# Require more than twenty one-second windows near the limit, which the burst alone cannot explain.
becomes("SELECT count(*) >= 170 AND count(*) FILTER (WHERE n >= 42) > 20 FROM $seconds",
	'throughput approaches the rate limit');
stop_pgbench_ok($paced, 'eight rate-limited workers run without errors');
# started_at is set after the rate check. A worker that is descheduled in between can shift one
# start into a later window, so allow one extra per worker.
cmp_ok(
	sql("SELECT max(n) FROM $seconds"),
	'<=',
	50 + 10 + 8,
	'no second has more starts than rate and burst allow');

# A queue's rate limit state survives restarts and crashes.
sql(q{SELECT jobq.create_queue('slow', rate_limit => 1, rate_interval => '1 day'),
	jobq.create_queue('fast', rate_limit => 1000, rate_burst => 5),
	jobq.create_queue('burst',
		lease => '1 hour', rate_limit => 60, rate_interval => '1 day', rate_burst => 20),
	jobq.create_queue('left', rate_limit => 1, rate_interval => '1 day', limit_name => 'pair'),
	jobq.create_queue('right', rate_limit => 1, rate_interval => '1 day', limit_name => 'pair')});
fill($_, 50) for qw(slow fast burst left right);
my $start = sub {
	my ($burst) = @_;
	return sql(
		"SELECT (SELECT count(*) FROM jobq.dequeue('slow', 50)), (SELECT count(*) FROM jobq.dequeue('burst', $burst)),
			(SELECT count(*) FROM jobq.dequeue('right', 50))");
};
my $slow_until = q{SELECT used_until
	FROM jobq_internal.queue_rate r JOIN jobq_internal.queue q ON q.id = r.queue_id
	WHERE name = 'slow'};
is(sql(q{SELECT count(*) FROM jobq.dequeue('left', 50)}),
	1, 'one queue uses up a shared rate limit');
is($start->(5), '1|5|0', 'the other queues start only what their rate limits allow');
$node->restart;
is($start->(50), '0|15|0', 'after a restart, only the rest of the burst is left');
poll_until(
	'the scheduler is running',
	q{SELECT count(*) = 1 FROM pg_stat_activity
		WHERE backend_type = 'jobq scheduler' AND state IS NOT NULL}
);
my $until = sql($slow_until);
$node->restart;
is($start->(50), '0|0|0', 'a second restart does not refill the rate limits');
is(sql($slow_until), $until, 'a restart does not postpone the next start');
sql(q{SELECT jobq.create_queue('again',
	lease => '1 hour', rate_limit => 60, rate_interval => '1 day', rate_burst => 20)}
);
fill('again', 50);
is(sql(q{SELECT count(*) FROM jobq.dequeue('again', 3)}),
	3, 'three jobs start, using part of the burst of twenty');
poll_until(
	'the scheduler saves the rate state',
	q{SELECT count(*) = 1
		FROM jobq_internal.queue_rate r JOIN jobq_internal.queue q ON q.id = r.queue_id
		WHERE name = 'again'}
);
sql(q{SELECT count(*) FROM jobq.dequeue('again', 17)});
$node->stop('immediate');
$node->start;
is($start->(50), '0|0|0', 'a crash does not refill the rate limits');
is(sql(q{SELECT count(*) FROM jobq.dequeue('again', 50)}),
	0, 'a crash does not refill a burst used since the last save');
is(sql($slow_until), $until, 'a crash does not postpone the next start');
is(sql(q{SELECT count(*) FROM jobq.dequeue('fast', 50)}),
	5, 'an unused rate limit allows a full burst after a crash');

# Saving the rate state should generate almost no WAL.
sql(q{SELECT jobq.create_queue('many',
	rate_limit => 1000000, rate_interval => '1 day', rate_burst => 1000000)}
);
sql(q{SELECT jobq.create_queue('free')});
fill($_, 3000) for qw(many free many free);
my $wal = sub {
	my ($queue) = @_;
	my $from = sql('CHECKPOINT; SELECT pg_current_wal_insert_lsn()');
	sql("DO \$\$ BEGIN FOR i IN 1 .. 1000 LOOP PERFORM jobq.complete(job_id, token)
			FROM jobq.dequeue('$queue');
		COMMIT;
		END LOOP;
		END \$\$"
	);
	return sql("SELECT pg_current_wal_insert_lsn() - '$from'");
};
$wal->('free');
my ($free, $many) = (0, 0);
for (1 .. 2) { $free += $wal->('free'); $many += $wal->('many'); }
# Noise is up to 2%, while writing a row per start would add 15%.
cmp_ok($many, '<', $free * 1.05, "a rate limit adds less than 5% WAL ($many vs. $free bytes)");

is(sql('SELECT * FROM jobq.verify()'), '', 'verify() reports no violations');
done_testing();
