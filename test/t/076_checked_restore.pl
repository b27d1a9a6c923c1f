# adopt() must reject a restore whose queues do not match the dump's, and must recount the jobs
# otherwise.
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
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ], 'pg_dump succeeds');
command_ok([ 'pg_dump', '-Fc', '--inserts', '-f', "$dump.rows", $node->connstr('postgres') ],
	'pg_dump --inserts succeeds');
sql('DROP OWNED BY gone; DROP ROLE gone');

# Creates a database with the given queues, as a migration would, and waits for exact counters.
sub migrate
{
	my ($db, $queues) = @_;
	sql("CREATE DATABASE $db");
	sql("CREATE EXTENSION jobq; SELECT jobq.create_queue(q) FROM unnest('{$queues}'::text[]) q",
		$db);
	poll_until(
		'the counters become exact',
		'SELECT bool_and(exact) IS NOT FALSE FROM jobq.queues',
		db => $db);
	return;
}

# Restores a dump, ignoring errors.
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
	is((sqlstate_of($node, q{SELECT jobq.dequeue('mail')}, $db))[0],
		'55000', 'dequeue() fails after adopt() is rejected');
	return;
}

migrate('reordered', 'first,refund,mail');
sql(q{SELECT jobq.grant_queue('mail', 'app', '{consume}')}, 'reordered');
restore('reordered', '--data-only', '--table=ready', $dump);
is((sqlstate_of($node, q{SELECT jobq.dequeue('mail')}, 'reordered'))[0],
	'55000', 'dequeue() fails as soon as the restore has loaded any rows');
restore('reordered', $dump);
refused_ok('reordered', 'adopt() rejects queues that were created in a different order');
is(sql('SET ROLE app; SELECT payload FROM jobq.jobs', 'reordered'),
	'', "mismatched queue IDs do not expose another queue's job");
sql(q{SELECT jobq.drop_queue('refund', force => true)}, 'reordered');
refused_ok('reordered', 'adopt() still fails after dropping a mismatched queue');

migrate('partly', 'first,other');
my ($first) = (run_command([ 'pg_restore', '-f', '-', "$dump.rows" ]))[0] =~ /^(INSERT .*)/m;
is((sqlstate_of($node, "BEGIN; $first SELECT jobq.dequeue('first')", 'partly'))[0],
	'55000', 'dequeue() fails after the first INSERT of a restore');
restore('partly', "$dump.rows");
refused_ok('partly', 'adopt() rejects a restore with missing queues');

migrate('beside', 'first');
sql(q{SELECT count(jobq.enqueue('first')) FROM generate_series(1, 10)}, 'beside');
restore('beside', $dump);
refused_ok('beside', 'adopt() rejects a restore whose job IDs collide with existing jobs');

migrate('midway', '');
like(
	($node->psql('midway', 'SELECT jobq.adopt()'))[2],
	qr/WARNING:  this database has no queues/,
	'adopt() warns if the database has no queues');
restore('midway', '--data-only', '--table=job', $dump);
is((sqlstate_of($node, q{SELECT jobq.create_queue('early')}, 'midway'))[0],
	'55000', 'create_queue() fails during a restore');

migrate('twice', '');
restore('twice', $dump) for 1 .. 2;
refused_ok('twice', 'adopt() rejects a dump that was restored twice');

# If a tool truncates the tables, shared memory still has the old queues' counters and cursors.
migrate('emptied', 'first,refund,mail');
sql(q{SELECT count(jobq.enqueue('refund')) FROM generate_series(1, 10); SELECT count(*) FROM jobq.dequeue('refund', 20);
	SELECT 'TRUNCATE ' || string_agg(schemaname || '.' || tablename, ', ')
		FROM pg_tables WHERE schemaname ~ '^jobq' \gexec},
	'emptied');
restore('emptied', $dump);
sql(q{CREATE ROLE gone SUPERUSER; SELECT jobq.create_queue('later'); SELECT jobq.adopt()},
	'emptied');
is(sql('SELECT sum(ready), sum(active) FROM jobq.queues', 'emptied'),
	'2|0', 'adopt() recounts the jobs');
becomes(
	sub { sql(q{SET ROLE app; SELECT payload FROM jobq.dequeue('mail')}, 'emptied') eq '"mail"' },
	"adopt() restores a worker's access to its queue");
is(sql(q{SELECT kind FROM jobq.problems('1 day')}, 'emptied'),
	'unconfirmed_handler', 'recreating a missing role does not re-enable its handler');

# After a restore with --no-owner, the superuser owns every role's functions.
sql(q{CREATE FUNCTION replaced(jsonb) RETURNS int RETURN 1; SELECT jobq.set_handler('refund', 'replaced');
	DROP FUNCTION replaced; GRANT CREATE ON SCHEMA public TO app; SELECT jobq.grant_queue('mail', 'app', '{manage}');
	SET ROLE app; CREATE FUNCTION replaced(jsonb) RETURNS int RETURN 2;
	CREATE FUNCTION definer(jsonb) RETURNS int SECURITY DEFINER RETURN 3; SELECT jobq.set_handler('mail', 'definer')}
);
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ],
	"pg_dump succeeds with a tenant's functions");
migrate('ownerless', '');
restore('ownerless', '--no-owner', $dump);
is( sql('SELECT FROM jobq.adopt(); SELECT count(*), bool_or(usable) FROM jobq.handlers',
		'ownerless'),
	'3|f',
	'no handler is usable after a restore with --no-owner');

# Shared memory still has a block of ids from before the restore.
my $gone =
  sql(q{SELECT max(job_id) FROM jobq.enqueue_many('mail', to_jsonb(array_fill(1, '{1000}')))});
sql("SELECT jobq.delete_jobs('{$gone}')");
command_ok([ 'pg_dump', '-Fc', '-f', $dump, $node->connstr('postgres') ],
	'pg_dump succeeds after allocating many IDs');
for my $after ('NULL', "'{$gone}'")
{
	sql('DROP DATABASE IF EXISTS tried WITH (FORCE)');
	migrate('tried', 'trial');
	sql(q{SELECT jobq.enqueue('trial'); SELECT jobq.drop_queue('trial', force => true)}, 'tried');
	restore('tried', $dump);
	cmp_ok(sql("SELECT jobq.enqueue('mail', after => $after, after_dead => 'run')", 'tried'),
		'>', $gone,
		"a previously used database does not reuse IDs from the dump (after => $after)");
}

verify_ok($node, undef, 'emptied');
server_alive_ok($node);
done_testing();
