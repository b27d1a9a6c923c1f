# A failed dequeue, a full disk or a clean restart must not use up a job's attempts.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', test => 1, conf => "jobq.debug_point = 'disk-full'\n");
need_debug_points();
my $disk = JobqSession->new($node);
my $worker = JobqSession->new($node);

# Makes writes to the tables that match a pattern fail with 53100, until free_disk().
sub fill_disk
{
	my ($tables) = @_;
	return $disk->query(
		"SELECT pg_advisory_lock(oid::bigint) FROM pg_class
		WHERE relnamespace = 'jobq_internal'::regnamespace AND relname ~ '$tables'");
}

sub free_disk { return $disk->query('SELECT pg_advisory_unlock_all()'); }

# Returns how many of a queue's jobs have a rollback on record.
sub rolled_back
{
	my ($queue) = @_;
	return sql(
		"SELECT count(*) FROM jobq.jobs j, jobq.explain_job(j.job_id) e
		WHERE j.queue = '$queue' AND e.kind = 'rolled_back'");
}

sub new_job
{
	my ($queue, $settings, $options) = @_;
	sql("SELECT jobq.create_queue('$queue', max_attempts => 1" . ($settings // '') . ')');
	return sql("SELECT jobq.enqueue('$queue'" . ($options // '') . ')');
}

subtest 'a rollback is counted only if the dequeue returned a job' => sub {
	my $group = q{, group_key => 'g'};
	for my $case (
		[ 'plain', q{dequeue('plain')} ],
		[ 'fifo', q{dequeue('fifo')}, '', $group ],
		[ 'parallel', q{dequeue('parallel')}, ', group_concurrency => 2', $group ],
		[ 'any', q{dequeue_any('{any}')} ],
		[
			'json',
			q{_dequeue_any('{json}', 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 1, protocol => 1)}
		],
		[ 'next', q{complete_and_dequeue(NULL, NULL, 'next')} ])
	{
		my ($queue, $call, @options) = @$case;
		new_job($queue, @options);
		fill_disk('^lease$');
		is($worker->state("SELECT jobq.$call"), '53100', "$queue: the dequeue fails");
		free_disk();
		is(rolled_back($queue), 0, "$queue: a failed dequeue does not count as a rollback");
		$worker->query("BEGIN; SELECT jobq.$call; ROLLBACK");
		is(rolled_back($queue), 1, "$queue: a rollback is counted if the job was delivered");
	}
};

subtest 'deliveries and failures in one transaction' => sub {
	new_job($_) for qw(outer inner failed);
	$worker->query(
		q{BEGIN; SELECT jobq.dequeue('outer'); SAVEPOINT s; SELECT jobq.dequeue('inner'); ROLLBACK TO s}
	);
	fill_disk('^lease$');
	is($worker->state(q{SELECT jobq.dequeue('failed')}), '53100', 'the last dequeue fails');
	$worker->query('ROLLBACK');
	free_disk();
	is(join(' ', map { rolled_back($_) } qw(outer inner failed)),
		'1 1 0', 'the rollback is counted only for jobs that were delivered');
};

subtest 'a dequeue is cancelled after claiming from its first queue' => sub {
	new_job('first');
	new_job('second', '', q{, group_key => 'g'});
	my $session = JobqSession->new($node);
	my $pid = $session->pid;
	$disk->query(q{SELECT pg_advisory_lock(hashtext('group-took'))});
	$session->send(
		q{SET jobq.debug_point = 'group-took'; SELECT jobq.dequeue_any('{first,second}', 2)});
	becomes("SELECT wait_event = 'advisory' FROM pg_stat_activity WHERE pid = $pid",
		'the dequeue stops at the debug point');
	sql("SELECT pg_cancel_backend($pid)");
	becomes("SELECT state = 'idle' FROM pg_stat_activity WHERE pid = $pid",
		'the dequeue is cancelled');
	free_disk();
	is(rolled_back('first'), 0, 'a cancelled dequeue does not count as a rollback');
	$session->close;
};

subtest 'the commit fails' => sub {
	new_job($_) for qw(auto block done);
	my $writes_at_commit = q{jobq.enqueue('fifo', group_key => 'new')};
	fill_disk('^group_backlog$');
	is($worker->state($_), '53100', 'a deferred write fails')
	  for "SELECT $writes_at_commit FROM jobq.dequeue('auto')",
	  "BEGIN; SELECT $writes_at_commit FROM jobq.dequeue('block'); COMMIT",
	  "SELECT $writes_at_commit, jobq.complete(job_id, token) FROM jobq.dequeue('done')";
	free_disk();
	is(rolled_back('auto'), 0, 'a failed autocommit dequeue does not count as a rollback');
	is(rolled_back('block'), 1, 'a failed commit of a transaction block counts as a rollback');
	is(rolled_back('done'), 1, 'a failed commit after complete() counts as a rollback');
};

subtest 'a heartbeat fails' => sub {
	my $id = new_job('beats', q{, lease => '1 hour'});
	my $token = sql(q{SELECT token FROM jobq.dequeue('beats')});
	advance_clock('59 min 45 s');
	fill_disk('^lease$');
	is($worker->state("SELECT jobq.extend($id, $token)"), '53100', 'extend reports the full disk');
	free_disk();
	advance_clock('15 s');
	my $later = new_job('later');
	sql(q{SELECT jobq.dequeue('later', lease => '1 ms')});
	becomes("SELECT state = 'dead' FROM jobq.job($later)", 'the scheduler reclaims a newer lease');
	is(sql("SELECT state, crashes FROM jobq.job($id)"),
		'active|0', 'a lease that could not be extended gets a grace period');
	advance_clock('16 s');
	becomes("SELECT state = 'dead' FROM jobq.job($id)", 'the lease expires after the grace period');
};

sql(q{CREATE FUNCTION run(statement jsonb) RETURNS void LANGUAGE plpgsql
		AS $$BEGIN EXECUTE statement #>> '{}'; END$$;
	SELECT jobq.create_queue('run', max_attempts => 1), jobq.set_handler('run', 'run', timeout => '1 hour')}
);

sub enqueue_sql { return sql("SELECT jobq.enqueue('run', to_jsonb(\$q\$$_[0]\$q\$::text))"); }

sub outcome
{
	my ($id) = @_;
	poll_until('the job finishes', "SELECT finished_at IS NOT NULL FROM jobq.job($id)");
	return sql("SELECT state, attempt, crashes FROM jobq.job($id)");
}

subtest 'in-database handlers' => sub {
	for my $case ([ 'claim', '^lease$' ], [ 'complete', '^history' ],
		[ 'release', '^(history|ready)' ])
	{
		my ($action, $tables) = @$case;
		sql(q{SELECT jobq.pause_queue('run')});
		my $id = enqueue_sql('SELECT');
		my $offset = -s $node->logfile;
		fill_disk($tables);
		sql(q{SELECT jobq.resume_queue('run')});
		poll_until('three writes fail',
			sub { (() = slurp_file($node->logfile, $offset) =~ /simulated full disk/g) >= 3 });
		free_disk();
		is(outcome($id), 'completed|1|0', "failing to $action a job does not count as an attempt");
	}
	is(outcome(enqueue_sql('DO $$BEGIN RAISE disk_full; END$$')),
		'dead|1|0', "the handler's own error fails the attempt");
	sql(q{CREATE TABLE audited ();
		CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE disk_full; END$$;
		CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON audited INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION audit()});
	is(outcome(enqueue_sql('INSERT INTO audited DEFAULT VALUES')),
		'dead|1|0', "an error in the handler's deferred trigger fails the attempt");
};

subtest 'an executor backs off while it cannot record a completion' => sub {
	my $started = sql('CREATE SEQUENCE runs; SELECT now()');
	fill_disk('^history');
	my $id = enqueue_sql(q{SELECT nextval('runs')});
	poll_until('the handler runs three times', 'SELECT last_value >= 3 FROM runs');
	is( sql("SELECT (last_value - 1) * interval '1 s' <= clock_timestamp() - '$started' FROM runs"),
		't', 'the handler is retried at most once a second');
	free_disk();
	is(outcome($id), 'completed|1|0', 'the job completes once there is space');
};

subtest 'a restart terminates the parallel worker of a handler' => sub {
	my $setting = sql(
		q{SELECT name FROM pg_settings WHERE name IN ('force_parallel_mode', 'debug_parallel_query')}
	);
	my $started = sql('SELECT pg_postmaster_start_time()');
	sql("CREATE FUNCTION slow() RETURNS void LANGUAGE plpgsql SET $setting = on
		AS \$\$BEGIN PERFORM pg_sleep(600) WHERE pg_postmaster_start_time() = '$started'; END\$\$");
	my $id = enqueue_sql('SELECT slow()');
	becomes(
		q{SELECT count(*) = 1 FROM pg_stat_activity
		WHERE backend_type = 'parallel worker' AND wait_event = 'PgSleep'}, 'the query is running');
	$_->close for $disk, $worker;
	$node->restart;
	advance_clock('2 hours');
	is(outcome($id), 'completed|1|0',
		'a run interrupted by the restart does not count as an attempt');
};

verify_ok($node);
done_testing();
