# Test queue privileges across dump and restore, role changes, open sessions, shared connections and
# handlers.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('grants', extension => 0);
my $other = jobq_node('other', extension => 0);
my $dir = PostgreSQL::Test::Utils::tempdir();

sub src { return sql(shift, 'src'); }

# Runs statements as a role, and returns the SQLSTATE.
sub state_as
{
	my ($role, $query, $db, $where) = @_;
	return (sqlstate_of($where // $node, "SET ROLE $role; $query", $db // 'src'))[0];
}

sub run_ok
{
	my ($what, $where, @command) = @_;
	local $ENV{PGHOST} = $where->host;
	local $ENV{PGPORT} = $where->port;
	command_ok([ $where->installed_command(shift @command), @command ], $what);
	return;
}

# Lists all grants on jobq's schemas, functions, relations and queues.
my $privileges = q{
	SELECT 'schema', n.nspname::text, a.grantee::regrole::text, a.privilege_type
	FROM pg_namespace n, aclexplode(n.nspacl) a WHERE n.nspname ~ '^jobq'
	UNION ALL SELECT 'function', p.proname, a.grantee::regrole::text, a.privilege_type
		FROM pg_proc p, aclexplode(p.proacl) a
		WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
	UNION ALL SELECT 'relation', c.relname, a.grantee::regrole::text, a.privilege_type
		FROM pg_class c, aclexplode(c.relacl) a
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
	UNION ALL SELECT 'queue', q.name, a.role::text, a.privileges::text
		FROM jobq_internal.queue_acl a JOIN jobq_internal.queue q ON q.id = a.queue_id
		ORDER BY 1, 2, 3, 4};

sql('CREATE DATABASE src');
src(q{CREATE EXTENSION jobq;
	CREATE ROLE app; CREATE ROLE worker; CREATE ROLE boss; CREATE ROLE maker; CREATE ROLE nobody;
	GRANT USAGE ON SCHEMA jobq TO maker;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO maker;
	SELECT jobq.create_queue(q) FROM unnest('{mail,other}'::text[]) q;
	SELECT jobq.grant_queue('mail', 'app', '{enqueue}'),
		jobq.grant_queue('mail', 'worker', '{consume}'),
		jobq.grant_queue('mail', 'boss', '{manage}');
	SET ROLE maker;
	SELECT jobq.create_queue('made');
	SELECT jobq.grant_queue('made', 'app', '{enqueue,consume}'), jobq.enqueue('made')});

subtest 'dump and restore' => sub {
	my $before = src($privileges);
	like($before, qr/^schema\|jobq\|app\|USAGE$/m, 'the source database has grants to restore');
	run_ok('pg_dump', $node, 'pg_dump', '-Fc', '-f', "$dir/dump", 'src');
	run_ok('pg_dumpall of the roles', $node, 'pg_dumpall', '--roles-only', '-f', "$dir/roles.sql");
	# Ignore errors, because the superuser already exists.
	$other->psql('postgres', slurp_file("$dir/roles.sql"), on_error_stop => 0);
	for my $to ([ $node, 'copy' ], [ $other, 'src' ])
	{
		my ($where, $db) = @$to;
		$where->safe_psql('postgres', "CREATE DATABASE $db");
		run_ok("pg_restore into $db",
			$where, 'pg_restore', '--exit-on-error', '-d', $db, "$dir/dump");
		is(sql($privileges, $db, $where), $before, 'all privileges are restored');
		is(state_as('app', q{SELECT jobq.enqueue('mail')}, $db, $where),
			'00000', 'a producer can enqueue after the restore');
		is(state_as('app', q{SELECT jobq.enqueue('other')}, $db, $where),
			'42501', 'a producer is still denied other queues after the restore');
		is(state_as('maker', q{SELECT jobq.adopt()}, $db, $where),
			'42501', 'a queue owner cannot call adopt()');
		sql('SELECT jobq.adopt()', $db, $where);
		is( state_as(
				'worker', q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail')},
				$db, $where),
			'00000',
			'a worker can consume after the restore');
		is(state_as('boss', q{SELECT jobq.pause_queue('mail')}, $db, $where),
			'00000', 'a manager can pause its queue after the restore');
		is(state_as('maker', q{SELECT jobq.drop_queue('made', force => true)}, $db, $where),
			'00000', 'an owner can drop its queue after the restore');
		is(state_as('nobody', q{SELECT jobq.enqueue('mail')}, $db, $where),
			'42501', 'an unprivileged role is still denied after the restore');
		verify_ok($where, 'verify() passes in the copy', $db);
	}
	sql('DROP DATABASE copy WITH (FORCE)');
	# If a role is missing, the restore loses its SQL grants but keeps its queue grants.
	$other->safe_psql('postgres',
		'DROP DATABASE src WITH (FORCE); DROP ROLE app; CREATE DATABASE src');
	{
		local $ENV{PGHOST} = $other->host;
		local $ENV{PGPORT} = $other->port;
		command_checks_all(
			[ $other->installed_command('pg_restore'), '-d', 'src', "$dir/dump" ],
			1, [],
			[qr/role "app" does not exist/],
			'pg_restore with a missing role');
	}
	is( sql(q{SELECT privileges, usable FROM jobq.grants WHERE queue = 'mail' AND role = 'app'},
			'src', $other),
		'{enqueue}|f',
		"a missing role's queue grant is kept but unusable");
	sql('CREATE ROLE app', 'src', $other);
	is(state_as('app', q{SELECT jobq.enqueue('mail')}, 'src', $other),
		'42501', 'a recreated role lacks USAGE on the schema');
	sql(q{SELECT jobq.grant_queue('mail', 'app', '{enqueue}')}, 'src', $other);
	is(state_as('app', q{SELECT jobq.enqueue('mail')}, 'src', $other),
		'00000', 'repeating grant_queue() restores access');
	verify_ok($other, 'verify() reports no violations', 'src');
};

subtest 'renaming and dropping roles' => sub {
	my $session = JobqSession->new($node, db => 'src');
	$session->query('SET ROLE worker');
	is($session->state(q{SELECT count(*) FROM jobq.dequeue('mail')}),
		'00000', 'the worker can dequeue before the rename');
	src('ALTER ROLE worker RENAME TO drudge');
	is($session->state(q{SELECT count(*) FROM jobq.dequeue('mail')}),
		'00000', 'a renamed role keeps its privileges');
	is(src(q{SELECT role, usable FROM jobq.grants WHERE queue = 'mail' ORDER BY 1}),
		"app|t\nboss|t\ndrudge|t", "jobq.grants shows the role's new name");

	src('ALTER ROLE maker RENAME TO builder');
	is(state_as('builder', q{SELECT jobq.enqueue('made')}),
		'00000', 'a renamed owner keeps its queue');

	is((sqlstate_of($node, 'DROP ROLE drudge', 'src'))[0],
		'2BP01', 'a role with queue privileges cannot be dropped');
	src(q{SELECT jobq.revoke_queue('mail', 'drudge', '{consume}'); DROP ROLE drudge});
	is(state_as('boss', q{SELECT jobq.resume_queue('mail')}),
		'00000', 'dropping a role does not affect other roles');
	src('DROP OWNED BY boss; DROP ROLE boss');
	is(src(q{SELECT count(*) FROM jobq.grants WHERE NOT usable}),
		'0', "DROP OWNED revokes the role's queue privileges");
	is(src(q{SELECT count(*) FROM jobq.queues}), '3', 'DROP OWNED BY a grantee drops no queues');
	src('CREATE ROLE boss');
	is(state_as('boss', q{SELECT jobq.pause_queue('mail')}),
		'42501', 'a new role does not inherit privileges from a dropped role with the same name');
	verify_ok($node, 'verify() reports no violations', 'src');
};

subtest 'privilege changes reach open sessions' => sub {
	my $s = JobqSession->new($node, db => 'src');
	my $enqueue = q{SELECT jobq.enqueue('mail')};
	# app keeps USAGE on the schema throughout, because it has a grant on another queue.
	$s->query('SET ROLE app');
	is($s->state($enqueue), '00000', 'enqueue() is allowed before the revoke');
	src(q{SELECT jobq.revoke_queue('mail', 'app', '{enqueue}')});
	is($s->state($enqueue), '42501', 'a revoke takes effect at the next call');
	src(q{SELECT jobq.grant_queue('mail', 'app', '{enqueue}')});
	is($s->state($enqueue), '00000', 'a grant takes effect at the next call');
	for my $level ('READ COMMITTED', 'REPEATABLE READ')
	{
		$s->query("BEGIN ISOLATION LEVEL $level");
		$s->query($enqueue);
		src(q{SELECT jobq.revoke_queue('mail', 'app', '{enqueue}')});
		is($s->state($enqueue), '42501', "a revoke takes effect inside a $level transaction");
		$s->query('ROLLBACK');
		src(q{SELECT jobq.grant_queue('mail', 'app', '{enqueue}')});
	}
	my $dba = JobqSession->new($node, db => 'src');
	$dba->query(q{BEGIN; SELECT jobq.revoke_queue('mail', 'app', '{enqueue}')});
	is($s->state($enqueue), '00000', 'an uncommitted revoke has no effect');
	$dba->query('ROLLBACK');
	$dba->query(
		q{BEGIN;
			SAVEPOINT a;
			SELECT jobq.grant_queue('other', 'app', '{enqueue}');
			SET LOCAL ROLE app;
			SELECT jobq.enqueue('other');
			RESET ROLE;
			ROLLBACK TO a;
			SET LOCAL ROLE app}
	);
	is($dba->state(q{SELECT jobq.enqueue('other')}), '42501', 'a rolled-back grant has no effect');
	$dba->query('ROLLBACK');

	src(q{CREATE ROLE temp; GRANT app TO temp});
	my $t = JobqSession->new($node, db => 'src');
	$t->query('SET ROLE temp');
	is($t->state($enqueue), '00000', 'a member inherits queue privileges');
	# Grant USAGE directly, so that only the queue privilege is missing.
	src(q{GRANT USAGE ON SCHEMA jobq TO temp; REVOKE app FROM temp});
	is($t->state($enqueue), '42501', 'revoking membership takes effect in an open session');
	src('GRANT app TO temp');
	is($t->state($enqueue), '00000', 'granting membership takes effect in an open session');
	src('ALTER ROLE temp SUPERUSER');
	is($t->state(q{SELECT jobq.enqueue('other')}),
		'00000', 'ALTER ROLE SUPERUSER takes effect in an open session');
	src('ALTER ROLE temp NOSUPERUSER');
	is($t->state(q{SELECT jobq.enqueue('other')}),
		'42501', 'ALTER ROLE NOSUPERUSER takes effect in an open session');

	# Revoke while the session is waiting for a job.
	src(q{SELECT jobq.create_queue('quiet'); SELECT jobq.grant_queue('quiet', 'app', '{consume}')});
	$s->errors;
	$s->send(q{SELECT * FROM jobq.dequeue('quiet', wait => '1 hour')});
	my $pid = $s->pid;
	poll_until(
		'the session is waiting',
		"SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $pid",
		db => 'src');
	src(q{SELECT jobq.revoke_queue('quiet', 'app', '{consume}')});
	src(q{SELECT jobq.enqueue('quiet')});
	$s->result;
	is($s->sqlstate, '42501', 'a waiting dequeue gets no job after a revoke');

	# Concurrent grants
	$dba->query(q{BEGIN; SELECT jobq.grant_queue('mail', 'nobody', '{consume}')});
	my $second = JobqSession->new($node, db => 'src');
	$second->send(q{SELECT jobq.grant_queue('other', 'temp', '{consume,manage}')});
	my $p = $second->pid;
	poll_until(
		'the second grant is blocked',
		"SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = $p",
		db => 'src');
	$dba->query('COMMIT');
	$second->result;
	is($second->sqlstate, '00000', 'concurrent grant_queue() calls succeed');
	is(state_as('nobody', q{SELECT count(*) FROM jobq.dequeue('mail')}),
		'00000', 'the first concurrent grant takes effect');
	is(state_as('temp', q{SELECT count(*) FROM jobq.dequeue('other')}),
		'00000', 'the second concurrent grant takes effect');
	verify_ok($node, 'verify() reports no violations', 'src');
};

subtest 'one connection switches between roles' => sub {
	src(q{SELECT jobq.grant_queue('mail', 'app', '{enqueue}'), jobq.grant_queue('other', 'boss', '{enqueue}')}
	);
	my $s = JobqSession->new($node, db => 'src');
	for my $round (1 .. 3)
	{
		is($s->state(q{SET ROLE app; SELECT jobq.enqueue('mail')}),
			'00000', "round $round: app can enqueue to its queue");
		is($s->state(q{SELECT jobq.enqueue('other')}),
			'42501', "app cannot enqueue to boss's queue");
		is($s->state(q{SET ROLE boss; SELECT jobq.enqueue('other')}),
			'00000', 'boss can enqueue to its queue');
		is($s->state(q{SELECT jobq.enqueue('mail')}), '42501',
			"boss cannot enqueue to app's queue");
		is($s->state(q{RESET ROLE; SELECT jobq.enqueue('mail'), jobq.enqueue('other')}),
			'00000', 'the superuser can enqueue to both queues');
	}
	is( $s->query(
			q{BEGIN;
				SET LOCAL ROLE app;
				SELECT jobq.enqueue('mail') > 0;
				SET LOCAL ROLE boss;
				SELECT jobq.enqueue('other') > 0;
				COMMIT}
		),
		"t\nt",
		'two roles can enqueue in one transaction');
	src(q{CREATE FUNCTION definer()
		RETURNS bigint LANGUAGE sql SECURITY DEFINER SET search_path = '' AS
		$$SELECT jobq.enqueue('mail')$$}
	);
	is(state_as('boss', 'SELECT definer()'),
		'00000', "a SECURITY DEFINER function uses its owner's queue privileges");
};

subtest 'queue privileges apply to handlers' => sub {
	src(q{
		SELECT jobq.create_queue('in', max_attempts => 1), jobq.create_queue('out');
		SELECT jobq.grant_queue('in', 'boss', '{manage}'), jobq.grant_queue('out', 'boss', '{enqueue}');
		CREATE SCHEMA b AUTHORIZATION boss;
		SET ROLE boss;
		CREATE FUNCTION b.forward(p jsonb) RETURNS bigint LANGUAGE sql AS $$SELECT jobq.enqueue(p #>> '{}')$$;
		SELECT jobq.set_handler('in', 'b.forward')});
	is( state_as(
			'app',
			q{CREATE FUNCTION pg_temp.f(jsonb) RETURNS void LANGUAGE sql AS '';
				SELECT jobq.set_handler('in', 'pg_temp.f')}
		),
		'42501',
		'set_handler() requires the manage privilege');
	my ($ok, $denied) = split /\n/,
	  src(q{SELECT jobq.enqueue('in', to_jsonb(q)) FROM unnest('{out,mail}'::text[]) q});
	poll_until(
		'both jobs finish',
		qq{SELECT count(*) = 2 FROM jobq.jobs
			WHERE job_id IN ($ok, $denied) AND state IN ('completed', 'dead')},
		db => 'src');
	is(src("SELECT state FROM jobq.job($ok)"),
		'completed', "a handler can enqueue with its role's privileges");
	like(
		src("SELECT state, last_error FROM jobq.job($denied)"),
		qr/^dead\|permission denied for queue "mail" \(SQLSTATE 42501\)/,
		'a handler cannot enqueue to a queue that its role lacks access to');
	my ($rc, $out, $err) =
	  $node->psql('src', q{SELECT jobq.revoke_queue('in', 'boss', '{manage}')});
	like(
		$err,
		qr/NOTICE:  queue "in" still has handlers that run as role "boss" \(1 in total\)\n/,
		"revoke_queue() warns that the role's handlers keep running");
	my $job = src(q{SELECT jobq.enqueue('in', '"out"')});
	poll_until(
		'the handler still runs after the revoke',
		"SELECT state = 'completed' FROM jobq.job($job)",
		db => 'src');
	is(state_as('boss', q{SELECT jobq.drop_handler('in')}),
		'42501', 'a role without the manage privilege cannot drop its own handler');
};

verify_ok($node, 'verify() passes at the end', 'src');
server_alive_ok($node);
server_alive_ok($other);
done_testing();
