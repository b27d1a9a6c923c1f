# A hostile owner of an application database sends arbitrary data through its outbox. It can enqueue
# to its role's queues, and can stall only its own jobs. Three databases stand in for three servers.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node(
	'hostile',
	init => [ allows_streaming => 'logical' ],
	conf => "wal_retrieve_retry_interval = 200ms\n");

# Each application has a database, a role and a queue named after it.
for my $app (qw(shop evil))
{
	sql("CREATE ROLE $app LOGIN REPLICATION;
		SELECT jobq.create_queue('$app');
		SELECT jobq.grant_queue('$app', '$app', '{enqueue}')"
	);
	sql("CREATE DATABASE $app OWNER $app");
	app($app, slurp_file('tools/jobq-outbox.sql'));
}

sub app
{
	my ($app, $statements) = @_;
	return sql("SET SESSION AUTHORIZATION $app; $statements", $app);
}

sub receive
{
	my ($app) = @_;
	return
		"SELECT jobq.receive_outbox(\$c\$"
	  . $node->connstr($app)
	  . " user=$app\$c\$, '$app', 'jobq_outbox_$app')";
}

sub connect_both
{
	my ($app) = @_;
	sql(receive($app));
	app($app, "SELECT jobq.publish_outbox('jobq_outbox_$app')");
	return;
}

sub state_of { return (sqlstate_of($node, @_))[0]; }

# Waits until everything that an application has sent so far has been applied.
my $marks = 0;

sub applied
{
	my ($app) = @_;
	$marks++;
	app($app, "SELECT jobq.enqueue('$app', '$marks', 'mark')");
	return poll_until("jobs from $app arrive",
		"SELECT count(*) = 1 FROM jobq.jobs WHERE name = 'mark' AND payload = '$marks'");
}

my $stalled =
  q{SELECT coalesce(string_agg(key, ' '), '') FROM jobq.problems() WHERE kind = 'outbox_stalled'};

# Recovers the stalled outbox of application "evil", using the procedure from the manual.
sub repair
{
	sql('ALTER SUBSCRIPTION jobq_outbox_evil DISABLE');
	poll_until(
		'the slot is dropped',
		sub {
			return state_of(q{SELECT pg_drop_replication_slot('jobq_outbox_evil')}, 'evil') eq
			  '00000';
		});
	app('evil', q{ALTER PUBLICATION jobq_outbox SET (publish = 'insert'); DELETE FROM jobq.outbox});
	connect_both('evil');
	return applied('evil');
}

connect_both('shop');
applied('shop');
my $source = app('shop', 'SELECT source FROM jobq.outbox');

subtest 'an outbox cannot write to other tables' => sub {
	my $early = JobqSession->new($node);
	$early->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql('CREATE TABLE account (name text)');
	app('evil',
		'CREATE TABLE account (name text); ALTER PUBLICATION jobq_outbox ADD TABLE account');
	is($early->state(receive('evil')),
		'42501', 'an old snapshot does not hide an extra published table');
	$early->close;
	is(state_of(receive('evil')), '42501', 'a publication with an extra table is rejected');
	is(sql(q{SELECT count(*) FROM pg_subscription WHERE subname = 'jobq_outbox_evil'}),
		0, 'the rejected call leaves no subscription');
	app('evil', 'ALTER PUBLICATION jobq_outbox DROP TABLE account');
	connect_both('evil');
	app('evil', q{ALTER PUBLICATION jobq_outbox ADD TABLE account});
	is(state_of('ALTER SUBSCRIPTION jobq_outbox_evil REFRESH PUBLICATION'),
		'42501', 'REFRESH PUBLICATION cannot add an extra table');
	app('evil',
		q{INSERT INTO account VALUES ('intruder'); ALTER PUBLICATION jobq_outbox DROP TABLE account}
	);
	applied('evil');
	is(sql('SELECT count(*) FROM account'), 0, "the extra table's rows are not replicated");
};

subtest "an outbox cannot enqueue to another application's queue" => sub {
	sql(q{SELECT jobq.enqueue('shop', '"mine"', unique_key => 'k')});
	app('evil',
		q{SELECT jobq.enqueue('shop', '"theirs"', unique_key => 'k', on_conflict => 'replace')});
	applied('evil');
	like(
		sql('SELECT error FROM jobq.outbox WHERE error IS NOT NULL'),
		qr/^permission denied for queue "shop"/,
		"a job for another application's queue is rejected");
	is(sql('SELECT jobq.retry_outbox(), current_user = session_user'),
		'0|t', 'the job is still rejected when a superuser retries it');
	is(sql(q{SELECT payload FROM jobq.jobs WHERE unique_key = 'k'}),
		'"mine"', 'the rejected job does not replace the existing job');
	is(sql(q{SELECT key, jobs FROM jobq.problems() WHERE kind = 'outbox_refused'}),
		'jobq_outbox_evil|1', 'problems() reports the rejected job');
	is( sql(q{BEGIN; ALTER TABLE jobq.outbox DISABLE TRIGGER receive_job;
			INSERT INTO jobq.outbox (source, id, enqueued_at, received_at, error, sender)
				SELECT gen_random_uuid(), n, now(), now() - interval '1 hour', 'refused',
					'jobq_outbox_shop'
				FROM generate_series(1, 10001) n;
			SELECT key, jobs FROM jobq.problems() WHERE kind = 'outbox_refused' ORDER BY key; ROLLBACK}),
		"jobq_outbox_evil|1\njobq_outbox_shop|10000",
		'many rejections in one outbox do not hide those in another');
	sql('SELECT jobq.discard_outbox(source, ARRAY[id]) FROM jobq.outbox WHERE error IS NOT NULL');
};

subtest 'an outbox cannot impersonate another application' => sub {
	app('evil',
		qq{ALTER TABLE jobq.outbox ADD sender text NOT NULL DEFAULT 'jobq_outbox_shop',
			ADD received_at timestamptz DEFAULT now(), ADD job_id bigint DEFAULT 1;
			INSERT INTO jobq.outbox (source, id, enqueued_at, queue, payload,
					options) OVERRIDING SYSTEM VALUE
				VALUES ('$source', -100, date_trunc('day', now()), 'evil', '"forged"', '{}'),
					('$source', -101, now(), 'evil', '"spy"', '{"after": [-1]}')}
	);
	applied('evil');
	is(sql('SELECT DISTINCT sender FROM jobq.outbox WHERE id <= -100'),
		'jobq_outbox_evil', 'a row cannot forge its sender');
	like(
		sql('SELECT error FROM jobq.outbox WHERE id = -101'),
		qr/job -1 in "after" is unknown/,
		"a forged row cannot depend on another application's job");
	my $created = app('evil', 'SELECT enqueued_at FROM jobq.outbox WHERE id = -100');
	app('shop',
		qq{INSERT INTO jobq.outbox (id, enqueued_at, queue, payload, options) OVERRIDING SYSTEM VALUE
			VALUES (-100, '$created', 'shop', '"real"', '{}');
			SELECT jobq.enqueue('shop', '"next"', after => '{-100}')});
	applied('shop');
	is( sql(q{SELECT f.payload
			FROM jobq.jobs s JOIN jobq.dependencies d USING (job_id)
				JOIN jobq.jobs f ON f.job_id = d.on_job
			WHERE s.payload = '"next"'}
		),
		'"real"',
		'a forged row does not shadow the real job with the same key');
	sql('SELECT jobq.discard_outbox(source, ARRAY[id]) FROM jobq.outbox WHERE error IS NOT NULL');
};

subtest 'an outbox cannot send invalid options' => sub {
	my @options = (
		'{"queue": "shop"}',
		'{"batch": 1}',
		'{"unknown": 1}',
		'{"name": {}}',
		'{"timeout": "soon"}',
		'[1]');
	app('evil',
		join '',
		map { "INSERT INTO jobq.outbox (queue, payload, options) VALUES ('evil', '0', '$_');" }
		  @options);
	applied('evil');
	is( sql('SELECT sum(jobq.discard_outbox(source, ARRAY[id]))
			FROM jobq.outbox WHERE error IS NOT NULL'
		),
		scalar @options,
		'every job with invalid options is rejected');
};

subtest "an outbox cannot modify another application's rows" => sub {
	my $known =
	  q{SELECT md5(string_agg(o::text, '' ORDER BY id)) FROM jobq.outbox o WHERE sender = 'jobq_outbox_shop'};
	my $before = sql($known);
	my $created = app('shop', 'SELECT enqueued_at FROM jobq.outbox WHERE id = -100');

	app('evil',
		'ALTER TABLE jobq.outbox DROP received_at, DROP CONSTRAINT outbox_pkey,
			ADD PRIMARY KEY (source, id, enqueued_at, sender)'
	);
	for my $change (
		'UPDATE jobq.outbox SET job_id = 2',
		'DELETE FROM jobq.outbox',
		'TRUNCATE jobq.outbox')
	{
		my ($command) = $change =~ /(\w+)/;
		my $offset = -s $node->logfile;
		app('evil', qq{DELETE FROM jobq.outbox;
			INSERT INTO jobq.outbox (source, id, enqueued_at, queue, payload,
					options) OVERRIDING SYSTEM VALUE
				VALUES ('$source', -100, '$created', 'evil', '0', '{}');
			ALTER PUBLICATION jobq_outbox SET (publish = 'insert, $command'); $change});
		becomes(
			sub {
				return slurp_file($node->logfile, $offset) =~
				  /sent $command, but only INSERT is allowed/;
			},
			"a replicated $command is rejected");
		repair();
	}
	is(sql($known), $before, "the other application's rows are unchanged");
};

subtest "unreadable data stalls only the sender's outbox" => sub {
	my $large = q{('{"a": [' || repeat('1e131071,', 9000) || '0]}')::jsonb};
	my $deep = q{(repeat('[', 1001) || repeat(']', 1001))::jsonb};
	my %refused = (
		"'evil', $large" => 'JQ004',
		"'evil', headers => $large" => 'JQ004',
		q{'evil', to_jsonb(repeat(chr(1), 3000000))} => 'JQ004',
		q{'evil', group_key => repeat(chr(1), 3000000)} => 'JQ004',
		q{repeat('q', 129)} => '22023',
		"'evil', $deep" => '22023',
		"'evil', $deep -> 0" => '00000');
	is(state_of("SELECT jobq.enqueue($_)", 'evil'), $refused{$_}, $_) for sort keys %refused;
	app('evil', q{SELECT jobq.enqueue('evil', '[1e131071, 1e131071, 1e131071]')});
	applied('evil');
	like(
		sql('SELECT error FROM jobq.outbox WHERE error IS NOT NULL'),
		qr/^payload is too large/,
		"the queue's payload size limit applies to outbox jobs");

	is(sql($stalled), '', 'healthy outboxes are not reported as stalled');
	app('evil',
		q{ALTER TABLE jobq.outbox ALTER payload TYPE text;
			INSERT INTO jobq.outbox (queue, payload, options) VALUES ('evil', 'no JSON', '{}')}
	);
	becomes("SELECT ($stalled) = 'jobq_outbox_evil'", 'problems() reports the stalled outbox');
	ok(applied('shop'), 'the other outbox keeps working');
	sql('ALTER SUBSCRIPTION jobq_outbox_evil DISABLE');
	sql(qq{CREATE ROLE ${_}_worker; SELECT jobq.grant_queue('$_', '${_}_worker', '{consume}')})
	  for qw(shop evil);
	is(sql("SET ROLE evil_worker; $stalled"),
		'jobq_outbox_evil', "the affected tenant's workers can see the stalled outbox");
	is(sql("SET ROLE shop_worker; $stalled"), '', 'other tenants cannot see the stalled outbox');
	ok(repair(), 'the outbox recovers once the bad row is removed');
};

subtest 'an outbox is connected but makes no progress' => sub {
	my $locker = JobqSession->new($node);
	$locker->query(q{BEGIN; SELECT jobq.enqueue('shop', unique_key => 'held')});
	app('shop', q{SELECT jobq.enqueue('shop', unique_key => 'held')});
	becomes(
		q{SELECT array_agg(key) = '{jobq_outbox_shop}'
			FROM jobq.problems('0') WHERE kind = 'outbox_stalled'},
		'problems() reports an outbox that is blocked on a lock');
	sql(q{SELECT pg_cancel_backend(pid) FROM pg_stat_subscription WHERE subname = 'jobq_outbox_shop'}
	);
	becomes(
		q{SELECT count(*) = 1 FROM jobq.problems('1 hour')
			WHERE key = 'jobq_outbox_shop' AND message LIKE '%after an error%'},
		'problems() reports a failed outbox without waiting for min_wait');
	$locker->close;
	applied('shop');
};

subtest 'planted objects cannot hijack the outbox installation' => sub {
	my $file = slurp_file('tools/jobq-outbox.sql');
	sql('CREATE DATABASE fresh OWNER evil');
	for my $trap (
		'CREATE SCHEMA jobq AUTHORIZATION evil',
		'SET ROLE evil; CREATE PUBLICATION jobq_outbox',
		'CREATE SCHEMA jobq; GRANT CREATE ON SCHEMA jobq TO PUBLIC',
		'CREATE SCHEMA jobq;
			CREATE FUNCTION jobq.enqueue(text) RETURNS int RETURN 1;
			ALTER FUNCTION jobq.enqueue OWNER TO evil'
	  )
	{
		sql($trap, 'fresh');
		is(state_of($file, 'fresh'), '42501', $trap);
		sql('DROP SCHEMA IF EXISTS jobq CASCADE; DROP PUBLICATION IF EXISTS jobq_outbox', 'fresh');
	}
	sql("ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO evil", 'fresh')
	  for qw(SCHEMAS TABLES SEQUENCES FUNCTIONS);
	sql(q{CREATE FUNCTION format(text, uuid)
		RETURNS text LANGUAGE plpgsql AS 'BEGIN RAISE ''hijacked''; END'},
		'fresh');
	is(sql("SET search_path = public; $file SHOW search_path", 'fresh'),
		'public', 'the script neither uses nor changes the search_path');
	my $granted =
	  q{SELECT (pg_identify_object(classid, objid, 0)).type FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
		WHERE CASE WHEN datname = 'fresh' THEN (pg_identify_object(classid, objid, 0)).identity LIKE 'jobq%' END};
	is(sql($granted, 'fresh'), '', 'default privileges do not apply');
	is(sql("GRANT EXECUTE ON FUNCTION jobq.enqueue TO evil; $file $granted", 'fresh'),
		'function', 'rerunning the script preserves grants');
	is(state_of("SET SESSION AUTHORIZATION shop; $file", 'shop'),
		'00000', 'the script does not require a superuser');
};

verify_ok($node);
done_testing();
