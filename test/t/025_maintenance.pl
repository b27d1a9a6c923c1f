# Claims must stay correct when an administrator rewrites or reindexes jobq's tables, or adds
# indexes or publications.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node(
	'main',
	init => [ allows_streaming => 'logical' ],
	conf => "jobq.rescan_interval = 1s\nmax_connections = 40\n");
need_extension('amcheck');
my @tables = qw(job ready delayed lease failure dead_letter);

# Runs amcheck on all B-tree indexes on jobq's tables, including user-created ones.
sub indexes_ok
{
	my ($what) = @_;
	my ($rc, $out, $err) = $node->psql(
		'postgres', q{
		SELECT bt_index_check(i.indexrelid, true)
		FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid
			JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_am a ON a.oid = x.relam
		WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND i.indisvalid
			AND a.amname = 'btree'}
	);
	is("$rc $err", '0 ', "$what: indexes are consistent");
	return;
}

# Enqueues jobs with numbered payloads, so that we notice a row fetched through a stale TID.
sub load
{
	my ($queue, $n) = @_;
	sql("INSERT INTO sent
		SELECT job_id, ord, '$queue'
		FROM jobq.enqueue_many('$queue',
			(SELECT jsonb_agg(jsonb_build_object('n', n)) FROM generate_series(1, $n) n))"
	);
	return;
}

# Claims $n jobs into table "claimed", and checks their payloads.
sub take_ok
{
	my ($what, $queue, $n, $expected) = @_;
	sql("TRUNCATE claimed;
		INSERT INTO claimed SELECT job_id, token, payload FROM jobq.dequeue('$queue', $n)"
	);
	is( sql('SELECT count(*) FROM claimed'),
		$expected // $n,
		"$what: the expected number of jobs is claimed");
	is( sql(q{SELECT count(*) FROM claimed h LEFT JOIN sent s USING (job_id)
			WHERE (h.payload ->> 'n')::int IS DISTINCT FROM s.n}
		),
		'0',
		"$what: each claimed job has the right payload");
	return;
}

sub complete_ok
{
	my ($what) = @_;
	is( sql('SELECT count(*) FROM (SELECT jobq.complete(job_id, token) AS ok FROM claimed) x
			WHERE NOT ok'
		),
		'0',
		"$what: the claimed jobs can be completed");
	return;
}

sql('CREATE EXTENSION amcheck;
	CREATE TABLE sent (job_id bigint PRIMARY KEY, n int, queue text);
	CREATE UNLOGGED TABLE claimed (job_id bigint, token bigint, payload jsonb)'
);

# Claims must not be affected by stale statistics or bad planner settings.
sql(q{SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '0 s')});
sql("ANALYZE jobq_internal.$_") for @tables;
load('q', 5000);
for my $settings ('',
	'SET plan_cache_mode = force_generic_plan; SET enable_indexscan = off; SET enable_bitmapscan = off;'
  )
{
	# Warm up first, because a session's first claim also reads the catalogs.
	my $plan = sql("$settings SELECT jobq.dequeue('q') \\g /dev/null\n"
		  . "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT * FROM jobq.dequeue('q')");
	my ($hit) = $plan =~ /"Shared Hit Blocks": (\d+)/;
	my ($read) = $plan =~ /"Shared Read Blocks": (\d+)/;
	cmp_ok($hit + $read,
		'<', 60, 'a claim reads a handful of pages after ANALYZE on an empty table')
	  or diag($plan);
}

# After a table rewrite, the TIDs in tickets and leases point to other rows or past the end of the
# table.
for my $rewrite ('VACUUM FULL', 'CLUSTER')
{
	sql(q{SELECT jobq.purge_queue('q', '{ready,delayed}')});
	load('q', 400);
	take_ok("before $rewrite", 'q', 300);
	# Keep some jobs leased and complete the rest, so that the table shrinks. Leave ready tickets
	# for both new and retried jobs.
	sql('CREATE TABLE keep AS SELECT * FROM claimed WHERE job_id % 3 = 0');
	sql('DELETE FROM claimed WHERE job_id % 3 = 0');
	complete_ok("before $rewrite");
	load('q', 100);
	sql(q{SELECT jobq.nack(job_id, token) FROM keep WHERE job_id % 9 = 0;
		DELETE FROM keep WHERE job_id % 9 = 0}
	);
	for my $table (@tables)
	{
		my $index = {
			job => 'job_pkey',
			ready => 'ready_scan',
			delayed => 'delayed_due',
			lease => 'lease_pkey',
			failure => 'failure_job',
			dead_letter => 'dead_letter_pkey'
		}->{$table};
		sql($rewrite eq 'CLUSTER'
			? "CLUSTER jobq_internal.$table USING $index"
			: "VACUUM FULL jobq_internal.$table");
	}
	take_ok(
		"after $rewrite",
		'q', 1000,
		200 + sql(
			q{SELECT count(*) FROM jobq.jobs WHERE queue = 'q' AND state = 'ready' AND attempt = 1})
	);
	complete_ok("after $rewrite");
	sql('TRUNCATE claimed; INSERT INTO claimed SELECT * FROM keep; DROP TABLE keep');
	complete_ok("leases acquired before $rewrite");
	verify_ok($node, "verify() passes after $rewrite");
	indexes_ok($rewrite);
}

# Shrink the table so much that the remaining jobs' TIDs point past its end.
load('q', 2000);
sql(q{SELECT jobq.delete_jobs(array_agg(job_id)) FROM jobq.jobs
	WHERE queue = 'q' AND state = 'ready' AND job_id < (SELECT max(job_id) - 20 FROM jobq.jobs)}
);
sql('VACUUM FULL jobq_internal.job');
is( sql(q{SELECT count(*) > 0 FROM jobq_internal.ready r
		WHERE (job_tid::text::point)[0] >= pg_relation_size('jobq_internal.job') / 8192}
	),
	't',
	'some tickets have TIDs past the end of the job table');
take_ok('out-of-range TIDs', 'q', 100, 21);
sql('VACUUM FULL jobq_internal.job');
complete_ok('out-of-range TIDs');
verify_ok($node, 'verify() passes with out-of-range TIDs');

# Truncate all the tables by hand.
load('q', 100);
take_ok('before TRUNCATE', 'q', 10);
sql('TRUNCATE ' . join(', ', map { "jobq_internal.$_" } @tables));
take_ok('TRUNCATE', 'q', 10, 0);
load('q', 10);
take_ok('after TRUNCATE', 'q', 20, 10);
complete_ok('after TRUNCATE');
$node->restart;
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify() passes after TRUNCATE');

# User-created indexes
sql(q{
	CREATE INDEX dba_expression ON jobq_internal.job ((payload ->> 'n'), queue_id);
	CREATE INDEX dba_partial ON jobq_internal.job (created) WHERE priority < 0;
	CREATE INDEX dba_gin ON jobq_internal.job USING gin (payload);
	CREATE INDEX dba_ready ON jobq_internal.ready (attempt, job_id);
	CREATE INDEX dba_lease ON jobq_internal.lease (worker)});
load('q', 300);
sql(q{SELECT jobq.enqueue('q', '{"n": 0}', priority => -1)});
sql(q{INSERT INTO sent SELECT max(job_id), 0, 'q' FROM jobq.jobs});
take_ok('extra indexes', 'q', 200);
sql(q{SELECT jobq.nack(job_id, token) FROM claimed ORDER BY job_id LIMIT 50});
sql(q{DELETE FROM claimed WHERE job_id IN (SELECT job_id FROM claimed ORDER BY job_id LIMIT 50)});
complete_ok('extra indexes');
is( sql(q{SET enable_seqscan = off;
		SELECT count(*) FROM jobq_internal.job j WHERE j.payload ->> 'n' IS NOT NULL}
	),
	'151',
	'a user-created expression index is maintained');
is( sql(q{SET enable_seqscan = off;
		SELECT count(*) FROM jobq_internal.job WHERE payload @> '{"n": 250}'}
	),
	'1',
	'a user-created GIN index is maintained');
is( sql(q{SET enable_seqscan = on; SELECT count(*) FROM jobq_internal.ready}),
	sql(q{SET enable_seqscan = off;
		SET enable_bitmapscan = off;
		SELECT count(*) FROM jobq_internal.ready WHERE attempt >= 0}
	),
	'a user-created index on the ready table is maintained');
indexes_ok('extra indexes');
verify_ok($node, 'verify() passes with extra indexes');
sql('CREATE INDEX dba_brief ON jobq_internal.job (id, queue_id)');
load('q', 10);
sql('DROP INDEX jobq_internal.dba_brief');
take_ok('after dropping an index', 'q', 1000, 161);
complete_ok('after dropping an index');

is( sql(q{SELECT string_agg(relname, ' ') FROM pg_class c
		WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'
			AND relreplident = 'd'
			AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary)}),
	'',
	'each table has a replica identity');

# Updates and deletes must still work under a FOR ALL TABLES publication.
sql(q{CREATE PUBLICATION everything FOR ALL TABLES});
sql(q{SELECT pg_create_logical_replication_slot('slot', 'test_decoding')});
sql(q{SELECT jobq.create_queue('p', max_attempts => 2, keep_completed => '100 years',
	keep_dead => '0 s', backoff => 'fixed', backoff_base => '10 ms')}
);
load('p', 30);
take_ok('publication', 'p', 20);
sql(q{SELECT jobq.nack(job_id, token) FROM claimed WHERE job_id % 2 = 0;
	DELETE FROM claimed WHERE job_id % 2 = 0}
);
complete_ok('publication');
sql(q{SELECT count(*)
	FROM (SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('p', 5)) x}
);
sql(q{SELECT jobq.cancel(job_id)
	FROM jobq.jobs WHERE queue = 'p' AND state = 'ready' ORDER BY job_id LIMIT 1}
);
sql(q{SELECT jobq.extend(l.job_ids[1], l.token) FROM jobq_internal.lease l});
sql(q{SELECT jobq.enqueue('p', delay => '10 ms')});
poll_until('the scheduler works under a publication',
	q{SELECT delayed = 0 FROM jobq.queues WHERE queue = 'p'});
sql(q{SELECT jobq.alter_queue('p', keep_completed => '1 ms');
	SELECT jobq.pause_queue('p');
	SELECT jobq.resume_queue('p')}
);
sql(q{SELECT jobq.fence('r', 1); SELECT jobq.fence('r', 2)});
is((sqlstate_of($node, q{SELECT jobq.purge_queue('p', '{ready,delayed,dead,completed}')}))[0],
	'00000', 'purge_queue() works under a publication');
is((sqlstate_of($node, q{SELECT jobq.drop_queue('p', force => true)}))[0],
	'00000', 'drop_queue() works under a publication');
cmp_ok(
	sql(q{SELECT count(*) FROM pg_logical_slot_get_changes('slot', NULL, NULL)
		WHERE data LIKE 'table jobq_internal.job: INSERT%'}
	),
	'>=',
	30,
	'job inserts appear in logical decoding');
sql(q{SELECT pg_drop_replication_slot('slot')});
my @wanted = grep { /ERROR:.*replica identity/ } split /\n/, slurp_file($node->logfile);
is("@wanted", '', 'no statement failed for lack of a replica identity');
verify_ok($node, 'verify() passes under a publication');

# Promote the publisher twice to advance its ID and token generations.
$node->stop;
$node->set_standby_mode;
$node->start;
$node->promote;
poll_until('the server is promoted', 'SELECT NOT pg_is_in_recovery()');
$node->stop;
$node->set_standby_mode;
$node->start;
$node->promote;
poll_until('the server is promoted again', 'SELECT NOT pg_is_in_recovery()');

sql('CREATE DATABASE shard');
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q'); SELECT jobq.set_shard(3)}, 'shard');
is(sql('SELECT id_floor >> 45 FROM jobq_internal.origin', 'shard'),
	3, 'a new database on a promoted server can become a shard');
sql('DROP DATABASE shard');

# A subscriber counts as a copy, even if it has run jobs of its own. It is read-only until adopt(),
# after which its IDs and tokens exceed the publisher's.
my $other = jobq_node('subscriber', init => [ allows_streaming => 'logical' ]);
my $there = sub { $other->safe_psql('postgres', shift) };
load('q', 20);
my $token = sql(q{SET jobq.async_dequeue = off; SELECT max(token) FROM jobq.dequeue('q', 5)});
becomes(
	'SELECT id_floor >> 32 = 2 AND token_floor >> 40 = 3 FROM jobq_internal.origin',
	'the origin table records the current lower bounds for IDs and tokens');
$there->(
	'CREATE TABLE sent (job_id bigint PRIMARY KEY, n int, queue text);
		CREATE UNLOGGED TABLE claimed (job_id bigint, token bigint, payload jsonb)'
);
$there->(
	q{SELECT jobq.create_queue('own');
		SELECT jobq.enqueue('own');
		SELECT jobq.drop_queue('own', force => true)}
);
$there->(q{CREATE SUBSCRIPTION sub CONNECTION $$}
	  . $node->connstr('postgres')
	  . q{$$ PUBLICATION everything WITH (enabled = false, binary = true)});
is((sqlstate_of($other, q{SELECT jobq.create_queue('early')}))[0],
	'55000', 'a subscriber is read-only before any row has arrived');
my $identity = $there->('TABLE jobq_internal.identity');
$there->('ALTER SUBSCRIPTION sub ENABLE');
poll_until(
	'the initial table sync finishes',
	q{SELECT count(*) = 0 FROM pg_subscription_rel WHERE srsubstate NOT IN ('r', 's')},
	node => $other);
is($there->(q{SELECT count(*) FROM jobq_internal.job}),
	'20', 'jobs are replicated to the subscriber');
is($there->('TABLE jobq_internal.identity'),
	$identity, "the publisher's identity is not replicated");
my ($state, $message) = sqlstate_of($other, q{SELECT * FROM jobq.dequeue('q')});
is($state, '55000', 'dequeue() fails on a subscriber');
like($message, qr/HINT:.*adopt/s, 'the hint on a subscriber mentions adopt()');
like(
	(sqlstate_of($other, 'SELECT jobq.adopt()'))[1],
	qr/while a subscription is replicating/,
	'adopt() fails while the subscription exists');

# Ticket deletions are replicated.
sql(q{SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('q', 3)});
sql(q{SELECT count(jobq.release(job_id, token)) FROM jobq.dequeue('q', 3)});
sql(q{SELECT count(jobq.release(job_id, token, '1 hour')) FROM jobq.dequeue('q', 3)});
$node->wait_for_catchup('sub');
for my $table (qw(job ready delayed lease))
{
	is( $there->("SELECT count(*) FROM jobq_internal.$table"),
		sql("SELECT count(*) FROM jobq_internal.$table"),
		"the subscriber has the same number of rows in $table");
}
my $id = $there->('SELECT max(id) FROM jobq_internal.job');
$there->(
	q{ALTER SUBSCRIPTION sub DISABLE; ALTER SUBSCRIPTION sub SET (slot_name = NONE); DROP SUBSCRIPTION sub}
);
like(
	(sqlstate_of($other, q{SELECT jobq.enqueue('q')}))[1],
	qr/enqueue\(\) on a logical replication subscriber/,
	'a subscriber stays read-only after DROP SUBSCRIPTION');
like(
	(   sqlstate_of(
			$other,
			q{SELECT pg_replication_origin_create('o'), pg_replication_origin_session_setup('o'),
				jobq.adopt()}
		))[1],
	qr/replication origin/,
	'adopt() fails in a session with a replication origin');
$there->(
	q{
	UPDATE jobq_internal.identity SET db_oid = (SELECT oid FROM pg_database WHERE datname = 'postgres');
	INSERT INTO jobq_internal.identity TABLE jobq_internal.identity});
is((sqlstate_of($other, q{SELECT * FROM jobq.dequeue('q')}))[0],
	'55000', 'a database with extra identity and origin rows counts as a copy');
$there->(q{UPDATE jobq_internal.identity SET db_oid = 0; SELECT jobq.adopt()});
verify_ok($other, 'verify() passes on the subscriber after adopt()');
cmp_ok($there->(q{SELECT jobq.enqueue('q')}),
	'>', $id, "the adopted subscriber's IDs exceed the publisher's");
cmp_ok($there->(q{SELECT min(token) FROM jobq.dequeue('q', 100)}),
	'>', $token, "the adopted subscriber's tokens exceed the publisher's");
$there->(q{SELECT jobq.create_queue('another')});
poll_until(
	'counters become exact on the subscriber',
	'SELECT bool_and(exact) FROM jobq.queues',
	node => $other);
verify_ok($other, 'verify() passes on the subscriber after running jobs');

# Subscribe with copy_data = false, as for a failback. The subscriber then never receives the origin
# row, which holds the publisher's lower bounds for IDs and tokens.
my $subscribe =
	q{CREATE SUBSCRIPTION back CONNECTION $$}
  . $node->connstr('postgres')
  . q{$$ PUBLICATION everything WITH (create_slot = false, slot_name = NONE, enabled = false, copy_data = false)};
my $numbers = q{SELECT jobq.enqueue('another') >> 32, (SELECT token >> 40 FROM jobq.dequeue('q'))};
$there->(q{SELECT jobq.create_queue('empty'), jobq.enqueue_many('q', '[1, 2]')});
my @before = split /\|/, $there->($numbers);
my $waiter = JobqSession->new($other);
$waiter->send(q{SELECT jobq.dequeue('empty', wait => '1 hour')});
poll_until(
	'a worker is waiting',
	q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $waiter->pid,
	node => $other);
$there->("$subscribe; DROP SUBSCRIPTION back");
my $adopter = JobqSession->new($other);
$adopter->query('BEGIN; SELECT jobq.adopt()');
$waiter->result;
is($waiter->sqlstate, '55000', 'adopt() interrupts a waiting worker');
$waiter->close;

# CREATE SUBSCRIPTION must wait for a concurrent adopt() to commit.
my $subscriber = JobqSession->new($other);
$subscriber->send($subscribe);
poll_until(
	'CREATE SUBSCRIPTION is blocked',
	'SELECT cardinality(pg_blocking_pids(' . $subscriber->pid . ')) > 0',
	node => $other);
my @after = split /\|/, $adopter->query($numbers);
cmp_ok($after[$_] - $before[$_],
	'>', 16, 'adopt() leaves a gap for unreplicated ' . qw(ids tokens) [$_] . ' from the publisher')
  for 0, 1;
$adopter->query('COMMIT');
$subscriber->result;
$_->close for $adopter, $subscriber;
like(
	(sqlstate_of($other, q{SELECT jobq.enqueue('q')}))[1],
	qr/logical replication subscriber/,
	'a subscription that waited for adopt() makes the database read-only again');
$there->('TRUNCATE jobq_internal.identity, jobq_internal.origin');
like(
	(sqlstate_of($other, q{SELECT jobq.enqueue('q')}))[1],
	qr/logical replication subscriber/,
	'a subscriber stays read-only after identity and origin are truncated');
$there->('DROP SUBSCRIPTION back');
like(
	(sqlstate_of($other, q{SELECT jobq.enqueue('q')}))[1],
	qr/logical replication subscriber/,
	'a truncated subscriber stays read-only after DROP SUBSCRIPTION');
$there->('SELECT jobq.adopt()');
verify_ok($other, 'verify() passes on the subscriber after failback');
server_alive_ok($other);
$other->stop;
sql('DROP PUBLICATION everything');
sql(q{SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots});

# If a queue changes during a transaction, the commit reloads it. This must work even if the indexes
# were rebuilt in the meantime.
sql(q{SELECT jobq.create_queue('reindexed')});
$id = sql(q{SELECT jobq.enqueue('reindexed')});
for my $table (qw(queue cool_down group_setting))
{
	# Use a new session, so that the queue is loaded in this transaction. job() looks it up by ID,
	# as the commit does.
	my $producer = JobqSession->new($node);
	$producer->query(qq{BEGIN; SELECT jobq.job($id); SELECT jobq.enqueue('reindexed')});
	sql("REINDEX TABLE CONCURRENTLY jobq_internal.$table");
	sql(q{SELECT jobq.cool_down('reindexed', '1 hour')});
	is($producer->state('COMMIT'),
		'00000', "an enqueue commits after REINDEX CONCURRENTLY of jobq_internal.$table");
	$producer->close;
}
sql(q{SELECT jobq.drop_queue('reindexed', force => true)});

# Run the maintenance commands under load.
sql(q{SELECT jobq.create_queue('flow',
	lease => '1 hour', max_attempts => 1000, backoff => 'fixed', backoff_base => '0 s')}
);
my $dir = PostgreSQL::Test::Utils::tempdir();
append_to_file(
	"$dir/flow.sql", q{
SELECT count(*) FROM jobq.enqueue_many('flow', '[1, 2, 3]');
SELECT jobq.enqueue('flow', delay => '5 ms');
SELECT count(*) FROM (SELECT jobq.nack(job_id, token) FROM jobq.dequeue('flow')) x;
SELECT count(*) FROM (SELECT jobq.complete_many(array_agg(job_id), array_agg(token)) FROM jobq.dequeue('flow', 4)) x;
});
my $flow = start_pgbench('-c', 4, '-R', 200, '-f', "$dir/flow.sql");
poll_until('jobs are being completed',
	q{SELECT completed_total > 100 FROM jobq.queues WHERE queue = 'flow'});
my $log_start = -s $node->logfile;
my $completed = q{SELECT completed_total FROM jobq.queues WHERE queue = 'flow'};
for my $round (1 .. 3)
{
	my $before = sql($completed);
	for my $table (qw(ready job lease delayed failure))
	{
		sql("REINDEX TABLE CONCURRENTLY jobq_internal.$table");
		sql("VACUUM FULL jobq_internal.$table");
		sql("REINDEX TABLE jobq_internal.$table");
		sql("VACUUM (ANALYZE) jobq_internal.$table");
	}
	sql('CREATE INDEX CONCURRENTLY dba_flow ON jobq_internal.ready (priority)');
	sql('DROP INDEX CONCURRENTLY jobq_internal.dba_flow');
	becomes("SELECT ($completed) > $before",
		"round $round: jobs keep completing during maintenance");
}
stop_pgbench_ok($flow, 'no client failed during maintenance');
# Lock timeouts in the scheduler and autovacuum cancellations are expected.
my @errors =
  grep { /(ERROR|FATAL|PANIC):/ && !/due to lock timeout|canceling autovacuum/ } split /\n/,
  slurp_file($node->logfile, $log_start);
is("@errors[0 .. ($#errors < 3 ? $#errors : 3)]", '', 'no statement failed during maintenance');
indexes_ok('flow');
my $live =
  q{SELECT count(*) = 0 FROM jobq.jobs WHERE queue = 'flow' AND state IN ('ready', 'delayed', 'active')};
poll_until(
	'all jobs are completed',
	sub {
		sql(q{SELECT count(*)
			FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('flow', 1000)) x}
		);
		return sql($live) eq 't';
	})
  or diag(
	sql(q{SELECT state, attempt, count(*)
		FROM jobq.jobs WHERE queue = 'flow' GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 10}
	));
# Obsolete rows are deleted by the first maintenance pass after server start, and then once a day.
sql(q{SELECT jobq.create_queue('trim'), jobq.create_queue('awake')});
my ($waiting, $gone) = map { sql(q{SELECT jobq.enqueue('trim')}) } 1, 2;
sql("SELECT jobq.signal(job, 'go') FROM unnest(ARRAY[$waiting, $gone]) job");
# Simulate a signal whose job finished concurrently.
sql("INSERT INTO jobq_internal.step
	SELECT 1, kind, name, token, at FROM jobq_internal.step WHERE job_id = $gone"
);
# Rows 4 and 5 are too old, but 5 was rejected. There are enough copies of 4 for several batches.
sql(q{INSERT INTO jobq.outbox (sender, source, id, enqueued_at, received_at, error)
	SELECT 'jobq_outbox', gen_random_uuid(), n, now(), now() - n * interval '9 days',
		CASE n WHEN 5 THEN 'refused' END
	FROM generate_series(1, 5) n, generate_series(1, CASE n WHEN 4 THEN 2500 ELSE 1 END)});
my $outbox_reads = q{SELECT seq_tup_read FROM pg_stat_all_tables WHERE relname = 'outbox'};
sql(q{UPDATE jobq_internal.step SET at = now() - interval '2 hours' WHERE kind IN ('i', 'm')});
$node->restart;
sql(q{SELECT jobq.enqueue('awake', delay => '10 ms')});
becomes(q{SELECT NOT EXISTS (SELECT FROM jobq_internal.step WHERE job_id = 1)},
	'orphaned signals are deleted');
is( sql('SELECT string_agg(job_id::text, \' \' ORDER BY job_id) FROM jobq.signals'),
	"$waiting $gone",
	'signals for live jobs are retained');
$node->restart;    # flushes the scheduler's statistics
is(sql($outbox_reads), 0, 'trimming the outbox needs no sequential scan');
is(sql('SELECT string_agg(id::text, \' \' ORDER BY id) FROM jobq.outbox'),
	'1 2 3 5', 'recent and rejected outbox rows are retained');
verify_ok($node, 'verify() passes at the end');
server_alive_ok($node);
$node->stop;
done_testing();
