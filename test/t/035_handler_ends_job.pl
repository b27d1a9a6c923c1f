# Test handlers that finish their own job, are cancelled, or terminate their own process, and how
# queues share executors.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;

my $fast =
  "jobq.scheduler_idle_timeout = 2s\njobq.stop_timeout = 300ms\nlog_min_messages = error\n";
$node = jobq_node('own_job', conf => $fast . "max_worker_processes = 16\n");

# Enqueues a job whose handler executes a statement, with the delivery as $1. Returns its id.
sub enqueue
{
	my ($queue, $statement, $more) = @_;
	$statement =~ s/'/''/g;
	return sql("SELECT jobq.enqueue('$queue', to_jsonb('$statement'::text)" . ($more // '') . ')');
}

sub told
{
	my ($id) = @_;
	return sql(
		"SELECT concat_ws(' ', state, attempt, result, split_part(last_error, E'\\n', 1))
			FROM jobq.job($id)"
	);
}

# Waits until a job is finished or delayed. Returns its state, attempt, result and error.
sub outcome
{
	my ($id) = @_;
	poll_until("job $id finishes its attempt",
		"SELECT state NOT IN ('ready', 'active') FROM jobq.job($id)");
	return told($id);
}

sub sleeping
{
	my ($n) = @_;
	return becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'",
		"$n handlers are sleeping");
}

sql(q{
	CREATE TABLE note (job_id bigint);
	CREATE FUNCTION run(job jobq.delivery) RETURNS boolean LANGUAGE plpgsql AS $$
	DECLARE answer text;
	BEGIN
		INSERT INTO note VALUES (job.job_id);
		EXECUTE job.payload #>> '{}' INTO answer USING job;
		RETURN answer;
	END$$;
	SELECT jobq.create_queue('run', max_attempts => 2, backoff => 'fixed', backoff_base => '1 hour');
	SELECT jobq.set_handler('run', 'run', concurrency => 4, timeout => '1 min')});

subtest 'a handler finishes its own job' => sub {
	my @cases = (
		[ q{SELECT jobq.complete($1.job_id, $1.token, '"mine"')}, 'completed 1 "mine"' ],
		[
			q{SELECT status FROM jobq.complete_many(ARRAY[$1.job_id], ARRAY[$1.token]) WHERE status <> 'ok'},
			'completed 1'
		],
		[
			q{SELECT jobq.fail($1.job_id, $1.token, 'never', retry => false) <> 'dead'},
			'dead 1 never'
		],
		[
			q{SELECT jobq.fail($1.job_id, $1.token, 'later', retry_in => '1 hour') <> 'retry'},
			'delayed 1 later'
		],
		[
			q{SELECT status <> 'retry' FROM jobq.fail_many(ARRAY[$1.job_id], ARRAY[$1.token], 'later')},
			'delayed 1 later'
		],
		[ q{SELECT jobq.release($1.job_id, $1.token, '1 hour')::text = 'x'}, 'delayed 0' ],
		[
			q{SELECT status <> 'ok' FROM jobq.release_many(ARRAY[$1.job_id], ARRAY[$1.token], '1 hour')},
			'delayed 0'
		],
		[ q{SELECT jobq.cancel($1.job_id) <> 'active'}, 'cancelled 1' ]);
	for my $group ('', q{, group_key => 'g'})
	{
		for my $case (@cases)
		{
			my ($statement, $want) = @$case;
			my $id = enqueue('run', $statement, $group);
			becomes(
				"SELECT EXISTS (SELECT FROM note WHERE job_id = $id)",
				"$statement$group: the handler's writes are committed");
			is(told($id), $want, 'the job has the outcome that its handler set');
			sql("SELECT jobq.delete_jobs(ARRAY[$id])");
		}
	}
	my $id = enqueue('run',
		q{SELECT (SELECT count(*) FROM jobq.complete_many(ARRAY[$1.job_id], ARRAY[$1.token])) / 0});
	is( outcome($id),
		'delayed 1 division by zero (SQLSTATE 22012)',
		"an error rolls back the handler's own completion");
	is(sql("SELECT count(*) FROM note WHERE job_id = $id"),
		'0', "an error rolls back the handler's writes");
	sql(q{CREATE FUNCTION undone(job jobq.delivery) RETURNS text LANGUAGE plpgsql AS $$
		BEGIN
			BEGIN
				PERFORM jobq.fail(job.job_id, job.token, retry => false);
				PERFORM 1 / 0;
			EXCEPTION WHEN division_by_zero THEN NULL;
			END;
			RETURN 'done';
		END$$;
		SELECT jobq.set_handler('run', 'undone', name => 'undone')});
	is( outcome(enqueue('run', '', q{, name => 'undone'})),
		'completed 1 "done"',
		'a fail() call in an aborted subtransaction has no effect');
};

subtest 'handlers that return boolean' => sub {
	is( outcome(enqueue('run', 'SELECT true')),
		'completed 1 true',
		'returning true completes the job');
	is( outcome(enqueue('run', 'SELECT false')),
		'delayed 1 the handler returned false (SQLSTATE P0001)',
		'returning false fails the attempt');
	is( outcome(enqueue('run', 'SELECT NULL')),
		'delayed 1 the handler returned null (SQLSTATE P0001)',
		'returning null fails the attempt');
};

subtest 'cancel() interrupts a running handler' => sub {
	sql('TRUNCATE note');
	for
	  my $before ('true', 'jobq.extend($1.job_id, $1.token)', q{jobq.complete($1.job_id, $1.token)})
	{
		my $id = enqueue('run', "SELECT pg_sleep(60) FROM (SELECT $before OFFSET 0) x");
		sleeping(1);
		like(sql("SELECT jobq.cancel($id)"),
			qr/^(active|cancelled)$/, "cancel() succeeds after the handler evaluates $before");
		like(outcome($id), qr/^cancelled /, 'the interrupted job is cancelled');
	}
	is(sql('SELECT count(*) FROM note'), '0', "cancelled handlers' writes are rolled back");
	my $gate = JobqSession->new($node);
	$gate->query('SELECT pg_advisory_lock(1)');
	my $id = enqueue('run', 'SELECT pg_advisory_xact_lock(1) IS NOT NULL');
	poll_until('the handler is running',
		q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)});
	sql("BEGIN; SELECT jobq.cancel($id); ROLLBACK; SELECT pg_sleep(0.2)");
	$gate->close;
	is(outcome($id), 'completed 1 true', 'a rolled-back cancel() does not interrupt the handler');

	# Keep cancelling active jobs with even IDs. Jobs with odd IDs must be unaffected.
	sql(q{SELECT jobq.create_queue('many', max_attempts => 1);
		SELECT jobq.set_handler('many', 'run', concurrency => 2, timeout => '1 min');
		SELECT count(*) FROM jobq.enqueue_many('many',
			(SELECT jsonb_agg('SELECT pg_sleep(0.003) IS NOT NULL'::text)
				FROM generate_series(1, 600)));
		CREATE PROCEDURE cancel_even() LANGUAGE plpgsql AS $$
		BEGIN
			WHILE EXISTS (SELECT FROM jobq_internal.job) LOOP
				PERFORM jobq.cancel(id) FROM (SELECT unnest(job_ids) AS id FROM jobq_internal.lease) x WHERE id % 2 = 0;
				COMMIT;
				PERFORM pg_sleep(0.001);
			END LOOP;
		END$$});
	sql(q{SELECT jobq.delete_jobs(ARRAY(SELECT job_id FROM jobq.jobs WHERE queue = 'run'));
		CALL cancel_even()}
	);
	is( sql(q{SELECT string_agg(DISTINCT state || attempt, ' ')
			FROM jobq.jobs WHERE queue = 'many' AND job_id % 2 = 1}
		),
		'completed1',
		'cancel() never interrupts the wrong job');
	cmp_ok(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'many' AND state = 'cancelled'}),
		'>', 10, 'more than ten targeted jobs are cancelled');
	is(sql(q{SELECT count(*) FROM note JOIN jobq.jobs USING (job_id) WHERE state = 'cancelled'}),
		'0', 'no cancelled job commits its writes');
};

subtest 'timeout precedence' => sub {
	sql(q{SELECT jobq.create_queue('brief', max_attempts => 1);
		SELECT jobq.set_handler('brief', 'run', timeout => '100 ms')}
	);
	is( outcome(enqueue('brief', 'SELECT pg_sleep(0.5) IS NOT NULL', q{, timeout => '1 min'})),
		'completed 1 true',
		"a job's timeout overrides the handler's");
	is( outcome(enqueue('brief', 'SELECT pg_sleep(60)')),
		'dead 1 handler timed out after 100 ms (set_handler timeout)',
		"the handler's timeout applies if the job has none");
};

subtest 'a handler terminates its own process' => sub {
	sql(q{SELECT jobq.create_queue('self_end',
			max_attempts => 2, backoff => 'fixed', backoff_base => '10 ms');
		SELECT jobq.set_handler('self_end', 'run', timeout => '1 min')}
	);
	my $id = enqueue('self_end', 'SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)');
	becomes(
		"SELECT state = 'dead' FROM jobq.job($id)",
		'a self-terminating job eventually becomes dead');
	is( outcome($id),
		'dead 2 the handler terminated its own process',
		'the error reports that the handler terminated its process');
};

subtest 'queues and databases share executors' => sub {
	# A queue with a handler can start a job however busy the other queues are.
	sql(q{SELECT jobq.enqueue('run', '"SELECT pg_sleep(60)"') FROM generate_series(1, 10)});
	sleeping(3);
	is( outcome(enqueue('brief', 'SELECT true', q{, timeout => '1 min'})),
		'completed 1 true',
		'a short job does not wait for long ones');
	my $waiting =
	  sql(q{SELECT job_id FROM jobq.jobs WHERE queue = 'run' AND state = 'ready' LIMIT 1});
	like(
		sql("SELECT message FROM jobq.explain_job($waiting)"),
		qr/^Queue "run" cannot use the last free executor, which is reserved for queues that have none\.$/m,
		'explain_job() reports the reserved executor');

	# Another database also gets an executor.
	enqueue('self_end', 'SELECT pg_sleep(60)');
	sleeping(4);
	sql('CREATE DATABASE other');
	sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q');
		CREATE FUNCTION ok(p jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT true'; SELECT jobq.set_handler('q', 'ok')},
		'other');
	my $id = sql(q{SELECT jobq.enqueue('q')}, 'other');
	sql(q{SELECT jobq.cancel(job_id) FROM jobq.jobs WHERE queue = 'run' AND state = 'active'});
	becomes(
		"SELECT state = 'completed' FROM jobq.job($id)",
		'a busy database yields an executor to another database',
		db => 'other');
	sql(q{SELECT jobq.stop_handlers('0')});
	verify_ok($node);
	verify_ok($node, undef, 'other');
	$node->stop;
};

subtest 'no worker slot is free for an executor' => sub {
	# The launcher and the scheduler use both slots.
	$node = jobq_node('slots',
		conf => $fast . "max_worker_processes = 2\nmax_logical_replication_workers = 0\n");
	sql(q{CREATE FUNCTION ok(p jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT true';
		SELECT jobq.create_queue('q'); SELECT jobq.set_handler('q', 'ok')});
	my $id = sql(q{SELECT jobq.enqueue('q')});
	becomes(
		"SELECT count(*) = 1 FROM jobq.explain_job($id)
			WHERE message
				LIKE '%Cannot start an executor because all background worker slots are in use. '
					'Raise max_worker_processes %'",
		'explain_job() reports the lack of worker slots');
	is(sql(q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_executors_free'}),
		'0', 'jobq_executors_free is 0 without worker slots');
	verify_ok($node);
	$node->stop;
};

done_testing();
