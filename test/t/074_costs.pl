# Twenty workers run jobs with random costs under a rate limit, through crashes and restarts. In no
# interval may the total cost exceed the rate plus the burst plus one job. Cool-downs, logs and rate
# limit debt (cost used in excess of the limit) must also survive.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('costs',
	conf => "max_connections = 40\nrestart_after_crash = on\nlog_statement = none\n"
	  . "wal_writer_delay = 10s\nmax_prepared_transactions = 1\n");

# Refilling the burst takes longer than a restart, so we would notice lost rate state.
my ($rate, $burst) = (20_000, 200_000);
sql(qq{
	SELECT jobq.create_queue('q', rate_limit => $rate, rate_burst => $burst, lease => '1 hour');
	CREATE TABLE start (at timestamptz, lease bigint, n bigint, cost int);
	SELECT count(*) FROM (SELECT array_agg((CASE WHEN random() < 0.02 THEN 8000 ELSE 600 END * random())::int) AS costs
		FROM generate_series(1, 20000)) c, jobq.enqueue_many('q', to_jsonb(costs), costs => costs);
});
my $script = PostgreSQL::Test::Utils::tempdir() . '/worker.sql';
append_to_file(
	$script, q{
\set jobs random(1, 3)
INSERT INTO start SELECT lease_expires_at - interval '1 hour', token, ordinality, payload::int
	FROM jobq.dequeue('q', :jobs, wait => '100 ms') WITH ORDINALITY;
});

# "ahead" is the total cost started before a job, minus what the rate allowed up to then. Between
# any two starts, it must grow by less than the burst.
my $most = qq{
	SELECT round(max(ahead - lowest)) FROM (
		SELECT ahead, min(ahead) OVER (ORDER BY at, lease, n) AS lowest FROM (
			SELECT *, sum(cost) OVER (ORDER BY at, lease, n) - cost - $rate * extract(epoch FROM at) AS ahead
			FROM start) s) s};

sub work_for
{
	my ($cost) = @_;
	my $before = sql('SELECT coalesce(sum(cost), 0) FROM start');
	my $pgbench = start_pgbench('-c', 20, '-f', $script);
	poll_until('the workers make progress', "SELECT sum(cost) >= $before + $cost FROM start");
	return $pgbench;
}

my $pgbench = work_for($burst + $rate);
becomes(
	"SELECT sum(cost) - $burst >= 0.95 * $rate * extract(epoch FROM clock_timestamp() - min(at))
		FROM start",
	'the workers use at least 95% of the rate limit');
for my $end (
	sub { kill_process(sql(q{SELECT min(pid) FROM pg_stat_activity WHERE query LIKE 'INSERT%'})) },
	sub { $node->restart },
	sub { $node->stop('immediate'); $node->start })
{
	$end->();
	$pgbench->{run}->finish;
	$pgbench = work_for($rate);
}
stop_pgbench_ok($pgbench, '20 workers run without errors');
cmp_ok(sql($most), '<', $burst, 'no interval exceeds the rate plus the burst plus one job');
cmp_ok(sql($most), '>', 0.95 * $burst, 'the workload used nearly the full burst');

# Just before a crash, commit cool-downs, a log line, and costs that put rate limits into debt.
sql(q{
	SELECT jobq.create_queue(name, rate_limit => 1000, rate_burst => 1000, lease => '1 hour')
		FROM unnest('{debt,corrected,cool,group,log}'::text[]) name;
	SELECT count(jobq.enqueue(name, cost => CASE name WHEN 'debt' THEN 10000000 END,
			group_key => CASE name WHEN 'group' THEN 'a' END))
		FROM jobq_internal.queue, generate_series(1, 2) WHERE name <> 'q';
});
my $starts =
  q{SELECT count(*) FROM unnest('{debt,corrected,cool,group}'::text[]) name, jobq.dequeue(name)};
my $corrected = sql(q{SELECT job_id || ', ' || token FROM jobq.dequeue('corrected')});
my $logging = sql(q{SELECT job_id || ', ' || token FROM jobq.dequeue('log')});
my ($job) = split /,/, $logging;
my ($state) =
  sqlstate_of($node, "BEGIN; SELECT jobq.set_cost($corrected, 5); PREPARE TRANSACTION 'p'");
is($state, '0A000', 'PREPARE after set_cost() is rejected');
for my $last (q{SELECT count(*) FROM jobq.dequeue('debt')}, "SELECT jobq.log($logging, '[1]', 1)")
{
	sql("SELECT jobq.set_cost($corrected, 10000000), jobq.cool_down('cool', '1 hour'),
		jobq.cool_down('group', '1 hour', 'a')"
	);
	sql($last);
	$node->stop('immediate');
	$node->start;
	is(sql($starts), 0, 'rate limit debt and cool-downs survive a crash');
}
is(sql("SELECT count(*) FROM jobq.job_log($job)"), 1, 'a committed log line survives a crash');
$node->restart;
is(sql($starts), 0, 'rate limit debt and cool-downs survive a restart');

# Lowering a job's cost refunds the difference to the rate limit. This must wake a worker that would
# otherwise sleep for hours.
my $waiter = start_pgbench(
	'-f',
	do
	{
		append_to_file("$script.wait",
			q{SELECT count(*) FROM jobq.dequeue('corrected', wait => '1 hour');});
		"$script.wait";
	}
);
poll_until(
	'the worker is waiting',
	q{SELECT count(*) = 1 FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND wait_event_type = 'Extension'}
);
sql("SELECT jobq.set_cost($corrected, 1)");
becomes(
	q{SELECT active = 2 FROM jobq.queues WHERE queue = 'corrected'},
	"lowering a job's cost wakes a rate-limited worker");
$waiter->{run}->kill_kill;

# A huge cost puts the rate limit into debt. After a crash, the debt may delay jobs by at most a
# day, and it must not come back once resume_queue() has cleared it.
sql(q{
	SELECT jobq.create_queue(name, rate_limit => 100, limit_name => 'api', lease => '1 hour'),
		jobq.enqueue(name, cost => 2147483647)
	FROM unnest('{huge,beside}'::text[]) name;
	SELECT count(*) FROM jobq.dequeue('huge');
	SELECT jobq.create_queue('used', rate_limit => 33, rate_interval => '1 day', rate_burst => 33, lease => '1 hour');
	SELECT count(jobq.enqueue('used')) FROM generate_series(1, 34);
	SELECT count(*) FROM jobq.dequeue('used', 34);
});
$node->stop('immediate');
$node->start;
sql(q{SELECT jobq.resume_queue('used')});
is(sql(q{SELECT count(*) FROM jobq.dequeue('used')}),
	0, 'resume_queue() after a crash does not refill a rate limit that was used normally');
is( sql(q{SELECT jobq._next_start('{beside}', now(), 'infinity')
		- now() BETWEEN '23 hours' AND '1 day'}
	),
	't',
	'after a crash, rate limit debt delays jobs by at most a day');
sql(q{SELECT jobq.resume_queue('beside')});
poll_until('the scheduler saves the rate',
	q{SELECT count(*) = 0 FROM jobq_internal.queue_rate WHERE shared AND used_until > now()});
$node->stop('immediate');
$node->start;
is(sql(q{SELECT count(*) FROM jobq.dequeue('beside')}),
	1, 'rate limit debt cleared by resume_queue() stays cleared after a crash');

is(sql('SELECT * FROM jobq.verify()'), '', 'verify() reports no violations');
done_testing();
