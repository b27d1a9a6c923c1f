# PostgreSQL 19's REPACK. The concurrent form hides rows from older snapshots, so jobq refuses it on
# its tables. The other forms are as safe as VACUUM FULL.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', conf => "wal_level = logical\nmax_wal_senders = 4\n");
need(sql('SHOW server_version_num') >= 190000, 'PostgreSQL 19');

sql(q{
	CREATE ROLE maintainer IN ROLE pg_maintain;
	GRANT USAGE ON SCHEMA jobq, jobq_internal TO maintainer;
	CREATE TABLE own (id int PRIMARY KEY);
	CREATE TABLE sent (job_id bigint);
	SELECT jobq.create_queue('q', keep_completed => '1 day')});
my @tables = split /\n/, sql(
	q{SELECT oid::regclass FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'});
cmp_ok(scalar @tables, '>', 50, 'there are tables to repack');

for my $role ('NONE', 'maintainer')
{
	my @commands = (
		(map { "REPACK (CONCURRENTLY) $_" } @tables),
		'REPACK (VERBOSE, CONCURRENTLY on) job',
		'REPACK (CONCURRENTLY) job USING INDEX job_pkey');
	my (undef, undef, $errors) = $node->psql(
		'postgres',
		join(';', "SET ROLE $role", 'SET search_path = jobq_internal', @commands),
		on_error_stop => 0);
	is( scalar(() = $errors =~ /ERROR:  cannot rewrite jobq\S+ while it is in use/g),
		scalar @commands,
		"role $role cannot repack any of jobq's tables concurrently");
}
is((sqlstate_of($node, 'REPACK (CONCURRENTLY) own'))[1], '', 'other tables are not affected');

my $script = $node->basedir . '/load.sql';
append_to_file(
	$script, q{
	INSERT INTO sent SELECT jobq.enqueue('q', group_key => g, delay => d)
		FROM unnest('{NULL,g}'::text[]) g, unnest('{NULL,20 ms}'::interval[]) d;
	SELECT 1 / jobq.complete(job_id, token)::int FROM jobq.dequeue('q', 10);
});
my $load = start_pgbench('-c', 2, '-R', 200, '-f', $script);
for my $form ('%s', '(CONCURRENTLY off) %s', '%s USING INDEX job_pkey')
{
	my $sent = sql('SELECT count(*) FROM sent');
	poll_until('the load is running', "SELECT count(*) > $sent + 100 FROM sent");
	sql(sprintf "REPACK $form", 'jobq_internal.job');
}
stop_pgbench_ok($load, 'every valid token is accepted during a plain REPACK');
becomes(
	sub {
		sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 1000, group_batch => 64)});
		return sql(
			q{SELECT job_id FROM sent
			EXCEPT SELECT job_id FROM jobq.jobs WHERE state = 'completed'}) eq '';
	},
	'every job completes');
verify_ok($node);
server_alive_ok($node);
done_testing();
