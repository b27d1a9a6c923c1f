# Copies of jobq's tables refer to roles by name, and do not need those roles to exist.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main');
my $dir = PostgreSQL::Test::Utils::tempdir();

sql(q{CREATE ROLE kept SUPERUSER; CREATE ROLE gone SUPERUSER;
	SET ROLE kept; SELECT jobq.create_queue('a'), jobq.enqueue('a');
	SET ROLE gone; SELECT jobq.create_queue('b'), jobq.schedule('s', '@yearly', 'b')});
my @tables = split /\n/, sql(
	q{SELECT oid::regclass FROM pg_class
	WHERE relkind = 'r' AND relnamespace::regnamespace::text LIKE 'jobq%'});
sql(join '', map { "COPY $_ TO '$dir/$_' (FORMAT binary);" } @tables);
$node->command_ok([ 'pg_dump', '-Fc', '-f', "$dir/dump", 'postgres' ], 'the dump succeeds');

# The old OIDs now have other names, as they could on another server.
sql('ALTER ROLE kept RENAME TO x; ALTER ROLE gone RENAME TO y; CREATE ROLE kept');

subtest 'binary COPY' => sub {
	my $load = join '',
	  map { "CREATE TEMP TABLE \"$_\" (LIKE $_); COPY \"$_\" FROM '$dir/$_' (FORMAT binary);" }
	  @tables;
	is(sql(qq{$load SELECT owner FROM "jobq_internal.queue" ORDER BY name}),
		"kept\ngone", 'binary COPY works for every table and preserves role names');

	for ([ q{'x'::jobq_internal.role::bytea}, '22021' ], [ q{repeat('x', 64)}, '42622' ])
	{
		my ($value, $expected) = @$_;
		my ($state) = sqlstate_of(
			$node,
			"COPY (SELECT $value) TO '$dir/bad' (FORMAT binary);
			CREATE TEMP TABLE bad (r jobq_internal.role); COPY bad FROM '$dir/bad' (FORMAT binary)");
		is($state, $expected, "binary input rejects $value");
	}
};

subtest 'a restore tolerates missing roles' => sub {
	sql('CREATE ROLE app; CREATE DATABASE copy OWNER app');
	$node->command_ok(
		[ 'pg_restore', '--single-transaction', '-d', 'copy', "$dir/dump" ],
		'pg_restore succeeds although a queue owner is missing');
	is((sqlstate_of($node, 'DROP ROLE kept'))[0],
		'2BP01', "a restored queue's owner cannot be dropped");
	sql(q{SET ROLE app; SELECT jobq.adopt(), jobq.create_queue('b')}, 'copy');
	is(sql('SELECT owner FROM jobq.schedules', 'copy'),
		'app', "the database owner can take over the missing role's schedule");
	verify_ok($node, undef, 'copy');
};

done_testing();
