# A router's objects must always belong to the bootstrap superuser, even on a server without the
# jobq library. A second superuser, admin, installs, updates and restores the router.
use strict;
use warnings;

use Cwd;
use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

my $shard = jobq_node('shard');
need_extension('plproxy', $shard);

# The router has a private copy of the installation, to which the test can add an update script.
my $root = Cwd::abs_path(PostgreSQL::Test::Utils::tempdir());
my ($bin, $share) = map { $shard->config_data($_) } '--bindir', '--sharedir';
system_or_bail('bash', '-c', '. scripts/lib/server.sh && jobq_make_prefix "$0" pg_config', $root);
system_or_bail('cp', glob("$share/extension/jobq_router*"), "$root$share/extension");
$node = jobq_node('router', preload => '', install => "$root$bin/..");

my $address = $shard->connstr('postgres') =~ s/'//gr;
my $install = 'CREATE EXTENSION jobq_router SCHEMA far CASCADE';
my $objects =
  q{SELECT i.type || ' ' || i.identity FROM pg_depend d, pg_identify_object(classid, objid, 0) i
	WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'jobq_router')
		AND NOT EXISTS (SELECT FROM pg_depend p WHERE (p.classid, p.objid, p.deptype) = (d.classid, d.objid, 'i'))
	UNION ALL VALUES ('schema far'), ('server jobq')};

sub as_role { return (sqlstate_of($node, "SET SESSION AUTHORIZATION $_[0]; $_[1]", $_[2]))[0]; }

# Checks that the router works, that it rejects ownership changes, and that admin owns none of its
# objects.
sub router_ok
{
	my ($name, $db) = @_;
	is(sql('SELECT queue FROM far.queues', $db), 'mail', "$name: the router works");
	is(as_role('admin', 'ALTER SCHEMA far OWNER TO app', $db),
		'42501', "$name: the router schema cannot be given away");
	is(as_role('app', q{SELECT far.plproxy_fdw_validator('{}', 0)}, $db),
		'42501', "$name: ordinary roles cannot call PL/Proxy's functions");
	is( sql(qq{($objects) INTERSECT SELECT i.type || ' ' || i.identity
			FROM pg_shdepend, pg_identify_object(classid, objid, 0) i
			WHERE refobjid = 'admin'::regrole
				AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())},
			$db),
		'',
		"$name: the installer owns no router objects");
	return;
}

sql(q{SELECT jobq.create_queue('mail')}, 'postgres', $shard);
sql('CREATE ROLE admin SUPERUSER LOGIN; CREATE ROLE app LOGIN; ALTER DATABASE postgres OWNER TO app;
	CREATE SCHEMA far AUTHORIZATION admin; GRANT ALL ON SCHEMA far TO app');

subtest 'installation requires a safe schema' => sub {
	is(as_role('admin', $install),
		'42501', 'installation fails if another role has CREATE on the schema');
	my $open = JobqSession->new($node, user => 'app');
	$open->query('BEGIN; CREATE FUNCTION far.job(int) RETURNS int RETURN 1');
	sql('REVOKE CREATE ON SCHEMA far FROM app');
	is(as_role('admin', $install),
		'55006', 'installation fails while another role has an uncommitted object in the schema');
	$open->close;
	for ([ 'FUNCTION far.job(int)', 'RETURNS int RETURN 1' ], [ 'SCHEMA plproxy', '' ])
	{
		sql("CREATE @$_; ALTER $_->[0] OWNER TO app");
		is(as_role('admin', $install), '42501', "installation fails if another role owns $_->[0]");
		sql("DROP $_->[0]");
	}
	sql('SET ROLE app;
		CREATE SCHEMA jobq;
		CREATE TYPE jobq.delivery AS ();
		CREATE SCHEMA jobq_internal CREATE TABLE job ()'
	);
	my $early = JobqSession->new($node, user => 'app');
	$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql("SET ROLE admin; BEGIN ISOLATION LEVEL SERIALIZABLE; $install; COMMIT; GRANT CREATE ON SCHEMA far TO app"
	);
	is($early->state('CREATE TABLE far.t ()'),
		'40001', "an old snapshot does not bypass the router's ownership check");
	$early->close;
	is(sql(q{SELECT to_regproc('jobq_router.forward')}),
		'', 'no relay is installed for a fake jobq schema');
	is( as_role(
			'app',
			'CREATE TABLE t (id serial PRIMARY KEY); CREATE TEMP TABLE u (); GRANT ALL ON t TO admin; DROP TABLE t'
		),
		'00000',
		'other DDL works');
};

subtest 'the ownership check covers objects created after a snapshot' => sub {
	my $early = JobqSession->new($node);
	$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; SAVEPOINT s');
	sql("SET ROLE admin;
		SELECT jobq_router.set_shards(ARRAY['$address']);
		CREATE TABLE far.late (id serial PRIMARY KEY);
		SET ROLE app; CREATE FUNCTION public.job(int) RETURNS int RETURN 1");
	is($early->state("ROLLBACK TO s; $_"), '42501', $_)
	  for 'ALTER SERVER jobq OWNER TO app', 'ALTER TABLE far.late OWNER TO app',
	  'ALTER EXTENSION jobq_router ADD FUNCTION public.job';
	$early->close;
};

subtest 'router objects cannot change owner' => sub {
	my @objects = split /\n/, sql($objects);
	my $session = JobqSession->new($node);
	cmp_ok(scalar @objects, '>', 150, 'the router has more than 150 objects');
	$session->query('SET session_replication_role = replica');
	for my $role ('app', 'pg_database_owner')
	{
		is(join("\n", grep { $session->state("ALTER $_ OWNER TO $role") ne '42501' } @objects),
			'', "no router object can be given to $role");
	}
	$session->close;
	is(as_role('admin', 'ALTER SCHEMA far OWNER TO admin; ALTER SERVER jobq OWNER TO admin'),
		'00000', 'ALTER OWNER to another superuser is accepted, so that restores work');
	router_ok('installed');
};

subtest "other roles' objects cannot be added to the router" => sub {
	is(as_role('app', $_), '42501', $_)
	  for 'CREATE FUNCTION far.job(int) RETURNS int RETURN 1',
	  'ALTER FUNCTION public.job SET SCHEMA far',
	  'BEGIN; SAVEPOINT s; CREATE TYPE public.r AS RANGE (subtype = int, multirange_type_name = far.m)',
	  'CREATE OPERATOR public.=== (function = int4eq, leftarg = int, rightarg = int, commutator = OPERATOR(far.===))',
	  'CREATE EXTENSION hstore SCHEMA far', 'CREATE EXTENSION hstore SCHEMA jobq_router',
	  'CREATE SCHEMA plproxy', 'ALTER SCHEMA jobq RENAME TO plproxy';
	is(as_role('app', 'BEGIN; CREATE EXTENSION tcn'),
		'00000', 'an extension can be installed in an unrelated schema');
	is(as_role('admin', "ALTER EXTENSION jobq_router ADD $_"), '42501', "ADD $_")
	  for 'FUNCTION public.job', 'SCHEMA public';
};

subtest 'dump and restore' => sub {
	my $file = PostgreSQL::Test::Utils::tempdir() . '/dump.sql';
	$node->command_ok([ 'pg_dump', '-f', $file, 'postgres' ], 'pg_dump succeeds');
	unlike(
		slurp_file($file),
		qr/^(GRANT|REVOKE) .* ON (FUNCTION|TABLE) /m,
		'the dump has no grants on extension members');
	sql('CREATE DATABASE restored');
	$node->command_ok(
		[ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-U', 'admin', '-f', $file, 'restored' ],
		'the restore succeeds');
	router_ok('restored', 'restored');
	is(as_role('admin', 'DROP EXTENSION jobq_router; ALTER SCHEMA far OWNER TO app', 'restored'),
		'00000', 'the schema can change owner after the extension is dropped');
};

subtest 'an update script' => sub {
	my $script =
		"$root$share/extension/jobq_router--"
	  . sql(q{SELECT extversion FROM pg_extension WHERE extname = 'jobq_router'})
	  . '--next.sql';
	append_to_file(
		$script,
		'CREATE VIEW @extschema@.added AS SELECT 1; GRANT SELECT ON @extschema@.added TO PUBLIC;
			CREATE SCHEMA added; CREATE TYPE added.pair AS (a int); DROP FUNCTION jobq_router.check;');
	is(as_role('admin', 'ALTER EXTENSION jobq_router UPDATE TO next'),
		'00000', 'the update script runs');
	router_ok('updated');
};

subtest 'the router survives pg_upgrade' => sub {
	my ($old, $cwd) = ($node, getcwd());
	$old->stop;
	$node = jobq_node('upgraded', preload => '', start => 0);
	chdir PostgreSQL::Test::Utils::tempdir();
	command_ok(
		[
			'pg_upgrade', '--no-sync', '-d', $old->data_dir,
			'-D', $node->data_dir, '-b', $bin,
			'-B', $bin, '-s', $node->host,
			'-p', $old->port, '-P', $node->port
		],
		'pg_upgrade succeeds');
	chdir $cwd;
	$node->start;
	router_ok('upgraded');
};

verify_ok($shard);
done_testing();
