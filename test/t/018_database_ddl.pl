# jobq's processes do not block commands that need exclusive access to a database. A role that may
# not run such a command cannot use it to disrupt them.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', extension => 0, conf => <<'CONF');
jobq.scheduler_idle_timeout = 1h
jobq.executor_idle_timeout = 1h
jobq.stop_timeout = 100ms
jobq.max_databases = 3
allow_in_place_tablespaces = on
# An autovacuum worker logs the same error as ours would if its database has been dropped.
autovacuum = off
CONF
sql(q{CREATE ROLE dev LOGIN CREATEDB; CREATE ROLE stranger LOGIN CREATEDB;
	CREATE TABLESPACE other OWNER dev LOCATION ''; CREATE DATABASE app OWNER dev});
sql(q{CREATE EXTENSION jobq;
	CREATE FUNCTION slow(jsonb) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(3600)';
	SELECT jobq.create_queue('slow'), jobq.set_handler('slow', 'slow', timeout => '1 day'), jobq.enqueue('slow');
	SELECT jobq.create_queue('ticks'), jobq.schedule('tick', 'every 1 second', 'ticks')}, 'app');
my $dev = JobqSession->new($node, user => 'dev');

# Waits until the database has a scheduler and a running handler. Returns their PIDs.
sub busy
{
	my ($db) = @_;
	my $processes = "FROM pg_stat_activity WHERE datname = '$db'
		AND (backend_type = 'jobq scheduler' OR backend_type = 'jobq executor' AND wait_event = 'PgSleep')";
	becomes("SELECT count(*) = 2 $processes",
		"a scheduler and a handler are running in database $db");
	return sql("SELECT array_agg(pid ORDER BY pid) $processes");
}

subtest "failed commands leave jobq's processes running" => sub {
	my $before = busy('app');
	my $stranger = JobqSession->new($node, user => 'stranger');
	my @commands = (
		'DROP DATABASE app',
		'DROP DATABASE app WITH (FORCE)',
		'CREATE DATABASE x TEMPLATE app',
		'ALTER DATABASE app SET TABLESPACE other',
		'ALTER DATABASE app RENAME TO x');

	is($stranger->state($_), '42501', "rejected for a non-owner: $_") for @commands;
	$stranger->close;
	for (@commands[ 0 .. 3 ])
	{
		is($dev->state("BEGIN; $_"), '25001', "rejected in a transaction block: $_");
		$dev->query('ROLLBACK');
	}
	my $client = JobqSession->new($node, db => 'app');
	is($dev->state('DROP DATABASE app'), '55006',
		'DROP DATABASE fails while a client is connected');
	$client->close;
	is(busy('app'), $before, 'no failed command terminated a jobq process');
};

subtest 'copying, renaming and moving a busy database' => sub {
	is($dev->state('CREATE DATABASE copy TEMPLATE app'),
		'00000', 'a busy database can be used as a template');
	is(sql(q{SELECT state, attempt FROM jobq.jobs WHERE queue = 'slow'}, 'copy'),
		'ready|0', 'the running job is released before the database is copied');
	busy('app');
	is($dev->state('ALTER DATABASE app SET TABLESPACE other'),
		'00000', 'a busy database can be moved to another tablespace');
	busy('app');
	is($dev->state('BEGIN; ALTER DATABASE app RENAME TO never; ROLLBACK'),
		'00000', 'renaming a busy database can be rolled back');
	busy('app');
	is($dev->state('ALTER DATABASE app RENAME TO renamed'),
		'00000', 'a busy database can be renamed');
	busy('renamed');
	is(sql(q{SELECT attempt FROM jobq.jobs WHERE queue = 'slow'}, 'renamed'),
		'1', 'the interruptions do not count as attempts');
	my $now = sql('SELECT now()');
	becomes(
		"SELECT last_run > '$now' FROM jobq_internal.schedule",
		'the schedule keeps firing after the rename',
		db => 'renamed');
	verify_ok($node, undef, $_) for qw(renamed copy);
};

subtest 'dropping a busy database' => sub {
	is($dev->state('DROP DATABASE renamed'), '00000', 'a busy database can be dropped');
	is((sqlstate_of($node, "SELECT jobq.dequeue('ticks')", 'copy'))[0],
		'55000', 'dequeue() fails in an unadopted copy');
	is((sqlstate_of($node, "SET jobq.test = on; SELECT jobq.dequeue('ticks')", 'copy'))[0],
		'00000', 'dequeue() works in an unadopted copy with jobq.test on');
	sql('SELECT jobq.adopt()', 'copy');
	busy('copy');
	my $client = JobqSession->new($node, db => 'copy', user => 'dev');
	is($dev->state('DROP DATABASE copy WITH (FORCE)'),
		'00000', 'a non-superuser owner can use DROP DATABASE WITH (FORCE)');
	$client->close;
};

subtest 'jobq in the default template' => sub {
	sql('CREATE EXTENSION jobq', 'template1');
	becomes(
		q{SELECT count(*) = 1 FROM pg_stat_activity
			WHERE datname = 'template1' AND backend_type = 'jobq scheduler'},
		'the template has a scheduler');
	# Create more databases than jobq.max_databases.
	for (1 .. 4)
	{
		$dev->query('CREATE DATABASE test');
		is( sql(q{SELECT jobq.create_queue('q'), jobq.enqueue('q') > 0;
				SELECT count(*) FROM jobq.dequeue('q')},
				'test'),
			"t|t\n1",
			"database $_ runs jobs");
		verify_ok($node, undef, 'test');
		# Let the scheduler finish starting, or it would log that its database does not exist.
		poll_until(
			'the scheduler has started',
			q{SELECT count(*) = 1 FROM pg_stat_activity
				WHERE datname = 'test' AND backend_type = 'jobq scheduler'}
		);
		$dev->query('DROP DATABASE test');
	}
};

$dev->close;
unlike(
	slurp_file($node->logfile),
	qr/database .* does not exist/,
	'no process was started for a dropped database');
server_alive_ok($node);
done_testing();
