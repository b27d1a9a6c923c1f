# Unprivileged roles try to impersonate others through a router, and tenants try to suppress each
# other's relayed jobs. The shard trusts the router, as it would with peer or certificate
# authentication.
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

# Runs statements as a role, and returns the SQLSTATE.
sub state_as
{
	my ($role, $statements, $db) = @_;
	return (sqlstate_of($node, "SET SESSION AUTHORIZATION $role; $statements", $db))[0];
}

# Database postgres is the router, and also has jobq installed. It is owned by mallory.
sql('CREATE DATABASE shard');
sql(q{CREATE ROLE mallory LOGIN; CREATE ROLE seller LOGIN; ALTER DATABASE postgres OWNER TO mallory}
);
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('payroll'), jobq.create_queue('mail'), jobq.create_queue('other');
	SELECT jobq.enqueue('payroll'); SELECT jobq.grant_queue('mail', 'seller', '{enqueue}');
	SELECT jobq.grant_queue('other', 'mallory', '{enqueue,consume}')}, 'shard');

subtest 'planted objects cannot hijack the router installation' => sub {
	sql('CREATE SCHEMA theirs AUTHORIZATION mallory');
	is(state_as($superuser, 'CREATE EXTENSION jobq_router SCHEMA theirs CASCADE'),
		'42501', "installing into another role's schema is rejected");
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
		'a role cannot configure shards before the administrator does');
	is(state_as($superuser, "SELECT jobq_router.set_shards(ARRAY['$_'])"),
		'22023', 'a shard address with a user or password is rejected')
	  for "$shard user=$superuser", "$shard password = x",
	  "postgresql://$superuser\@localhost/shard";
	my $early = JobqSession->new($node, user => 'mallory');
	$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql("SELECT jobq_router.set_shards(ARRAY['$shard'])");
	is( $early->state(
			"CREATE USER MAPPING FOR CURRENT_USER SERVER jobq OPTIONS (user '$superuser')"),
		'42501',
		'an old snapshot does not bypass the user mapping check');
	$early->close;
	is( state_as(
			$superuser,
			'BEGIN; DROP EXTENSION jobq_router CASCADE; CREATE EXTENSION jobq_router SCHEMA far'),
		'42710',
		'a new router does not take over the mappings of a dropped one');
	is(state_as('mallory', "SELECT jobq_router.set_shards(ARRAY['$shard'])"),
		'42501', 'only a superuser can set the shard addresses');
};

subtest 'a role cannot connect to a shard as another role' => sub {
	my $mapping = 'USER MAPPING FOR CURRENT_USER SERVER jobq';
	my $take = q{SELECT * FROM far.dequeue('payroll')};

	is(state_as('mallory', $take), '42501', "the shard denies access to another tenant's queue");
	is(state_as('mallory', qq{CREATE $mapping OPTIONS ($_ '$superuser')}),
		'42501', "a user mapping with option $_ is rejected")
	  for 'user', '"USER"';
	is(state_as('mallory', "DO \$\$BEGIN CREATE $mapping OPTIONS (user '$superuser'); END\$\$"),
		'42501', 'a user mapping created in a DO block is checked too');
	is( state_as(
			'mallory', "ALTER USER MAPPING FOR PUBLIC SERVER jobq OPTIONS (user '$superuser')"),
		'42501',
		'a role cannot alter the PUBLIC user mapping');
	is( state_as(
			'mallory',
			"CREATE $mapping OPTIONS (password \$\$x' dbname='none\$\$); SELECT * FROM far.dequeue('other')"
		),
		'00000',
		'a role can set its password, but cannot inject options through it');
	is(state_as('mallory', "ALTER $mapping OPTIONS (ADD user '$superuser')"),
		'42501', 'a role cannot add a user option to its mapping');
	is(state_as('mallory', 'ALTER EVENT TRIGGER jobq_router_user_mapping DISABLE'),
		'42501', 'a role cannot disable the user mapping check');
	is(state_as('mallory', $take),
		'42501', 'the shard still denies access after the mapping attempts');
	is( state_as(
			$superuser,
			"ALTER USER MAPPING FOR mallory SERVER jobq OPTIONS (user 'seller');
				DROP USER MAPPING FOR mallory SERVER jobq"
		),
		'00000',
		'a superuser can map a role');
};

subtest 'a role cannot trick a superuser into running its function' => sub {
	# These overloads match the argument types better than the built-in functions.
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
		'every PL/pgSQL router function sets search_path');
	is( sql(q{SELECT proname FROM pg_proc
			WHERE pronamespace IN ('far'::regnamespace, 'jobq_router'::regnamespace) AND prosecdef}
		),
		'',
		'no router function is SECURITY DEFINER');
	sql('DROP FUNCTION public.cardinality, public.array_remove, public.format');
};

subtest 'a role cannot crash the router' => sub {
	my $mapping = 'USER MAPPING FOR CURRENT_USER SERVER jobq';
	sql('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO mallory, PUBLIC');
	is(state_as('mallory', "SELECT plproxy_fdw_validator($_, 1417)"),
		'42501', "calling the FDW validator with $_ is denied")
	  for 'NULL', q{'{a}'};
	like(state_as('mallory', "BEGIN; $_"), qr/^(00000|22023|42501|42601)$/, $_)
	  for "CREATE $mapping", qq{CREATE $mapping OPTIONS ("=" '')},
	  "CREATE $mapping OPTIONS (password ''); ALTER $mapping OPTIONS (DROP password)",
	  q{CREATE FOREIGN TABLE f (a int OPTIONS (a '')) SERVER jobq OPTIONS (a '')};
	server_alive_ok($node);
};

subtest 'an old snapshot cannot hide role changes' => sub {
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
			"a $role role cannot map itself to a superuser");
		$early->close;
	}
};

subtest "a tenant cannot hijack a relay's deduplication keys" => sub {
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
		'another tenant can use the same keys in once() and in relayed jobs');
	sql(q{SET SESSION AUTHORIZATION seller; SELECT jobq_router.relay('mail')});
	becomes(q{SELECT count(*) = 5 FROM jobq.jobs WHERE state = 'completed'},
		'the relay sends the jobs');
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'mail'}, 'shard'),
		5, 'all relayed jobs arrive despite the key collisions');
	is( sql("SET SESSION AUTHORIZATION seller; SELECT "
			  . sprintf($relayed, 'k', 'mail')
			  . " FROM unnest('$keys'::text[]) k",
			'shard'),
		sql('SELECT result FROM jobq.jobs ORDER BY job_id'),
		'repeated relay calls return the same job IDs');
	is(state_as('mallory', 'SELECT ' . sprintf($relayed, q{'new'}, 'mail'), 'shard'),
		'42501', 'relaying requires the enqueue privilege');
	is(state_as('mallory', qq{SELECT jobq._enqueue_relayed('bad', 'other', '0', '$_')}, 'shard'),
		'22023', "a relayed job cannot have the options $_")
	  for '{"queue": "mail"}', '{"after": [1]}', '{"batch": 1}';
};

subtest 'a role without queue privileges cannot read jobs' => sub {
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
	unlike($answers->(), qr/MARK/, 'no router function or view leaks job data');
	sql(q{SELECT jobq.grant_queue('payroll', 'stranger', '{read}')}, 'shard');
	like($answers->(), qr/MARK/, 'the same calls return job data with the read privilege');
};

subtest "suggested fixes use the router's schema" => sub {
	my $id = sql(
		q{SELECT jobq.create_queue('jobq'); SELECT jobq.pause_queue('jobq'); SELECT jobq.enqueue('jobq')},
		'shard') =~ s/.*\n//sr;
	is( sql("SELECT fix FROM far.$_ WHERE kind = 'queue_paused'"),
		"SELECT far.resume_queue(queue => 'jobq');",
		"the fix suggested by $_ uses the router's schema"
	) for 'problems()', "explain_queue('jobq')", "explain_job($id)";
};

subtest 'a shard owner cannot exploit search_path' => sub {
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
		"check() reports an unsafe search_path without running the owner's code");
	is(state_as($superuser, q{SELECT far.enqueue('other')}),
		'42501', "a call is rejected before the owner's casts can run");
	sql('ALTER DATABASE shard SET search_path = absent, pg_catalog');
	is(state_as($superuser, q{SELECT far.enqueue('other')}),
		'42501', 'a nonexistent schema before pg_catalog is also rejected');
	sql('ALTER DATABASE shard SET search_path = public');
	is(sql($check), '', 'a search_path without pg_catalog is harmless');
	is(state_as($superuser, q{SELECT far.enqueue('other')}),
		'00000', 'calls work when search_path omits pg_catalog');
	sql('CREATE DATABASE fake OWNER mallory');
	sql("SET ROLE mallory; CREATE SCHEMA jobq; CREATE FUNCTION jobq.clock() RETURNS timestamptz $trap",
		'fake');
	is( state_as(
			$superuser,
			"BEGIN; SELECT jobq_router.set_shards(ARRAY['$shard dbname=fake']); SELECT jobq_router.clock(0)"
		),
		'42501',
		'a fake jobq schema is rejected');
	is( sql("BEGIN; SELECT FROM jobq_router.set_shards(ARRAY['$shard dbname=template1']); $check")
		  =~ s/^\n//r,
		'The jobq extension is not installed on this shard.',
		'check() reports a shard without the extension');
};

verify_ok($node, "verify() passes in $_", $_) for 'postgres', 'shard';
done_testing();
