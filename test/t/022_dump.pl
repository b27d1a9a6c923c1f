# A restored dump or a database created from a template contains all jobs, but runs none until
# adopt() is called. The copy's IDs and tokens then exceed the original's.
use strict;
use warnings;

use Jobq;
use List::Util qw(max);
use PostgreSQL::Test::Utils;
use Test::More;

my $conf = "jobq.scheduler_idle_timeout = 1s\njobq.rescan_interval = 1s\n";
$node = jobq_node('main', conf => $conf, extension => 0);
my $other = jobq_node('other', conf => $conf, extension => 0);
my $dir = PostgreSQL::Test::Utils::tempdir();
my $pg_dump = $node->installed_command('pg_dump');
my $pg_restore = $node->installed_command('pg_restore');

# Runs SQL in the original database, src.
sub src { return sql(shift, 'src'); }

# Runs a client program against a server, and checks that it succeeds.
sub run_ok
{
	my ($what, $where, @command) = @_;
	local $ENV{PGHOST} = $where->host;
	local $ENV{PGPORT} = $where->port;
	command_ok(\@command, $what);
	return;
}

# Retries a command that needs exclusive access to a database, such as a rename, until the idle
# scheduler has exited.
sub sql_when_free
{
	my ($what, $query) = @_;
	my $err;
	return poll_until($what,
		sub { my $rc; ($rc, undef, $err) = $node->psql('postgres', $query); return $rc == 0; })
	  || diag($err);
}

# This query returns all state that does not depend on the session or the clock.
my $picture = q{
	SELECT row_to_json(j) FROM (SELECT f.* FROM jobq_internal.job_full f ORDER BY job_id) j
	UNION ALL SELECT row_to_json(q) FROM (
		SELECT queue, paused, ready, delayed, pending, active, dead, dead_letter_queue,
			max_attempts, lease, timeout, backoff, backoff_base, backoff_cap, keep_completed,
			keep_dead, max_payload_bytes, notify, owner, created_at
		FROM jobq.queues ORDER BY queue) q
	UNION ALL SELECT row_to_json(d)
		FROM (SELECT * FROM jobq_internal.dependency ORDER BY job_id, on_job) d
	UNION ALL SELECT row_to_json(f)
		FROM (SELECT * FROM jobq_internal.resource_fence ORDER BY resource) f
	UNION ALL SELECT row_to_json(f)
		FROM (SELECT * FROM jobq_internal.failure ORDER BY job_id, attempt) f
	UNION ALL SELECT row_to_json(s)
		FROM (SELECT * FROM jobq_internal.step ORDER BY job_id, kind, name) s};

sql('CREATE DATABASE src');
src(q{
	CREATE EXTENSION jobq;
	SELECT jobq.create_queue('dlq');
	SELECT jobq.create_queue('q', max_attempts => 7, lease => '1 hour', timeout => '2 hours',
		backoff => 'fixed', backoff_base => '1 hour', keep_completed => '100 years',
		dead_letter_queue => NULL, max_payload_bytes => 4000);
	SELECT jobq.create_queue('routed',
		dead_letter_queue => 'dlq', backoff => 'linear', backoff_cap => '1 min', notify => true);
	SELECT jobq.create_queue('chain');
	SELECT jobq.enqueue('chain', after => ARRAY[jobq.enqueue('chain')]);
	SELECT jobq.enqueue('chain', batch => jobq.open_batch('chain'));
	SELECT jobq.create_queue('paused');
	SELECT jobq.pause_queue('paused');
	SELECT jobq.create_queue('soon', backoff => 'fixed', backoff_base => '0 s');
	SELECT jobq.enqueue('paused', '{"p": 1}', name => 'n', headers => '{"h": 1}')});
src(q{SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n))}
);
src(q{SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]', run_at => '2100-01-01')});
src(q{SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]', priority => -5)});
src(q{SELECT jobq.enqueue('routed')});
# Dumps store the producer's role by name. Give the role a different OID on each server.
sql('CREATE ROLE padding', 'postgres', $other);
sql('CREATE ROLE producer', 'postgres', $_) for $node, $other;
src(q{SELECT jobq.grant_queue('paused', 'producer', '{enqueue}');
	SET ROLE producer;
	SELECT jobq.enqueue('paused', '"of a producer"')}
);
src(q{
	CREATE TABLE claimed (job_id bigint, token bigint, n int);
	INSERT INTO claimed SELECT job_id, token, row_number() OVER () FROM jobq.dequeue('q', 70, worker => 'w');
	INSERT INTO claimed SELECT job_id, token, 100 FROM jobq.dequeue('routed');
	SELECT count(*) FROM (SELECT jobq.complete(job_id, token, '{"r": 1}') FROM claimed WHERE n BETWEEN 1 AND 10) x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'broken') FROM claimed WHERE n BETWEEN 11 AND 20) x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'hopeless', retry => false)
		FROM claimed WHERE n BETWEEN 21 AND 25 OR n = 100) x;
	SELECT count(*) FROM (SELECT jobq.release(job_id, token) FROM claimed WHERE n BETWEEN 26 AND 30) x;
	SELECT jobq.progress(job_id, token, '"half"') FROM claimed WHERE n = 31;
	SELECT jobq.cancel(job_id) FROM claimed WHERE n = 32;
	SELECT jobq.fence('disk', token) FROM claimed WHERE n = 33});
# A job that has finished a step and is waiting for a signal.
src(q{SELECT jobq.create_queue('flow')});
src(q{SELECT jobq.enqueue('flow')});
src(q{INSERT INTO claimed SELECT job_id, token, 200 FROM jobq.dequeue('flow')});
src(q{SELECT jobq.step(job_id, token, 'first', '1') FROM claimed WHERE n = 200});
src(q{SELECT jobq.suspend(job_id, token, 'go', '1 hour') FROM claimed WHERE n = 200});
# Two suspects, one of them with a lease.
src(q{SELECT jobq.create_queue('crashing', max_attempts => 3, lease => '1 hour');
	SELECT count(*) FROM jobq.enqueue_many('crashing', '[1, 2]')}
);
src(q{SELECT count(*) FROM jobq.dequeue('crashing', 2, worker => 'dies'); SELECT jobq.end_leases('dies')}
) for 1 .. 2;
src(q{SELECT count(*) FROM jobq.dequeue('crashing', worker => 'w')});
my $states = q{SELECT string_agg(state || '=' || n, ' ' ORDER BY state)
	FROM (SELECT state, count(*) n FROM jobq.jobs WHERE queue = 'q' GROUP BY state) s};
is( src($states),
	'active=40 completed=10 dead=5 delayed=13 ready=38',
	'setup created jobs in every state');
verify_ok($node, 'verify() passes in the original', 'src');
my $before = src($picture);
my $token = src('SELECT max(token) FROM claimed');
my $fenced = src('SELECT token FROM claimed WHERE n = 33');
my $id = src('SELECT max(job_id) FROM jobq_internal.job_full');
my $hint = qr/HINT:.*jobq\.adopt\(\)/s;

run_ok('pg_dump', $node, $pg_dump, '-Fc', '-f', "$dir/custom", 'src');
run_ok('pg_dump in plain format', $node, $pg_dump, '-f', "$dir/plain", 'src');
run_ok('pg_dump --extension',
	$node, $pg_dump, '--schema=jobq', '--extension=jobq', '-f', "$dir/extension", 'src');
like(slurp_file("$dir/extension"), qr/"of a producer"/, 'pg_dump --extension includes the jobs');
run_ok('pg_dump --schema-only', $node, $pg_dump, '--schema-only', '-f', "$dir/schema", 'src');
my $plain = slurp_file("$dir/plain");
unlike($plain, qr/^COPY jobq_internal\.identity/m, 'the identity table is not dumped');
like($plain, qr/^COPY jobq_internal\.origin/m, 'the origin table is dumped');
for my $object (
	'queue', 'job',
	'ready', 'delayed',
	'dependency', 'member',
	'outcome', 'unresolved',
	'lease', 'failure',
	'step', 'dead_letter',
	'resource_fence', 'history_expiry',
	'lost_job', 'history_far',
	map { "history_$_" } 0 .. 31)
{
	like($plain, qr/^COPY jobq_internal\.$object /m, "$object is dumped");
}
like($plain, qr/setval\('jobq_internal\.$_'/, "$_ is dumped")
  for qw(queue_id_seq job_block_seq token_block_seq token_base token_generation token_system);

my %copies;    # tokens issued by the copies

# Runs the jobs in queue "chain", and returns their final states.
sub chain_runs
{
	my ($db, $where) = @_;
	sql(q{SELECT jobq.close_batch(job_id) FROM jobq.dependencies WHERE state = 'open'}, $db,
		$where);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('chain')}, $db, $where) for 1 .. 4;
	return sql(q{SELECT string_agg(state, ' ') FROM jobq.jobs WHERE queue = 'chain'}, $db, $where);
}

# Runs the checks that apply to every copy. This adopts and modifies the copy.
sub check_copy
{
	my ($what, $where, $db) = @_;

	is(sql($picture, $db, $where), $before, "$what: all jobs, queues and settings are preserved");
	is( sql('SET ROLE producer; SELECT payload FROM jobq.jobs', $db, $where),
		'"of a producer"',
		"$what: a producer can read its own jobs");
	verify_ok($where, "$what: verify() passes before adopt()", $db);
	for my $call (
		q{SELECT * FROM jobq.dequeue('q')},
		q{SELECT * FROM jobq.dequeue('q', wait => '1 min')},
		q{SELECT * FROM jobq.complete_and_dequeue(NULL, NULL, 'q')},
		q{CALL jobq.wait('{q}', '1 min')})
	{
		my ($state, $message) = sqlstate_of($where, $call, $db);
		is($state, '55000', "$what: rejected before adopt(): $call");
		like($message, $hint, "$what: the hint mentions adopt()");
	}
	# Enqueueing works. A due job starts a scheduler, which logs why it cannot run and exits.
	my $new_id = sql(q{SELECT jobq.enqueue('q', '"new"')}, $db, $where);
	cmp_ok($new_id, '>', $id, "$what: new IDs exceed the original's");
	my $due = sql(q{SELECT jobq.enqueue('soon', run_at => now() - interval '1 s')}, $db, $where);
	my $due_later = sql(q{SELECT jobq.enqueue('soon', delay => '10 ms')}, $db, $where);
	poll_until(
		"$what: the scheduler logs that it cannot run",
		sub {
			return slurp_file($where->logfile) =~
			  /jobq scheduler cannot run in database "$db": the database is a copy, and jobq\.adopt/;
		});
	poll_until(
		"$what: the scheduler exits",
		"SELECT count(*) = 0 FROM pg_stat_activity
			WHERE datname = '$db' AND backend_type = 'jobq scheduler'",
		node => $where);
	is(sql("SELECT state FROM jobq.job($due_later)", $db, $where),
		'delayed', "$what: no job is promoted before adopt()");
	verify_ok($where, "$what: verify() passes after enqueueing", $db);

	sql('SELECT jobq.adopt()', $db, $where);
	is( sql($states, $db, $where),
		'cancelled=1 completed=10 dead=5 delayed=13 ready=78',
		"$what: adopt() releases leases and applies cancellation requests");
	is( sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'q' AND state = 'ready' AND attempt > 0},
			$db,
			$where),
		'0',
		"$what: adopt() does not count released leases as attempts");
	verify_ok($where, "$what: verify() passes after adopt()", $db);
	is( chain_runs($db, $where),
		'completed completed completed completed',
		"$what: pending jobs run after their dependencies");
	is(sql(q{SELECT jobq.signal(job_id, 'go', '2') FROM claimed WHERE n = 200}, $db, $where),
		'woken', "$what: a suspended job gets its signal");
	is( sql(q{SELECT steps, s.payload, jobq.complete(d.job_id, d.token)
			FROM jobq.dequeue('flow') d, jobq.suspend(job_id, token, 'go') s},
			$db,
			$where),
		'{"first": 1}|2|t',
		"$what: a suspended job resumes after its last step");
	is( (   sqlstate_of(
				$where, 'SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 40', $db))[0],
		'JQ001',
		"$what: the original's tokens are rejected");
	my @jobs = map { [ split /\|/ ] } split /\n/,
	  sql(q{SELECT job_id, token FROM jobq.dequeue('q', 1000)}, $db, $where);
	is(scalar @jobs, 78, "$what: all ready jobs can be claimed");
	my @low = grep { $_->[1] <= $token } @jobs;
	$copies{ $_->[1] } = 1 for @jobs;
	is(scalar @low, 0, "$what: new tokens exceed the original's");
	is(sql("SELECT jobq.complete($jobs[0][0], $jobs[0][1])", $db, $where),
		't', "$what: a claimed job can be completed");
	is((sqlstate_of($where, "SELECT jobq.fence('disk', $fenced - 1)", $db))[0],
		'JQ001', "$what: resource fences are preserved");
	is( sql(q{SELECT count(DISTINCT token), min(max_attempts) FROM jobq.dequeue('crashing', 2)},
			$db, $where),
		'2|5',
		"$what: suspects stay suspects");
	is(sql(q{SELECT jobq.redrive('q')}, $db, $where), '5', "$what: dead letters can be redriven");
	poll_until(
		"$what: the scheduler runs", "SELECT state = 'ready' FROM jobq.job($due_later)",
		node => $where,
		db => $db);
	my $highest = sql('SELECT max(token) FROM jobq_internal.lease', $db, $where);
	sql('SELECT jobq.adopt()', $db, $where);
	is(sql('SELECT max(token) FROM jobq_internal.lease', $db, $where),
		$highest, "$what: a second adopt() is a no-op");
	poll_until(
		"$what: counters are exact", 'SELECT bool_and(exact) FROM jobq.queues',
		node => $where,
		db => $db);
	verify_ok($where, "$what: verify() passes at the end", $db);
	server_alive_ok($where, "$what: nothing crashed");
	return;
}

sql('CREATE DATABASE copy', 'postgres');
run_ok('pg_restore on the same server', $node, $pg_restore, '-d', 'copy', "$dir/custom");
# An unadopted copy can itself be dumped.
run_ok('pg_dump of the copy', $node, $pg_dump, '-Fc', '-f', "$dir/copy", 'copy');
check_copy('pg_restore', $node, 'copy');

sql('CREATE DATABASE copy', 'postgres', $other);
command_ok(
	[
		$other->installed_command('psql'),
		'-XqAt', '-v', 'ON_ERROR_STOP=1', '-f', "$dir/plain", $other->connstr('copy')
	],
	'restore with psql on another server');
check_copy('another server', $other, 'copy');

sql('CREATE DATABASE copy_of_copy', 'postgres', $other);
run_ok('pg_restore of the copy',
	$other, $pg_restore, '--single-transaction', '-d', 'copy_of_copy', "$dir/copy");
check_copy('copy of a copy', $other, 'copy_of_copy');

sql_when_free('CREATE DATABASE .. TEMPLATE', 'CREATE DATABASE clone TEMPLATE src');
check_copy('template', $node, 'clone');

# The original is unaffected by the copies.
is(src($picture), $before, 'the original is untouched');
is(src('SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 40'),
	't', "the original's leases are still valid");
sql_when_free('ALTER DATABASE .. RENAME', 'ALTER DATABASE src RENAME TO renamed');
for (1 .. 3)
{
	# Restart to make the original reserve a new token block, as the copies did.
	$node->restart;
	my ($got, $new) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')}, 'renamed');
	ok($got, 'a renamed database runs jobs without adopt()');
	ok(!$copies{$new}, 'the original issues no token that a copy has issued');
}
verify_ok($node, 'verify() passes in the original at the end', 'renamed');

# A schema-only restore yields an empty, working installation.
sql('CREATE DATABASE bare', 'postgres');
command_ok(
	[
		$node->installed_command('psql'),
		'-XqAt', '-v', 'ON_ERROR_STOP=1', '-f', "$dir/schema", $node->connstr('bare')
	],
	'a schema-only dump can be restored');
is(sql('SELECT count(*) FROM jobq.queues', 'bare'), '0', 'a schema-only restore has no queues');
sql(q{SELECT jobq.create_queue('q'); SELECT jobq.enqueue('q')}, 'bare');
like(sql(q{SELECT job_id FROM jobq.dequeue('q')}, 'bare'),
	qr/^\d+$/, 'a schema-only restore runs jobs without adopt()');
verify_ok($node, 'verify() passes after a schema-only restore', 'bare');

# A restore loads one table at a time. No job may be lost, whatever the order. Between steps, we
# expire the leases, make the delayed jobs due, and restart, to give a scheduler the chance to act
# on incomplete data.
my @tables = (
	'job', 'ready',
	'delayed', 'dependency',
	'member', 'outcome',
	'unresolved', 'lease',
	'failure', 'step',
	'dead_letter', 'queue',
	'origin', 'resource_fence',
	'history_expiry', 'lost_job',
	'history_far', map { "history_$_" } 0 .. 31);
my @sequences =
  qw(queue_id_seq job_block_seq token_block_seq token_base token_generation token_system);
my %pieces = (
	piece1 => [
		[ 'lease', 'ready', 'delayed', 'dependency' ], [ 'dead_letter', 'failure', 'job' ],
		['queue'], ['origin']
	],
	piece2 => [
		[ 'queue', 'lease' ],
		[ 'delayed', 'ready' ],
		[ 'failure', 'dead_letter', 'job', 'dependency' ],
		['origin']
	],
	piece3 => [
		[ 'job', 'dead_letter', 'dependency' ],
		[ 'lease', 'delayed' ],
		['origin'],
		[ 'ready', 'failure', 'queue' ]
	],
	piece4 => [
		[ 'origin', 'lease' ], ['delayed'],
		['queue'], [ 'job', 'ready', 'failure', 'dead_letter' ]
	]);
my %done;
my %oid;
sql("DROP DATABASE $_ WITH (FORCE)", 'postgres') for qw(copy clone bare renamed);
# At debug1, the server logs each scheduler start.
$node->append_conf('postgresql.conf', "log_min_messages = debug1\nlog_statement = none\n");
for my $db (sort keys %pieces)
{
	sql("CREATE DATABASE $db", 'postgres');
	$oid{$db} = sql("SELECT oid FROM pg_database WHERE datname = '$db'", 'postgres');
	run_ok("$db: restore the schema",
		$node, $pg_restore, '--section=pre-data', '-d', $db, "$dir/custom");
}
for my $step (0 .. 3)
{
	for my $db (sort keys %pieces)
	{
		my @some = @{ $pieces{$db}[$step] };
		run_ok(
			"$db: restore @some",
			$node, $pg_restore, '--data-only', '-n', 'jobq_internal', (map { ('-t', $_) } @some),
			'-d', $db, "$dir/custom");
		sql(q{UPDATE jobq_internal.lease SET started = now() - interval '2 days',
			lease_until = now() - interval '1 day', deadline = NULL;
			UPDATE jobq_internal.delayed SET visible_at = now() - interval '1 day' WHERE visible_at < 'infinity'},
			$db);
		my ($state) = sqlstate_of($node, q{SELECT * FROM jobq.dequeue('q')}, $db);
		like($state, qr/^(55000|42704)$/, "$db: dequeue() fails after restoring @some");
		$done{$db}{$_} = 1 for @some;
	}
	my $log = -s $node->logfile;
	$node->restart;
	for my $db (sort keys %pieces)
	{
		poll_until(
			"$db: a scheduler starts",
			sub {
				return slurp_file($node->logfile, $log) =~
				  /starting background worker process "jobq scheduler for database $oid{$db}"/;
			});
	}
	poll_until('all schedulers exit',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE datname LIKE 'piece%'});
}
for my $db (sort keys %pieces)
{
	run_ok(
		"$db: restore the remaining tables", $node,
		$pg_restore, '--data-only',
		'-n', 'jobq_internal',
		(map { ('-t', $_) } (grep { !$done{$db}{$_} } @tables), @sequences), '-d',
		$db, "$dir/custom");
	is( sql($states, $db),
		'active=40 completed=10 dead=5 delayed=13 ready=38',
		"$db: no job is lost in a piecemeal restore");
	verify_ok($node, "$db: verify() passes before adopt()", $db);
	sql('SELECT jobq.adopt()', $db);
	cmp_ok(sql(q{SELECT min(token) FROM jobq.dequeue('q', 1000)}, $db),
		'>', $token, "$db: new tokens exceed the original's");
	verify_ok($node, "$db: verify() passes after adopt()", $db);
}

sql('CREATE DATABASE viewed');
sql('CREATE EXTENSION jobq;' . slurp_file('test/lib/user_views.sql'), 'viewed');
dump_is_small_ok($node, 'viewed', "views on jobq's views don't inflate a dump");
is((sqlstate_of($node, 'DROP EXTENSION jobq', 'viewed'))[0], '2BP01', 'they still depend on jobq');
sql('DROP EXTENSION jobq CASCADE', 'viewed');

server_alive_ok($node);
$node->stop;
$other->stop;
done_testing();
