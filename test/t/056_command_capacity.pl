# How SQL commands share the server, and when they start: under load, while no scheduler is running,
# and in a copy of their database.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use JobqSession;
use Test::More;

$node =
  jobq_node('main', test => 1, conf => "jobq.scheduler_idle_timeout = 1\nlog_statement = none\n");
my $me = command_user('me');
my $wait = 'SELECT pg_advisory_lock_shared(1)';
my $running = q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq command'};

$me->query('CREATE TABLE t (tag text)');

sub explanation { return sql("SELECT * FROM jobq.explain_job($_[0])"); }

subtest limits => sub {
	my $gate = JobqSession->new($node);
	$gate->query('SELECT pg_advisory_lock(1)');
	my @jobs = map { start_command($me, $wait) } 1 .. 3;
	becomes(
		"SELECT ($running AND wait_event = 'advisory') = 2",
		'one-off commands take half of the limit');
	like(explanation($jobs[2]), qr/half.*max_worker_processes/, 'the next says why it waits');
	for my $n (1 .. 3)
	{
		push @jobs,
		  $me->query(
			"SELECT jobq.run_schedule('s$n') FROM jobq.schedule_sql('s$n', '\@yearly', '$wait')");
		poll_until('it starts', "SELECT state = 'active' FROM jobq.job($jobs[-1])") if $n < 3;
	}
	like(explanation($jobs[-1]), qr/limit of 4.*max_worker_processes/, 'schedules take the rest');
	is(problem_kinds('sql.s3'), 'max_commands', 'and problems() names the setting');

	configure("jobq.max_commands = 100\n");
	becomes(
		"SELECT ($running) = 4 AND count(*) > 0 FROM jobq.explain_job($jobs[-1]) e
		WHERE e::text LIKE '%max_worker_processes%'", 'worker slots cap the limit');
	sql('CREATE DATABASE other');
	sql(q{CREATE EXTENSION jobq; CREATE FUNCTION nop(jsonb) RETURNS int RETURN 1;
		SELECT jobq.create_queue('q', keep_completed => '1 day'), jobq.set_handler('q', 'nop'), jobq.enqueue('q')},
		'other');
	becomes(
		q{SELECT state = 'completed' FROM jobq.jobs},
		"another database's handler still runs",
		db => 'other');
	$gate->close;
	like(finished($_), qr/^completed/, 'every command runs in the end') for @jobs;
	configure("jobq.max_commands = -1\n");
};

subtest 'a command starts while no scheduler is running' => sub {
	my $failing = q{SELECT 1 / count(*) FROM t WHERE tag = 'fixed'};
	my $dead = start_command($me, $failing);
	finished($dead);
	$me->query(q{INSERT INTO t VALUES ('fixed'); SELECT jobq.create_queue('app')});
	my $delayed = start_command($me, 'SELECT', q{delay => '1 day'});
	my $first = $me->query(q{SELECT jobq.enqueue('app')});
	my $dependent = start_command($me, 'SELECT', "after => '{$first}'");
	$me->query(q{SELECT jobq.pause_queue('sql.s2')});
	my $paused = $me->query(q{SELECT jobq.run_schedule('s2')});
	for (
		q{SELECT jobq.enqueue_sql('SELECT')},
		q{SELECT jobq.enqueue_sql('SELECT', delay => '1 s')},
		q{SELECT jobq.run_schedule('s1')},
		"SELECT $dead FROM jobq.redrive('sql\@me')",
		"SELECT $delayed FROM jobq.run_now('{$delayed}')",
		"SELECT $paused FROM jobq.resume_queue('sql.s2')",
		"SELECT $dependent FROM jobq.dequeue('app') j, jobq.complete(j.job_id, j.token)")
	{
		poll_until('the scheduler exits',
			q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
		like(finished($me->query($_)), qr/^completed/, $_);
	}
};

subtest 'a copy runs no command until it is adopted' => sub {
	sql(q{CREATE TABLE ticks (); SELECT jobq.schedule_sql('tick', '1 second', 'INSERT INTO ticks DEFAULT VALUES')},
		'other');
	sql('CREATE DATABASE clone TEMPLATE other');
	my $ticks = 'SELECT count(*) FROM ticks';
	my $copied = sql($ticks, 'clone');
	poll_until('the original runs', "SELECT ($ticks) > $copied + 2", db => 'other');
	is(sql($ticks, 'clone'), $copied, 'the clone does not');
	sql('SELECT jobq.adopt()', 'clone');
	becomes("SELECT ($ticks) > $copied", 'until adopt()', db => 'clone');
	sql('DROP DATABASE clone');
	sql('DROP DATABASE other');
};

subtest 'a running command is like a session' => sub {
	sql('CREATE DATABASE busy');
	sql(q{CREATE EXTENSION jobq; CREATE TABLE paid (); SELECT jobq.enqueue_sql(
		'INSERT INTO paid DEFAULT VALUES; COMMIT; SELECT pg_sleep(600)')}, 'busy');
	my $sleeping = "SELECT ($running AND wait_event = 'PgSleep')";
	poll_until('it has committed', "$sleeping = 1");
	like(
		(sqlstate_of($node, 'CREATE DATABASE copy TEMPLATE busy'))[1],
		qr/55006.*jobq command/s,
		'it prevents a copy');

	sql('CREATE DATABASE restored');
	my $dump = $node->basedir . '/dump';
	PostgreSQL::Test::Utils::system_or_bail('pg_dump', '-f', $dump, $node->connstr('busy'));
	$node->safe_psql('restored', PostgreSQL::Test::Utils::slurp_file($dump));
	sql('SELECT jobq.adopt()', 'restored');
	like(sql('SELECT state, last_error FROM jobq.jobs', 'restored'),
		qr/^dead.*copied/, 'and uses its attempt in a dump');
	is(sql('SELECT count(*) FROM jobq.verify()', 'restored'), 0, 'which is consistent');

	sql('BEGIN; SAVEPOINT s; DROP EXTENSION jobq; ROLLBACK TO s; COMMIT', 'busy');
	is(sql('SELECT state FROM jobq.jobs, pg_sleep(0.1)', 'busy'), 'active', 'it is still running');
	sql('DROP EXTENSION jobq', 'busy');
	becomes("$sleeping = 0", 'until the extension is dropped');
	sql("DROP DATABASE $_") for qw(busy restored);
};

subtest 'many schedules' => sub {
	my $declare = q{SELECT count(jobq.schedule_sql('many' || i, '@daily',
		format('INSERT INTO t VALUES (%L)', 'many' || i))) FROM generate_series};
	$me->query("$declare(1, 500) i");
	advance_clock(
		sql(q{SELECT min(next_run_at) - jobq.clock() FROM jobq.schedules WHERE name LIKE 'many%'}));
	becomes(
		q{SELECT count(DISTINCT tag) = 500 AND count(*) = 500 FROM t WHERE tag LIKE 'many%'},
		'500 schedules that are due together all run',
		long => 1);
	like(
		(sqlstate_of($node, "$declare(501, 1152) i"))[1],
		qr/53400: jobq\.max_queues/,
		'commands stay below three quarters of the queues');
};

verify_ok($node);
server_alive_ok($node);
done_testing();
