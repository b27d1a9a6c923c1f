# Handlers that end their own job, that are cancelled, or that end their own process; and how the
# queues share the executors.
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

# Waits until a job has ended or is delayed. Returns its state, attempt, result and error.
sub outcome
{
	my ($id) = @_;
	poll_until("job $id", "SELECT state NOT IN ('ready', 'active') FROM jobq.job($id)");
	return told($id);
}

sub sleeping
{
	my ($n) = @_;
	return becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'",
		"$n handlers sleep");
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

subtest 'a handler that ends its own job' => sub {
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
			becomes("SELECT EXISTS (SELECT FROM note WHERE job_id = $id)",
				"$statement$group: what it wrote stays");
			is(told($id), $want, '... and so does what it said');
			sql("SELECT jobq.delete_jobs(ARRAY[$id])");
		}
	}
	my $id = enqueue('run',
		q{SELECT (SELECT count(*) FROM jobq.complete_many(ARRAY[$1.job_id], ARRAY[$1.token])) / 0});
	is(outcome($id), 'delayed 1 division by zero (SQLSTATE 22012)', 'an error undoes it');
	is(sql("SELECT count(*) FROM note WHERE job_id = $id"), '0', '... with what it wrote');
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
		'what a savepoint undoes does not count');
};

subtest 'a boolean handler' => sub {
	is(outcome(enqueue('run', 'SELECT true')), 'completed 1 true', 'true');
	is( outcome(enqueue('run', 'SELECT false')),
		'delayed 1 the handler returned false (SQLSTATE P0001)',
		'false is a failure');
	is( outcome(enqueue('run', 'SELECT NULL')),
		'delayed 1 the handler returned null (SQLSTATE P0001)',
		'so is null');
};

subtest 'cancel' => sub {
	sql('TRUNCATE note');
	for
	  my $before ('true', 'jobq.extend($1.job_id, $1.token)', q{jobq.complete($1.job_id, $1.token)})
	{
		my $id = enqueue('run', "SELECT pg_sleep(60) FROM (SELECT $before OFFSET 0) x");
		sleeping(1);
		like(sql("SELECT jobq.cancel($id)"), qr/^(active|cancelled)$/, "cancel() after $before");
		like(outcome($id), qr/^cancelled /, '... the job ends as cancelled');
	}
	is(sql('SELECT count(*) FROM note'), '0', 'nothing is left of what they wrote');
	my $gate = JobqSession->new($node);
	$gate->query('SELECT pg_advisory_lock(1)');
	my $id = enqueue('run', 'SELECT pg_advisory_xact_lock(1) IS NOT NULL');
	poll_until('it runs',
		q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)});
	sql("BEGIN; SELECT jobq.cancel($id); ROLLBACK; SELECT pg_sleep(0.2)");
	$gate->close;
	is(outcome($id), 'completed 1 true', 'a cancel() that is rolled back interrupts nothing');

	# Cancels every running job with an even number, while jobs of all numbers run.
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
		'cancel() never hits the next job');
	cmp_ok(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'many' AND state = 'cancelled'}),
		'>', 10, 'and hits the right ones');
	is(sql(q{SELECT count(*) FROM note JOIN jobq.jobs USING (job_id) WHERE state = 'cancelled'}),
		'0', 'nothing is left of those');
};

subtest 'timeouts' => sub {
	sql(q{SELECT jobq.create_queue('brief', max_attempts => 1);
		SELECT jobq.set_handler('brief', 'run', timeout => '100 ms')}
	);
	is( outcome(enqueue('brief', 'SELECT pg_sleep(0.5) IS NOT NULL', q{, timeout => '1 min'})),
		'completed 1 true',
		'the timeout of a job comes before that of its handler');
	is( outcome(enqueue('brief', 'SELECT pg_sleep(60)')),
		'dead 1 handler timed out after 100 ms (set_handler timeout)',
		'a job without one has that of its handler');
};

subtest 'a handler that ends its own process' => sub {
	sql(q{SELECT jobq.create_queue('self_end',
			max_attempts => 2, backoff => 'fixed', backoff_base => '10 ms');
		SELECT jobq.set_handler('self_end', 'run', timeout => '1 min')}
	);
	my $id = enqueue('self_end', 'SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)');
	becomes("SELECT state = 'dead' FROM jobq.job($id)",
		'it is started again only as often as the job has attempts');
	is(outcome($id), 'dead 2 the handler terminated its own process', 'with the reason');
};

subtest 'shares' => sub {
	# Each queue with handlers can begin a job, whatever the others do.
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
		'explain_job() says so');

	# Another database gets a process, too.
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
		'a busy database gives up a process for another one',
		db => 'other');
	sql(q{SELECT jobq.stop_handlers('0')});
	verify_ok($node);
	verify_ok($node, undef, 'other');
	$node->stop;
};

subtest 'no worker slot' => sub {
	# The launcher and the scheduler take both.
	$node = jobq_node('slots',
		conf => $fast . "max_worker_processes = 2\nmax_logical_replication_workers = 0\n");
	sql(q{CREATE FUNCTION ok(p jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT true';
		SELECT jobq.create_queue('q'); SELECT jobq.set_handler('q', 'ok')});
	my $id = sql(q{SELECT jobq.enqueue('q')});
	becomes(
		"SELECT count(*) = 1 FROM jobq.explain_job($id)
			WHERE message
				LIKE '%Cannot start an executor because all background worker slots are in use. '
					'Raise max_worker_processes.%'",
		'explain_job() names the cause');
	is(sql(q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_executors_free'}),
		'0', 'and the metrics show that none can start');
	verify_ok($node);
	$node->stop;
};

done_testing();
