# Test unique keys and TTLs in situations that a regression test cannot create: crashes, dumps,
# clock changes, concurrent sessions, old snapshots, a stalled scheduler, and index maintenance.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node(
	'main',
	test => 1,
	conf => "jobq.scheduler_idle_timeout = 60\nmax_connections = 40\nautovacuum = off\n");

sub set_clock
{
	my ($ahead) = @_;
	return configure("jobq.debug_clock = '$ahead'");
}

subtest 'jobs expire on time' => sub {
	need_debug_points();
	# Retry, because a busy machine can delay any round.
	my $worst;
	for my $round (1 .. 30)
	{
		sql(q{SELECT jobq.drop_queue('timely')}) if $round > 1;
		sql(q{SELECT jobq.create_queue('timely')});
		sql(q{
			SELECT count(*)
			FROM (SELECT jobq.enqueue('timely', expires_in => make_interval(secs => 0.2 + n * 0.05))
				FROM generate_series(0, 19) n) x}
		);
		becomes(q{SELECT expired_total = 20 FROM jobq.queues WHERE queue = 'timely'},
			'all 20 jobs expire');
		is( sql(q{SELECT count(*) FROM jobq.jobs
				WHERE queue = 'timely' AND finished_at < enqueued_at + interval '0.2 s'}
			),
			'0',
			'no job expires early');
		$worst = sql(
			q{
			SELECT round(extract(epoch FROM max(h.finished_at
				- h.enqueued_at - make_interval(secs => 0.2 + h.n * 0.05))) * 1000)
			FROM (SELECT finished_at, enqueued_at, row_number() OVER (ORDER BY job_id) - 1 AS n
				FROM jobq.jobs WHERE queue = 'timely') h}
		);
		last if $worst < 500;
	}
	cmp_ok($worst, '<', 500, "all jobs expire within 500 ms of their TTL (worst: $worst ms)");
	# The scheduler sleeps until the next expiry, but must notice clock changes.
	sql(q{SELECT jobq.enqueue('timely', '"tomorrow"', expires_in => '1 day')});
	set_clock('25h');
	sql(q{SELECT jobq.enqueue('timely', '"wakes the scheduler"', expires_in => '10 ms')});
	becomes(q{SELECT expired_total = 22 FROM jobq.queues WHERE queue = 'timely'},
		'a job expires when the clock jumps past its TTL');
	sql(q{SELECT jobq.enqueue('timely', '"an hour"', expires_in => '1 h')});
	set_clock('0');
	sql(q{SELECT jobq.enqueue('timely', '"short"', expires_in => '10 ms')});
	becomes(
		q{SELECT expired_total = 23 FROM jobq.queues WHERE queue = 'timely'},
		'a job with a short TTL still expires after the clock is set back');
	is(sql(q{SELECT jobq.purge_queue('timely')}),
		'1', 'a job with a long TTL does not expire when the clock is set back');
	verify_ok($node);
};

subtest '10,000 jobs expire at once' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('many')});
	# Enqueue jobs with the same expiry time, a third of them in groups. Claim 100, add 100 delayed
	# jobs, and then advance the clock.
	sql(q{
		SELECT count(*) FROM jobq.enqueue_many(
			'many', (SELECT jsonb_agg(n) FROM generate_series(1, 10000) n),
			expires_in => '1 h', priority => 5,
			group_keys => (SELECT array_agg(CASE WHEN n % 3 = 0 THEN 'g' || n % 50 END ORDER BY n)
				FROM generate_series(1, 10000) n))}
	);
	sql(q{CREATE TABLE claimed AS
		SELECT job_id, token FROM jobq.dequeue('many', 100, lease => '1 day')}
	);
	sql(q{SELECT count(*)
		FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n),
			delay => '59 min', expires_in => '1 h')}
	);
	set_clock('2h');
	becomes(q{SELECT expired_total = 10000 FROM jobq.queues WHERE queue = 'many'},
		'all waiting jobs expire');
	is(sql(q{SELECT ready, delayed, active FROM jobq.queues WHERE queue = 'many'}),
		'0|0|100', 'active jobs do not expire');
	is(sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'many' AND state <> 'leased'}),
		'0', 'expiry leaves no empty groups behind');
	# The active jobs expire when they are released. Until then, the scheduler must not keep
	# scanning them.
	my $scans = q{SELECT idx_scan FROM pg_stat_user_indexes WHERE indexrelname = 'job_expires'};
	becomes(
		sub {
			my $before = sql($scans);
			sql('SELECT pg_sleep(1)');
			return sql($scans) - $before < 5;
		},
		'the scheduler does not poll active jobs that are past their TTL');
	is(sql(q{SELECT count(*) FROM claimed, LATERAL (SELECT jobq.release(job_id, token)) r}),
		'100', 'the active jobs are released');
	becomes(q{SELECT expired_total = 10100 FROM jobq.queues WHERE queue = 'many'},
		'jobs past their TTL expire when they are released');
	set_clock('0');
	verify_ok($node);
};

subtest 'expiry skips a locked job' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('held')});
	my $id = sql(q{SELECT jobq.enqueue('held', expires_in => '1 h')});
	my $s = JobqSession->new($node);
	$s->query('BEGIN');
	$s->query("SELECT jobq.alter_job($id, priority => 5)");
	set_clock('2h');
	sql(q{SELECT jobq.enqueue('held', expires_in => '1 ms')});
	becomes(q{SELECT expired_total = 1 FROM jobq.queues WHERE queue = 'held'},
		'the scheduler expires an unlocked job');
	is(sql("SELECT state FROM jobq.job($id)"), 'ready', 'the locked job does not expire');
	$s->query('COMMIT');
	becomes("SELECT state = 'expired' FROM jobq.job($id)", 'the job expires once it is unlocked');
	$s->close;
	set_clock('0');
	verify_ok($node);
};

subtest 'dequeue() expires jobs while the scheduler is stalled' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('alone', lease => '1 day')});
	# Stall the scheduler at a debug point, so that dequeue() has to expire the jobs.
	my $lock = JobqSession->new($node);
	$lock->query(q{SELECT pg_advisory_lock(hashtext('ttl-taken'))});
	configure(q{jobq.debug_point = 'ttl-taken'});
	sql(q{SELECT jobq.enqueue('alone', '"bait"', expires_in => '1 ms')});
	becomes(
		q{SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
			WHERE NOT l.granted AND a.backend_type = 'jobq scheduler')},
		'the scheduler stops at the debug point');
	sql(q{SELECT count(*) FROM jobq.enqueue_many('alone',
		(SELECT jsonb_agg(n) FROM generate_series(1, 300) n), expires_in => '10 ms')}
	);
	sql(q{SELECT count(*)
		FROM jobq.enqueue_many('alone', '[1, 2, 3]', group_keys => '{g,g,g}', expires_in => '10 ms')}
	);
	sql(q{SELECT jobq.enqueue('alone', '"group continues"', group_key => 'g')});
	sql(q{SELECT jobq.enqueue('alone', '"last"', priority => 2000)});
	sql('SELECT pg_sleep(0.05)');
	is( sql(q{SELECT string_agg(payload #>> '{}', ', ') FROM jobq.dequeue('alone', 1)}),
		'group continues',
		'dequeue() skips expired jobs at the head of a group');
	is(sql(q{SELECT string_agg(payload #>> '{}', ', ') FROM jobq.dequeue('alone', 10)}),
		'last', 'dequeue() scans past expired jobs to find a live job');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('alone', 10)}), '0', 'no expired job is delivered');
	is(sql(q{SELECT expired_total FROM jobq.queues WHERE queue = 'alone'}),
		'303', 'all skipped jobs are counted as expired');
	sql(q{SELECT count(*) FROM jobq.enqueue_many('alone', '[1, 2]', expires_in => '1 ms')});
	sql('SELECT pg_sleep(0.01)');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('alone', 10, wait => '1 hour')}),
		'0', 'a blocking dequeue() returns early after expiring jobs, so that it can commit');
	configure(q{jobq.debug_point = ''});
	$lock->query(q{SELECT pg_advisory_unlock_all()});
	$lock->close;
	becomes(
		q{SELECT expired_total = 306 FROM jobq.queues WHERE queue = 'alone'},
		'all expired jobs are counted after the scheduler resumes');
	verify_ok($node);
};

subtest 'unique keys and TTLs survive a crash' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('crash')});
	my $committed =
	  sql(q{SELECT jobq.enqueue('crash', '1', unique_key => 'committed', expires_in => '1 h')});
	sql(q{SELECT jobq.enqueue('crash', '2',
		unique_key => 'window', unique_for => '1 day', priority => 1)}
	);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('crash')});
	my $s = JobqSession->new($node);
	$s->query('BEGIN');
	$s->query(q{SELECT jobq.enqueue('crash', '3', unique_key => 'open')});
	$s->query(
		q{SELECT count(*) FROM jobq.enqueue_many('crash', '[4, 5]', unique_keys => '{open2,open3}')}
	);
	$node->stop('immediate');
	$node->start;
	is(sql(q{SELECT jobq.enqueue('crash', '6', unique_key => 'committed')}),
		$committed, 'a committed unique key survives a crash');
	is( sql(q{SELECT job_id IN (SELECT id FROM jobq_internal.job)
			FROM jobq.enqueue_many('crash', '[7]', unique_keys => '{window}')}
		),
		'f',
		'a unique_for reservation survives a crash');
	is( sql(q{SELECT string_agg(status, ' ')
			FROM jobq.enqueue_many('crash', '[8, 9, 10]', unique_keys => '{open,open2,open3}')}
		),
		'inserted inserted inserted',
		'uncommitted unique keys are free after a crash');
	set_clock('2h');
	becomes("SELECT state = 'expired' FROM jobq.job($committed)",
		'TTLs are enforced after a crash');
	set_clock('0');
	verify_ok($node);
};

subtest 'two-phase commit' => sub {
	sql(q{SELECT jobq.create_queue('two_phase')});
	sql(q{BEGIN;
		SELECT jobq.enqueue('two_phase', '1', unique_key => 'k', expires_in => '1 h');
		PREPARE TRANSACTION 'p'}
	);
	is( (   sqlstate_of(
				$node,
				q{SET lock_timeout = '200ms';
					SELECT jobq.enqueue('two_phase', '2', unique_key => 'k')}
			))[0],
		'55P03',
		'enqueue() blocks on a key held by a prepared transaction');
	sql(q{COMMIT PREPARED 'p'});
	is( sql(q{SELECT count(*) FROM jobq.enqueue_many('two_phase', '[1]', unique_keys => '{k}')
			WHERE status = 'inserted'}
		),
		'0',
		'the key deduplicates after COMMIT PREPARED');
	advance_clock('1 hour');
	becomes(q{SELECT count(*) = 1 FROM jobq.jobs WHERE queue = 'two_phase' AND state = 'expired'},
		'a job from a prepared transaction expires');
	sql(q{SELECT jobq.test_clock('0')});
	verify_ok($node);
};

subtest 'dump and restore' => sub {
	sql(q{SELECT jobq.create_queue('dumped', lease => '1 day')});
	my $id = sql(q{SELECT jobq.enqueue('dumped', '1', unique_key => 'k', expires_in => '1 day')});
	sql(q{SELECT jobq.enqueue('dumped', '2',
		unique_key => 's', on_conflict => 'replace', priority => 1)}
	);
	sql(q{SELECT count(*) FROM jobq.dequeue('dumped')});
	sql(q{SELECT jobq.enqueue('dumped', '3',
		unique_key => 's', on_conflict => 'replace', priority => 1)}
	);
	sql(q{SELECT jobq.enqueue('dumped', '4', unique_key => 'w', unique_for => '1 day', priority => 0)}
	);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('dumped')});
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump.sql';
	$node->command_ok([ 'pg_dump', '-f', $dump, 'postgres' ], 'the dump succeeds');
	sql('CREATE DATABASE copy');
	$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'copy' ],
		'the restore succeeds');
	sql('SELECT jobq.adopt()', 'copy');
	is(sql(q{SELECT jobq.enqueue('dumped', unique_key => 'k')}, 'copy'),
		$id, 'a unique key deduplicates after a restore');
	is( sql(q{SELECT string_agg(status, ' ' ORDER BY ord)
			FROM jobq.enqueue_many('dumped', '[1, 2, 3]', unique_keys => '{s,w,new}')},
			'copy'),
		'duplicate duplicate inserted',
		'replaced keys and reservations deduplicate after a restore');
	is( sql(q{SELECT expires > now() + interval '23 h' FROM jobq_internal.job WHERE unique_key = 'k'},
			'copy'),
		't',
		'TTLs are restored');
	verify_ok($node, 'verify() passes in the copy', 'copy');
	sql('DROP DATABASE copy WITH (FORCE)');
};

subtest 'an old snapshot' => sub {
	need_proc();
	sql(q{SELECT jobq.create_queue('old', keep_completed => '0')});
	my $s = JobqSession->new($node);
	$s->query('BEGIN ISOLATION LEVEL REPEATABLE READ');
	$s->query('SELECT 1');
	for my $round (1 .. 5)
	{
		sql(qq{SELECT count(*) FROM jobq.enqueue_many('old',
			(SELECT jsonb_agg(n) FROM generate_series(1, 2000) n), expires_in => '1 ms')}
		);
		becomes("SELECT expired_total = $round * 2000 FROM jobq.queues WHERE queue = 'old'",
			"round $round: jobs expire despite an old snapshot");
	}
	sql(q{SELECT jobq.enqueue('old', expires_in => '1 ms')});
	becomes(q{SELECT expired_total = 10001 FROM jobq.queues WHERE queue = 'old'},
		'a job behind 10,000 dead index entries expires');
	# Fresh keys have a constant cost. For a reused key, see "Cost of reusing a unique key" in
	# doc/internals/specification.md.
	sql(q{DO $$ BEGIN FOR i IN 1 .. 500 LOOP PERFORM jobq.enqueue('old', unique_key => 'same');
		PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('old');
		COMMIT;
		END LOOP;
		END $$}
	);
	my $worker = JobqSession->new($node);
	my $begin = cpu_seconds($worker->pid);
	$worker->query(
		q{DO $$ BEGIN FOR i IN 1 .. 100 LOOP PERFORM jobq.enqueue('old', unique_key => 'same');
			PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('old');
			COMMIT;
			END LOOP;
			END $$}
	);
	cmp_ok((cpu_seconds($worker->pid) - $begin) / 100,
		'<', 0.02, 'a heavily reused key costs under 20 ms per job');
	$worker->close;
	$s->query('COMMIT');
	$s->close;
	verify_ok($node);
};

subtest 'expired key reservations are deleted' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('windows')});
	sql(q{SELECT count(*) FROM jobq.enqueue_many('windows',
		(SELECT jsonb_agg(n) FROM generate_series(1, 1200) n), unique_for => '1 min',
		unique_keys => (SELECT array_agg('w' || n ORDER BY n) FROM generate_series(1, 1200) n))});
	sql(q{SELECT count(*)
		FROM (SELECT array_agg(job_id) j, array_agg(token) t FROM jobq.dequeue('windows', 1200)) d,
			jobq.complete_many(d.j, d.t)}
	);
	is( sql(q{SELECT count(*) FROM jobq_internal.unique_window
			WHERE unique_key LIKE 'w_%'
				AND queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'windows')}
		),
		'1200',
		'reservations outlive their completed jobs');
	set_clock('5min');
	sql(q{SELECT jobq.enqueue('windows', expires_in => '1 ms')});
	becomes(
		q{SELECT count(*) = 0 FROM jobq_internal.unique_window
			WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'windows')},
		'reservations are deleted once they expire');
	set_clock('0');
	verify_ok($node);
};

subtest 'unique keys survive index maintenance' => sub {
	sql(q{SELECT jobq.create_queue('admin'); CREATE INDEX job_note ON jobq_internal.job (name)});
	my $id = sql(q{SELECT jobq.enqueue('admin', unique_key => 'a', name => 'x')});
	is(sql(q{SELECT jobq.enqueue('admin', unique_key => 'a')}),
		$id, 'enqueue() deduplicates with a user-created index on the job table');
	is( sql(q{SELECT string_agg(status, ' ' ORDER BY ord)
			FROM jobq.enqueue_many('admin', '[1, 2, 3]', unique_keys => '{b,a,b}')}
		),
		'inserted duplicate duplicate',
		'enqueue_many() deduplicates with a user-created index');
	sql('REINDEX INDEX CONCURRENTLY jobq_internal.job_unique_key; VACUUM FULL jobq_internal.job');
	is( sql(q{SELECT string_agg(status, ' ' ORDER BY ord)
			FROM jobq.enqueue_many('admin', '[1, 2, 3]', unique_keys => '{b,a,c}')}
		),
		'duplicate duplicate inserted',
		'keys deduplicate after REINDEX and VACUUM FULL');
	# Reindex while several producers contend for the same keys.
	my @sessions = map { JobqSession->new($node) } 1 .. 4;
	sql('DROP INDEX jobq_internal.job_note');
	$_->send(
		q{DO $$ BEGIN FOR i IN 1 .. 150 LOOP
				PERFORM count(*) FROM jobq.enqueue_many('admin', '[1, 2, 3, 4, 5]',
					unique_keys => ARRAY(
						SELECT 's' || (random() * 20)::int FROM generate_series(1, 5)));
				COMMIT;
				PERFORM jobq.enqueue('admin', unique_key => 's' || (random() * 20)::int,
					on_conflict => (ARRAY['keep', 'replace'])[1 + (random() > 0.5)::int]);
				COMMIT;
				PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('admin', 3);
				COMMIT;
			END LOOP; END $$}) for @sessions;
	sql('REINDEX INDEX CONCURRENTLY jobq_internal.job_unique_key');
	my @errors = grep { $_ ne '' } map { $_->result; $_->errors } @sessions;
	is(join("\n", @errors), '', 'contending producers see no errors during REINDEX CONCURRENTLY');
	$_->close for @sessions;
	verify_ok($node);
};

server_alive_ok($node);
$node->stop;
done_testing();
