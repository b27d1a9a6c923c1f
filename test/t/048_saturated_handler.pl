# A handler that is at its concurrency limit does not hold up the other handlers of its queue.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

$node = jobq_node('main', conf => "jobq.max_executors = 3\n");

# slow() blocks while the test holds an advisory lock.
sql(q{CREATE TABLE ran (n serial, job_id bigint, name text, group_key text, priority int, attempt int);
	CREATE FUNCTION tick(job jobq.delivery) RETURNS void LANGUAGE sql AS $$
		INSERT INTO ran VALUES (DEFAULT, job.job_id, job.name, job.group_key, job.priority, job.attempt) $$;
	CREATE FUNCTION slow(job jobq.delivery) RETURNS void LANGUAGE sql AS $$
		SELECT pg_advisory_xact_lock_shared(1); SELECT tick(job) $$});
my $gate = JobqSession->new($node);

# Creates a queue whose handler "slow" is blocked in a job.
sub saturate
{
	my ($options) = @_;
	$gate->query('SELECT pg_advisory_lock(1)');
	sql("TRUNCATE ran; SELECT jobq.create_queue('q', timeout => '1 h'" . ($options // '') . ");
		SELECT jobq.set_handler('q', 'slow', name => 'slow'), jobq.set_handler('q', 'tick');
		SELECT jobq.enqueue('q', name => 'slow')");
	return poll_until('the slow handler is blocked',
		q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted});
}

sub ticks_are
{
	my ($n, $name) = @_;
	return becomes("SELECT count(*) = $n FROM ran WHERE name IS DISTINCT FROM 'slow'", $name);
}

# Unblocks the slow handler, and checks that all jobs run once, in order within each $partition.
sub drains_in_order
{
	my ($partition) = @_;
	$gate->query('SELECT pg_advisory_unlock(1)');
	poll_until('all jobs finish', 'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', long => 1);
	is( sql("SELECT count(*) FILTER (WHERE job_id <= previous), max(attempt)
			FROM (SELECT *, lag(job_id) OVER (PARTITION BY $partition ORDER BY n) previous FROM ran) r"),
		'0|1',
		"jobs run on their first attempt, in order for each $partition");
	verify_ok($node);
	return sql(q{SELECT jobq.drop_queue('q', force => true)});
}

subtest 'a long backlog' => sub {
	saturate();
	sql(q{SELECT count(jobq.enqueue('q', name => 'slow')) FROM generate_series(1, 100000);
		SELECT jobq.enqueue('q')});
	ticks_are(1, "another handler's job overtakes 100,000 jobs");
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE state = 'active'}),
		1, 'no job of the saturated handler is claimed');

	my $reads =
	  q{SELECT sum(idx_tup_fetch) FROM pg_stat_all_indexes WHERE indexrelname = 'ready_scan'};
	poll_until('the first scan is reported', "SELECT ($reads) >= 100000");
	my $before = sql($reads);
	for my $n (2 .. 21)
	{
		sql(q{SELECT jobq.enqueue('q', name => 'slow'), jobq.enqueue('q')});
		poll_until("tick $n runs", "SELECT count(*) = $n FROM ran");
	}
	# All executors may have made the first scan, but 20 more would read 2,000,000 tickets.
	cmp_ok(sql($reads) - $before, '<', 300_000, 'later claims do not read the backlog again');

	my $late = JobqSession->new($node);
	$late->query(q{BEGIN; SELECT jobq.enqueue('q')});
	sql(q{SELECT jobq.enqueue('q', name => 'slow'), jobq.enqueue('q')});
	ticks_are(22, 'the executors pass an uncommitted job');
	$late->query('COMMIT');
	ticks_are(23, 'a job that commits in the middle of the backlog runs');
	$late->close;

	is( sql(q{SELECT job_id = (SELECT min(job_id) FROM jobq.jobs WHERE state = 'ready')
			FROM jobq.dequeue('q')}),
		't',
		'an ordinary worker gets the oldest skipped job');
	sql(q{SELECT jobq.drop_queue('q', force => true)});
	$gate->query('SELECT pg_advisory_unlock(1)');
};

subtest 'priorities' => sub {
	saturate();
	sql(q{SELECT jobq.enqueue('q', name => CASE WHEN n % 7 > 0 THEN 'slow' END,
			priority => CASE WHEN n % 7 > 0 THEN n % 2 ELSE n % 3 END)
		FROM generate_series(1, 2800) n});
	ticks_are(400, 'jobs of the same or a lower priority run');
	sql(q{DELETE FROM ran WHERE name IS NULL;
		SELECT jobq.enqueue('q', name => CASE WHEN n % 2 > 0 THEN 'slow' END)
		FROM generate_series(1, 400) n});
	drains_in_order('name, priority');
};

subtest 'FIFO groups' => sub {
	saturate();
	sql(q{SELECT jobq.enqueue('q', name => 'slow', group_key => 's' || n) FROM generate_series(1, 1200) n;
		SELECT jobq.enqueue('q', name => CASE n WHEN 100 THEN 'slow' END, group_key => 'mixed')
		FROM generate_series(1, 200) n});
	ticks_are(99, 'a group runs up to its first job for the saturated handler');
	sql(q{SELECT jobq.enqueue('q', group_key => 'last')});
	ticks_are(100, 'other groups pass it');
	drains_in_order('group_key');
};

subtest 'parallel groups' => sub {
	saturate(', group_concurrency => 2');
	sql(q{SELECT jobq.enqueue('q', name => CASE WHEN n <= 100 THEN 'slow' END, group_key => (n / 101)::text)
		FROM generate_series(1, 150) n});
	ticks_are(50, "another group's jobs run");
	drains_in_order('name');
};

subtest 'a new handler takes over skipped jobs' => sub {
	saturate();
	sql(q{SELECT jobq.drop_handler('q'), jobq.set_handler('q', 'slow');
		SELECT jobq.set_handler('q', 'tick', name => 'tick');
		SELECT jobq.enqueue('q', name => n) FROM unnest('{first,second,tick}'::text[]) n});
	ticks_are(1, 'the default handler is saturated too');
	poll_until('both handlers are blocked',
		q{SELECT count(*) = 2 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted});
	sql(q{SELECT jobq.set_handler('q', 'tick', name => 'second')});
	ticks_are(2, 'a job that was waiting for the default handler runs');
	drains_in_order('name');
};

server_alive_ok($node);
done_testing();
