# Very old rows: they are frozen, their part of pg_xact is gone, and their transaction IDs are
# reused. Also covers TOAST values that outlive their rows.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', test => 1, conf => "autovacuum = off\n");
sql('ALTER DATABASE template0 ALLOW_CONNECTIONS true');

# Freezes all rows, and lets the server continue with this transaction id, which has 64 bits.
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
ok(!-e $node->data_dir . '/pg_xact/0000', 'the server has forgotten its first transactions');

# The old snapshot keeps the deleted row of the group in its page.
my $reader = JobqSession->new($node);
$reader->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
is(sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('groups')}),
	't', 'a frozen group becomes empty');
is((sqlstate_of($node, q{SELECT jobq.enqueue('groups', group_key => 'customer')}))[0],
	'00000', 'and takes new jobs');
$reader->close;

continue_at(2**32 + $first + 20);
my $session = JobqSession->new($node);
$session->query('BEGIN; SELECT txid_current()');
is( $session->query(
		q{SELECT count(*) FROM jobq_internal.ready WHERE xmin = pg_current_xact_id()::xid}),
	'1',
	'a transaction has the id of the one that enqueued a job');
is($session->query(q{SELECT count(*) FROM jobq.dequeue('old', 200)}),
	'200', 'and takes that job like the others');
$session->query('ROLLBACK');
$session->close;
verify_ok($node);

my $large = q{(SELECT to_jsonb(string_agg(md5(n::text), '')) FROM generate_series(1, 1000) n)};

subtest 'a result outlives its table' => sub {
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
		"t\nt", 'job() and list_jobs() have read the whole job');
	$session->close;
};

subtest 'a handler outlives the claim of its job' => sub {
	sql(qq{CREATE TABLE seen (ok boolean);
		CREATE FUNCTION see(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS \$\$
		BEGIN
			PERFORM pg_advisory_xact_lock(1) WHERE (job).name = 'slow';
			INSERT INTO seen SELECT (job).payload = $large WHERE (job).name = 'large';
		END\$\$;
		SELECT jobq.create_queue('inside', max_attempts => 1);
		-- After many quick jobs, an executor takes several at a time.
		SELECT jobq.enqueue('inside', CASE WHEN n > 50 THEN $large ELSE '0' END, group_key => 'g',
			name => CASE WHEN n = 50 THEN 'slow' WHEN n > 50 THEN 'large' END) FROM generate_series(1, 100) n}
	);
	my $session = JobqSession->new($node);
	$session->query(q{SELECT pg_advisory_lock(1), jobq.set_handler('inside', 'see')});
	poll_until(
		'the slow job runs',
		q{SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 1 AND NOT granted}
	);
	sql(qq{UPDATE jobq_internal.job SET payload = payload::text::jsonb
		WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'inside')}
	);
	# This gets its lock after the slow job, and removes the values that the claim has read.
	my $vacuum = JobqSession->new($node);
	$vacuum->send('VACUUM FULL jobq_internal.job');
	$session->close;
	$vacuum->result;
	$vacuum->close;
	poll_until('all jobs end',
		q{SELECT ready + active = 0 FROM jobq.queues WHERE queue = 'inside'});
	is(sql('SELECT count(*) FROM seen WHERE ok'),
		'50', 'each handler has the payload that was taken');
};

verify_ok($node);
server_alive_ok($node);
done_testing();
