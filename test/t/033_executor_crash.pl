# Executors that are killed, terminated or stopped, that find no free slot, whose database is
# dropped, or that meet a shutdown or a promotion; and how many run at a time.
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

# What the tests' databases have: a handler that executes its payload's statement, and one that says that it ran.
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

# state and attempt of a job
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

# Waits for a handler that sleeps.
sub runs
{
	my ($name, $n) = @_;
	$n //= 1;
	return becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'",
		$name);
}

# Enqueues a job and waits until it runs. It ends when its holder, a session, calls let_end().
# Returns its id and the holder.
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

# Lets a held job end while another session waits for that in a statement. Returns what the statement returns.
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

# Calls $enqueue, and keeps the handler note() from ending until $n executors run it and
# $meanwhile has been called.
sub until_running
{
	my ($n, $enqueue, $meanwhile) = @_;
	my $locker = JobqSession->new($node);
	$locker->query('BEGIN; LOCK TABLE ran');
	$enqueue->();
	becomes(
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'relation'",
		"$n run at the same time");
	$meanwhile->() if $meanwhile;
	$locker->close;
	return;
}

subtest 'killed and terminated' => sub {
	$node = jobq_node('kill', conf => $fast . "restart_after_crash = on\njobq.max_executors = 2\n");
	setup();

	# terminated from outside: what runs may finish, or goes back uncounted
	my ($id, $holder) = held_job('a short job runs');
	sql("SELECT pg_terminate_backend($_)") for pids('executor');
	let_end($holder);
	ends_as($id, 'completed 1', 'a terminated executor finishes what it can');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job runs');
	sql("INSERT INTO ran DEFAULT VALUES; SELECT pg_terminate_backend($_)") for pids('executor');
	ends_as($id, 'completed 1', 'a terminated executor releases the rest uncounted');
	is(sql("SELECT jsonb_array_length(failures) FROM jobq.job($id)"), '0', 'no failure is kept');

	# by its own handler
	configure('jobq.stop_timeout = 1min');
	$id = enqueue_sql('SELECT pg_terminate_backend(pg_backend_pid())');
	my $sleeper = enqueue_sql('SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(0.1)');
	ends_as($_, 'completed 1', 'a handler that terminates itself finishes first') for $id, $sleeper;
	configure('jobq.stop_timeout = 300ms');

	# scheduler and launcher, while a job runs
	($id, $holder) = held_job('a job runs');
	sql("SELECT pg_terminate_backend($_)") for pids('scheduler'), pids('launcher');
	my $next = enqueue_sql('SELECT 1');
	let_end($holder);
	ends_as($id, 'completed 1', 'a job outlives scheduler and launcher');
	ends_as($next, 'completed 1', 'and the next one runs');

	# kill -9 in the first job of a lease: the attempt counts for it alone, and there is an end
	sql(q{SELECT jobq.alter_queue('run', max_attempts => 2)});
	sql(q{SELECT jobq.enqueue('run', '{"sql": "SELECT 1"}') FROM generate_series(1, 200)});
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'many short jobs: the next ones are taken together');
	my @ids = split /\n/, sql(
		q{SELECT jobq.enqueue('run',
				jsonb_build_object('sql',
					'SELECT pg_sleep(' || CASE n WHEN 1 THEN 60 ELSE 0 END || ')'))
			FROM generate_series(1, 30) n}
	);
	for my $attempt (1, 2)
	{
		poll_until('it runs', "SELECT state || attempt = 'active$attempt' FROM jobq.job($ids[0])")
		  or last;
		runs("attempt $attempt");
		my ($pid) = split /\n/, sql(
			q{SELECT pid FROM pg_stat_activity
				WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep'}
		);
		ok(kill_process($pid), "kill -9 in attempt $attempt: the server comes back");
	}
	ends_as($ids[0], 'dead 2', 'the job dies after max_attempts');
	is( sql("SELECT failures->-1->>'error' FROM jobq.job($ids[0])"),
		'the process running the handler exited unexpectedly; see the server log for details',
		'the reason is said');
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'the others are done');
	is( sql("SELECT string_agg(DISTINCT state || ' ' || attempt, ',')
			FROM jobq.jobs WHERE job_id BETWEEN $ids[1] AND $ids[-1]"
		),
		'completed 1',
		'with one attempt each');
	verify_ok($node);
	$node->stop;
};

subtest 'how many at a time' => sub {
	$node =
	  jobq_node('many', conf => $fast . "jobq.max_executors = 3\nmax_worker_processes = 16\n");
	setup();
	# As long as another queue has a handler and no executor, the last slot is kept for it.
	sql(q{SELECT jobq.drop_handler('run')});

	# a limit of the handler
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
		becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
			"concurrency $concurrency: all run");
		is($node->safe_psql('postgres', sprintf $overlap, 'NULL'),
			$concurrency, "$concurrency at a time");
	}

	# Two databases share the slots. The second one comes when the first has all of them.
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
			"all jobs of database $db run");
	}
	cmp_ok($most, '<=', 3, 'with jobq.max_executors processes at most');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'jobq executor')},
		'idle ones leave');

	# several handlers of one queue, each with its own
	sql(q{TRUNCATE ran;
		SELECT jobq.set_handler('note', 'note', timeout => '1 min'),
			jobq.set_handler('note', 'note', name => 'a', concurrency => 1),
			jobq.set_handler('note', 'note', name => 'b', concurrency => 2)});
	sql(q{SELECT jobq.enqueue('note', '{"sleep": 0.02}', name => (ARRAY['a', 'b', 'c'])[n % 3 + 1])
		FROM generate_series(0, 44) n}
	);
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'several handlers: all run');
	is($node->safe_psql('postgres', sprintf $overlap, "'$_->[0]'"),
		$_->[1], "$_->[1] at a time by the name $_->[0]")
	  for [ 'a', 1 ], [ 'c', 1 ];
	cmp_ok($node->safe_psql('postgres', sprintf $overlap, q{'b'}),
		'<=', 2, 'no more than 2 by the name b');
	is(sql('SELECT count(*), count(DISTINCT job_id), max(attempt) FROM ran'),
		'45|45|1', 'each once');

	# workers of both kinds on one queue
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
	poll_until('the handler has begun', 'SELECT count(*) > 0 FROM ran');
	$_->send('CALL work()') for @workers;
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'handlers and clients on one queue: all run');
	$_->result for @workers;
	is(sql('SELECT count(*), count(DISTINCT job_id), max(attempt) FROM ran'),
		'300|300|1', 'each once');
	is(sql('SELECT count(*) > count(ended) AND count(ended) > 0 FROM ran'), 't', 'by both');
	$_->close for @workers;

	# idle: no statement, no transaction
	becomes(q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'},
		'executors and scheduler leave');
	configure(
		"jobq.executor_idle_timeout = 1h\njobq.scheduler_idle_timeout = 1h\njobq.rescan_interval = 0\n"
	);
	note_jobs(1, 0);
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'one more');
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
	close_sessions();    # which counts its transactions now, and not later
	becomes(sub { $last = $still->(); Time::HiRes::sleep(4); return $still->() eq $last },
		'four idle seconds: nothing was done');
	like($last, qr/\d+idle/, 'an executor was there');
	verify_ok($node, undef, $_) for qw(postgres two);
	$node->stop;
	server_alive_ok($node);
};

subtest 'stop and start' => sub {
	$node = jobq_node('stop', conf => $fast . "jobq.max_executors = 2\n");
	setup();
	is(sql('SELECT jobq.stop_handlers()'), '0', 'stop with nothing at work');
	my $id = enqueue_sql('SELECT 1');
	sql('SELECT pg_sleep(0.3)');
	job_is($id, 'ready 0', 'stopped: jobs wait');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('run')}), '1', 'a client may take them');
	sql("SELECT jobq.release(job_id, token) FROM (SELECT id AS job_id, token
		FROM jobq_internal.job j JOIN jobq_internal.lease l ON j.id = ANY (l.job_ids)
		WHERE j.id = $id) x"
	);
	$node->restart;
	sql('SELECT pg_sleep(0.3)');
	job_is($id, 'ready 0', 'it outlasts a restart');
	is(sql('SELECT jobq.start_handlers(), jobq.start_handlers()'), 't|f', 'start; twice');
	ends_as($id, 'completed 1', 'they run');

	# what runs: finishes, or is released
	my $s = JobqSession->new($node);
	($id, my $holder) = held_job('a job runs');
	is(answer_after_job($s, q{SELECT jobq.stop_handlers('1 min')}, $holder),
		'0', 'stop waits for it');
	job_is($id, 'completed 1', 'it has finished');
	sql('SELECT jobq.start_handlers(); TRUNCATE ran');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job runs');
	becomes(q{SELECT jobq.stop_handlers('200 ms') = 0}, 'stop interrupts it');
	job_is($id, 'ready 0', 'it was released, with no attempt counted');
	sql('INSERT INTO ran DEFAULT VALUES; SELECT jobq.start_handlers()');
	ends_as($id, 'completed 1', 'and runs after start');

	# undone
	($id, $holder) = held_job('a job runs');
	$s->query('BEGIN');
	is(answer_after_job($s, q{SELECT jobq.stop_handlers('1 min')}, $holder),
		'0', 'stop in a transaction');
	my $next = enqueue_sql('SELECT 1');
	sql('SELECT pg_sleep(0.3)');
	job_is($next, 'ready 0', 'nothing runs while it is open');
	$s->query('ROLLBACK');
	ends_as($_, 'completed 1', 'rolled back: all runs') for $id, $next;
	$s->query(q{BEGIN; SAVEPOINT s; SELECT jobq.stop_handlers('0'); ROLLBACK TO s; COMMIT});
	ends_as(enqueue_sql('SELECT 1'), 'completed 1', 'rolled back to a savepoint: all runs');
	$s->query(q{BEGIN; SELECT jobq.stop_handlers('0'); SELECT jobq.start_handlers(); COMMIT});
	ends_as(enqueue_sql('SELECT 1'), 'completed 1',
		'stopped and started in one transaction: all runs');
	$id = enqueue_sql(q{SELECT jobq.stop_handlers('0')});
	ends_as($id, 'dead 3', 'cannot call jobq.stop_handlers() from within a handler');

	# prepared transactions change it too
	$s->query(q{BEGIN; SELECT jobq.stop_handlers(); PREPARE TRANSACTION 'stop'});
	$s->query(q{COMMIT PREPARED 'stop'});
	becomes('SELECT EXISTS (SELECT FROM jobq_internal.handlers_stopped)',
		'stopped by a prepared transaction');
	$s->query(q{BEGIN; SELECT jobq.start_handlers(); PREPARE TRANSACTION 'start'});
	$id = enqueue_sql('SELECT 1');
	$s->query(q{COMMIT PREPARED 'start'});
	ends_as($id, 'completed 1', 'and started by one');
	$s->query(
		q{BEGIN;
			SELECT jobq.create_queue('late'), jobq.set_handler('late', 'run');
			SELECT jobq.enqueue('late', '{"sql": "SELECT 1"}');
			PREPARE TRANSACTION 'set'}
	);
	$s->query(q{COMMIT PREPARED 'set'});
	becomes(q{SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'late' AND state = 'completed'},
		'a handler set by a prepared transaction');

	# a paused queue, and the switch for all
	sql(q{SELECT jobq.pause_queue('run')});
	$id = enqueue_sql('SELECT 1');
	my $other = sql(q{SELECT jobq.enqueue('note', '{"sleep": 0}')});
	ends_as($other, 'completed 1', 'another queue runs');
	job_is($id, 'ready 0', 'a paused one does not');
	sql(q{SELECT jobq.resume_queue('run')});
	ends_as($id, 'completed 1', 'until it is resumed');
	$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	sql('TRUNCATE ran');
	my $long = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
	runs('a long job runs');
	configure('jobq.enabled = off');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type IN ('jobq executor', 'jobq scheduler'))},
		'jobq.enabled = off: all leave');
	job_is($long, 'ready 0', 'what ran was released');
	sql('INSERT INTO ran DEFAULT VALUES');
	configure('jobq.enabled = on');
	ends_as($long, 'completed 1', 'on again: it runs');
	$s->close;
	verify_ok($node);

	# the server's end
	for my $mode (qw(smart fast immediate))
	{
		sql('TRUNCATE ran');
		$id = enqueue_sql(q{SELECT pg_sleep(CASE count(*) WHEN 0 THEN 60 ELSE 0 END) FROM ran});
		runs('a long job runs');
		close_sessions();
		$node->stop($mode);
		$node->append_conf('postgresql.conf', "jobq.enabled = off\n");
		$node->start;
		my $left = sql("SELECT state || ' ' || attempt FROM jobq.job($id)");
		is( $left,
			$mode eq 'immediate' ? 'active 1' : 'ready 0',
			"$mode: the job is back" . ($mode eq 'immediate' ? ' after the start' : ', uncounted'));
		sql('INSERT INTO ran DEFAULT VALUES');
		configure('jobq.enabled = on');
		ends_as(
			$id,
			'completed ' . ($mode eq 'immediate' ? 2 : 1),
			"$mode: it runs after the start");
	}
	verify_ok($node);
	$node->stop;
};

subtest 'dropped, recreated, copied' => sub {
	$node = jobq_node('drop', conf => $fast . "jobq.max_executors = 2\n");
	setup();
	# the extension waits for what runs, and takes its handlers with it
	my ($id, $holder) = held_job('a job runs');
	my $s = JobqSession->new($node);
	answer_after_job($s, 'DROP EXTENSION jobq', $holder);
	like(
		$s->errors,
		qr/function note\(jobq\.delivery\) depends on type jobq\.delivery/,
		'a function of jobq.delivery depends on the extension');
	sql(q{SET client_min_messages = error; SET statement_timeout = '50s'; DROP EXTENSION jobq CASCADE}
	);
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type IN ('jobq executor', 'jobq scheduler'))},
		'nothing of it is left');
	sql('DROP TABLE ran; DROP FUNCTION run; CREATE EXTENSION jobq');
	setup();
	ends_as(enqueue_sql('SELECT 1'), 'completed 1', 'created again, with an executor');
	# dropped by a handler
	enqueue_sql('DROP EXTENSION jobq CASCADE');
	$id = enqueue_sql('SELECT 1');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'jobq')
			OR NOT EXISTS (SELECT FROM pg_stat_activity
				WHERE backend_type = 'jobq executor' AND state <> 'idle')},
		'a handler that drops the extension ends');
	if (sql(q{SELECT count(*) FROM pg_extension WHERE extname = 'jobq'}) eq '1')
	{
		ends_as($id, 'completed 1', 'it has not done so, and the next job runs');
		verify_ok($node);
	}

	# databases
	for my $i (1 .. 2)
	{
		sql('CREATE DATABASE d');
		sql('CREATE EXTENSION jobq', 'd');
		setup('d');
		ends_as(enqueue_sql('SELECT 1', 'd'), 'completed 1', "database $i: a handler runs", 'd');
		if ($i == 1)
		{
			becomes(sub { my ($rc) = $node->psql('postgres', 'DROP DATABASE d'); return $rc == 0 },
				'DROP DATABASE once all have left');
			next;
		}
		becomes(
			sub {
				my ($rc) = $node->psql('postgres', 'CREATE DATABASE copy TEMPLATE d');
				return $rc == 0;
			},
			'a template once all have left');
		my $copied = enqueue_sql('SELECT 1', 'copy');
		enqueue_sql('SELECT pg_sleep(60)', 'd');
		runs('a job runs in the original');
		is(sql("SELECT state FROM jobq.job($copied)", 'copy'), 'ready', 'a copy runs nothing');
		sql('SELECT jobq.adopt()', 'copy');
		ends_as($copied, 'completed 1', 'until it is adopted', 'copy');
		verify_ok($node, 'verify of the copy', 'copy');
		is((sqlstate_of($node, 'DROP DATABASE d WITH (FORCE)'))[0],
			'00000', 'DROP DATABASE WITH (FORCE) while a handler runs');
	}
	is( join("\n",
			grep { !/does not exist|administrator command|canceling/ }
			  log_lines(0, qr/jobq (executor|scheduler|launcher)\S* (ERROR|FATAL|PANIC)/)),
		'',
		'no process failed');
	$node->stop;
	server_alive_ok($node);
};

subtest 'worker slots' => sub {
	# launcher, logical replication's launcher, a scheduler: none is left
	$node = jobq_node('slots',
		conf => $fast
		  . "max_worker_processes = 2\nmax_logical_replication_workers = 0\njobq.max_executors = 2\n"
	);
	setup();
	my $id = enqueue_sql('SELECT 1');
	my $other = enqueue_sql('SELECT 2');
	becomes(sub { scalar log_lines(0, qr/WARNING: .*executor: out of background worker slots/) },
		'out of worker slots: the log says so');
	job_is($id, 'ready 0', 'the jobs wait');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('run')}),
		't', 'a client may take them');
	is(scalar(log_lines(0, qr/executor: out of background worker slots/)), 1, 'it is said once');
	$node->append_conf('postgresql.conf', "max_worker_processes = 3\n");
	$node->restart;
	ends_as($other, 'completed 1', 'with a slot they run');
	$node->append_conf('postgresql.conf', "jobq.max_executors = 0\n");
	$node->restart;
	$id = enqueue_sql('SELECT 1');
	is(sql('SELECT jobq.stop_handlers(), jobq.start_handlers()'),
		'0|t', 'jobq.max_executors = 0: stop and start');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('run')}),
		't', 'clients take the jobs');
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

subtest 'promotion' => sub {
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
		'no worker in recovery');
	$primary->stop('immediate');
	$standby->promote;
	$node = $standby;
	ends_as($waiting, 'completed 1', 'after promotion what waited runs');
	ends_as($id, 'completed 2', 'and what ran on the old primary runs again, counted');
	verify_ok($standby);
	$standby->stop;
	server_alive_ok($standby);
};

done_testing();
