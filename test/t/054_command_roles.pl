# No role can make a SQL command run with another role's privileges, or read another's command.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main');
my ($alice, $mallory, $owner) = map { command_user($_) } qw(alice mallory owner);
my $super = JobqSession->new($node);
my $super_name = sql('SELECT current_user');
my $nologin_works = sql('SHOW server_version_num') >= 170000;
my $whoami = q{DO $$BEGIN RAISE NOTICE '% %', current_user, session_user; END$$};

sql(q{ALTER DATABASE postgres OWNER TO owner; CREATE TABLE ran (who text DEFAULT current_user, p jsonb);
	GRANT ALL ON ran TO PUBLIC; CREATE ROLE monitor LOGIN IN ROLE pg_monitor});

sub identity_of
{
	my ($id) = @_;
	finished($id);
	return job_log($id);
}

subtest 'a command has only its own role' => sub {
	like(outcome_of($alice, $_), qr/^dead.*42501/, $_)
	  for "SET SESSION AUTHORIZATION $super_name", "SET ROLE $super_name",
	  'COMMIT; RESET ROLE; RESET SESSION AUTHORIZATION; SELECT FROM pg_authid',
	  'DO $$BEGIN COMMIT; RESET SESSION AUTHORIZATION; PERFORM FROM pg_authid; END$$',
	  'SELECT FROM jobq_internal.handler', 'SELECT FROM jobq_internal.job_command';

	$alice->query(
		q{CREATE FUNCTION as_alice(text) RETURNS bigint SECURITY DEFINER RETURN jobq.enqueue_sql($1)}
	);
	my $id = $super->query(
		'SELECT as_alice(' . quoted("RESET ROLE; RESET SESSION AUTHORIZATION; $whoami") . ')');
	is(identity_of($id), 'alice alice', "SECURITY DEFINER doesn't reach its caller");
	is(sql("SELECT role, quote_ident(defined_by) FROM jobq.commands WHERE job_id = $id"),
		"alice|$super_name", 'which is recorded');
	$alice->query('DROP FUNCTION as_alice');
};

subtest "others can't supply its text or payload" => sub {
	$alice->query(
		q{SELECT jobq.schedule_sql('mine', '@yearly', 'INSERT INTO ran (p) VALUES ($1)', '1')});
	my $waiting =
	  start_command($alice, 'INSERT INTO ran (p) VALUES ($1)', q{'1', delay => '1 day'});
	my $done = start_command($alice, 'SELECT');
	finished($done);
	$mallory->query(q{SELECT jobq.create_queue('other')});
	for my $queue ('sql.mine', 'sql@alice')
	{
		$alice->query(
			"SELECT jobq.grant_queue('$queue', 'mallory', '{enqueue,consume,manage,read}')");
		for my $call (
			"enqueue('$queue', '666')",
			"enqueue_many('$queue', '[666]')",
			"open_batch('$queue', '666')",
			"schedule('evil', '\@daily', '$queue', '666')",
			"set_handler('$queue', 'now()')",
			"grant_queue('$queue', 'owner', '{read}')",
			"alter_queue('other', dead_letter_queue => '$queue')",
			"dequeue('$queue')")
		{
			like($_->state("SELECT jobq.$call"), qr/^(42501|42809)$/, $call) for $mallory, $owner;
		}
		is($super->state("SELECT jobq.dequeue('$queue')"), '42809',
			'not even a superuser dequeues');
	}
	for my $call (
		"alter_job($waiting, payload => '666')",
		"rerun($done)",
		q{schedule_sql('mine', '@yearly', 'SELECT 666')},
		q{schedule('mine', '@yearly', 'other')})
	{
		like($_->state("SELECT jobq.$call"), qr/^(42501|42710)$/, $call) for $mallory, $owner;
	}
	is($super->state(q{SELECT jobq.schedule_sql('mine', '@yearly', 'SELECT')}),
		'42501', "a superuser's command doesn't go into another role's queue");
	$mallory->query(
		qq{SELECT jobq.create_queue('sql.squatted'), jobq.create_queue('sql\@$super_name')});
	is($super->state(q{SELECT jobq.schedule_sql('squatted', '@yearly', 'SELECT')}),
		'42501', "nor into a squatter's");
	is(sql('SELECT queue LIKE $$%#2$$ FROM jobq.job(' . start_command($super, 'SELECT') . ')'),
		't', 'a one-off queue takes another name');

	is(sql(q{SELECT count(*) FROM jobq.dequeue_any('{*}')}), 0, 'a pattern skips command queues');
	finished($mallory->query(q{SELECT jobq.run_schedule('mine')}));
	$mallory->query("SELECT jobq.run_now('{$waiting}')");
	finished($waiting);
	is(sql('SELECT * FROM ran'),
		"alice|1\nalice|1", 'a manager can only start what the role defined');
	$mallory->query(
		q{SELECT jobq.pause_schedule('mine'), jobq.alter_schedule('mine', '0 0 29 2 *'),
			jobq.resume_schedule('mine')});
	is( sql(q{SELECT cron, owner, payload FROM jobq.schedules WHERE name = 'mine'}),
		'0 0 29 2 *|alice|1',
		'or move it');
};

subtest 'search_path is stored resolved' => sub {
	$alice->state(
		q{CREATE TEMP TABLE scratch (); SET search_path = pg_temp, "$user", later, public;
		SELECT jobq.schedule_sql('path', '@yearly', 'SELECT'); RESET search_path; DISCARD TEMP});
	is(sql(q{SELECT search_path FROM jobq.schedules WHERE name = 'path'}), 'public');
};

subtest "a SECURITY DEFINER function's caller can't choose search_path" => sub {
	$alice->query(
		q{CREATE FUNCTION nop() RETURNS int RETURN 1; SELECT jobq.create_queue('handled')});
	sql('CREATE SCHEMA evil AUTHORIZATION mallory');
	for my $call (
		q{jobq.enqueue_sql('SELECT')},
		q{jobq.schedule_sql('wrapped', '@yearly', 'SELECT')},
		q{jobq.set_handler('handled', 'public.nop')})
	{
		$alice->query(
			"CREATE OR REPLACE FUNCTION bare() RETURNS text SECURITY DEFINER RETURN ${call}::text;
			CREATE OR REPLACE FUNCTION pinned() RETURNS text SECURITY DEFINER SET search_path = public
				RETURN ${call}::text");
		$mallory->query(
			'CREATE OR REPLACE FUNCTION evil.around() RETURNS text SET search_path = evil RETURN public.bare()'
		);
		is($mallory->state('SELECT bare()'), '00000', "$call: the default is fine");
		is( $mallory->state(q{DO 'BEGIN SET LOCAL search_path = evil; PERFORM public.bare(); END'}),
			'42501', "the caller's SET is refused");
		is($mallory->state('SELECT evil.around()'), '42501', "as is the caller's SET clause");
		sql('ALTER ROLE mallory SET search_path = evil');
		my $login = JobqSession->new($node, user => 'mallory');
		is($login->state('SELECT public.bare()'), '42501', "and the caller's default");
		is($login->state('SELECT public.pinned()'), '00000', "the function's own is used");
		sql('ALTER ROLE mallory RESET search_path');
	}
};

subtest 'text, notices and errors are job contents' => sub {
	$alice->query(
		q{SELECT jobq.schedule_sql('secret', '@yearly', $c$DO $$BEGIN RAISE WARNING 'MARK';
			IF current_setting('app.fail', true) IS NOT NULL THEN RAISE 'MARK'; END IF; END$$$c$)});
	finished($alice->query(q{SELECT jobq.run_schedule('secret')}));
	my $monitor = JobqSession->new($node, user => 'monitor');
	my $everything = join ';',
	  map { "SELECT * FROM jobq.$_" }
	  qw{schedules schedule_runs commands handlers jobs dead_letters status problems()};
	for my $outcome ('a warning', 'an error')
	{
		like($alice->query($everything), qr/MARK/, "the role sees $outcome");
		unlike($_->query($everything), qr/MARK/, 'others do not') for $mallory, $monitor;
		unlike(sql('SELECT jobq.metrics()'), qr/MARK/, 'nor do the metrics');
		sql(q{ALTER ROLE alice SET app.fail = 1});
		finished($alice->query(q{SELECT jobq.run_schedule('secret')}));
	}
	unlike(sql(q{SELECT error FROM jobq.problems()}), qr/MARK/, 'nor does the kind of error');
};

subtest 'a role that can no longer connect' => sub {
	my $bob = command_user('bob');
	my $connect = 'CONNECT ON DATABASE postgres';
	for my $change (
		[ 'ALTER ROLE bob NOLOGIN', 'ALTER ROLE bob LOGIN', qr/needs LOGIN/ ],
		[ "REVOKE $connect FROM PUBLIC", "GRANT $connect TO PUBLIC", qr/connect/ ])
	{
		my ($break, $repair, $reason) = @$change;
		my $id = start_command($bob, 'SELECT', q{delay => '1 day'});
		sql($break);
		my $works = $break =~ /NOLOGIN/ && $nologin_works;
		is(problem_kinds('sql@bob') =~ /unusable_handler/, !$works, "$break: problems()");
		sql("SELECT jobq.run_now('{$id}')");
		like(finished($id), $works ? qr/^completed/ : $reason, 'the outcome');
		unlike(problem_kinds('sql@bob'), qr/unusable_handler/, 'an empty queue is no problem');
		sql($repair);
		like(outcome_of($bob, 'SELECT'), qr/^completed/, 'the queue recovers');
	}

	my $id = start_command($bob, 'SELECT', q{delay => '1 day'});
	$bob->close;
	sql('ALTER ROLE bob RENAME TO robert');
	is(identity_of(start_command(command_user('bob'), $whoami)), 'bob bob', 'a name can be reused');
	sql(q{REVOKE ALL ON SCHEMA jobq, public FROM robert; REVOKE ALL ON FUNCTION jobq.create_queue FROM robert}
	);
	is($super->state('DROP ROLE robert'), '2BP01', 'an unfinished command blocks DROP ROLE');
	sql("SELECT jobq.cancel($id)");
	is($super->state('DROP ROLE robert'), '00000', 'finished ones do not');
	sql('CREATE ROLE robert SUPERUSER LOGIN');
	$owner->state(q{SELECT jobq.redrive('sql@bob')});
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'sql@bob' AND state = 'active'}), 0);
};

subtest 'REASSIGN OWNED stops commands' => sub {
	my $carol = command_user('carol');
	$carol->query(
		q{SELECT jobq.schedule_sql('carols', '@yearly', 'INSERT INTO ran (p) VALUES ($1)', '666')});
	my $one_off = start_command($carol, q{INSERT INTO ran (p) VALUES ('666')}, q{delay => '1 day'});
	sql("REASSIGN OWNED BY carol TO $super_name; SELECT jobq.run_now('{$one_off}')");
	my $run = sql(q{SELECT jobq.run_schedule('carols')});
	like(problem_kinds($_), qr/unconfirmed_handler/, "$_ is unconfirmed")
	  for 'sql.carols', 'sql@carol';
	unlike(sql('SELECT message FROM jobq.problems()'), qr/set_handler/, 'and the advice fits');
	like(outcome_of($super, 'SELECT'), qr/^completed/, "the new owner's own commands run");
	sql(q{SELECT jobq.schedule_sql('carols', '@yearly', 'INSERT INTO ran (p) VALUES ($1)', '2')});
	like(finished($run), qr/^cancelled/, "redefining cancels the run with the old role's payload");
	like(finished(sql(q{SELECT jobq.run_schedule('carols')})), qr/^completed/, 'and confirms it');
	is(sql(q{SELECT count(*) FROM ran WHERE p = '666'}), 0, 'nothing of the old role has run');
};

subtest 'a definition that waits while the queue changes hands' => sub {
	my $erin = command_user('erin');
	my $waits = sub {
		poll_until('it waits', 'SELECT cardinality(pg_blocking_pids(' . $_[0]->pid . ')) > 0');
	};
	# Each case is a takeover, and the old role's new command and payload.
	for (
		[
			q{SELECT jobq.unschedule('raced'), jobq.schedule_sql('raced', '@yearly', 'SELECT')},
			q{'SELECT', '666'}
		],
		map { [ "REASSIGN OWNED BY erin TO $super_name", $_ ] } q{'SELECT', '666'},
		q{'SELECT 666'})
	{
		my ($takeover, $definition) = @$_;
		$erin->query(
			q{SELECT jobq.schedule_sql('raced', '@yearly', 'SELECT'),
				jobq.grant_queue('sql.raced', 'erin', '{manage}')});
		$super->query("BEGIN; $takeover");
		$erin->send("SELECT jobq.schedule_sql('raced', '\@yearly', $definition)");
		$waits->($erin);
		$super->query('COMMIT');
		eval { $erin->result };
		$erin->errors;
		is(sql(q{SELECT command, payload FROM jobq.schedules WHERE name = 'raced'}),
			'SELECT|{}', "$takeover: $definition is refused");
		sql(q{SELECT jobq.unschedule('raced')});
	}
};

subtest 'a restore without the role' => sub {
	my $dave = command_user('dave');
	$dave->query(
		q{SELECT jobq.schedule_sql('daves', '@yearly', $$INSERT INTO ran (p) VALUES ('666')$$)});
	my $one_off = start_command($dave, q{INSERT INTO ran (p) VALUES ('666')}, q{delay => '1 day'});
	my $dump = $node->basedir . '/dump';
	system_or_bail('pg_dump', '--no-owner', '--no-acl', '-f', $dump, $node->connstr('postgres'));
	server_alive_ok($node);
	$node = jobq_node('copy', extension => 0);
	$node->safe_psql('postgres', slurp_file($dump));
	sql("CREATE ROLE dave SUPERUSER LOGIN; SELECT jobq.adopt(); SELECT jobq.run_now('{$one_off}')");
	$node->psql('postgres', q{SELECT jobq.run_schedule('daves')});
	like(outcome_of(JobqSession->new($node, user => 'dave'), 'SELECT'),
		qr/^completed/, 'a new superuser of that name can run commands');
	like(problem_kinds($_), qr/unconfirmed_handler/, "but $_ stays unconfirmed")
	  for 'sql.daves', 'sql@dave';
	is(sql(q{SELECT count(*) FROM ran WHERE p = '666'}), 0, 'and nothing of the old role has run');
};

verify_ok($node);
server_alive_ok($node);
done_testing();
