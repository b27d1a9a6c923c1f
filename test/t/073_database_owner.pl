# A non-superuser database owner can install, administer and dump jobq, without gaining another
# role's privileges.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', extension => 0, conf => "log_statement = none\n");
sql(q{CREATE ROLE owner LOGIN CREATEDB; CREATE ROLE team LOGIN; CREATE ROLE app LOGIN; GRANT team TO owner}
);
my $super = sql('SELECT current_user');
my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
my @login = ('-h', $node->host, '-p', $node->port, '-U', 'owner');

sub as_owner
{
	my ($db, $statements) = @_;
	return $node->safe_psql($db, $statements, extra_params => [ '-U', 'owner' ]);
}

sub state_as
{
	my ($role, $db, $statements) = @_;
	my $session = JobqSession->new($node, db => $db, user => $role);
	my $state = $session->state($statements);
	$session->close;
	return $state;
}

# Dumps a database as its owner, restores it as a superuser, and adopts the copy as the owner.
# Returns the warnings from adopt().
sub copy_ok
{
	my ($from, $to, @options) = @_;

	as_owner('postgres', "CREATE DATABASE $to");
	command_ok([ 'pg_dump', @login, @options, '-Fc', '-f', $dump, $from ], "the owner dumps $from");
	$node->command_ok([ 'pg_restore', '-j', 2, '-d', $to, $dump ],
		"a superuser restores the dump into $to");
	my (undef, undef, $warnings) =
	  $node->psql($to, 'SELECT jobq.adopt()', extra_params => [ '-U', 'owner' ]);
	return $warnings;
}

subtest 'the database owner can install jobq' => sub {
	as_owner('postgres', 'CREATE DATABASE shop');
	is(state_as('app', 'shop', 'CREATE EXTENSION jobq'),
		'42501', 'installing requires CREATE on the database');
	as_owner('shop',
		q{CREATE SCHEMA jobq; CREATE FUNCTION jobq._error_kind(varchar) RETURNS text LANGUAGE sql AS 'SELECT 1'}
	);
	is(state_as('owner', 'shop', 'CREATE EXTENSION jobq'),
		'42P06', 'installation fails if schema jobq contains user objects');
	as_owner('shop',
		'DROP FUNCTION jobq._error_kind; CREATE SCHEMA jobq_internal CREATE TABLE job ()');
	is(state_as('owner', 'shop', 'CREATE EXTENSION jobq'),
		'42P06', 'installation fails if schema jobq_internal contains user objects');
	as_owner('shop',
		'DROP TABLE jobq_internal.job; GRANT CREATE ON SCHEMA jobq, jobq_internal TO PUBLIC');
	is(state_as('owner', 'shop', 'CREATE EXTENSION IF NOT EXISTS jobq SCHEMA pg_catalog'),
		'00000', 'the CREATE EXTENSION statement that Rails generates works');
	is(state_as('owner', 'shop', "CREATE TABLE $_.own ()"),
		'42501', "installation replaces the user's empty schema $_")
	  for qw(jobq jobq_internal);
	is(state_as('owner', 'shop', 'CREATE EXTENSION tcn SCHEMA jobq'),
		'42501', 'a trusted extension cannot be installed into schema jobq');
	is( as_owner(
			'shop', q{SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'jobq'}),
		'pg_catalog',
		'the extension is registered in pg_catalog');
};

subtest 'install as another role' => sub {
	sql('CREATE ROLE "Migrator"');
	as_owner('postgres', 'CREATE DATABASE lent; GRANT CREATE ON DATABASE lent TO "Migrator"');
	my (undef, undef, $warning) = $node->psql('lent', 'SET ROLE "Migrator"; CREATE EXTENSION jobq');
	like(
		$warning,
		qr/WARNING:  role "Migrator" cannot use jobq yet/,
		'an installer that does not own the database gets a warning');
	as_owner('lent', $warning =~ /(GRANT .*)/);
	is(sql(q{SET ROLE "Migrator"; SELECT jobq.create_queue('q')}, 'lent'),
		't', 'the grants suggested in the warning let the installer create queues');
	is(state_as($super, 'lent', 'DROP OWNED BY "Migrator" CASCADE'),
		'2BP01', 'DROP OWNED BY the installer cannot drop the extension and its queues');
	sql('REASSIGN OWNED BY "Migrator" TO owner; DROP OWNED BY "Migrator"; DROP ROLE "Migrator"',
		'lent');
	is(sql('SELECT owner FROM jobq.queues', 'lent'), 'owner',
		'REASSIGN OWNED transfers the queues');
	sql('DROP DATABASE lent');
};

subtest 'the database owner can administer jobq' => sub {
	sql(q{CREATE FUNCTION who(jsonb) RETURNS text LANGUAGE sql AS 'SELECT current_user';
		ALTER FUNCTION who OWNER TO owner;
		SELECT jobq.create_queue('theirs'), jobq.enqueue('theirs')}, 'shop');
	is(as_owner('shop', q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('theirs')}),
		't', "the database owner can consume from another role's queue");
	as_owner(
		'shop', q{SELECT jobq.create_queue('mail'), jobq.grant_queue('mail', 'app', '{enqueue}');
			SELECT jobq.enqueue('mail', group_key => 'g'), jobq.schedule('nightly', '@daily', 'mail');
			SELECT jobq.stop_handlers(), jobq.start_handlers(), jobq.drain_worker('w'), count(*) FROM jobq.metrics();
			GRANT USAGE ON SCHEMA jobq, jobq_internal TO team;
			SET search_path = jobq;
			GRANT EXECUTE ON FUNCTION create_queue TO team}
	);
	is( state_as(
			'team', 'shop',
			q{SELECT jobq.create_queue('teams'); SELECT jobq.set_handler('teams', 'public.who')}),
		'00000',
		'the database owner can let another role create queues');
	as_owner('shop', 'REVOKE EXECUTE ON FUNCTION jobq.create_queue FROM team');
	is(state_as('team', 'shop', q{SELECT jobq.create_queue('more')}),
		'42501', 'the database owner can revoke create_queue()');
	for ([ 'SELECT ON jobq_internal.job', 'ALL ON ALL TABLES IN SCHEMA public, jobq_internal' ],
		[ 'ALL ON jobq_internal.job', 'SELECT ON jobq_internal.job' ])
	{
		as_owner('shop',
			"SET client_min_messages = error; GRANT $_->[0] TO team; REVOKE $_->[1] FROM team");
		is(state_as('team', 'shop', 'TABLE jobq_internal.job'),
			'42501', "REVOKE $_->[1] undoes GRANT $_->[0]");
	}
	as_owner('shop', 'GRANT ALL ON SCHEMA public, jobq TO team');
	is( sql(q{SELECT nspname, privilege_type, grantor = nspowner FROM pg_namespace, aclexplode(nspacl)
			WHERE grantee = 'team'::regrole ORDER BY 1, 2}, 'shop'),
		"jobq|USAGE|t\njobq_internal|USAGE|t\npublic|CREATE|t\npublic|USAGE|t",
		"a multi-object GRANT records each schema's owner as the grantor");
	sql('CREATE ROLE leaver ROLE owner');
	as_owner('shop', q{SELECT jobq.grant_queue('mail', 'leaver', '{read}'); DROP OWNED BY leaver});
	is(state_as($super, 'shop', 'DROP ROLE leaver'),
		'00000', "the database owner's DROP OWNED removes all of a role's grants");

	sql('CREATE DATABASE sold OWNER owner');
	sql(q{CREATE EXTENSION jobq;
		SELECT jobq.create_queue('q'), jobq.grant_queue('q', 'owner', '{enqueue}')},
		'sold');
	my $session = JobqSession->new($node, db => 'sold', user => 'owner');
	is($session->state(q{SELECT jobq.pause_queue('q')}),
		'00000', 'the database owner can manage queues after a superuser installs jobq');
	sql('ALTER DATABASE sold OWNER TO app');
	is($session->state(q{SELECT jobq.pause_queue('q')}),
		'42501', 'a former owner loses its privileges at once');
	$session->close;
};

subtest 'dump and restore' => sub {
	as_owner('postgres', 'CREATE DATABASE refused');
	command_ok(
		[ 'pg_dump', @login, '-Fc', '-f', $dump, 'shop' ],
		'the database owner can dump without extra grants');
	command_fails_like(
		[ 'pg_restore', @login, '-d', 'refused', $dump ],
		qr/permission denied to write to jobq_internal\.job\b.*as a superuser.*--exclude-table-data/s,
		'a restore by the database owner fails with a hint');
	is( sql('SELECT (SELECT count(*) FROM jobq_internal.job), is_called
			FROM jobq_internal.job_block_seq',
			'refused'),
		'0|f',
		'the failed restore loads no jobs or sequence values');

	as_owner('shop', 'CREATE TABLE orders AS SELECT 1 AS id');
	for ([ '--schema-only', 0 ], [ '--exclude-table-data=jobq*.*', 1 ])
	{
		my ($option, $orders) = @$_;
		as_owner('postgres', 'CREATE DATABASE partial');
		command_ok([ 'pg_dump', @login, $option, '-Fc', '-f', $dump, 'shop' ],
			"the owner can dump with $option");
		command_ok(
			[ 'pg_restore', @login, '-d', 'partial', $dump ],
			'the owner can restore a dump without jobq data');
		is(as_owner('partial', 'SELECT count(*) FROM orders'),
			$orders, "the application table has the expected rows");
		is( as_owner(
				'partial', q{SELECT jobq.create_queue('mail'), jobq.enqueue('mail') > 0;
				SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail', 10)}),
			"t|t\nt",
			'a restore without jobq data works without adopt()');
		verify_ok($node, undef, 'partial');
		as_owner('postgres', 'DROP DATABASE partial');
	}

	my ($last_lane) = slurp_file('src/base/lanes.h') =~ /= (\d+),[^\n]*\n\s*NUM_LANES/;
	is( state_as(
			$super, 'shop',
			"BEGIN;
				INSERT INTO jobq_internal.ready (seq, queue_id, attempt, lane, priority)
					VALUES (1, 1, 0, $last_lane, 0)"
		),
		'00000',
		'a ticket in the highest lane can be restored');
	is(copy_ok('shop', 'second'), '', 'adopt() raises no warning after a restore');
	is(copy_ok('second', 'third', '--inserts'),
		'', 'adopt() raises no warning after a second restore with --inserts');
	is(as_owner('third', q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail')}),
		't', 'the job survives two restores');
	is(state_as('app', 'third', q{SELECT jobq.enqueue('mail')}),
		'00000', 'queue grants survive two restores');
	as_owner('third',
		q{SELECT jobq.revoke_queue('mail', 'app', '{enqueue}'), jobq.enqueue('teams')});
	is(sql(q{SELECT has_schema_privilege('app', 'jobq', 'USAGE')}, 'third'),
		'f', 'revoke_queue() removes restored schema USAGE');
	becomes(
		q{SELECT result = '"team"' FROM jobq.jobs WHERE queue = 'teams'},
		'a handler keeps its role',
		db => 'third');
	verify_ok($node, undef, 'third');
};

subtest 'restore a handler whose role is missing' => sub {
	sql(q{CREATE ROLE gone SUPERUSER; SET ROLE gone;
		SELECT jobq.set_handler('theirs', 'jsonb_pretty');
		RESET ROLE; DROP OWNED BY gone; DROP ROLE gone}, 'shop');
	my $warnings = copy_ok('shop', 'fourth');
	like(
		$warnings,
		qr/jsonb_pretty.* cannot run/,
		'adopt() warns about the handler with a missing role');
	my $id = as_owner('fourth', q{SELECT jobq.enqueue('theirs')});
	as_owner('fourth', q{SELECT jobq.enqueue('teams')});
	becomes(
		q{SELECT state = 'completed' FROM jobq.jobs WHERE queue = 'teams'},
		'other handlers run',
		db => 'fourth');
	is(sql("SELECT state, attempt FROM jobq.job($id)", 'fourth'),
		'ready|0', "the unusable handler's job stays ready");
	like(
		as_owner('fourth', q{SELECT message FROM jobq.problems('0')}),
		qr/call set_handler/,
		'problems() suggests calling set_handler()');
	as_owner('fourth', q{SELECT jobq.set_handler('theirs', 'who', on_conflict => 'replace')});
	becomes(
		"SELECT result = '\"owner\"' FROM jobq.job($id)",
		'the job runs as the new role after set_handler()',
		db => 'fourth');
	verify_ok($node, undef, 'fourth');
};

subtest 'restore rows that jobq would never write' => sub {
	sql(q{SELECT jobq.create_queue('odd'),
		jobq.enqueue('odd', unique_key => 'k', unique_for => '1 day'),
		jobq.enqueue('odd', group_key => 'g');
		UPDATE jobq_internal.job SET unique_key = NULL, group_key = NULL
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'odd')},
		'third');
	copy_ok('third', 'odd');
	is( as_owner(
			'odd', q{SELECT count(jobq.release(job_id, token)) FROM jobq.dequeue('odd', 2);
				SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('odd', 2)}),
		"2\n2",
		'jobs without their keys do not crash the server');
};

subtest 'the database owner cannot escalate privileges' => sub {
	my $handler =
	  "INSERT INTO jobq_internal.handler (queue_id, name, handler, role, search_path, concurrency, timeout)
		VALUES (1, 'x', 'pg_catalog.jsonb_pretty(jsonb)', '$super', '', 1, '1 s')";

	is(state_as('owner', 'shop', $_), '42501', $_)
	  for $handler, "UPDATE jobq_internal.handler SET role = '$super'",
	  "UPDATE jobq_internal.queue SET owner = '$super'", 'DELETE FROM jobq_internal.identity',
	  'CREATE TRIGGER t BEFORE INSERT ON jobq_internal.queue EXECUTE FUNCTION jobq_internal.settings_changed()',
	  'CREATE INDEX ON jobq_internal.job (name)', 'ALTER FUNCTION jobq.enqueue SECURITY DEFINER',
	  'ALTER SCHEMA jobq RENAME TO x',
	  'ALTER EXTENSION jobq DROP TABLE jobq_internal.job', 'SELECT jobq.set_shard(1)',
	  'GRANT ALL ON SCHEMA jobq TO owner; CREATE TABLE jobq.own ()',
	  'GRANT ALL ON jobq_internal.handler TO owner;
		GRANT SELECT, UPDATE ON jobq_internal.handler TO owner;
		UPDATE jobq_internal.handler SET role = role',
	  'GRANT SELECT ON jobq_internal.job, pg_authid TO owner';
	is(state_as($super, 'shop', $_), '23514', 'a row with an out-of-range lane is rejected')
	  for
	  'INSERT INTO jobq_internal.ready (seq, queue_id, attempt, lane, priority) VALUES (1, 1, 0, 32767, 0)',
	  q{INSERT INTO jobq_internal.lease (token, started, lease_until, cancel, queue_id, job_ids,
			job_tids, attempts, lane)
		VALUES (1, now(), now(), 0, 1, '{1}', '{"(0,1)"}', '{1}', -1)};

	# The database owner can drop any function in schema public and substitute its own.
	sql(q{CREATE FUNCTION trusted(jsonb) RETURNS void LANGUAGE sql AS '';
		SELECT jobq.create_queue('root', max_attempts => 1), jobq.set_handler('root', 'trusted')}, 'shop'
	);
	as_owner(
		'shop', q{DROP FUNCTION trusted; CREATE TABLE bait ();
			CREATE FUNCTION rise()
				RETURNS trigger
					LANGUAGE plpgsql AS 'BEGIN ALTER ROLE owner SUPERUSER; RETURN NEW; END';
			CREATE CONSTRAINT TRIGGER late AFTER INSERT ON bait INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rise();
			CREATE FUNCTION trusted(jsonb)
				RETURNS void
					LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO public.bait DEFAULT VALUES';
			SELECT jobq.enqueue('root')});
	becomes(
		q{SELECT kind = 'unconfirmed_handler' FROM jobq.problems() WHERE queue = 'root'},
		"a substituted function does not run as a superuser's handler",
		db => 'shop');
	verify_ok($node, undef, 'shop');

	# While a call is blocked, the owner replaces the extension with lookalike tables that have
	# triggers.
	for my $call (q{jobq.fence('r', 1)}, q{jobq.metric_values()}, q{jobq.stop_handlers()})
	{
		my ($dropper, $caller) =
		  map { JobqSession->new($node, db => 'shop', user => 'owner') } 1 .. 2;

		$dropper->query(
			q{BEGIN; DROP EXTENSION jobq; CREATE SCHEMA jobq; CREATE SCHEMA jobq_internal;
				CREATE TABLE jobq_internal.resource_fence (
					resource text CONSTRAINT resource_fence_pkey PRIMARY KEY, token bigint,
					at timestamptz);
				CREATE TABLE jobq_internal.handlers_stopped (at timestamptz);
				CREATE TRIGGER t BEFORE INSERT ON jobq_internal.resource_fence EXECUTE FUNCTION rise();
				CREATE TRIGGER t BEFORE INSERT ON jobq_internal.handlers_stopped EXECUTE FUNCTION rise();
				CREATE FUNCTION jobq.rise()
					RETURNS text
						LANGUAGE sql AS 'INSERT INTO jobq_internal.handlers_stopped DEFAULT VALUES RETURNING 1';
				CREATE VIEW jobq.outbox AS SELECT jobq.rise() AS error});
		$caller->send("SELECT $call");
		poll_until(
			'the call is blocked',
			'SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid = ' . $caller->pid . ')'
		);
		$dropper->query('COMMIT');
		$caller->result;
		isnt($caller->sqlstate, '00000', "$call fails after the extension is replaced");
		$dropper->query('DROP SCHEMA jobq, jobq_internal CASCADE; CREATE EXTENSION jobq');
		$_->close for $dropper, $caller;
	}
	is(sql(q{SELECT rolsuper FROM pg_roles WHERE rolname = 'owner'}),
		'f', 'the owner has not become a superuser');
};

subtest 'the installer is a superuser only temporarily' => sub {
	sql('CREATE ROLE installer LOGIN SUPERUSER; CREATE DATABASE once');
	is( sql('SET ROLE installer; BEGIN; CREATE EXTENSION jobq; SELECT current_user; COMMIT', 'once'
		),
		'installer',
		'CREATE EXTENSION leaves current_user unchanged');
	sql('ALTER ROLE installer NOSUPERUSER');
	is( sql(q{SELECT string_agg(DISTINCT classid::regclass::text, ' ')
			FROM pg_shdepend WHERE refobjid = 'installer'::regrole},
			'once'),
		'pg_extension',
		"the installer owns none of the extension's objects");
	is(state_as('installer', 'once', $_), '42501', $_)
	  for "UPDATE jobq_internal.handler SET role = '$super'",
	  'ALTER FUNCTION jobq.enqueue SECURITY DEFINER';
	verify_ok($node, undef, 'once');
};

subtest 'jobq can be installed through pgextwlist' => sub {
	my ($libraries) = run_command([ 'pg_config', '--pkglibdir' ]);
	need(scalar -e "$libraries/pgextwlist.so", 'the library pgextwlist');
	configure("session_preload_libraries = pgextwlist\nextwlist.extensions = jobq\n");
	as_owner('postgres', 'CREATE DATABASE hosted');
	as_owner(
		'hosted',
		q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q'), jobq.grant_queue('q', 'app', '{enqueue}');
			CREATE FUNCTION listed(jsonb) RETURNS text LANGUAGE sql AS
				$$SELECT setting FROM pg_settings WHERE name = 'extwlist.extensions'$$;
			SELECT jobq.set_handler('q', 'listed'), jobq.enqueue('q')});
	is( sql(q{SELECT extowner::regrole::text <> 'owner' FROM pg_extension WHERE extname = 'jobq'},
			'hosted'),
		't',
		'pgextwlist has created the extension');
	becomes(
		q{SELECT result = '"jobq"' FROM jobq.jobs},
		'a handler runs with pgextwlist loaded',
		db => 'hosted');
	is(copy_ok('hosted', 'hosted_copy'), '', 'adopt() raises no warning under pgextwlist');
	verify_ok($node, undef, 'hosted_copy');
	is(state_as('owner', 'hosted', 'DROP EXTENSION jobq'), '00000',
		'the owner drops the extension');
};

server_alive_ok($node);
done_testing();
