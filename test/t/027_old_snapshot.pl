# An old snapshot, a prepared transaction or a replication slot prevents vacuum from removing dead
# tuples. The cost of a claim must not grow with their number. We count buffers because timings are
# too noisy.
use strict;
use warnings;

use Jobq;
use JobqSession;
use List::Util qw(min);
use Test::More;

$node = jobq_node(
	'main',
	conf =>
	  "fsync = off\nsynchronous_commit = off\nautovacuum_naptime = 1s\nshared_buffers = 256MB\n",
	init => [ allows_streaming => 1 ]);
my $cycles = 4;
my $batch = 6000;

# Returns the number of shared buffers that a query accesses.
sub buffers
{
	my ($session, $query) = @_;
	my $plan = $session->query("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) $query");
	my ($hit) = $plan =~ /"Shared Hit Blocks": (\d+)/ or die $plan;
	my ($read) = $plan =~ /"Shared Read Blocks": (\d+)/;
	return $hit + $read;
}

# Returns the minimum of five runs, because a concurrent vacuum makes the session reread the
# catalogs.
sub least_buffers
{
	my ($session, $query) = @_;
	return min(map { buffers($session, $query) } 1 .. 5);
}

# Enqueue $batch jobs, some delayed, and process them ten at a time. Some fail or are released
# before they complete.
my $cycle = qq{
	DO \$\$
	DECLARE
		round int := 0;
		taken bigint[];
		tokens bigint[];
	BEGIN
		PERFORM count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, $batch * 9 / 10) n));
		PERFORM count(*) FROM jobq.enqueue_many('q',
			(SELECT jsonb_agg(n) FROM generate_series(1, $batch / 10) n), delay => '1 ms');
		COMMIT;
		LOOP
			SELECT array_agg(job_id), array_agg(token) INTO taken, tokens FROM jobq.dequeue('q', 10);
			COMMIT;
			EXIT WHEN taken IS NULL;
			IF cardinality(taken) = 10 AND round % 2 = 0 THEN
				PERFORM jobq.nack(taken[1], tokens[1]);
				PERFORM jobq.release(taken[2], tokens[2]);
				taken := taken[3:];
				tokens := tokens[3:];
			END IF;
			PERFORM count(*) FROM jobq.complete_many(taken, tokens);
			round := round + 1;
			COMMIT;
		END LOOP;
	END \$\$};

# Measures the buffer accesses of each worker call. Uses the minimum of several rounds, because a
# concurrent vacuum makes the session reread the catalogs.
sub measure
{
	my ($session) = @_;
	my %least;
	for (1 .. 4)
	{
		my %b;
		# Exercise both lanes: the one for new jobs and the one for retried jobs.
		my $id = $session->query(q{SELECT jobq.enqueue('q')});
		$b{dequeue} = buffers($session, q{SELECT * FROM jobq.dequeue('q')});
		my $token =
		  $session->query("SELECT token FROM jobq_internal.lease WHERE $id = ANY (job_ids)");
		$b{nack} = buffers($session, "SELECT jobq.nack($id, $token)");
		$b{'dequeue of a retry'} = buffers($session, q{SELECT * FROM jobq.dequeue('q')});
		$token = $session->query("SELECT token FROM jobq_internal.lease WHERE $id = ANY (job_ids)");
		$b{extend} = buffers($session, "SELECT jobq.extend($id, $token)");
		$b{complete} = buffers($session, "SELECT jobq.complete($id, $token)");
		$b{'empty dequeue'} = buffers($session, q{SELECT * FROM jobq.dequeue('q')});
		$b{'jobq.queues'} = buffers($session, 'SELECT * FROM jobq.queues');
		$least{$_} = min($b{$_}, $least{$_} // $b{$_}) for keys %b;
	}
	return %least;
}

sql(q{SELECT jobq.create_queue('q',
	backoff => 'fixed', backoff_base => '0 s', max_attempts => 1000000, keep_completed => '0 s')}
);

my $holder = JobqSession->new($node);
my %hold = (
	'old snapshot' => [
		sub {
			$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class');
		},
		sub { $holder->query('ROLLBACK') }
	],
	'prepared transaction' => [
		sub {
			$holder->query(
				q{CREATE TABLE IF NOT EXISTS t (); BEGIN; INSERT INTO t DEFAULT VALUES; PREPARE TRANSACTION 'old'}
			);
		},
		sub { $holder->query(q{ROLLBACK PREPARED 'old'}) }
	],
	# A long-running producer transaction, which eventually commits.
	'open producer' => [
		sub { $holder->query(q{BEGIN; SELECT jobq.enqueue('q', '"late"')}) },
		sub { $holder->query('COMMIT') }
	]);
for my $what ('old snapshot', 'prepared transaction', 'open producer')
{
	my $worker = JobqSession->new($node);
	$worker->query($cycle);
	my %first = measure($worker);
	$hold{$what}[0]->();
	my %last;
	for (1 .. $cycles)
	{
		$worker->query($cycle);
		%last = measure($worker);
	}
	my $dead =
	  sql(q{SELECT sum(n_dead_tup) FROM pg_stat_user_tables WHERE schemaname = 'jobq_internal'});
	note("$what: $_: $first{$_} buffers, then $last{$_}") for sort keys %last;
	for (sort keys %last)
	{
		# Allow for a page split or an extra FSM page. Scanning the dead tuples would cost hundreds
		# of buffers.
		cmp_ok(
			$last{$_}, '<=',
			1.5 * $first{$_} + 20,
			"$what: the cost of $_ does not grow with dead tuples");
	}
	my $pages = sql(
		q{SELECT sum(pg_relation_size(c.oid)) / 8192
			FROM pg_class c WHERE c.relname IN ('ready', 'ready_scan')}
	);
	cmp_ok($pages, '>', 100, "$what: dead tuples have accumulated");
	$hold{$what}[1]->();
	if ($what eq 'open producer')
	{
		is($worker->query(q{SELECT payload FROM jobq.dequeue('q')}),
			'"late"', "the long transaction's job is delivered as soon as it commits");
		sql(q{SELECT jobq.complete(l.job_ids[1], l.token) FROM jobq_internal.lease l});
	}
	$worker->close;
	sql(q{VACUUM jobq_internal.job, jobq_internal.ready, jobq_internal.lease, jobq_internal.delayed}
	);
}

# Claims must not rescan the tuples that their own transaction deleted, or the total cost would be
# quadratic.
my $worker = JobqSession->new($node);
sql(q{SELECT count(*)
	FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 5020) n))}
);
$worker->query('BEGIN');
$worker->query(q{SELECT count(*) FROM (SELECT jobq.dequeue('q') FROM generate_series(1, 5)) x});
my $early = least_buffers($worker, q{SELECT * FROM jobq.dequeue('q')});
$worker->query(q{SELECT count(*) FROM (SELECT jobq.dequeue('q') FROM generate_series(1, 5000)) x});
my $late = least_buffers($worker, q{SELECT * FROM jobq.dequeue('q')});
cmp_ok(
	$late, '<=',
	1.5 * $early + 20,
	"claim cost is stable over 5,000 claims in one transaction ($early, then $late buffers)");
$worker->query('ROLLBACK');
is( $worker->query(
		q{SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 10000)) x}
	),
	'5020',
	'all jobs are delivered after the claims roll back');
$worker->close;

# A job can track its position by replacing a step's result over and over. The cost must not grow.
sql(q{SELECT jobq.create_queue('crawl'); SELECT jobq.enqueue('crawl')});
$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class');
$worker = JobqSession->new($node);
my ($crawl, $lease) = split /\|/,
  $worker->query(q{SELECT job_id, token FROM jobq.dequeue('crawl', lease => '1 hour')});
my $move = "jobq.step($crawl, $lease, 'page', to_jsonb(n), 'replace')";
$worker->query("SELECT $move FROM generate_series(1, 20) n");
my $first = least_buffers($worker, "SELECT $move FROM generate_series(1, 1) n");
$worker->query("DO \$\$BEGIN FOR n IN 1 .. 10000 LOOP PERFORM $move; COMMIT; END LOOP; END\$\$");
my $last = least_buffers($worker, "SELECT $move FROM generate_series(1, 1) n");
cmp_ok(
	$last, '<=',
	1.5 * $first + 20,
	"step() cost is stable over 10,000 replacements ($first, then $last buffers)");
is($worker->query(qq{SELECT jobq.complete($crawl, $lease)}),
	't', 'the job completes after many step replacements');
$worker->close;
$holder->query('ROLLBACK');

# Firing a schedule must not read the dead tuples left by earlier runs.
sql(q{SELECT jobq.create_queue('s', keep_completed => '0 s');
	SELECT jobq.schedule('s', 'every 1 seconds', 's')}
);
$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class');
# Autovacuum would skew the buffer counts.
sql(q{ALTER TABLE jobq_internal.schedule SET (autovacuum_enabled = off)});
sql(q{DO $$BEGIN FOR n IN 1 .. 5000 LOOP
		UPDATE jobq_internal.schedule SET next_run = next_run + interval '1 us',
			version = version + 1;
	END LOOP;
	END$$}
);
close_sessions();    # flush the session's buffer statistics now
# Only 100 runs are kept, and a slow machine may have missed that many by now.
my $since = sql('SELECT now()');
my $count_runs = "SELECT count(*) FROM jobq_internal.schedule_run WHERE instant > '$since'";
# Waits for $runs runs. Returns the run count and the buffer accesses to the schedule table and its
# indexes.
sub runs_and_buffers
{
	my ($runs) = @_;
	poll_until("the schedule fires $runs times", "SELECT ($count_runs) >= $runs");
	return split /\|/, sql(
		qq{SELECT ($count_runs), heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read
			FROM pg_statio_user_tables
			WHERE schemaname = 'jobq_internal' AND relname = 'schedule'});
}
my ($runs, $before) = runs_and_buffers(3);
my ($all_runs, $after) = runs_and_buffers($runs + 5);
cmp_ok(($after - $before) / ($all_runs - $runs),
	'<=', 150, 'firing a schedule does not scan dead tuples');
$holder->query('ROLLBACK');
sql(q{SELECT jobq.drop_queue('s', force => true);
	ALTER TABLE jobq_internal.schedule RESET (autovacuum_enabled)}
);
$holder->close;
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
