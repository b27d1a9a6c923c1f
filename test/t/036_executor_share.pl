# No database, role or queue can starve other handlers, even if it started first and its own
# handlers never return.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', conf => <<'CONF');
jobq.max_executors = 3
jobq.max_queues = 16
jobq.preempt_after = 200ms
jobq.stop_timeout = 50ms
CONF
sql(q{CREATE ROLE tenant; CREATE DATABASE other;
	GRANT USAGE ON SCHEMA jobq TO tenant; GRANT EXECUTE ON FUNCTION jobq.create_queue TO tenant});
my $handler = q{CREATE FUNCTION nap(jsonb) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep($1::int)'};
sql($handler);
sql("CREATE EXTENSION jobq; $handler", 'other');
my $sleeping =
  q{FROM pg_stat_activity WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'};

# Creates a queue with a handler, and $n jobs that each sleep for $seconds.
sub fill
{
	my ($queue, $n, $seconds, $db, $role) = @_;
	return sql(
		'SET ROLE ' . ($role // 'NONE') . ";
		SELECT jobq.create_queue('$queue');
		SELECT jobq.set_handler('$queue', 'nap', concurrency => 3, timeout => '30 days');
		SELECT jobq.enqueue('$queue', '$seconds') FROM generate_series(1, $n)", $db);
}

sub sleepers_are
{
	return poll_until("$_[0] handlers are sleeping", "SELECT count(*) = $_[0] $sleeping");
}

sub runs_ok
{
	my ($db, $name) = @_;
	fill('quick', 1, 0, $db);
	return becomes(q{SELECT bool_and(state = 'completed') FROM jobq.jobs WHERE queue = 'quick'},
		$name, db => $db);
}

sub drop_queues
{
	for my $db (qw(postgres other))
	{
		sql('SELECT jobq.stop_handlers(\'0\')', $db);
		verify_ok($node, undef, $db);
		sql('SELECT jobq.drop_queue(name, force => true) FROM jobq_internal.queue;
			SELECT jobq.start_handlers()',
			$db);
	}
	return sleepers_are(0);
}

my $preemptions =
  sub { return scalar(() = slurp_file($node->logfile) =~ /preempting jobq handler/g) };

subtest 'one queue occupies all executors' => sub {
	fill('hog', 1, 3600, 'postgres', 'tenant');
	sleepers_are(1);
	my $oldest = sql("SELECT pid $sleeping");
	fill('hog', 9, 3600, 'postgres', 'tenant');
	sleepers_are(3);
	runs_ok('other', 'a job in another database still runs');
	runs_ok('postgres', 'a job in another queue still runs');
	is($preemptions->(), 1, 'only one handler is preempted');
	is(sql("SELECT count(*) $sleeping AND pid = $oldest"),
		1, 'the longest-running handler is not preempted');
	is(sql(q{SELECT count(*) FROM jobq_internal.failure}),
		0, 'preemption does not count as a failure');
	is( sql(q{SELECT count(*) FROM jobq.jobs, jobq.job_log(job_id) WHERE line::text ~ 'preempted'}),
		1, "it appears in the job's log");
	drop_queues();
};

subtest 'the role with the most executors is preempted' => sub {
	fill("hog$_", 1, 3600, 'postgres', 'tenant') for 1 .. 2;
	sleepers_are(2);
	fill('modest', 1, 3600);
	sleepers_are(3);
	my $modest = sql("SELECT pid $sleeping AND query LIKE '%modest%'");
	runs_ok('postgres', 'a fourth queue runs');
	is(sql("SELECT count(*) $sleeping AND pid = $modest"),
		1, "a role's only handler is not preempted, although it started last");
	drop_queues();
};

subtest 'one database creates more queues than there are slots' => sub {
	sql(q{SELECT jobq.create_queue('q' || n), jobq.enqueue('q' || n) FROM generate_series(1, 20) n}
	);
	runs_ok('other', 'handlers in another database still run');
	drop_queues();
};

server_alive_ok($node);
done_testing();
