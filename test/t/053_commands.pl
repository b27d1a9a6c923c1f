# How a SQL command runs: its transactions, attempts, evidence and lifetime.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', test => 1, conf => "log_statement = none\ndeadlock_timeout = 50ms\n");
my $me = command_user('me');
my $gate = JobqSession->new($node);
my $wait = 'SELECT pg_advisory_lock_shared(1)';

$me->query(
	q{CREATE TABLE t (tag text); CREATE SEQUENCE s;
	CREATE TABLE parent (id int PRIMARY KEY);
	CREATE TABLE child (id int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)});
sql('CREATE TABLE theirs ()');

sub count { return sql("SELECT count(*) FROM t WHERE tag = '$_[0]'"); }
sub run_schedule { return $me->query("SELECT jobq.run_schedule('$_[0]')"); }

sub schedule
{
	my ($name, $command, $cron) = @_;
	$cron //= '@yearly';
	return $me->query("SELECT jobq.schedule_sql('$name', '$cron', " . quoted($command) . ')');
}

sub await_gate
{
	return poll_until(
		'the command is waiting',
		q{SELECT count(*) > 0 FROM pg_stat_activity WHERE backend_type = 'jobq command' AND wait_event = 'advisory'}
	);
}

subtest transactions => sub {
	like(outcome_of($me, $_), qr/^completed/, $_)
	  for 'BEGIN; SELECT 1; COMMIT', 'CREATE INDEX CONCURRENTLY ON t (tag)',
	  q{SET lock_timeout = '5s'; REINDEX TABLE CONCURRENTLY t},
	  'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE READ ONLY; SELECT 1',
	  'SET default_transaction_read_only = on; SELECT 1', 'DISCARD ALL', 'NOTIFY a';
	outcome_of($me, q{INSERT INTO t VALUES ($1 ->> 'k')}, q{'{"k": "payload"}'});
	is(count('payload'), 1, '$1 is the payload');
	for my $failure ('SELECT 1 / 0', 'BEGIN', 'INSERT INTO child VALUES (1)')
	{
		like(outcome_of($me, "INSERT INTO t VALUES ('undone'); $failure"), qr/^dead/, $failure);
	}
	is(count('undone'), 0, 'a failed command has written nothing');
	like(
		outcome_of($me, 'SELECT pg_sleep(600)', q{timeout => '100 ms'}),
		qr/^dead.*timed out/,
		'the timeout applies');
	for my $days (7, 365)
	{
		sql("ALTER ROLE me SET app.days = $days");
		outcome_of($me, q{INSERT INTO t VALUES (current_setting('app.days'))});
		is(count($days), 1, "a run sees the role's current settings");
	}
};

# Each case has the state or refusal, and the number of rows that it leaves.
subtest scripts => sub {
	my $write = q{INSERT INTO t VALUES ('script')};
	my $conflict =
	  q{DO $$BEGIN IF nextval('s') = 1 THEN RAISE serialization_failure; END IF; END$$};
	$me->query(
		qq{CREATE PROCEDURE commits() LANGUAGE plpgsql AS \$\$BEGIN $write; COMMIT; END\$\$;
		CREATE TABLE whole (n int) PARTITION BY LIST (n); CREATE TABLE one PARTITION OF whole FOR VALUES IN (1)}
	);
	for (
		[ "$write; COMMIT; VACUUM t", 'completed 1' ],
		[ "$write; VACUUM t", '25001 0' ],
		[ q{SET LOCAL lock_timeout = '1s'; REINDEX TABLE CONCURRENTLY t}, '25001 0' ],
		[ 'BEGIN; VACUUM t; COMMIT', '25001 0' ],
		[ "VACUUM t; VACUUM parent; REINDEX TABLE CONCURRENTLY parent; $write", 'completed 1' ],
		[ 'ALTER TABLE whole DETACH PARTITION one CONCURRENTLY; DROP TABLE one', 'completed 0' ],
		[ 'CALL commits(); COMMIT; CALL commits(); COMMIT', 'completed 2' ],
		[ 'CALL commits(); CALL commits()', 'dead 0' ],
		[ "BEGIN; $write; COMMIT; SET lock_timeout = '5s'; VACUUM t", 'completed 1' ],
		[ "BEGIN; $write; COMMIT AND CHAIN; $write; COMMIT; BEGIN; COMMIT", 'completed 2' ],
		[ "$write; COMMIT; $write; SELECT 1 / 0", 'dead 1' ],
		[ "BEGIN; $write; ROLLBACK; $write", 'completed 1' ],
		[ "BEGIN; $write; ROLLBACK; COMMIT", 'completed 0' ],
		[ "LOCK t; SET work_mem = '8MB'; $write; SELECT 1 / 0", 'dead 0' ],
		[ "COMMIT; CREATE TEMP TABLE w (); COMMIT; COMMIT; TABLE w; $write", 'completed 1' ],
		[ 'COMMIT', 'completed 0' ],
		[ "$write; COMMIT; $conflict", 'dead 1' ],
		[ "SELECT; COMMIT; $conflict", 'dead 0' ],
		[ "SET work_mem = '8MB'; VACUUM parent; $write; $conflict", 'completed 1' ],
		[ "$write; $conflict; COMMIT", 'completed 1' ])
	{
		my ($script, $expected) = @$_;
		sql(q{DELETE FROM t WHERE tag = 'script'; ALTER SEQUENCE s RESTART});
		my $state = $me->state('SELECT jobq.enqueue_sql(' . quoted($script) . ')');
		if ($state eq '00000')
		{
			my $id = sql('SELECT max(job_id) FROM jobq.commands');
			poll_until('the job finishes', sub { hurry($id) });
			$state =
			  sql("SELECT state || coalesce(warning, '') FROM jobq.commands WHERE job_id = $id");
		}
		is("$state " . count('script'), $expected, $script);
	}
	like(
		outcome_of(
			$me,
			'CREATE TEMP TABLE w AS SELECT now() AS at, 1 FROM pg_sleep(0.01); COMMIT; SELECT FROM w WHERE at < now()'
		),
		qr/SELECT 1/,
		'each part has its own time');
};

subtest attempts => sub {
	for (
		[ 'deadlock_detected', '', undef, 4 ],
		[ 'serialization_failure', '', undef, 4 ],
		[ 'deadlock_detected', '', 'max_attempts => 1', 1 ],
		[ 'deadlock_detected', q{INSERT INTO t VALUES ('x'); COMMIT;}, undef, 1 ],
		[ 'division_by_zero', '', undef, 1 ],
		[ 'division_by_zero', '', 'max_attempts => 2', 2 ])
	{
		my ($error, $first, $options, $starts) = @$_;
		my $before = sql(q{SELECT nextval('s')});
		my $id =
		  start_command($me, "DO \$\$BEGIN PERFORM nextval('s'); $first RAISE $error; END\$\$",
			$options);
		poll_until('the job dies', sub { hurry($id) });
		is(sql(q{SELECT last_value FROM s}) - $before,
			$starts, "$error, $first " . ($options // 'by default') . ": $starts starts");
	}
};

subtest chains => sub {
	my $first = start_command($me, q{INSERT INTO t VALUES ('first')}, q{delay => '100 ms'});
	is( outcome_of($me, q{SELECT FROM t WHERE tag = 'first'}, "after => '{$first}'"),
		'completed|SELECT 1',
		'a command waits for its dependency');
	$first = start_command($me, 'SELECT 1 / 0', q{delay => '100 ms'});
	like(outcome_of($me, 'SELECT', "after => '{$first}'"),
		qr/^cancelled/, 'and is cancelled if that dies');
};

subtest evidence => sub {
	my $id = start_command($me, q{DO $$BEGIN RAISE NOTICE 'before'; RAISE 'boom'; END$$});
	like(
		finished($id),
		qr/^dead\|SQL command failed \(SQLSTATE P0001\).*boom/s,
		'the error is kept');
	like(sql('SELECT message FROM jobq.problems()'), qr/Last error: boom/, 'problems() shows it');
	like(job_log($id), qr/before/, 'and so are the notices');
	like(
		outcome_of(
			$me,
			q{DO $$DECLARE n int; BEGIN FOR n IN VALUES (1), (2) LOOP COMMIT; RAISE 'in a loop'; END LOOP; END$$}
		),
		qr/^dead.*in a loop/s,
		'also if a cursor has outlived a commit');
	like(slurp_file($node->logfile), qr/ERROR:  boom.*?jobq job $id\b/s, 'the server logs it');

	sql('ALTER ROLE me SET log_min_duration_statement = 0');
	outcome_of($me, 'SELECT 4711');
	like(slurp_file($node->logfile), qr/duration: .* SELECT 4711/, 'and durations');
	sql('ALTER ROLE me RESET log_min_duration_statement');

	sql('ALTER ROLE me SET log_statement = ddl');
	finished($id = start_command($me, 'SELECT'));
	like(slurp_file($node->logfile), qr/job=$id user=me database=postgres/, 'and who runs it');
	sql('ALTER ROLE me RESET log_statement; ALTER ROLE me SET log_lock_waits = on');

	$gate->query('SELECT pg_advisory_lock(1)');
	$id = start_command($me, $wait, q{timeout => '1 s'});
	finished($id);
	my $nlogged = () =
	  slurp_file($node->logfile) =~ /still waiting[^\n]*\n(?:[^\n]*\n){1,2}[^\n]*job $id\b/g;
	ok($nlogged <= 2, "a lock wait is logged $nlogged times, rather than at each tick");
	$id = start_command($me, "DO \$\$BEGIN RAISE NOTICE 'half way'; END\$\$; $wait");
	await_gate();
	like(sql("SELECT progress FROM jobq.job($id)"), qr/half way/, 'a notice is live progress');
	is( sql(q{SELECT usename, application_name FROM pg_stat_activity WHERE wait_event = 'advisory'}
		),
		"me|jobq job $id",
		'pg_stat_activity names the role and job');
	$gate->query('SELECT pg_advisory_unlock(1)');
	finished($id);

	sql(q{ALTER ROLE me SET client_min_messages = error; ALTER ROLE me SET client_encoding = LATIN1}
	);
	$id = start_command($me, q{DO $$BEGIN RAISE WARNING '%', U&'caf\00e9 \65e5'; END$$});
	finished($id);
	is(sql("SELECT warning = U&'caf\\00e9 \\65e5' FROM jobq.commands WHERE job_id = $id"),
		't', "the role's client settings don't affect a warning");
	$me->query("SELECT jobq.delete_jobs('{$id}')");

	my @kinds = map {
		sql('SELECT jobq._error_kind('
			  . quoted(outcome_of($me, "DO \$\$BEGIN RAISE '$_'; END\$\$") =~ s/^dead.//r) . ')')
	} 'source 17 is late', 'source 18 is late', 'no balance';
	is($kinds[0], $kinds[1], 'kinds ignore numbers');
	isnt($kinds[0], $kinds[2], 'but differ by message');
	like($kinds[2], qr/^SQL command failed \(SQLSTATE P0001\) #\w{8}$/, 'without showing it');
	outcome_of($me, "DO \$\$BEGIN RAISE '$_'; END\$\$") for qw(one two three);
	is(sql(q{SELECT fix IS NULL FROM jobq.problems() WHERE message ~ 'various errors'}),
		't', 'problems() offers no bulk retry of unrelated commands');
	like(
		outcome_of($me, 'SELECT; DO $$BEGIN COMMIT; END$$'),
		qr/HINT: .*put COMMIT/,
		'a misplaced COMMIT has a hint');
	$id = start_command($me, 'ANALYZE pg_database');
	finished($id);
	is(sql("SELECT warnings FROM jobq.commands WHERE job_id = $id"),
		0, 'skipping a catalog is expected');

	schedule('tidy', 'VACUUM theirs');
	finished(run_schedule('tidy'));
	is(problem_kinds('sql.tidy'), 'command_warning', 'a skipped table is a problem');
	schedule('tidy', 'VACUUM t');
	finished(run_schedule('tidy'));
	is(problem_kinds('sql.tidy'), '', 'until a run has no warning');
	is( $me->query(
			q{SELECT command, result, warning LIKE '%skipping%', duration > '0' AND started_at < now()
			FROM jobq.schedule_runs WHERE schedule = 'tidy' ORDER BY scheduled_at}),
		qq{VACUUM theirs|"VACUUM"|t|t\nVACUUM t|"VACUUM"||t},
		'the history shows what each run did');
	$id = start_command($me, 'VACUUM theirs');
	finished($id);
	like(problem_kinds('sql@me'), qr/command_warning/, "a one-off command's warning is reported");
	$me->query("SELECT jobq.delete_jobs('{$id}')");
	unlike(problem_kinds('sql@me'), qr/command_warning/, 'until its job is deleted');
};

subtest transaction_timeout => sub {
	plan skip_all => 'needs PostgreSQL 17' if sql('SHOW server_version_num') < 170000;
	like(
		outcome_of(
			$me, q{SET transaction_timeout = '100 ms'; DO $$BEGIN PERFORM pg_sleep(600); END$$}),
		qr/^dead.*25P04.*transaction_timeout/s);
};

subtest 'a long run' => sub {
	$gate->query('SELECT pg_advisory_lock(1)');
	schedule('slow', "$wait; INSERT INTO t VALUES ('slow')", '1 second');
	becomes(sub { problem_kinds('sql.slow') eq 'long_command' }, 'it is a problem');
	my $waiting = $me->query(q{SELECT jobq.enqueue('sql.slow')});
	like(sql("SELECT * FROM jobq.explain_job($waiting)"), qr/never overlap/, 'an extra run waits');
	$me->query(q{SELECT jobq.unschedule('slow')});
	like(finished($waiting), qr/^cancelled/, 'unschedule cancels that one');
	$gate->query('SELECT pg_advisory_unlock(1)');
	becomes(sub { count('slow') == 1 }, 'and lets the running command finish');
};

subtest lifetime => sub {
	schedule('self', q{SELECT jobq.unschedule('self'); INSERT INTO t VALUES ('self')}, '1 second');
	becomes(sub { count('self') == 1 }, 'a command can unschedule itself');
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'sql.self'}), 1, 'and runs once');

	schedule('bad', 'SELECT 1 / 0');
	my @runs = map { my $id = run_schedule('bad'); finished($id); $id } 1 .. 3;
	$me->query(q{SELECT jobq.alter_queue('sql.bad', keep_completed => '5 days')});
	schedule('bad', 'SELECT 2 / 0');
	is(sql(q{SELECT keep_completed FROM jobq.queues WHERE queue = 'sql.bad'}),
		'5 days', "redeclaring keeps the queue's settings");
	advance_clock('91 days');
	becomes(
		"SELECT array_agg(job_id) = '{$runs[2]}' FROM jobq.dead_letters WHERE queue = 'sql.bad'",
		'dead runs expire, except the latest');
	schedule('bad', 'SELECT 3');
	$me->query("SELECT jobq.redrive('sql.bad', '{$runs[2]}')");
	is(finished($runs[2]), 'completed|SELECT 1', 'a redriven run uses the current text');
	is(sql("SELECT command FROM jobq.commands WHERE job_id = $runs[2]"), 'SELECT 3', 'and says so');
	becomes(
		sub {
			advance_clock('10 days');
			return sql('SELECT count(*) FROM jobq_internal.job_command WHERE job_id = ' . $runs[2])
			  == 0;
		},
		"a command's text goes away with its job");
};

verify_ok($node);
server_alive_ok($node);
done_testing();
