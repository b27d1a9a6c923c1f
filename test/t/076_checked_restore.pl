# adopt() accepts a restore only if the queues of the dump have arrived, and counts their jobs.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main');
my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';

sql(q{CREATE ROLE app; CREATE ROLE gone;
	SELECT jobq.create_queue(q), jobq.enqueue(q, to_jsonb(q)) FROM unnest('{dropped,mail,refund}'::text[]) q;
	SELECT jobq.drop_queue('dropped', force => true), jobq.grant_queue('mail', 'app', '{consume}');
	SELECT jobq.create_queue('inside'), jobq.grant_queue('inside', 'gone', '{manage}');
	SET ROLE gone; SELECT jobq.set_handler('inside', 'jsonb_pretty')});
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ], 'a dump');
command_ok([ 'pg_dump', '-Fc', '--inserts', '-f', "$dump.rows", $node->connstr('postgres') ],
	'and one with a statement for each row');
sql('DROP OWNED BY gone; DROP ROLE gone');

# Creates a database in which migrations have created these queues, and waits until they are counted.
sub migrate
{
	my ($db, $queues) = @_;
	sql("CREATE DATABASE $db");
	sql("CREATE EXTENSION jobq; SELECT jobq.create_queue(q) FROM unnest('{$queues}'::text[]) q",
		$db);
	poll_until('counted', 'SELECT bool_and(exact) IS NOT FALSE FROM jobq.queues', db => $db);
	return;
}

# pg_restore continues after an error.
sub restore
{
	my ($db, @arguments) = @_;
	run_log([ 'pg_restore', '--no-privileges', '-d', $node->connstr($db), @arguments ]);
	return;
}

sub refused_ok
{
	my ($db, $what) = @_;
	my (undef, undef, $error) = $node->psql($db, 'SELECT jobq.adopt()');
	like($error, qr/queues in this database do not match the restored dump.*HINT/s, $what);
	is((sqlstate_of($node, q{SELECT jobq.dequeue('mail')}, $db))[0], '55000', 'and no job runs');
	return;
}

migrate('reordered', 'first,refund,mail');
sql(q{SELECT jobq.grant_queue('mail', 'app', '{consume}')}, 'reordered');
restore('reordered', '--data-only', '--table=ready', $dump);
is((sqlstate_of($node, q{SELECT jobq.dequeue('mail')}, 'reordered'))[0],
	'55000', 'workers stop when the first rows arrive');
restore('reordered', $dump);
refused_ok('reordered', 'the queues were created in another order');
is(sql('SET ROLE app; SELECT payload FROM jobq.jobs', 'reordered'),
	'', 'the worker of mail does not read the refund');
sql(q{SELECT jobq.drop_queue('refund', force => true)}, 'reordered');
refused_ok('reordered', 'dropping one of them does not help');

migrate('partly', 'first,other');
my ($first) = (run_command([ 'pg_restore', '-f', '-', "$dump.rows" ]))[0] =~ /^(INSERT .*)/m;
is((sqlstate_of($node, "BEGIN; $first SELECT jobq.dequeue('first')", 'partly'))[0],
	'55000', 'workers stop at the first INSERT');
restore('partly', "$dump.rows");
refused_ok('partly', 'only some queues have arrived');

migrate('beside', 'first');
sql(q{SELECT count(jobq.enqueue('first')) FROM generate_series(1, 10)}, 'beside');
restore('beside', $dump);
refused_ok('beside', 'the queues have arrived, but other jobs have the ids of theirs');

migrate('midway', '');
like(
	($node->psql('midway', 'SELECT jobq.adopt()'))[2],
	qr/WARNING:  this database has no queues/,
	'nothing has arrived');
restore('midway', '--data-only', '--table=job', $dump);
is((sqlstate_of($node, q{SELECT jobq.create_queue('early')}, 'midway'))[0],
	'55000', 'no queue is created during a restore');

migrate('twice', '');
restore('twice', $dump) for 1 .. 2;
refused_ok('twice', 'the dump was restored twice');

# Shared memory still has the counters and cursors of the queues that a tool has deleted.
migrate('emptied', 'first,refund,mail');
sql(q{SELECT count(jobq.enqueue('refund')) FROM generate_series(1, 10); SELECT count(*) FROM jobq.dequeue('refund', 20);
	SELECT 'TRUNCATE ' || string_agg(schemaname || '.' || tablename, ', ')
		FROM pg_tables WHERE schemaname ~ '^jobq' \gexec},
	'emptied');
restore('emptied', $dump);
sql(q{CREATE ROLE gone SUPERUSER; SELECT jobq.create_queue('later'); SELECT jobq.adopt()},
	'emptied');
is(sql('SELECT sum(ready), sum(active) FROM jobq.queues', 'emptied'),
	'2|0', 'adopt() counts the jobs again');
becomes(
	sub { sql(q{SET ROLE app; SELECT payload FROM jobq.dequeue('mail')}, 'emptied') eq '"mail"' },
	'a worker gets USAGE and its job');
is(sql(q{SELECT kind FROM jobq.problems('1 day')}, 'emptied'),
	'unconfirmed_handler', 'a new role with the name of a missing one runs no code');

# With --no-owner, the functions of all roles belong to the superuser afterwards.
sql(q{CREATE FUNCTION replaced(jsonb) RETURNS int RETURN 1; SELECT jobq.set_handler('refund', 'replaced');
	DROP FUNCTION replaced; GRANT CREATE ON SCHEMA public TO app; SELECT jobq.grant_queue('mail', 'app', '{manage}');
	SET ROLE app; CREATE FUNCTION replaced(jsonb) RETURNS int RETURN 2;
	CREATE FUNCTION definer(jsonb) RETURNS int SECURITY DEFINER RETURN 3; SELECT jobq.set_handler('mail', 'definer')}
);
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ],
	'a dump with functions of a tenant');
migrate('ownerless', '');
restore('ownerless', '--no-owner', $dump);
is( sql('SELECT FROM jobq.adopt(); SELECT count(*), bool_or(usable) FROM jobq.handlers',
		'ownerless'),
	'3|f',
	'none runs as the superuser');

# Shared memory still has a block of ids from before the restore.
my $gone =
  sql(q{SELECT max(job_id) FROM jobq.enqueue_many('mail', to_jsonb(array_fill(1, '{1000}')))});
sql("SELECT jobq.delete_jobs('{$gone}')");
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ], 'a dump with many ids');
for my $after ('NULL', "'{$gone}'")
{
	sql('DROP DATABASE IF EXISTS tried WITH (FORCE)');
	migrate('tried', 'trial');
	sql(q{SELECT jobq.enqueue('trial'); SELECT jobq.drop_queue('trial', force => true)}, 'tried');
	restore('tried', $dump);
	cmp_ok(sql("SELECT jobq.enqueue('mail', after => $after, after_dead => 'run')", 'tried'),
		'>', $gone, "a database that has had a job gives out no id of the dump (after $after)");
}

verify_ok($node, undef, 'emptied');
server_alive_ok($node);
done_testing();
