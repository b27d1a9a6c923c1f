# Every function must work through PgBouncer in transaction mode, without leaving state in the
# server session.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;

need_pgbouncer();

$node = jobq_node('main', conf => "jobq.rescan_interval = 1s\n");
sql('CREATE ROLE pooled SUPERUSER LOGIN');
my ($dir, $port) = small_pool($node, 'pooled');

sub client { return JobqSession->new($node, host => $dir, port => $port); }

# The pool's server sessions
my $pool = q{SELECT pid FROM pg_stat_activity WHERE usename = 'pooled'};
my @c = map { client() } 1 .. 5;
# Ignore PL/pgSQL's settings, which appear when it is loaded, and client_connection_check_interval,
# which jobq sets in sessions that claim jobs.
my $settings = q{SELECT string_agg(name || '=' || setting, ',' ORDER BY name) FROM pg_settings
	WHERE name NOT LIKE 'plpgsql.%' AND name <> 'client_connection_check_interval' AND setting <> boot_val};
my $clean = $c[0]->query($settings);

sub clean_ok
{
	my ($what) = @_;
	becomes("SELECT count(*) = 0 FROM pg_locks WHERE pid IN ($pool)", "$what: no lock is left");
	becomes(
		"SELECT count(*) = 0 FROM pg_stat_activity
			WHERE pid IN ($pool)
				AND (state <> 'idle' OR backend_xmin IS NOT NULL OR backend_xid IS NOT NULL)",
		"$what: no transaction is left open");
	for my $client (@c[ 0, 1 ])
	{
		is($client->query($settings), $clean, "$what: settings are unchanged");
		is($client->query('SELECT count(*) FROM pg_prepared_statements'),
			'0', "$what: no prepared statement is left");
		is($client->query('SELECT count(*) FROM pg_cursors WHERE name <> \'\''),
			'0', "$what: no cursor is left");
		is( $client->query(
				'SELECT count(*) FROM pg_class
					WHERE pg_is_other_temp_schema(relnamespace) OR relnamespace = pg_my_temp_schema()'
			),
			'0',
			"$what: no temporary table is left");
	}
	return;
}

# Rotate through the clients, so that consecutive calls can land in different server sessions.
my $turn = 0;
sub any { return $c[ $turn++ % @c ]; }

any()->query(
	q{SELECT jobq.create_queue('dlq', lease => '1 hour');
		SELECT jobq.create_queue('q',
			backoff => 'fixed', backoff_base => '0 s', dead_letter_queue => NULL)}
);
any()->query(q{SELECT jobq.alter_queue('q', lease => '1 hour')});
any()->query(q{SELECT jobq.rename_queue('dlq', 'other')});
any()->query(q{SELECT jobq.pause_queue('q')});
any()->query(q{SELECT jobq.resume_queue('q')});
my $id = any()->query(q{SELECT jobq.enqueue('q', '{"n": 1}', name => 'x')});
is(any()->query(q{SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3, 4, 5, 6, 7, 8, 9]')}),
	'9', 'enqueue_many() works through the pooler');
my ($job, $token) = split /\|/,
  any()->query(q{SELECT job_id, token FROM jobq.dequeue('q', worker => 'w')});
is($job, $id, 'dequeue() works through the pooler');
is(any()->query("SELECT jobq.extend($id, $token)"),
	'ok', 'extend() works from a different client than dequeue()');
is(any()->query("SELECT jobq.progress($id, $token, '50')"),
	'', 'progress() works through the pooler');
is(any()->query("SELECT jobq.assert_lease($id, $token)"),
	'', 'assert_lease() works through the pooler');
is(any()->query("SELECT jobq.fence('r', $token)"), '', 'fence() works through the pooler');
is(any()->query("SELECT jobq.complete($id, $token, '{}')"),
	't', 'complete() works through the pooler');
is(any()->query("SELECT jobq.ack($id, $token)"), 'f', 'ack() of a completed job returns false');
clean_ok('single calls');

($job, $token) = split /\|/, any()->query(q{SELECT job_id, token FROM jobq.dequeue('q')});
my ($next, $next_token) = split /\|/,
  any()->query("SELECT job_id, token FROM jobq.complete_and_dequeue($job, $token, 'q')");
isnt($next, $job, 'complete_and_dequeue() works through the pooler');
is(any()->query("SELECT jobq.nack($next, $next_token)"), 'retry',
	'nack() works through the pooler');
($next, $next_token) = split /\|/, any()->query(q{SELECT job_id, token FROM jobq.dequeue('q')});
is(any()->query("SELECT jobq.release($next, $next_token)"),
	'ok', 'release() works through the pooler');
($next, $next_token) = split /\|/, any()->query(q{SELECT job_id, token FROM jobq.dequeue('q')});
is(any()->query("SELECT jobq.fail($next, $next_token, 'broken', retry => false)"),
	'dead', 'fail() works through the pooler');
is(any()->query(q{SELECT jobq.redrive('q')}), '1', 'redrive() works through the pooler');
my @many = map { [ split /\|/ ] } split /\n/,
  any()->query(q{SELECT job_id, token FROM jobq.dequeue('q', 4)});
my $ids = 'ARRAY[' . join(',', map { $_->[0] } @many) . ']::bigint[]';
my $tokens = 'ARRAY[' . join(',', map { $_->[1] } @many) . ']::bigint[]';
is(any()->query("SELECT string_agg(DISTINCT status, ',') FROM jobq.extend_many($ids, $tokens)"),
	'ok', 'extend_many() works through the pooler');
is( any()->query(
		"SELECT string_agg(DISTINCT status, ',') FROM jobq.complete_many(($ids)[1:2], ($tokens)[1:2])"
	),
	'ok',
	'complete_many() works through the pooler');
is( any()->query(
		"SELECT string_agg(DISTINCT status, ',') FROM jobq.fail_many(($ids)[3:3], ($tokens)[3:3])"),
	'retry',
	'fail_many() works through the pooler');
is( any()->query(
		"SELECT string_agg(DISTINCT status, ',') FROM jobq.release_many(($ids)[4:4], ($tokens)[4:4])"
	),
	'ok',
	'release_many() works through the pooler');
$job = any()->query(q{SELECT jobq.enqueue('q', delay => '1 hour')});
is(any()->query("SELECT jobq.alter_job($job, priority => 5)"),
	'', 'alter_job() works through the pooler');
is(any()->query("SELECT status FROM jobq.run_now(ARRAY[$job])"),
	'ok', 'run_now() works through the pooler');
is(any()->query("SELECT jobq.cancel($job)"), 'cancelled', 'cancel() works through the pooler');
is(any()->query("SELECT state FROM jobq.job($job)"), 'cancelled', 'job() works through the pooler');
like(
	any()->query("SELECT message FROM jobq.explain_job($job)"),
	qr/^The job was cancelled/,
	'explain_job() works through the pooler');
is(any()->query("SELECT status FROM jobq.delete_jobs(ARRAY[$job])"),
	'ok', 'delete_jobs() works through the pooler');
is(any()->query("SELECT count(*) > 0 FROM jobq.$_"), 't', "view $_ works through the pooler")
  for qw(queues jobs);
any()->query("SELECT count(*) FROM jobq.$_") for qw(workers dead_letters);
clean_ok('all functions');

# A wait occupies one pooled session, while other clients keep using the other.
$c[0]->send(q{CALL jobq.wait('{other}', '1 hour')});
$c[1]->query('SELECT 1');
poll_until(
	'CALL wait is sleeping',
	"SELECT count(*) = 1 FROM pg_stat_activity WHERE pid IN ($pool) AND wait_event_type = 'Extension'"
);
is(sql("SELECT count(*) FROM pg_locks WHERE locktype <> 'virtualxid' AND pid IN ($pool)"),
	'0', 'CALL wait holds no lock');
$id = $c[1]->query(q{SELECT jobq.enqueue('other')});
is($c[0]->result, 'other', 'CALL wait works through the pooler');
$c[0]->query(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('other')});
$c[0]->send(q{SELECT job_id FROM jobq.dequeue('other', wait => '1 hour')});
poll_until(
	'dequeue() is sleeping',
	"SELECT count(*) = 1 FROM pg_stat_activity WHERE pid IN ($pool) AND wait_event_type = 'Extension'"
);
$id = $c[2]->query(q{SELECT jobq.enqueue('other')});
is($c[0]->result, $id, 'a blocking dequeue() works through the pooler');
clean_ok('waits');

# If a client disconnects mid-transaction, its jobs are released.
my $dying = client();
$dying->query('BEGIN');
($job) = split /\|/, $dying->query(q{SELECT job_id FROM jobq.dequeue('q')});
is( sql("SELECT count(*) FROM pg_stat_activity WHERE pid IN ($pool) AND state = 'idle in transaction'"
	),
	'1',
	'the client has an open transaction');
$dying->close;
poll_until(
	"the disconnected client's transaction is aborted",
	"SELECT count(*) = 0 FROM pg_stat_activity WHERE pid IN ($pool) AND state = 'idle in transaction'"
);
my $taken = $c[0]->query(q{SELECT job_id FROM jobq.dequeue('q', 1000)});
like($taken, qr/^$job$/m, "a disconnected client's job can be claimed");
$c[1]->query(
	q{SELECT count(*) FROM (SELECT jobq.release(u.job_id, l.token)
		FROM jobq_internal.lease l, unnest(l.job_ids) u (job_id)
			JOIN jobq_internal.job j ON j.id = u.job_id) x}
);
clean_ok('client disconnect');

# Run pgbench with the simple protocol, with eight clients sharing the two server sessions.
append_to_file("$dir/load.sql", <<'SQL');
SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3]');
SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 3)) x;
BEGIN;
SELECT count(*) FROM jobq.dequeue('q', 2);
ROLLBACK;
SQL
{
	local $ENV{PGHOST} = $dir;
	local $ENV{PGPORT} = $port;
	command_ok(
		[
			$node->installed_command('pgbench'),
			'-n', '-c', '8', '-t', '100', '-M', 'simple', '-f', "$dir/load.sql", 'postgres'
		],
		'pgbench succeeds through the pooler');
}
poll_until(
	'all jobs are completed',
	sub {
		any()->query(
			q{SELECT count(*)
				FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 1000)) x}
		);
		return any()->query(
			q{SELECT count(*) FROM jobq.jobs
				WHERE queue = 'q' AND state IN ('ready', 'delayed', 'active')}
		) eq '0';
	});
clean_ok('load');
is(any()->query(q{SELECT jobq.purge_queue('q', '{dead,completed}') > 0}),
	't', 'purge_queue() works through the pooler');
is(any()->query(q{SELECT jobq.drop_queue('q')}), '', 'drop_queue() works through the pooler');
clean_ok('at the end');
$_->close for @c;
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node);
stop_poolers();
server_alive_ok($node);
$node->stop;
done_testing();
