# Test frozen tuples whose pg_xact segment has been removed and whose XIDs are being reused. Also
# test TOASTed values that are used after their rows are gone.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', test => 1, conf => "autovacuum = off\n");
sql('ALTER DATABASE template0 ALLOW_CONNECTIONS true');

# Freezes all tuples, and restarts the server with the given 64-bit next XID.
sub continue_at
{
	my ($xid) = @_;
	my $low = $xid % 2**32;
	sql('VACUUM FREEZE', $_) for qw(template0 template1 postgres);
	$node->stop;
	append_to_file(sprintf('%s/pg_xact/%04X', $node->data_dir, $low >> 20), "\0" x 2**18);
	system_or_bail('pg_resetwal', '-e', int($xid / 2**32), '-x', $low, $node->data_dir);
	$node->start;
	return;
}

sql(q{SELECT jobq.create_queue('groups', group_rate_limit => 1000), jobq.create_queue('old'),
	jobq.create_queue('later')}
);
sql(q{SELECT jobq.enqueue('groups', group_key => 'customer') FROM generate_series(1, 2)});
sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('groups')});
my $first = sql('SELECT txid_current()');
sql(q{DO $$BEGIN FOR i IN 1 .. 200 LOOP PERFORM jobq.enqueue('old', unique_key => i::text); COMMIT; END LOOP; END$$}
);

continue_at(1_500_000_000);
continue_at(3_000_000_000);
ok(!-e $node->data_dir . '/pg_xact/0000', 'the first pg_xact segment has been removed');

# The old snapshot keeps the group's deleted tuple from being pruned.
my $reader = JobqSession->new($node);
$reader->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('groups')}),
	't', 'the last job in a frozen group can be completed');
is((sqlstate_of($node, q{SELECT jobq.enqueue('groups', group_key => 'customer')}))[0],
	'00000', 'a deleted frozen group can be recreated');
$reader->close;

continue_at(2**32 + $first + 20);
my $session = JobqSession->new($node);
$session->query('BEGIN; SELECT txid_current()');
is( $session->query(
		q{SELECT count(*) FROM jobq_internal.ready WHERE xmin = pg_current_xact_id()::xid}),
	'1',
	"the current XID matches a frozen ticket's xmin");
is($session->query(q{SELECT count(*) FROM jobq.dequeue('old', 200)}),
	'200', 'a frozen ticket can be claimed despite the XID match');
$session->query('ROLLBACK');
$session->close;
verify_ok($node);

my $large = q{(SELECT to_jsonb(string_agg(md5(n::text), '')) FROM generate_series(1, 1000) n)};

subtest 'returned values survive truncation of the history table' => sub {
	my $id = sql(qq{SELECT jobq.enqueue('later', $large)});
	sql(q{SELECT jobq.complete(job_id, token, payload) FROM jobq.dequeue('later')});
	my $table = sql(qq{SELECT part FROM jobq_internal.history WHERE id = $id});
	my $session = JobqSession->new($node);
	$session->query(
		qq{BEGIN;
			DECLARE one CURSOR FOR SELECT payload = $large AND result = payload
				FROM generate_series(1, 2), jobq.job($id);
			DECLARE list CURSOR FOR SELECT payload = $large AND result = payload FROM generate_series(1, 2) n
				LEFT JOIN LATERAL (SELECT * FROM jobq.list_jobs('later', 'completed') WHERE n > 0 OFFSET 0) j ON true;
			FETCH one; FETCH list});
	sql("TRUNCATE jobq_internal.history_$table");
	is($session->query('FETCH one; FETCH list'),
		"t\nt", 'job() and list_jobs() return detoasted values');
	$session->close;
};

subtest 'claimed payloads survive a table rewrite' => sub {
	sql(qq{CREATE TABLE seen (ok boolean);
		CREATE FUNCTION see(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS \$\$
		BEGIN
			PERFORM pg_advisory_xact_lock(1) WHERE (job).name = 'slow';
			INSERT INTO seen SELECT (job).payload = $large WHERE (job).name = 'large';
		END\$\$;
		SELECT jobq.create_queue('inside', max_attempts => 1);
		-- After many fast jobs, an executor claims several at a time.
		SELECT jobq.enqueue('inside', CASE WHEN n > 50 THEN $large ELSE '0' END, group_key => 'g',
			name => CASE WHEN n = 50 THEN 'slow' WHEN n > 50 THEN 'large' END) FROM generate_series(1, 100) n}
	);
	my $session = JobqSession->new($node);
	$session->query(q{SELECT pg_advisory_lock(1), jobq.set_handler('inside', 'see')});
	poll_until(
		'the slow job is running',
		q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted}
	);
	sql(qq{UPDATE jobq_internal.job SET payload = payload::text::jsonb
		WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'inside')}
	);
	# VACUUM FULL gets its lock when the slow job finishes, and removes the TOAST values that the
	# claim saw.
	my $vacuum = JobqSession->new($node);
	$vacuum->send('VACUUM FULL jobq_internal.job');
	$session->close;
	$vacuum->result;
	$vacuum->close;
	poll_until('all jobs finish',
		q{SELECT ready + active = 0 FROM jobq.queues WHERE queue = 'inside'});
	is(sql('SELECT count(*) FROM seen WHERE ok'), '50', 'each handler receives an intact payload');
};

verify_ok($node);
server_alive_ok($node);
done_testing();
