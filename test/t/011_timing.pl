# The scheduler's timed tasks: due jobs, expired leases, rolled-back claims, trimming, recounts,
# searches for lost tickets, and NOTIFY.
use strict;
use warnings;

use Jobq;
use List::Util qw(min);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

$node = jobq_node(
	'timing',
	test => 1,
	conf => "jobq.scheduler_idle_timeout = 2\nmax_prepared_transactions = 10\n");

# Waits for a job to become ready, and returns how late it was, in milliseconds.
sql(q{
	CREATE PROCEDURE lateness(id bigint, due timestamptz, OUT ms float8) LANGUAGE plpgsql AS $$
	BEGIN
		FOR i IN 1 .. 50000 LOOP
			EXIT WHEN EXISTS (SELECT FROM jobq_internal.ready r WHERE r.job_id = id);
			PERFORM pg_sleep(0.0002);
		END LOOP;
		ms := extract(epoch FROM clock_timestamp() - due) * 1000;
	END $$;
});

# Repeats until the scheduler is less than 100 ms late in at least one round, since a busy machine
# can delay any number of rounds. Returns the number of rounds.
sub in_time_ok
{
	my ($make, $name) = @_;
	my @ms;
	my $round = sub {
		my ($id, $due) = split /\|/, sql($make);
		push @ms, sql("CALL lateness($id, '$due', NULL)");
		return @ms >= 3 && min(@ms) < 100;
	};
	becomes($round, $name) or diag("@ms");
	cmp_ok(min(@ms), '>=', 0, 'the job never becomes ready early');
	return scalar @ms;
}

subtest 'due jobs and expired leases are handled within milliseconds' => sub {
	sql(q{SELECT jobq.create_queue('q', max_attempts => 1000)});
	in_time_ok(
		q{WITH d AS (SELECT clock_timestamp() + interval '150 ms' AS due)
			SELECT jobq.enqueue('q', run_at => due), due FROM d}, 'a delayed job becomes ready on time');
	sql(q{SELECT jobq.purge_queue('q')});

	my $n = in_time_ok(
		q{SELECT jobq.enqueue('q') \gset
			SELECT job_id, lease_expires_at FROM jobq.dequeue('q', lease => '150 ms')},
		'an expired lease is reclaimed on time');
	is( sql(q{SELECT expired_leases_total, retried_total, failed_total
			FROM jobq.queues}
		),
		"$n|$n|$n",
		'each expired lease is counted once');
	sql(q{SELECT jobq.purge_queue('q')});

	# Retry backoff
	sql(q{SELECT jobq.create_queue('retry', backoff => 'fixed', backoff_base => '200 ms')});
	in_time_ok(
		q{SELECT jobq.purge_queue('retry') \gset
			SELECT jobq.enqueue('retry') AS id \gset
			BEGIN;
			SELECT jobq.fail(job_id, token, 'once') FROM jobq.dequeue('retry') \gset
			SELECT job_id, visible_at FROM jobq_internal.delayed WHERE job_id = :id;
			COMMIT}, 'a retry becomes ready on time');
	sql(q{SELECT jobq.purge_queue('retry')});
};

subtest 'many jobs become due at once' => sub {
	sql(q{SELECT jobq.create_queue('many', lease => '1 hour')});
	sql(q{SELECT count(*) FROM jobq.enqueue_many('many',
		(SELECT jsonb_agg(g) FROM generate_series(1, 3000) g), run_at => now() + interval '1 hour')}
	);
	is(sql(q{SELECT delayed FROM jobq.queues WHERE delayed > 0}),
		'3000', 'all jobs are counted as delayed');
	advance_clock('1 hour');
	becomes(
		q{SELECT ready = 3000 AND delayed = 0
			FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE q.name = 'many'},
		'3,000 jobs with the same run_at become ready');
	is( sql(q{SELECT bool_and(job_id > before)
			FROM (SELECT job_id, lag(job_id, 1, 0::bigint) OVER (ORDER BY seq) AS before
				FROM jobq_internal.ready
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'many')) x}),
		't',
		'jobs with the same run_at are promoted in ID order');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('many', 3000)}),
		'3000', 'all promoted jobs can be claimed');
	sql(q{SELECT jobq.enqueue('many', delay => '300 ms', priority => g) FROM generate_series(1, 20) g}
	);
	becomes(
		q{SELECT count(*) = 20 FROM jobq_internal.ready},
		'delayed jobs of all priorities become ready');
	is( sql(q{SELECT string_agg(priority::text, ',' ORDER BY ord)
			FROM (SELECT priority, row_number() OVER () AS ord FROM jobq.dequeue('many', 20)) x}
		),
		join(',', 1 .. 20),
		'promoted jobs are claimed in priority order');
	sql(q{SELECT jobq.drop_queue('many', force => true)});
};

subtest 'reclaiming expired leases skips locked jobs' => sub {
	sql(q{SELECT jobq.create_queue('busy', max_attempts => 2, on_crash => 'fail', backoff_base => '0')}
	);
	sql(q{SELECT jobq.enqueue('busy') FROM generate_series(1, 4)});
	# The lease expires while a worker is completing one of its jobs in an open transaction.
	my $worker = JobqSession->new($node);
	$worker->query(
		q{CREATE TEMP TABLE mine AS
			SELECT job_id, token FROM jobq.dequeue('busy', 2, lease => '1 hour')}
	);
	$worker->query(q{BEGIN; SELECT jobq.complete(job_id, token) FROM mine ORDER BY job_id LIMIT 1});
	sql(q{SELECT count(*) FROM jobq.dequeue('busy', 2, lease => '1 hour')});
	advance_clock('1 hour');
	becomes(
		q{SELECT count(*) = 1 FROM jobq_internal.lease
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'busy')},
		'a lease in use does not prevent reclaiming the next lease');
	becomes(q{SELECT count(*) = 3 FROM jobq_internal.ready WHERE lane = 0},
		'all jobs except the locked one are requeued');
	$worker->query('COMMIT');
	becomes(
		q{SELECT count(*) = 0 FROM jobq_internal.lease
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'busy')},
		'the remaining lease is reclaimed after the worker commits');
	is(sql(q{SELECT count(*) FROM jobq_internal.ready WHERE lane = 0}),
		'3', 'the completed job stays completed');
	is(sql(q{SELECT count(*) FROM jobq_internal.failure WHERE error = 'lease expired'}),
		'3', 'each unfinished job gets a failure record');
	$worker->close;
	# Let the lease expire on the last attempt.
	sql(q{SELECT count(*) FROM jobq.dequeue('busy', 3, lease => '100 ms')});
	becomes(q{SELECT count(*) = 3 FROM jobq_internal.dead_letter WHERE reason = 'lease_expired'},
		'jobs become dead when their last lease expires');
	is( sql(q{SELECT active, dead, dead_total
			FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE name = 'busy'}
		),
		'0|3|3',
		'each dead job is counted once');
	# Cancel a running job.
	my $id = sql(q{SELECT jobq.enqueue('busy')});
	sql(q{SELECT count(*) FROM jobq.dequeue('busy', lease => '1 hour')});
	sql("SELECT jobq.cancel($id)");
	advance_clock('1 hour');
	becomes("SELECT state = 'cancelled' FROM jobq.job($id)",
		'a job with a cancellation request is cancelled when its lease expires');
	sql(q{SELECT jobq.drop_queue('busy', force => true)});
};

subtest 'a lease that cannot be reclaimed does not block other maintenance' => sub {
	sql(q{SELECT jobq.create_queue('poison', max_attempts => 1)});
	sql(q{SELECT jobq.enqueue('poison') FROM generate_series(1, 150)});
	# Give the first 100 jobs conflicting dead_letter rows, so that only the last 50 can be
	# reclaimed.
	sql(q{INSERT INTO jobq_internal.dead_letter (id, created, died, queue_id, attempt, max_attempts,
			priority, reason, payload)
		SELECT id, created, now(), queue_id, 1, 1, priority, 'rejected', payload
		FROM jobq_internal.job ORDER BY id LIMIT 100}
	);
	sql(q{DO $$ BEGIN FOR i IN 1 .. 150 LOOP PERFORM jobq.dequeue('poison', lease => '1 hour'); END LOOP; END $$}
	);
	my $offset = -s $node->logfile;
	my $due = sql(q{SELECT jobq.enqueue('q', delay => '1 hour')});
	advance_clock('1 hour');
	becomes(
		q{SELECT count(*) = 50 FROM jobq_internal.dead_letter
			WHERE reason = 'lease_expired'
				AND queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'poison')},
		'healthy leases are reclaimed despite the broken ones');
	becomes("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $due)",
		'due jobs are promoted despite the broken leases');
	is(sql(q{SELECT count(*) FROM jobq_internal.lease}), '100', 'the broken leases remain');
	my @errors = grep { /duplicate key/ } split /\n/, slurp_file($node->logfile, $offset);
	cmp_ok(scalar(@errors), '<=', 250,
		'the scheduler does not retry broken leases in a tight loop');
	sql(q{DELETE FROM jobq_internal.dead_letter WHERE reason = 'rejected'});
	advance_clock('1 hour');    # skip the scheduler's backoff for the broken leases
	becomes(
		q{SELECT count(*) = 0 FROM jobq_internal.lease},
		'broken leases are reclaimed once they are repaired');
	sql(q{SELECT jobq.purge_queue('q'); SELECT jobq.drop_queue('poison', force => true)});
};

subtest 'rolled-back claims' => sub {
	sql(q{SELECT jobq.create_queue('back', backoff => 'fixed', backoff_base => '1 hour')});
	my $id = sql(q{SELECT jobq.enqueue('back')});
	for (1 .. 2)
	{
		is(sql(q{BEGIN; SELECT job_id FROM jobq.dequeue('back'); ROLLBACK}),
			$id, 'the job can be claimed in a transaction that rolls back');
		is(sql(qq{SELECT attempt FROM jobq_internal.ready WHERE job_id = $id}),
			'0', 'a rolled-back claim does not count as an attempt');
	}
	sql(q{BEGIN; SELECT job_id FROM jobq.dequeue('back'); ROLLBACK});
	becomes(
		"SELECT EXISTS (SELECT FROM jobq_internal.delayed WHERE job_id = $id AND attempt = 1)",
		'the third consecutive rollback counts as an attempt and starts a backoff');
	is( sql("SELECT error FROM jobq_internal.failure WHERE job_id = $id"),
		'claim rolled back 3 times in a row',
		'the failure record mentions the rollbacks');
	is( sql(q{SELECT ready, delayed, retried_total
			FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE name = 'back'}
		),
		'0|1|1',
		'the rollbacks are counted as one retry');
	sql(q{SELECT jobq.drop_queue('back', force => true)});
};

subtest 'counters after a crash' => sub {
	sql(q{SELECT jobq.create_queue('counted', max_attempts => 1)});
	sql(q{SELECT jobq.enqueue('counted') FROM generate_series(1, 5)});
	sql(q{SELECT jobq.enqueue('counted', delay => '1 day') FROM generate_series(1, 3)});
	sql(q{SELECT jobq.fail(job_id, token) FROM jobq.dequeue('counted')});
	# Turn off async_dequeue, or the crash could undo this dequeue.
	sql(q{SET jobq.async_dequeue = off;
		SELECT count(*) FROM jobq.dequeue('counted', 2, lease => '1 hour')}
	);
	my $counts = q{SELECT ready, delayed, active, dead
		FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
		WHERE name = 'counted'};
	is(sql($counts), '2|3|2|1', 'counts are correct before the crash');
	$node->stop('immediate');
	$node->start;
	is(sql($counts), '2|3|2|1', 'counts are correct immediately after the crash');
	becomes(q{SELECT bool_and(exact) FROM jobq.queues},
		'the counters become exact after the crash');
	is(sql($counts), '2|3|2|1', 'counts are correct after the recount');
	# The crash reset the test clock, so move it past the jobs' creation times for this transaction.
	is( sql(q{BEGIN;
			DO '
				BEGIN
					PERFORM jobq.test_clock(greatest(max(created) - now(), ''0'') + ''1 min'',
							local => true)
						FROM jobq_internal.job;
				END';
			SELECT (SELECT jobq.clock() <= min(created) + jobq_internal.oldest_ready_age(q.id)
							AND min(created) + jobq_internal.oldest_ready_age(q.id) <= jobq.clock()
						FROM jobq_internal.job j JOIN jobq_internal.ready r ON r.job_id = j.id
						WHERE r.queue_id = q.id)
					AND next_due = (
						SELECT min(visible_at) FROM jobq_internal.delayed d WHERE d.queue_id = q.id)
				FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
				WHERE name = 'counted'}
		),
		't',
		'the oldest ready age and next due time are correct after the crash');
	# Keep a transaction open during a recount.
	my $open = JobqSession->new($node);
	$open->query(q{BEGIN; SELECT jobq.enqueue('counted') FROM generate_series(1, 10)});
	sql(q{SELECT jobq.create_queue('another')});
	becomes(
		q{SELECT bool_and(exact) FROM jobq.queues},
		'a recount does not wait for an open transaction');
	$open->query('COMMIT');
	is(sql($counts), '12|3|2|1', 'jobs committed after the recount are counted');
	$open->close;
};

subtest 'prepared transactions' => sub {
	sql(q{SELECT jobq.create_queue('two_phase', lease => '1 hour')});
	sql(q{BEGIN;
		SELECT jobq.enqueue('two_phase');
		SELECT jobq.enqueue('two_phase', delay => '1 s');
		PREPARE TRANSACTION 'jobs'}
	);
	# Move the cursor past the prepared job's position.
	sql(q{SELECT jobq.enqueue('two_phase')});
	is(sql(q{SELECT count(*) FROM jobq.dequeue('two_phase', 10)}),
		'1', 'a prepared job does not block a later job');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('two_phase', 10)}),
		'0', 'a prepared job cannot be claimed before its commit');
	sql(q{COMMIT PREPARED 'jobs'});
	my $got = 0;
	becomes(
		sub { $got += sql(q{SELECT count(*) FROM jobq.dequeue('two_phase', 10)}); return $got >= 2 }
		,
		'ready and delayed jobs run after COMMIT PREPARED');
	is($got, 2, 'each prepared job is delivered once');
	becomes(
		q{SELECT exact AND ready = 0 AND delayed = 0 AND active = 3
			FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE name = 'two_phase'},
		'the counters become exact after COMMIT PREPARED');
};

subtest 'history and dead letters are trimmed' => sub {
	sql(q{SELECT jobq.create_queue('kept', keep_dead => '1 hour', max_attempts => 1)});
	sql(q{SELECT jobq.enqueue('kept') FROM generate_series(1, 3)});
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('kept')});
	sql(q{SELECT jobq.fail(job_id, token) FROM jobq.dequeue('kept', 2)});
	is( sql(q{SELECT count(*) FROM jobq_internal.dead_letter
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'kept')}
		),
		'2',
		'there are two dead jobs before trimming');
	sql(q{UPDATE jobq_internal.dead_letter SET died = now() - interval '2 hours'
		WHERE id = (SELECT min(id) FROM jobq_internal.dead_letter
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'kept'))});
	# Set up history tables that are fully expired, partly expired, and expired but in use. Also add
	# rows to history_far.
	my ($old, $mixed, $busy) = (25 .. 27);
	my $row =
	  q{(id, created, finished, expiry, queue_id, attempt, max_attempts, priority, state, payload)
		SELECT %s, now(), now(), %s, 1, 1, 1, 1, 'c', '{}' FROM generate_series(1, %d) g};
	my $past = "now() - interval '3 days'";
	my $reader = JobqSession->new($node);
	$reader->query("BEGIN; SELECT count(*) FROM jobq_internal.history_$busy");
	sql("INSERT INTO jobq_internal.history_$old " . sprintf($row, '-g', $past, 2000));
	sql("INSERT INTO jobq_internal.history_$mixed "
		  . sprintf($row, '-g', "now() + interval '30 days'", 1));
	sql("INSERT INTO jobq_internal.history_$mixed " . sprintf($row, '-g', $past, 10));
	sql("INSERT INTO jobq_internal.history_$busy " . sprintf($row, '-g', $past, 10));
	sql('INSERT INTO jobq_internal.history_far ' . sprintf($row, '-g', $past, 2500));
	sql('INSERT INTO jobq_internal.history_far ' . sprintf($row, '-g', "'infinity'", 5));
	sql(qq{INSERT INTO jobq_internal.history_expiry SELECT part, $past FROM generate_series($old, $busy) part
		UNION ALL SELECT $mixed, now() + interval '30 days'});

	# A new scheduler trims immediately.
	sql(q{SELECT pg_terminate_backend(pid)
		FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}
	);
	sql(q{SELECT jobq.enqueue('kept', delay => '10 ms')});
	becomes("SELECT NOT EXISTS (SELECT FROM jobq_internal.history_$old)",
		'an expired history table is emptied');
	is(sql("SELECT pg_relation_size('jobq_internal.history_$old')"),
		'0', 'the emptied history table uses no disk space');
	becomes(
		q{SELECT count(*) = 5 FROM jobq_internal.history_far},
		'only expired rows are deleted from history_far');
	becomes(
		q{SELECT count(*) = 1 FROM jobq_internal.dead_letter
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'kept')},
		'only dead jobs older than keep_dead are deleted');
	is( sql(q{SELECT dead
			FROM jobq_internal.queue q, jobq_internal.queue_counts(q.id) c
			WHERE name = 'kept'}
		),
		'1',
		'trimming updates the dead count');
	is(sql("SELECT count(*) FROM jobq_internal.history_$mixed"),
		'11', 'a history table with an unexpired row is not truncated');
	is($reader->query("SELECT count(*) FROM jobq_internal.history_$busy"),
		'10', 'a history table in use by a reader is not truncated');
	is( sql(q{SELECT count(*) FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND wait_event_type = 'Lock'}
		),
		'0',
		"the scheduler does not block on the reader's lock");
	like(
		sql(qq{SELECT message FROM jobq.problems() WHERE key = 'jobq_internal.history_$busy'}),
		qr/process @{[ $reader->pid ]}\b/,
		'problems() names the session that prevents truncation');
	$reader->query('COMMIT');
	$reader->close;
	sql("DELETE FROM jobq_internal.history_$mixed;
		DELETE FROM jobq_internal.history_$busy;
		DELETE FROM jobq_internal.history_far"
	);
};

subtest 'queues notify listeners about ready jobs' => sub {
	my $long = 'n' x 100;
	sql(qq{SELECT jobq.create_queue('told', notify => true),
		jobq.create_queue('$long', notify => true), jobq.create_queue('silent')}
	);
	my $listener = JobqSession->new($node);
	# LISTEN and NOTIFY both truncate the long channel name. Suppress the notice about that.
	$listener->query(q{SET client_min_messages = warning});
	$listener->query(qq{LISTEN jobq_told; LISTEN jobq_silent; LISTEN "jobq_$long"});
	sql(qq{SELECT jobq.enqueue('told') FROM generate_series(1, 100);
		SELECT jobq.enqueue('silent');
		SELECT jobq.enqueue('$long')}
	);
	my $out = '';
	becomes(
		sub {
			$out .= $listener->query('SELECT 1');
			return $out =~ /"jobq_told"/ && $out =~ /"jobq_nnn/;
		},
		'a queue with notify enabled notifies its listeners');
	unlike($out, qr/"jobq_silent"/, 'a queue without notify sends no notifications');
	sql(q{SELECT jobq.enqueue('told', delay => '200 ms')});
	$out = '';
	becomes(sub { $out .= $listener->query('SELECT 1'); return $out =~ /"jobq_told"/ },
		'listeners are notified when a delayed job becomes due');
	$listener->close;
};

subtest 'a dead letter that blocks its group is not trimmed' => sub {
	sql(q{SELECT jobq.create_queue('d', max_attempts => 1, keep_dead => '0');
		SELECT count(*) FROM jobq.enqueue_many('d', '[1, 2, 3]', group_keys => '{g,g,NULL}');
		SELECT jobq.fail(job_id, token) FROM jobq.dequeue('d', 3)});
	my $dead =
	  q{SELECT coalesce(string_agg(payload::text, ' ' ORDER BY payload), '') FROM jobq.dead_letters WHERE queue = 'd'};
	# A new scheduler trims immediately.
	my $pass = sub {
		$node->restart;
		sql(q{SELECT jobq.enqueue('silent', delay => '10 ms')});
		return;
	};
	$pass->();
	becomes("SELECT ($dead) = '1'", 'only the ungrouped dead job is trimmed');
	sql(q{SELECT jobq.unblock_group('d', 'g')});
	is(sql(q{SELECT payload, attempt FROM jobq.dequeue('d')}),
		'1|1', 'the blocking dead job can still be retried');
	is( sql(q{SELECT jobq.fail(j.id, l.token) FROM jobq_internal.lease l, unnest(l.job_ids) j (id)
			WHERE l.group_id > 0
				AND l.queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'd')}
		),
		'blocked',
		'another failure blocks the group again');
	sql(q{SELECT jobq.unblock_group('d', 'g', 'skip')});
	$pass->();
	becomes("SELECT ($dead) = ''", 'the dead job is trimmed once its group skips it');
	verify_ok($node);
};

verify_ok($node);
$node->stop;
server_alive_ok($node);
done_testing();
