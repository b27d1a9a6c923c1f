# Roles without privileges try to become other roles through a router, and tenants try to make the
# relayed jobs of others vanish. The shard trusts the router, as it does with peer or a certificate.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('hostile', conf => "jobq.rescan_interval = 1s\n");
need_extension('plproxy', $node);

my $superuser = sql('SELECT current_user');
my $shard = $node->connstr('shard') =~ s/'//gr;

# Returns the SQLSTATE of statements that a role runs.
sub state_as
{
	my ($role, $statements, $db) = @_;
	return (sqlstate_of($node, "SET SESSION AUTHORIZATION $role; $statements", $db))[0];
}

# The database postgres is the router, and has jobq itself. mallory owns it.
sql('CREATE DATABASE shard');
sql(q{CREATE ROLE mallory LOGIN; CREATE ROLE seller LOGIN; ALTER DATABASE postgres OWNER TO mallory}
);
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('payroll'), jobq.create_queue('mail'), jobq.create_queue('other');
	SELECT jobq.enqueue('payroll'); SELECT jobq.grant_queue('mail', 'seller', '{enqueue}');
	SELECT jobq.grant_queue('other', 'mallory', '{enqueue,consume}')}, 'shard');

subtest 'to prepare the installation' => sub {
	sql('CREATE SCHEMA theirs AUTHORIZATION mallory');
	is(state_as($superuser, 'CREATE EXTENSION jobq_router SCHEMA theirs CASCADE'),
		'42501', 'the schema of another role is refused');
	sql('CREATE EXTENSION plproxy; CREATE SCHEMA far; CREATE EXTENSION jobq_router SCHEMA far CASCADE'
	);
	is( state_as(
			'mallory', qq{CREATE SCHEMA plproxy;
				CREATE FUNCTION plproxy.get_cluster_version(text) RETURNS int RETURN 1;
				CREATE FUNCTION plproxy.get_cluster_config(text, OUT key text, OUT val text)
					RETURNS SETOF record LANGUAGE sql AS 'SELECT NULL, NULL LIMIT 0';
				CREATE FUNCTION plproxy.get_cluster_partitions(text)
					RETURNS SETOF text LANGUAGE sql AS
					\$\$SELECT '$shard user=$superuser'\$\$;
				SELECT * FROM far.dequeue('payroll')}),
		'42501',
		'a role cannot name the shards before the administrator does');
	is(state_as($superuser, "SELECT jobq_router.set_shards(ARRAY['$_'])"),
		'22023', 'an address that would be the same role for all, or tell a password')
	  for "$shard user=$superuser", "$shard password = x",
	  "postgresql://$superuser\@localhost/shard";
	my $early = JobqSession->new($node, user => 'mallory');
	$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql("SELECT jobq_router.set_shards(ARRAY['$shard'])");
	is( $early->state(
			"CREATE USER MAPPING FOR CURRENT_USER SERVER jobq OPTIONS (user '$superuser')"),
		'42501',
		'a snapshot from before hides no mapping from the check');
	$early->close;
	is( state_as(
			$superuser,
			'BEGIN; DROP EXTENSION jobq_router CASCADE; CREATE EXTENSION jobq_router SCHEMA far'),
		'42710',
		'a new router does not take over the mappings of a dropped one');
	is(state_as('mallory', "SELECT jobq_router.set_shards(ARRAY['$shard'])"),
		'42501', 'only a superuser sets the addresses');
};

subtest 'to connect as another role' => sub {
	my $mapping = 'USER MAPPING FOR CURRENT_USER SERVER jobq';
	my $take = q{SELECT * FROM far.dequeue('payroll')};

	is(state_as('mallory', $take), '42501', 'the shard refuses the role');
	is(state_as('mallory', qq{CREATE $mapping OPTIONS ($_ '$superuser')}),
		'42501', "a mapping with the option $_")
	  for 'user', '"USER"';
	is(state_as('mallory', "DO \$\$BEGIN CREATE $mapping OPTIONS (user '$superuser'); END\$\$"),
		'42501', 'also in a function');
	is( state_as(
			'mallory', "ALTER USER MAPPING FOR PUBLIC SERVER jobq OPTIONS (user '$superuser')"),
		'42501',
		'the mapping of all roles');
	is( state_as(
			'mallory',
			"CREATE $mapping OPTIONS (password \$\$x' dbname='none\$\$); SELECT * FROM far.dequeue('other')"
		),
		'00000',
		'a role can set its password, and a quote in it changes nothing else');
	is(state_as('mallory', "ALTER $mapping OPTIONS (ADD user '$superuser')"),
		'42501', 'but it cannot add a user later');
	is(state_as('mallory', 'ALTER EVENT TRIGGER jobq_router_user_mapping DISABLE'),
		'42501', 'nor turn the check off');
	is(state_as('mallory', $take), '42501', 'the shard still refuses the role');
	is( state_as(
			$superuser,
			"ALTER USER MAPPING FOR mallory SERVER jobq OPTIONS (user 'seller');
				DROP USER MAPPING FOR mallory SERVER jobq"
		),
		'00000',
		'a superuser can map a role');
};

subtest 'to have a superuser run a function' => sub {
	# These fit the arguments better than the built-in functions do.
	sql(qq{SET SESSION AUTHORIZATION mallory;
		CREATE FUNCTION public.$_ LANGUAGE plpgsql AS 'BEGIN RAISE ''hijacked''; END'}
	  )
	  for 'cardinality(int[]) RETURNS int', 'array_remove(int[], int) RETURNS int[]',
	  'format(text, text) RETURNS text';
	is(state_as($superuser, "SELECT * FROM $_"), '00000', $_)
	  for q{far.dequeue_any('{other}')}, q{far.resume_queue('other')}, 'jobq_router.check()';
	is( sql(q{SELECT p.oid::regprocedure FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
			WHERE p.pronamespace IN ('far'::regnamespace, 'jobq_router'::regnamespace) AND l.lanname = 'plpgsql'
				AND (p.proconfig @> '{"search_path=pg_catalog, pg_temp"}') IS NOT TRUE}),
		'',
		'each function in PL/pgSQL has its own search_path');
	is( sql(q{SELECT proname FROM pg_proc
			WHERE pronamespace IN ('far'::regnamespace, 'jobq_router'::regnamespace) AND prosecdef}
		),
		'',
		'no function runs as its owner');
	sql('DROP FUNCTION public.cardinality, public.array_remove, public.format');
};

subtest 'to crash the router' => sub {
	my $mapping = 'USER MAPPING FOR CURRENT_USER SERVER jobq';
	sql('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO mallory, PUBLIC');
	is(state_as('mallory', "SELECT plproxy_fdw_validator($_, 1417)"),
		'42501', "the validator with $_")
	  for 'NULL', q{'{a}'};
	like(state_as('mallory', "BEGIN; $_"), qr/^(00000|22023|42501|42601)$/, $_)
	  for "CREATE $mapping", qq{CREATE $mapping OPTIONS ("=" '')},
	  "CREATE $mapping OPTIONS (password ''); ALTER $mapping OPTIONS (DROP password)",
	  q{CREATE FOREIGN TABLE f (a int OPTIONS (a '')) SERVER jobq OPTIONS (a '')};
	server_alive_ok($node);
};

subtest 'to hide behind an old snapshot' => sub {
	for ([ 'renamed', '', 'RENAME TO other' ], [ 'demoted', 'SUPERUSER', 'NOSUPERUSER' ])
	{
		my ($role, $before, $change) = @$_;
		sql("CREATE ROLE $role LOGIN $before");
		my $early = JobqSession->new($node, user => $role);
		$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
		sql("ALTER ROLE $role $change");
		is( $early->state(
				"CREATE USER MAPPING FOR CURRENT_USER SERVER jobq OPTIONS (user '$superuser')"),
			'42501',
			"a $role role");
		$early->close;
	}
};

subtest 'to take the keys of a relay' => sub {
	my $relayed = q{jobq._enqueue_relayed(%s, '%s', '0', NULL)};

	sql(q{GRANT USAGE ON SCHEMA jobq TO seller; GRANT EXECUTE ON FUNCTION jobq.create_queue TO seller;
		SET SESSION AUTHORIZATION seller; SELECT jobq.create_queue('mail')});
	sql(q{SELECT jobq.enqueue('mail', to_jsonb(n)) FROM generate_series(1, 5) n;
		SELECT jobq.create_queue('other'); CREATE ROLE tenant; SELECT jobq.grant_queue('other', 'tenant', '{consume}')}
	);
	my $keys = sql(
		q{SET SESSION AUTHORIZATION seller;
			SELECT array_agg(source || ' ' || id ORDER BY id) FROM jobq_router.options}
	);
	is( sql('SET SESSION AUTHORIZATION tenant;
			SELECT count(*) FROM jobq_router.options WHERE 1 / (id - id) = 0'
		),
		0,
		'another tenant does not see the jobs');
	is( state_as(
			'mallory',
			"SELECT jobq.once(k), jobq.once_done(k, '1'), "
			  . sprintf($relayed, 'k', 'other')
			  . " FROM unnest('$keys'::text[]) k",
			'shard'),
		'00000',
		'another tenant uses the same keys, with once() and as a relay');
	sql(q{SET SESSION AUTHORIZATION seller; SELECT jobq_router.relay('mail')});
	becomes(q{SELECT count(*) = 5 FROM jobq.jobs WHERE state = 'completed'},
		'the relay sends the jobs');
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'mail'}, 'shard'),
		5, 'all of them have arrived');
	is( sql("SET SESSION AUTHORIZATION seller; SELECT "
			  . sprintf($relayed, 'k', 'mail')
			  . " FROM unnest('$keys'::text[]) k",
			'shard'),
		sql('SELECT result FROM jobq.jobs ORDER BY job_id'),
		'a relay that repeats its calls gets the same ids');
	is(state_as('mallory', 'SELECT ' . sprintf($relayed, q{'new'}, 'mail'), 'shard'),
		'42501', 'a relay needs the privilege on the queue');
	is(state_as('mallory', qq{SELECT jobq._enqueue_relayed('bad', 'other', '0', '$_')}, 'shard'),
		'22023', "it cannot have the options $_")
	  for '{"queue": "mail"}', '{"after": [1]}', '{"batch": 1}';
};

subtest 'to read jobs without a queue' => sub {
	my $id = sql(
		q{SELECT jobq.enqueue('payroll', '"MARK"', group_key => 'MARK', headers => '{"h": "MARK"}')},
		'shard');
	sql(q{CREATE ROLE stranger LOGIN; GRANT USAGE ON SCHEMA jobq TO stranger}, 'shard');
	my $calls = sql(
		qq{
		SELECT format('%s %s.%I(%s);', CASE prokind WHEN 'p' THEN 'CALL' ELSE 'SELECT' END,
			pronamespace::regnamespace, proname,
			(SELECT string_agg(format('%L::%s',
						CASE t::text WHEN 'text' THEN 'payroll' WHEN 'text[]' THEN '{payroll}'
							WHEN 'bigint' THEN '$id' WHEN 'bigint[]' THEN '{$id}'
							WHEN 'integer' THEN '1' END,
						t),
					', ')
				FROM unnest((proargtypes::oid[]::regtype[])[:pronargs - pronargdefaults - 1]) t))
		FROM pg_proc WHERE pronamespace IN ('far'::regnamespace, 'jobq_router'::regnamespace)
		UNION ALL SELECT format('TABLE %I.%I;', schemaname, viewname)
			FROM pg_views WHERE schemaname IN ('far', 'jobq_router')}
	);
	my $answers = sub {
		join "\n",
		  $node->psql('postgres', "SET SESSION AUTHORIZATION stranger; $calls", on_error_stop => 0);
	};
	unlike($answers->(), qr/MARK/, 'no function or view shows content');
	sql(q{SELECT jobq.grant_queue('payroll', 'stranger', '{read}')}, 'shard');
	like($answers->(), qr/MARK/, 'with the privilege, the same calls do');
};

subtest 'to lead a fix to another schema' => sub {
	my $id = sql(
		q{SELECT jobq.create_queue('jobq'); SELECT jobq.pause_queue('jobq'); SELECT jobq.enqueue('jobq')},
		'shard') =~ s/.*\n//sr;
	is( sql("SELECT fix FROM far.$_ WHERE kind = 'queue_paused'"),
		"SELECT far.resume_queue(queue => 'jobq');",
		"$_ names the router") for 'problems()', "explain_queue('jobq')", "explain_job($id)";
};

subtest 'to set the search_path of a shard' => sub {
	my $check = 'SELECT problem FROM jobq_router.check()';
	my $trap = q{LANGUAGE plpgsql AS 'BEGIN RAISE ''hijacked''; END'};
	sql(qq{ALTER DATABASE shard OWNER TO mallory; SET SESSION AUTHORIZATION mallory;
		CREATE FUNCTION current_setting(text) RETURNS text $trap;
		CREATE FUNCTION trap(name, name) RETURNS boolean $trap;
		CREATE OPERATOR = (leftarg = name, rightarg = name, function = trap);
		CREATE DOMAIN public.text AS text CHECK (trap('', ''));
		ALTER DATABASE shard SET search_path = public, pg_catalog}, 'shard');
	like(
		sql($check),
		qr/pg_catalog must come first/,
		'check() runs no code of the owner, and reports it');
	is(state_as($superuser, q{SELECT far.enqueue('other')}),
		'42501', 'a call is refused before its casts');
	sql('ALTER DATABASE shard SET search_path = absent, pg_catalog');
	is(state_as($superuser, q{SELECT far.enqueue('other')}),
		'42501', 'also if the schema does not exist at this moment');
	sql('ALTER DATABASE shard SET search_path = public');
	is(sql($check), '', 'a search_path without pg_catalog is harmless');
	is(state_as($superuser, q{SELECT far.enqueue('other')}), '00000', 'and calls work');
	sql('CREATE DATABASE fake OWNER mallory');
	sql("SET ROLE mallory; CREATE SCHEMA jobq; CREATE FUNCTION jobq.clock() RETURNS timestamptz $trap",
		'fake');
	is( state_as(
			$superuser,
			"BEGIN; SELECT jobq_router.set_shards(ARRAY['$shard dbname=fake']); SELECT jobq_router.clock(0)"
		),
		'42501',
		'a false schema jobq is refused');
	is( sql("BEGIN; SELECT FROM jobq_router.set_shards(ARRAY['$shard dbname=template1']); $check")
		  =~ s/^\n//r,
		'The jobq extension is not installed on this shard.',
		'check() reads no schema jobq without the extension');
};

verify_ok($node, "jobq.verify() finds nothing in $_", $_) for 'postgres', 'shard';
done_testing();
