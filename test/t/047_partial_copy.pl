# adopt() must refuse a copy in which jobs have lost their tickets, and offer a way forward.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', init => [ allows_streaming => 'logical' ]);
my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
my $incomplete = qr/55000: cannot adopt an incomplete copy/;

# Put jobs and groups into each table that can hold a ticket.
sql(q{
	SELECT jobq.create_queue(q, lease => '1 hour') FROM unnest('{plain,fifo}'::text[]) q;
	SELECT jobq.create_queue('parallel', lease => '1 hour', group_concurrency => 1);
	SELECT jobq.enqueue('plain') FROM generate_series(1, 3);
	SELECT jobq.enqueue(q, group_key => 'leased')
		FROM unnest('{fifo,parallel}'::text[]) q, generate_series(1, 2);
	SELECT jobq.dequeue('fifo'), jobq.dequeue('parallel');
	SELECT jobq.release(job_id, token, '1 hour') FROM jobq.dequeue('plain', 2) LIMIT 1;
	SELECT jobq.enqueue('plain', after => ARRAY[jobq.enqueue('plain')], after_dead => 'run');
	SELECT jobq.enqueue(q, group_key => g, delay => CASE g WHEN 'later' THEN interval '1 hour' END)
		FROM unnest('{fifo,parallel}'::text[]) q, unnest('{ready,later,paused}'::text[]) g;
	SELECT jobq.pause_group('fifo', 'paused'), jobq.pause_group('parallel', 'paused')});
my $jobs = sql('SELECT count(*) FROM jobq_internal.job');

sub copy_to
{
	my ($db, @options) = @_;
	sql("CREATE DATABASE $db");
	system_or_bail('pg_dump', '-Fc', '-f', $dump, @options, $node->connstr('postgres'));
	system_or_bail('pg_restore', '--single-transaction', '-d', $node->connstr($db), $dump);
	return;
}

# Checks that adopt() fails, and that it succeeds after following the hint.
sub recover_ok
{
	my ($server, $db) = @_;
	my (undef, $error) = sqlstate_of($server, 'SELECT jobq.adopt()', $db);
	like($error, $incomplete, "$db: adopt() is refused") or return;
	my ($fix) = $error =~ /HINT:.*(CREATE TABLE .*)\./;
	$server->safe_psql($db, "$fix; SELECT jobq.adopt()");
	is( $server->safe_psql(
			$db, q{SELECT count(*) FROM (SELECT job_id FROM jobq.jobs
				UNION ALL SELECT (job -> 'id')::bigint FROM stranded_jobs) j}),
		$jobs,
		"$db: every job is either adopted or set aside");
	becomes(
		'SELECT NOT EXISTS (TABLE jobq_internal.unresolved)',
		"$db: the dependents are updated",
		node => $server,
		db => $db);
	is( $server->safe_psql(
			$db, q{SELECT * FROM jobq.verify() WHERE rule NOT IN ('counters', 'group_empty')}),
		'',
		"$db: the remaining rows are consistent");
	return;
}

copy_to('whole');
like(
	(   sqlstate_of(
			$node, q{BEGIN; SELECT jobq.resume_group('fifo', 'paused');
			SELECT jobq.adopt()}, 'whole'))[1],
	qr/25001.*HINT:  Call jobq.adopt\(\) first/s,
	'a group that is about to get its ticket is not mistaken for damage');
is( (   sqlstate_of(
			$node, q{BEGIN; SELECT jobq.enqueue('fifo', group_key => 'new'), jobq.adopt(); COMMIT},
			'whole'))[1],
	'',
	'a whole copy is adopted, even with a job that has yet to join its group');
verify_ok($node, undef, 'whole');

for my $table (qw(ready delayed lease group_backlog job_group blocked_group group_use))
{
	copy_to("no_$table", "--exclude-table-data=jobq_internal.$table");
	recover_ok($node, "no_$table");
}

# On a subscriber, no other function could delete the jobs, because jobq is read-only there.
my $subscriber = jobq_node('subscriber', conf => "wal_retrieve_retry_interval = 10ms\n");
sql(q{SELECT 'CREATE PUBLICATION partial FOR TABLE ' || string_agg('jobq_internal.' || tablename, ',')
	FROM pg_tables WHERE schemaname = 'jobq_internal' AND tablename !~ '^(delayed|history)' \gexec});
$subscriber->safe_psql('postgres',
		'CREATE SUBSCRIPTION sub CONNECTION $$'
	  . $node->connstr('postgres')
	  . '$$ PUBLICATION partial');
poll_until(
	'the initial sync finishes',
	q{SELECT bool_and(srsubstate IN ('r', 's')) FROM pg_subscription_rel},
	node => $subscriber);
$subscriber->safe_psql('postgres', 'DROP SUBSCRIPTION sub');
recover_ok($subscriber, 'postgres');

server_alive_ok($_) for $node, $subscriber;
done_testing();
