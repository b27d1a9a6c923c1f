# Test executor concurrency limits, and how executors cope with signals, stop_handlers(), a lack of
# worker slots, dropped databases, shutdown and promotion.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

my $fast =
	"jobq.scheduler_idle_timeout = 1\n"
  . "jobq.executor_idle_timeout = 1\n"
  . "jobq.stop_timeout = 300ms\n"
  . "log_min_messages = warning\n";

# Each test database has two handlers: run() executes the statement in the payload, and note()
# records when it ran.
my $setup = q{
	CREATE TABLE ran (id serial, job_id bigint, attempt int,
		began timestamptz DEFAULT clock_timestamp(), ended timestamptz);
	CREATE FUNCTION run(p jsonb) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE r text;
	BEGIN
		IF p->>'sql' LIKE 'SELECT%' THEN EXECUTE p->>'sql' INTO r; ELSE EXECUTE p->>'sql'; END IF;
		RETURN r;
	END$$;
	CREATE FUNCTION note(j jobq.delivery) RETURNS void LANGUAGE plpgsql AS $$
	DECLARE began timestamptz := clock_timestamp();
	BEGIN
		PERFORM pg_sleep((j.payload->>'sleep')::float8);
		INSERT INTO ran (job_id, attempt, began, ended) VALUES (j.job_id, j.attempt, began, clock_timestamp());
	END$$;
	SELECT jobq.create_queue('run', max_attempts => 3, backoff => 'fixed', backoff_base => '10 ms'),
		jobq.create_queue('note', max_attempts => 3, backoff => 'fixed', backoff_base => '10 ms');
	SELECT jobq.set_handler('run', 'run', timeout => '1 min'), jobq.set_handler('note', 'note', timeout => '1 min')};

sub setup
{
	my ($db) = @_;
	sql($setup, $db);
}

sub enqueue_sql
{
	my ($statement, $db) = @_;
	$statement =~ s/'/''/g;
	return sql("SELECT jobq.enqueue('run', jsonb_build_object('sql', '$statement'))", $db);
}

sub note_jobs
{
	my ($n, $sleep, $db) = @_;
	return sql(
		"SELECT count(*) FROM jobq.enqueue_many('note',
			(SELECT jsonb_agg(jsonb_build_object('sleep', $sleep)) FROM generate_series(1, $n)))",
		$db);
}

# Checks a job's state and attempt count.
sub job_is
{
	my ($id, $want, $name, $db) = @_;
	return is(sql("SELECT state || ' ' || attempt FROM jobq.job($id)", $db), $want, $name);
}

sub ends_as
{
	my ($id, $want, $name, $db) = @_;
	poll_until($name, "SELECT state IN ('completed', 'dead') FROM jobq.job($id)", db => $db);
	return job_is($id, $want, $name, $db);
}

# Waits until $n handlers are in pg_sleep().
sub runs
{
	my ($name, $n) = @_;
	$n //= 1;
	return becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'",
		$name);
}

# Starts a job that blocks on an advisory lock. Returns the job ID and the session that holds the
# lock. Pass that session to let_end() to let the job finish.
sub held_job
{
	my ($name) = @_;
	my $holder = JobqSession->new($node);
	$holder->query('SELECT pg_advisory_lock(1)');
	my $id = enqueue_sql('SELECT pg_advisory_xact_lock_shared(1)');
	becomes(
		q{SELECT count(*) = 1 FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'advisory'},
		$name);
	return ($id, $holder);
}

sub let_end
{
	my ($holder) = @_;
	$holder->query('SELECT pg_advisory_unlock(1)');
	$holder->close;
	return;
}

# Runs a statement that must wait for a job started by held_job(), lets the job finish, and returns
# the statement's result.
sub answer_after_job
{
	my ($session, $statement, $holder) = @_;
	$session->send($statement);
	becomes(
		q{SELECT wait_event_type IN ('Extension', 'Lock') FROM pg_stat_activity WHERE pid = }
		  . $session->pid,
		'the statement waits for the job');
	let_end($holder);
	return $session->result;
}

sub pids
{
	my ($type, $db) = @_;
	return split /\n/,
	  sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq $type'"
		  . ($db ? " AND datname = '$db'" : ''));
}

sub log_lines
{
	my ($offset, $pattern) = @_;
	return grep { /$pattern/ } split /\n/, slurp_file($node->logfile, $offset);
}

# Calls $enqueue while the note() handler is blocked. Once $n executors are running the handler,
# calls $meanwhile (if given) and unblocks them.
sub until_running
{
	my ($n, $enqueue, $meanwhile) = @_;
	my $locker = JobqSession->new($node);
	$locker->query('BEGIN; LOCK TABLE ran');
	$enqueue->();
	becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'relation'",
		"$n handlers run concurrently");
	$meanwhile->() if $meanwhile;
	$locker->close;
	return;
}

subtest 'executors are killed or terminated' => sub {
	$node = jobq_node('kill', conf => $fast . "restart_after_crash = on\njobq.max_executors = 2\n");
	setup();

	# On SIGTERM, the running job either finishes or is released with no attempt counted.
	my ($id, $holder) = held_job('a short job is running');
	sql("SELECT pg_terminate_backend($_)") for pids('executor');
	let_end($holder);
	ends_as($id, 'completed 1', 'a terminated executor finishes a short job');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job is running');
	sql("INSERT INTO ran DEFAULT VALUES; SELECT pg_terminate_backend($_)") for pids('executor');
	ends_as($id, 'completed 1',
		'a terminated executor releases a long job with no attempt counted');
	is(sql("SELECT jsonb_array_length(failures) FROM jobq.job($id)"),
		'0', 'the released job has no recorded failure');

	# A handler terminates its own executor.
	configure('jobq.stop_timeout = 1min');
	$id = enqueue_sql('SELECT pg_terminate_backend(pg_backend_pid())');
	my $sleeper = enqueue_sql('SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(0.1)');
	ends_as($_, 'completed 1',
		'a handler that sends SIGTERM to its own executor still completes its job')
	  for $id, $sleeper;
	configure('jobq.stop_timeout = 300ms');

	# Terminate the scheduler and launcher while a job is running.
	($id, $holder) = held_job('a job is running');
	sql("SELECT pg_terminate_backend($_)") for pids('scheduler'), pids('launcher');
	my $next = enqueue_sql('SELECT 1');
	let_end($holder);
	ends_as($id, 'completed 1', 'a running job survives termination of the scheduler and launcher');
	ends_as($next, 'completed 1', 'new jobs run after the scheduler and launcher restart');

	# Kill the executor during the first job in a shared lease. Only that job is charged an attempt,
	# and it eventually becomes dead.
	sql(q{SELECT jobq.alter_queue('run', max_attempts => 2)});
	sql(q{SELECT jobq.enqueue('run', '{"sql": "SELECT 1"}') FROM generate_series(1, 200)});
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'short warm-up jobs finish, which enables batched claims');
	my @ids = split /\n/, sql(
		q{SELECT jobq.enqueue('run',
				jsonb_build_object('sql',
					'SELECT pg_sleep(' || CASE n WHEN 1 THEN 60 ELSE 0 END || ')'))
			FROM generate_series(1, 30) n}
	);
	for my $attempt (1, 2)
	{
		poll_until('the job becomes active',
			"SELECT state || attempt = 'active$attempt' FROM jobq.job($ids[0])")
		  or last;
		runs("attempt $attempt is running");
		my ($pid) = split /\n/, sql(
			q{SELECT pid FROM pg_stat_activity
				WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'}
		);
		ok(kill_process($pid), "the server recovers from SIGKILL in attempt $attempt");
	}
	ends_as($ids[0], 'dead 2', 'the crashing job is dead after max_attempts');
	is( sql("SELECT failures->-1->>'error' FROM jobq.job($ids[0])"),
		'the process running the handler exited unexpectedly; see the server log for details',
		'the failure reports that the executor exited');
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'the other jobs finish');
	is( sql("SELECT string_agg(DISTINCT state || ' ' || attempt, ',')
			FROM jobq.jobs WHERE job_id BETWEEN $ids[1] AND $ids[-1]"
		),
		'completed 1',
		'the crashes do not count as attempts for the other jobs');
	verify_ok($node);
	$node->stop;
};

subtest 'handler concurrency limits' => sub {
	$node =
	  jobq_node('many', conf => $fast . "jobq.max_executors = 3\nmax_worker_processes = 16\n");
	setup();
	# jobq reserves the last executor slot for queues that have a handler but no executor. Drop the
	# other queue's handler, so that this test can use every slot.
	sql(q{SELECT jobq.drop_handler('run')});

	# Per-handler limit
	my $overlap = q{SELECT max(n) FROM (
		SELECT (SELECT count(*) FROM ran b
			WHERE b.began <= a.began AND b.ended > a.began
				AND b.job_id IN (
					SELECT job_id FROM jobq.jobs WHERE name IS NOT DISTINCT FROM j.name)) AS n
		FROM ran a JOIN jobq.jobs j ON j.job_id = a.job_id WHERE j.name IS NOT DISTINCT FROM %s) x};
	for my $concurrency (1, 2)
	{
		sql("TRUNCATE ran;
			SELECT jobq.set_handler('note', 'note', concurrency => $concurrency, timeout => '1 min')"
		);
		until_running($concurrency, sub { note_jobs(20, 0.02) });
		becomes(
			'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
			"concurrency $concurrency: all jobs finish");
		is($node->safe_psql('postgres', sprintf $overlap, 'NULL'),
			$concurrency, "peak concurrency is $concurrency");
	}

	# Two databases share the slots. The second starts when the first is using all of them.
	my $eight = q{SELECT jobq.set_handler('note', 'note', concurrency => 8, timeout => '10 min')};
	my $second = sub {
		sql('CREATE DATABASE two');
		sql("CREATE EXTENSION jobq; $setup; $eight", 'two');
		note_jobs(30, 0.03, 'two');
	};
	my $most = 0;
	sql($eight);
	until_running(3, sub { note_jobs(30, 0.03) }, $second);
	for my $db (qw(postgres two))
	{
		becomes(
			sub {
				my $n = sql(
					q{SELECT count(*) FROM pg_stat_activity
						WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'}
				);
				$most = $n if $n > $most;
				return sql('SELECT count(*) FROM jobq_internal.job', $db) eq '0';
			},
			"all jobs in database $db finish");
	}
	cmp_ok($most, '<=', 3, 'at most jobq.max_executors handlers run concurrently');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'jobq executor')},
		'idle executors exit');

	# Several handlers in one queue, each with its own limit
	sql(q{TRUNCATE ran;
		SELECT jobq.set_handler('note', 'note', timeout => '1 min'),
			jobq.set_handler('note', 'note', name => 'a', concurrency => 1),
			jobq.set_handler('note', 'note', name => 'b', concurrency => 2)});
	sql(q{SELECT jobq.enqueue('note', '{"sleep": 0.02}', name => (ARRAY['a', 'b', 'c'])[n % 3 + 1])
		FROM generate_series(0, 44) n}
	);
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'all jobs finish with several handlers in one queue');
	is($node->safe_psql('postgres', sprintf $overlap, "'$_->[0]'"),
		$_->[1], "peak concurrency for name $_->[0] is $_->[1]")
	  for [ 'a', 1 ], [ 'c', 1 ];
	cmp_ok($node->safe_psql('postgres', sprintf $overlap, q{'b'}),
		'<=', 2, 'peak concurrency for name b is at most 2');
	is(sql('SELECT count(*), count(DISTINCT job_id), max(attempt) FROM ran'),
		'45|45|1', 'each job runs once with several handlers');

	# Handlers and client workers on the same queue
	sql(q{TRUNCATE ran;
		SELECT jobq.drop_handler('note', n) FROM unnest('{a,b}'::text[]) n;
		SELECT jobq.set_handler('note', 'note', concurrency => 2);
		CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
		DECLARE d record; idle int := 0;
		BEGIN
			WHILE idle < 20 LOOP
				FOR d IN SELECT * FROM jobq.dequeue('note', 2) LOOP
					INSERT INTO ran (job_id, attempt) VALUES (d.job_id, d.attempt);
					PERFORM jobq.complete(d.job_id, d.token);
					idle := 0;
				END LOOP;
				COMMIT;
				idle := idle + 1;
				PERFORM pg_sleep(0.005);
			END LOOP;
		END$$});
	my @workers = map { JobqSession->new($node) } 1 .. 2;
	note_jobs(300, 0.002);
	poll_until('the handler has run a job', 'SELECT count(*) > 0 FROM ran');
	$_->send('CALL work()') for @workers;
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'all jobs finish when handlers and clients share a queue');
	$_->result for @workers;
	is(sql('SELECT count(*), count(DISTINCT job_id), max(attempt) FROM ran'),
		'300|300|1', 'each job runs once when handlers and clients share a queue');
	is(sql('SELECT count(*) > count(ended) AND count(ended) > 0 FROM ran'),
		't', 'both handlers and clients ran jobs');
	$_->close for @workers;

	# An idle executor runs no statements or transactions.
	becomes(q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'},
		'idle executors and schedulers exit');
	configure(
		"jobq.executor_idle_timeout = 1h\njobq.scheduler_idle_timeout = 1h\njobq.rescan_interval = 0\n"
	);
	note_jobs(1, 0);
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'a new executor runs a job');
	my $still = sub {
		return sql(
			q{SELECT string_agg(pid || state || state_change || COALESCE(backend_xmin::text, '')
								|| COALESCE(xact_start::text, ''),
							' '
						ORDER BY pid),
					(SELECT pg_stat_get_db_xact_commit(oid) + pg_stat_get_db_xact_rollback(oid)
						FROM pg_database WHERE datname = 'postgres')
				FROM pg_stat_activity
				WHERE backend_type IN ('jobq executor', 'jobq scheduler') AND datname = 'postgres'},
			'template1');
	};
	my $last;
	close_sessions();    # flush the session's transaction statistics now
	becomes(sub { $last = $still->(); Time::HiRes::sleep(4); return $still->() eq $last },
		'idle processes run no transactions for four seconds');
	like($last, qr/\d+idle/, 'the idle processes are still alive');
	verify_ok($node, undef, $_) for qw(postgres two);
	$node->stop;
	server_alive_ok($node);
};

subtest 'stopping and starting handlers' => sub {
	$node = jobq_node('stop', conf => $fast . "jobq.max_executors = 2\n");
	setup();
	is(sql('SELECT jobq.stop_handlers()'), '0',
		'stop_handlers() returns 0 when nothing is running');
	my $id = enqueue_sql('SELECT 1');
	sql('SELECT pg_sleep(0.3)');
	job_is($id, 'ready 0', 'jobs stay ready while handlers are stopped');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('run')}),
		'1', 'clients can claim jobs while handlers are stopped');
	sql("SELECT jobq.release(job_id, token) FROM (SELECT id AS job_id, token
		FROM jobq_internal.job j JOIN jobq_internal.lease l ON j.id = ANY (l.job_ids)
		WHERE j.id = $id) x"
	);
	$node->restart;
	sql('SELECT pg_sleep(0.3)');
	job_is($id, 'ready 0', 'handlers stay stopped across a restart');
	is(sql('SELECT jobq.start_handlers(), jobq.start_handlers()'),
		't|f', 'a second start_handlers() returns false');
	ends_as($id, 'completed 1', 'jobs run after start_handlers()');

	# A running job either finishes or is released.
	my $s = JobqSession->new($node);
	($id, my $holder) = held_job('a job is running');
	is(answer_after_job($s, q{SELECT jobq.stop_handlers('1 min')}, $holder),
		'0', 'stop_handlers() waits for a running job');
	job_is($id, 'completed 1', 'the job has completed when stop_handlers() returns');
	sql('SELECT jobq.start_handlers(); TRUNCATE ran');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job is running');
	becomes(
		q{SELECT jobq.stop_handlers('200 ms') = 0},
		'stop_handlers() interrupts a job after its timeout');
	job_is($id, 'ready 0', 'the interrupted job is released with no attempt counted');
	sql('INSERT INTO ran DEFAULT VALUES; SELECT jobq.start_handlers()');
	ends_as($id, 'completed 1', 'the interrupted job runs after start_handlers()');

	# Roll back stop_handlers().
	($id, $holder) = held_job('a job is running');
	$s->query('BEGIN');
	is(answer_after_job($s, q{SELECT jobq.stop_handlers('1 min')}, $holder),
		'0', 'stop_handlers() works in a transaction block');
	my $next = enqueue_sql('SELECT 1');
	sql('SELECT pg_sleep(0.3)');
	job_is($next, 'ready 0', 'no job runs while stop_handlers() is uncommitted');
	$s->query('ROLLBACK');
	ends_as($_, 'completed 1', 'jobs run after stop_handlers() is rolled back') for $id, $next;
	$s->query(q{BEGIN; SAVEPOINT s; SELECT jobq.stop_handlers('0'); ROLLBACK TO s; COMMIT});
	ends_as(enqueue_sql('SELECT 1'), 'completed 1',
		'jobs run after stop_handlers() is rolled back to a savepoint');
	$s->query(q{BEGIN; SELECT jobq.stop_handlers('0'); SELECT jobq.start_handlers(); COMMIT});
	ends_as(enqueue_sql('SELECT 1'), 'completed 1',
		'jobs run after stopping and starting in one transaction');
	$id = enqueue_sql(q{SELECT jobq.stop_handlers('0')});
	ends_as($id, 'dead 3', 'cannot call jobq.stop_handlers() from within a handler');

	# Prepared transactions
	$s->query(q{BEGIN; SELECT jobq.stop_handlers(); PREPARE TRANSACTION 'stop'});
	$s->query(q{COMMIT PREPARED 'stop'});
	becomes('SELECT EXISTS (SELECT FROM jobq_internal.handlers_stopped)',
		'a prepared transaction can stop handlers');
	$s->query(q{BEGIN; SELECT jobq.start_handlers(); PREPARE TRANSACTION 'start'});
	$id = enqueue_sql('SELECT 1');
	$s->query(q{COMMIT PREPARED 'start'});
	ends_as($id, 'completed 1', 'a prepared transaction can start handlers');
	$s->query(q{BEGIN; SELECT jobq.enqueue('note', '{"sleep": 0}'); PREPARE TRANSACTION 'open'});
	$s->query(
		q{BEGIN;
			SELECT jobq.create_queue('late'), jobq.set_handler('late', 'run');
			SELECT jobq.enqueue('late', '{"sql": "SELECT 1"}');
			PREPARE TRANSACTION 'set'}
	);
	$s->query(q{COMMIT PREPARED 'set'});
	becomes(q{SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'late' AND state = 'completed'},
		'a prepared transaction can set a handler');
	$id =
	  $s->query(
		q{BEGIN; SELECT jobq.enqueue('run', '{"sql": "SELECT 1"}'); PREPARE TRANSACTION 'job'});
	$s->query(q{COMMIT PREPARED 'job'});
	ends_as($id, 'completed 1', 'a job runs after COMMIT PREPARED while another is still open');
	$s->query(q{ROLLBACK PREPARED 'open'});

	# Paused queues and jobq.enabled
	sql(q{SELECT jobq.pause_queue('run')});
	$id = enqueue_sql('SELECT 1');
	my $other = sql(q{SELECT jobq.enqueue('note', '{"sleep": 0}')});
	ends_as($other, 'completed 1', 'pausing one queue does not affect another');
	job_is($id, 'ready 0', 'handlers skip a paused queue');
	sql(q{SELECT jobq.resume_queue('run')});
	ends_as($id, 'completed 1', 'the job runs once its queue is resumed');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	sql('TRUNCATE ran');
	my $long = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job is running');
	configure('jobq.enabled = off');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type IN ('jobq executor', 'jobq scheduler'))},
		'executors and the scheduler exit when jobq is disabled');
	job_is($long, 'ready 0', 'disabling jobq releases the running job');
	sql('INSERT INTO ran DEFAULT VALUES');
	configure('jobq.enabled = on');
	ends_as($long, 'completed 1', 'the released job runs once jobq is re-enabled');
	$s->close;
	verify_ok($node);

	# Server shutdown
	for my $mode (qw(smart fast immediate))
	{
		sql('TRUNCATE ran');
		$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
		runs('a long job is running');
		close_sessions();
		$node->stop($mode);
		$node->append_conf('postgresql.conf', "jobq.enabled = off\n");
		$node->start;
		my $left = sql("SELECT state || ' ' || attempt FROM jobq.job($id)");
		is( $left,
			$mode eq 'immediate' ? 'active 1' : 'ready 0',
			"$mode shutdown: the job is"
			  . ($mode eq 'immediate' ? ' still active' : ' ready with no attempt counted'));
		sql('INSERT INTO ran DEFAULT VALUES');
		configure('jobq.enabled = on');
		ends_as(
			$id,
			'completed ' . ($mode eq 'immediate' ? 2 : 1),
			"$mode shutdown: the job runs after the restart");
	}
	verify_ok($node);
	$node->stop;
};

subtest 'dropping, recreating and copying databases with handlers' => sub {
	$node = jobq_node('drop', conf => $fast . "jobq.max_executors = 2\n");
	setup();
	# DROP EXTENSION waits for running jobs, and removes the handlers.
	my ($id, $holder) = held_job('a job is running');
	my $s = JobqSession->new($node);
	answer_after_job($s, 'DROP EXTENSION jobq', $holder);
	like(
		$s->errors,
		qr/function note\(jobq\.delivery\) depends on type jobq\.delivery/,
		'a function that takes jobq.delivery depends on the extension');
	sql(q{SET client_min_messages = error; SET statement_timeout = '50s'; DROP EXTENSION jobq CASCADE}
	);
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type IN ('jobq executor', 'jobq scheduler'))},
		'executors and the scheduler exit after DROP EXTENSION');
	sql('DROP TABLE ran; DROP FUNCTION run; CREATE EXTENSION jobq');
	setup();
	ends_as(enqueue_sql('SELECT 1'), 'completed 1',
		'handlers run after the extension is recreated');
	# A handler tries to drop the extension.
	enqueue_sql('DROP EXTENSION jobq CASCADE');
	$id = enqueue_sql('SELECT 1');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'jobq')
			OR NOT EXISTS (SELECT FROM pg_stat_activity
				WHERE backend_type = 'jobq executor' AND state <> 'idle')},
		'a handler that drops the extension does not hang');
	if (sql(q{SELECT count(*) FROM pg_extension WHERE extname = 'jobq'}) eq '1')
	{
		ends_as($id, 'completed 1',
			'the next job runs after a handler fails to drop the extension');
		verify_ok($node);
	}

	# Drop and copy databases.
	for my $i (1 .. 2)
	{
		sql('CREATE DATABASE d');
		sql('CREATE EXTENSION jobq', 'd');
		setup('d');
		ends_as(enqueue_sql('SELECT 1', 'd'), 'completed 1', "database $i: a handler runs", 'd');
		if ($i == 1)
		{
			becomes(sub { my ($rc) = $node->psql('postgres', 'DROP DATABASE d'); return $rc == 0 },
				"DROP DATABASE succeeds once jobq's processes have exited");
			next;
		}
		becomes(
			sub {
				my ($rc) = $node->psql('postgres', 'CREATE DATABASE copy TEMPLATE d');
				return $rc == 0;
			},
			"the database can be copied once jobq's processes have exited");
		my $copied = enqueue_sql('SELECT 1', 'copy');
		enqueue_sql('SELECT pg_sleep(60)', 'd');
		runs('a job runs in the original');
		is(sql("SELECT state FROM jobq.job($copied)", 'copy'),
			'ready', 'an unadopted copy runs no handlers');
		sql('SELECT jobq.adopt()', 'copy');
		ends_as($copied, 'completed 1', 'the copy runs handlers after adopt()', 'copy');
		verify_ok($node, 'verify() passes in the copy', 'copy');
		is((sqlstate_of($node, 'DROP DATABASE d WITH (FORCE)'))[0],
			'00000', 'DROP DATABASE WITH (FORCE) succeeds while a handler is running');
	}
	is( join("\n",
			grep { !/does not exist|administrator command|canceling/ }
			  log_lines(0, qr/jobq (executor|scheduler|launcher)\S* (ERROR|FATAL|PANIC)/)),
		'',
		'no jobq process logged an unexpected error');
	$node->stop;
	server_alive_ok($node);
};

subtest 'running out of background worker slots' => sub {
	# The launcher and the scheduler use both slots, leaving none for an executor.
	$node = jobq_node('slots',
		conf => $fast
		  . "max_worker_processes = 2\nmax_logical_replication_workers = 0\njobq.max_executors = 2\n"
	);
	setup();
	my $id = enqueue_sql('SELECT 1');
	my $other = enqueue_sql('SELECT 2');
	becomes(sub { scalar log_lines(0, qr/WARNING: .*executor: out of background worker slots/) },
		'running out of worker slots is logged');
	job_is($id, 'ready 0', 'jobs stay ready without an executor slot');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('run')}),
		't', 'clients can claim jobs without an executor slot');
	is(scalar(log_lines(0, qr/executor: out of background worker slots/)),
		1, 'the worker slot warning is logged only once');
	$node->append_conf('postgresql.conf', "max_worker_processes = 3\n");
	$node->restart;
	ends_as($other, 'completed 1', 'handlers run once a slot is available');
	$node->append_conf('postgresql.conf', "jobq.max_executors = 0\n");
	$node->restart;
	$id = enqueue_sql('SELECT 1');
	is(sql('SELECT jobq.stop_handlers(), jobq.start_handlers()'),
		'0|t', 'handlers can be stopped and started with max_executors = 0');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('run')}),
		't', 'clients can claim jobs with max_executors = 0');
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

subtest 'handlers resume on a promoted standby' => sub {
	my $primary = $node = jobq_node('primary', conf => $fast, init => [ allows_streaming => 1 ]);
	setup();
	$primary->backup('b');
	my $standby = PostgreSQL::Test::Cluster->new('standby');
	$standby->init_from_backup($primary, 'b', has_streaming => 1);
	$standby->start;
	my $id = enqueue_sql(
		q{SELECT pg_sleep(CASE pg_is_in_recovery() OR current_setting('cluster_name') = 'primary'
			WHEN true THEN 60 ELSE 0 END)}
	);
	runs('a job runs on the primary');
	my $waiting = enqueue_sql('SELECT 1');
	$primary->wait_for_catchup($standby);
	is( $standby->safe_psql(
			'postgres', q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'}),
		'0',
		'no jobq process runs during recovery');
	$primary->stop('immediate');
	$standby->promote;
	$node = $standby;
	ends_as($waiting, 'completed 1', 'a waiting job runs after promotion');
	ends_as($id, 'completed 2', 'a job interrupted by the failover is retried as attempt 2');
	verify_ok($standby);
	$standby->stop;
	server_alive_ok($standby);
};

done_testing();
