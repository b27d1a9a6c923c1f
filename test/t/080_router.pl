# A PL/Proxy router in front of several jobq servers: each function finds its shard, a spread queue
# keeps its groups in order, and calls whose guarantees cannot hold are rejected.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

my $conf = "jobq.rescan_interval = 1s\njobq.scheduler_idle_timeout = 10s\n";
my @server = map { jobq_node("server$_", conf => $conf) } 0, 1;
my $router = $node = jobq_node('router', preload => '');
need_extension('plproxy', $router);

# Four shards on two servers.
my @db;
for my $n (0 .. 3)
{
	my $server = $server[ $n % 2 ];
	sql("CREATE DATABASE p$n", 'postgres', $server);
	sql("CREATE EXTENSION jobq; SELECT jobq.set_shard($n)", "p$n", $server);
	push @db, [ $server, "p$n" ];
}
$router->safe_psql('postgres',
	'CREATE SCHEMA jobq; CREATE EXTENSION jobq_router SCHEMA jobq CASCADE');
my $at = join ', ', map { "'" . $_->[0]->connstr($_->[1]) =~ s/'/''/gr . "'" } @db;
$router->safe_psql('postgres', "SELECT jobq_router.set_shards(ARRAY[$at])");
sub state_of { my ($state) = sqlstate_of($router, shift); return $state; }

is(sql('SELECT * FROM jobq_router.check()'), '', 'jobq_router.check() reports no problems');
my $made = $server[0]->safe_psql('p0',
	slurp_file('src/router/generate.sql') =~ s/^\\ir (\S+)$/slurp_file("src\/router\/$1")/mer);
is( "$made\n",
	slurp_file('src/router/generated.sql') =~ s/^--.*\n//r,
	'generated.sql is up to date (if not, run src/router/generate.sh)');

# A queue on one shard.
is(sql(q{SELECT jobq.create_queue('mail')}), 't', 'create_queue() works through the router');
is(state_of(q{SELECT jobq.create_queue('mail', on_conflict => 'error')}),
	'42710', "creating a duplicate queue fails with on_conflict => 'error'");
my $id = sql(q{SELECT jobq.enqueue('mail', '{"n": 1}', name => 'x', unique_key => 'u')});
my $place = sql(q{SELECT (jobq_router.place('mail'))[1]});
is($id >> 45, $place, 'the job ID encodes its shard');
is(sql(q{SELECT jobq.find_job('mail', 'u')}), $id, 'find_job() works through the router');
my ($job, $token) = split /\|/,
  sql(q{SELECT job_id, token FROM jobq.dequeue('mail', worker => 'w')});
is($job, $id, 'dequeue() works through the router');
is(sql("SELECT jobq.extend($job, $token)"), 'ok', 'extend() works through the router');
is(sql("SELECT jobq.complete($job, $token, '[1]')"), 't', 'complete() works through the router');
is(sql("SELECT jobq.complete($job, $token)"), 'f', 'a repeated complete() returns false');
is(sql("SELECT state, result FROM jobq.job($job)"),
	'completed|[1]', 'job() works through the router');
is(state_of("SELECT jobq.extend($job, $token)"),
	'JQ001', "the router passes on the shard's SQLSTATE");
is(state_of(q{SELECT jobq.enqueue('no such')}), '42704', 'an unknown queue is rejected');
is(sql("CALL jobq.wait_job($job)"), 'completed|[1]', 'wait_job() works through the router');
is(sql(q{SELECT queue, completed_total FROM jobq.queues}),
	'mail|1', 'jobq.queues works through the router');

# A queue on all shards.
is(sql(q{SELECT jobq.create_queue('big/4', lease => '1 hour', concurrency => 10)}),
	't', 'a spread queue can be created');
is( sql(q{SELECT count(*), count(DISTINCT job_id >> 45)
		FROM jobq.enqueue_many('big/4', (SELECT jsonb_agg(n) FROM generate_series(1, 400) n),
			group_keys => (SELECT array_agg('g' || n % 40) FROM generate_series(1, 400) n))}),
	'400|4',
	"a spread queue's jobs are stored on all shards");
is( join(
		' ',
		map {
			$_->[0]
			  ->safe_psql($_->[1], q{SELECT concurrency FROM jobq.queues WHERE queue = 'big/4'})
		} @db),
	'3 3 2 2',
	'the concurrency limit is divided among the shards');
is(sql(q{SELECT concurrency, ready FROM jobq.queues WHERE queue = 'big/4'}),
	'10|400', 'jobq.queues sums over the shards');
is(sql(q{SELECT ready FROM jobq.status WHERE queue = 'big/4'}),
	'400', 'jobq.status sums over the shards');
is(state_of(q{SELECT jobq.create_queue('few/4', concurrency => 3)}),
	'0A000', 'a limit smaller than the shard count is rejected');
is(state_of('SELECT FROM jobq._dashboard()'), '0A000', 'a router does not serve the dashboard');
is(state_of(q{SELECT jobq.create_queue('huge/8')}),
	'22023', 'a queue cannot use more shards than exist');
is(state_of(q{SELECT jobq.create_queue('mail.x', dead_letter_queue => 'other')}),
	'0A000', 'a dead-letter queue that is not colocated is rejected');
is( sql(q{SELECT jobq.create_queue('mail.dead'),
		jobq.alter_queue('mail', dead_letter_queue => 'mail.dead')}
	),
	't|',
	'a colocated dead-letter queue is accepted');
# Find a queue name that hashes to a different shard.
my $other = sql(
	q{SELECT min(q) FROM (SELECT 'other' || n AS q FROM generate_series(1, 20) n) q
		WHERE jobq_router.place(q) <> jobq_router.place('mail')}
);
sql("SELECT jobq.create_queue('$other')");
is(state_of("SELECT jobq.enqueue('$other', after => '{$id}')"),
	'0A000', 'a job cannot depend on a job on another shard');
is(state_of("SELECT jobq.enqueue('mail.dead', after => '{$id}')"),
	'00000', 'a job can depend on a job in a colocated queue');
is(state_of(qq{SELECT jobq._enqueue('$other', '1', NULL, '{"after": $_}')}),
	'0A000', "_enqueue() rejects the cross-shard dependency $_")
  for "[$id]", qq{"{$id}"};
sql(q{SELECT jobq.create_queue('keyed/4')});
is( sql(q{SELECT count(*) FROM generate_series(1, 8) k
		WHERE jobq._enqueue('keyed/4', '1', 'n', format('{"unique_key": "%s"}', k))::bigint
			= jobq.enqueue('keyed/4', unique_key => k::text)}
	),
	8,
	'_enqueue() routes by the unique key in its options');
is( sql(q{SELECT jobq._enqueue('keyed/4', '1', NULL, '{"unique_key": "1", "on_conflict": "skip"}')}
	),
	0,
	'_enqueue() returns 0 for a skipped duplicate');
sql(q{SELECT jobq.drop_queue('keyed/4', true)});
sql(q{SELECT jobq.create_queue('parents/4'), jobq.create_queue('parents/4.children')});
my $parent = sql(q{SELECT jobq.enqueue('parents/4')});
my $lease = sql(q{SELECT job_id || ', ' || token FROM jobq.dequeue('parents/4')});
my ($near, $far) = map {
	sql("SELECT min(k) FROM generate_series(1, 50) k
		WHERE jobq_router.key_shard('parents/4', k::text) % 4 $_ ($parent\::bigint >> 45)"
	)
} '=', '<>';
is(state_of(qq{SELECT jobq.spawn($lease, 'far', '[{"$_": "$far"}]')}),
	'0A000', "a child's $_ cannot map to another shard")
  for qw(group_key unique_key);
my $away = sql(
	"SELECT min('away' || n) FROM generate_series(1, 20) n
		WHERE (jobq_router.place('away' || n))[1] <> $parent\::bigint >> 45"
);
is(state_of(qq{SELECT jobq.spawn($lease, 'away', '[{"queue": "$away"}]')}),
	'0A000', "a child's queue cannot be on another shard");
is( sql(qq{SELECT status FROM jobq.await($lease,
		jobq.spawn($lease, 'near', '[{"group_key": "$near"}, {"queue": "parents/4.children"}]'))}
	),
	'suspended',
	"children can be spawned on their parent's shard");
sql(q{SELECT jobq.drop_queue('parents/4', force => true),
	jobq.drop_queue('parents/4.children', force => true)}
);
is( (   sqlstate_of(
			$server[1], q{SELECT jobq.create_queue('q'); SELECT jobq.enqueue('q', after => '{5}')},
			'p1'))[0],
	'22023',
	"a shard rejects a dependency on another shard's job ID");
is( (   sqlstate_of(
			$server[0],
			q{SELECT jobq.create_queue('q'); SELECT jobq.enqueue('q'); SELECT jobq.set_shard(0)},
			'p0'))[0],
	'00000',
	'a database that has jobs can be shard 0');
is((sqlstate_of($server[0], q{SELECT jobq.set_shard(2)}, 'p0'))[0],
	'55000', 'a database that has jobs cannot become a nonzero shard');
sql(q{SELECT jobq.create_queue('purged/4');
	SELECT count(*)
		FROM jobq.enqueue_many('purged/4', (SELECT jsonb_agg(n) FROM generate_series(1, 80) n),
			group_keys => (SELECT array_agg('g' || n) FROM generate_series(1, 80) n))});
is( sql(q{SELECT jobq.purge_queue('purged/4', max_jobs => 50),
		(SELECT ready FROM jobq.queues WHERE queue = 'purged/4')}
	) =~ s/\|.*//r,
	'50',
	'max_jobs applies across all shards');
is( state_of(q{SELECT jobq.dequeue_any('{}')}),
	(sqlstate_of($server[0], q{SELECT jobq.dequeue_any('{}')}, 'p0'))[0],
	'an empty queue list gives the same SQLSTATE as on a shard');
is( state_of(q{SELECT jobq.dequeue_any(NULL)}),
	(sqlstate_of($server[0], q{SELECT jobq.dequeue_any(NULL)}, 'p0'))[0],
	'a null queue list gives the same SQLSTATE as on a shard');
sql(q{SELECT jobq.alter_queue('big/4', reset => '{concurrency}')});

# dequeue_any() respects the order of its queue list across shards.
sql("SELECT jobq.enqueue(q) FROM unnest('{mail,$other}'::text[]) q, generate_series(1, 3)");
is( sql("SELECT string_agg(queue, ' ')
		FROM generate_series(1, 3), jobq.dequeue_any('{$_,mail,$other}')"
	),
	"$_ $_ $_",
	"dequeue_any() prefers $_ when it is listed first") for $other, 'mail';

$router->safe_psql('postgres', 'CREATE ROLE clerk LOGIN');
$_->safe_psql('postgres', 'CREATE ROLE clerk LOGIN') for @server;
sql(q{SELECT jobq.grant_queue('mail', 'clerk', '{consume}')});
is(sql(q{SET SESSION AUTHORIZATION clerk; SELECT queue FROM jobq.queues}),
	'mail', 'a role sees its queues in the views');

is((sqlstate_of($router, 'DELETE FROM jobq.queues'))[0], '55000', 'the views are read-only');

# The SQL that problems() suggests must work on the router, even if the queue is on only one shard.
sql(q{SELECT jobq.create_queue('it''s', lease => '1 day'), jobq.enqueue('it''s')});
$id = sql(q{SELECT job_id FROM jobq.dequeue('it''s', worker => 'gone')});
sql("UPDATE jobq_internal.lease SET started = started - interval '20 h', lease_until = lease_until - interval '20 h'
	WHERE worker = 'gone'", reverse @{ $db[ $id >> 45 ] });
is(sql(q{SELECT condition, active FROM jobq.status WHERE queue = 'it''s'}),
	'silent_worker|1', "jobq.status reports a shard's silent worker");
is(sql(sql(q{SELECT fix FROM jobq.problems() WHERE kind = 'silent_worker'})),
	1, 'the suggested fix for a silent worker runs on the router');
is( sql(q{SELECT jobq_router.rewrite_fix(2, '-- SELECT jobq.adopt();')}),
	'-- On shard 2: SELECT jobq.adopt();',
	'a suggested fix that must run on a shard names that shard');
sql(q{SELECT jobq.drop_queue('it''s', force => true)});

# In a spread queue, a unique key that is reserved on one shard must not hide a waiting job with the
# same key on another.
sql(q{SELECT jobq.create_queue('keys/4')});
my @groups = split /\n/, sql(
	q{SELECT min(n) FROM generate_series(1, 100) n
	GROUP BY jobq_router.key_shard('keys/4', n::text) % 4});
for my $pair ([ @groups[ 0, 1 ] ], [ @groups[ 1, 0 ] ])
{
	my $find = "SELECT jobq.find_job('keys/4', '@$pair')";
	my $enqueue = "SELECT jobq.enqueue('keys/4', unique_key => '@$pair', unique_for => '1 day'";
	my $finished = sql("$enqueue, group_key => '$pair->[0]')");
	sql("SELECT jobq.cancel($finished)");
	is(sql($find), $finished, 'find_job returns a finished job that reserves the key');
	my $waiting = sql("$enqueue, group_key => '$pair->[1]')");
	is(sql($find), $waiting, 'find_job() prefers a waiting job on another shard');
	sql("SELECT jobq.delete_jobs(ARRAY[$finished]::bigint[])");
	is(sql($find), $waiting,
		'find_job() returns the waiting job after the finished job is deleted');
}
sql(q{SELECT jobq.drop_queue('keys/4', force => true)});

# Schedules are found on any shard.
for my $queue ('mail', $other)
{
	is(sql("SELECT jobq.schedule('s', '0 3 * * *', '$queue') > now()"),
		't', "a schedule can be created for $queue");
	like(sql(q{SELECT jobq.run_schedule('s')}),
		qr/^\d+$/, "run_schedule() finds the schedule's shard");
	is(sql(q{SELECT jobq.pause_schedule('s'); SELECT state FROM jobq.schedules}),
		"\ndisabled", "pause_schedule() finds the schedule's shard");
	is(sql(q{SELECT jobq.resume_schedule('s') > now()}),
		't', "resume_schedule() finds the schedule's shard");
}
is( sql(q{SELECT jobq.schedule('s', '0 4 * * *', 'mail', on_conflict => 'keep') IS NULL,
		(SELECT queue FROM jobq.schedules)}
	),
	"t|$other",
	"on_conflict => 'keep' preserves a schedule on another shard");
is(state_of(q{SELECT jobq.schedule('s', '0 4 * * *', 'mail', on_conflict => 'error')}),
	'42710', "on_conflict => 'error' detects a schedule on another shard");
is(state_of(q{SELECT jobq.run_schedule('no such')}), '42704', 'an unknown schedule is rejected');

# Two calls race to create the same schedule on different shards. The first is blocked at its shard.
{
	my $keep = "SELECT jobq.schedule('race', '0 0 29 2 *', '%s', on_conflict => 'keep');\n";
	my $waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
	my ($shard, $database) = @{ $db[$place] };
	my $blocker = $shard->background_psql($database);
	my @callers = map { $router->background_psql('postgres') } 1, 2;
	$blocker->query_safe('BEGIN; ' . sprintf($keep, 'mail'));
	$callers[0]->query_until(qr/sent/, "\\echo sent\n" . sprintf($keep, 'mail'));
	ok($shard->poll_query_until($database, $waits, '1'), 'the first call has reached its shard');
	$callers[1]->query_until(qr/sent/, "\\echo sent\n" . sprintf($keep, $other));
	ok($router->poll_query_until('postgres', $waits, '1'), 'the second call waits for the first');
	$_->quit for $blocker, @callers;
	is(sql(q{SELECT queue FROM jobq.schedules WHERE name = 'race'}),
		'mail', "only the first call's schedule is created");
	sql(q{SELECT jobq.unschedule('race')});
}

$id = sql(q{SET datestyle = 'SQL, DMY'; SELECT jobq.enqueue('mail', run_at => '4/5/2099 12:00')});
is(sql("SELECT run_at = '2099-05-04 12:00' FROM jobq.job($id)"),
	't', 'timestamps reach the shard intact under a nondefault DateStyle');

# A worker gets jobs from all shards, with each group in order.
my $done = 0;
my %last;
my $disorder = 0;
my $end = time + 300;
while ($done < 400 && time < $end)
{
	my $rows = sql(
		q{SELECT string_agg(concat_ws(',', job_id, token, payload, group_key), ' ')
			FROM jobq.dequeue('big/4', 50, wait => '1 s')}
	);
	my @jobs = map { [ split /,/ ] } split / /, $rows;
	for (@jobs)
	{
		$disorder++ if ($last{ $_->[3] } // 0) >= $_->[2];
		$last{ $_->[3] } = $_->[2];
	}
	my ($ids, $tokens) = map {
		my $i = $_;
		join ',', map { $_->[$i] } @jobs
	} 0, 1;
	$done += sql(
		"SELECT count(*) FILTER (WHERE status = 'ok') FROM jobq.complete_many('{$ids}', '{$tokens}')"
	) if @jobs;
}
is($done, 400, 'all jobs in the spread queue are completed');
is($disorder, 0, 'each group runs in order');
is( sql("SELECT string_agg((status = 'lost')::text, ',')
		FROM jobq.complete_many(
			ARRAY[(2::bigint << 45) + 1, (1::bigint << 45) + 1, (2::bigint << 45) + 2], '{1,1,1}')"
	),
	'true,true,true',
	'complete_many() returns statuses from several shards');

# The router splits array arguments among the shards, so it must validate them before calling any
# shard.
sql(q{SELECT jobq.create_queue('lists/4')});
my $eight = q{'lists/4', '[1, 2, 3, 4, 5, 6, 7, 8]', group_keys => '[0:7]={a,b,c,d,e,f,g,h}'};
is(state_of("SELECT jobq.enqueue_many($eight, $_)"), '22023', "enqueue_many() rejects $_")
  for q{unique_keys => '{1,2,3,4,5,6,7,8,9}'}, q{headers => '[{}]'}, q{headers => '{"a": 1}'};
is(sql(q{SELECT ready FROM jobq.queues WHERE queue = 'lists/4'}),
	'0', 'the rejected calls enqueue no jobs');
is( sql("SELECT string_agg(concat(e.ord, j.group_key, j.payload), ' ')
		FROM jobq.enqueue_many($eight) e, jobq.job(e.job_id) j"
	),
	'1a1 2b2 3c3 4d4 5e5 6f6 7g7 8h8',
	'enqueue_many() keeps payload order with a zero-based array');
is( state_of(
		"SELECT jobq._dequeue_any('{mail,$other}', 1, NULL, NULL, NULL, NULL, NULL, '{1}', NULL, NULL)"
	),
	'22023',
	'_dequeue_any() rejects too few limits');
sql(q{SELECT jobq.create_queue('late'); SELECT jobq.enqueue('late', '"ä"')});
is( sql(q{SELECT (jobs ->> 0)::int
				BETWEEN 50 AND extract(epoch FROM clock_timestamp() - statement_timestamp()) * 1000,
			jobs #>> '{1,3}'
		FROM (SELECT jobq._dequeue_any('{late}', 1, '1 h', NULL, NULL, NULL, NULL, NULL, NULL,
				NULL)::jsonb AS jobs
			FROM pg_sleep(0.05) OFFSET 0) late}
	),
	't|ä',
	"a claim's reported duration includes time spent on the router");
my ($ids, $tokens) = split /\|/, sql(
	q{SELECT string_agg(job_id::text, ',' ORDER BY job_id), string_agg(token::text, ',' ORDER BY job_id)
		FROM generate_series(1, 8) n, jobq.dequeue('lists/4', least(n, 1), '1 h')});
is(state_of("SELECT jobq.complete_many('{$ids}', '{$tokens}', '[1]')"),
	'22023', 'complete_many() rejects too few results');
is(state_of("SELECT jobq.fail_many('{$ids}', '{$tokens}', retries => '{f}')"),
	'22023', 'fail_many() rejects too few retry flags');
is( sql(sprintf q{SELECT status FROM jobq.extend_many('[0:0]={%s}', '{%s}')},
		map { s/.*,//r } $ids, $tokens),
	'ok',
	'extend_many() routes a zero-based ID array');
is( sql("SELECT string_agg(DISTINCT status, ' ') FROM jobq.complete_many('[0:7]={$ids}', '{$tokens}')"
	),
	'ok',
	'the rejected calls finish no jobs');

# These calls cannot be routed.
is(state_of(q{SELECT jobq.once('k')}), '0A000', 'once() is rejected on a router');
is(state_of(q{CALL jobq.wait('{mail}')}), '0A000', 'wait() is rejected on a router');

# The remaining shards keep working while one server is down.
sql(q{SELECT jobq.create_queue('claimed/4', lease => '1 hour');
	SELECT count(*)
		FROM jobq.enqueue_many('claimed/4', (SELECT jsonb_agg(n) FROM generate_series(1, 40) n),
			group_keys => (SELECT array_agg('g' || n) FROM generate_series(1, 40) n))});
my @claimed = split /\|/, sql(
	q{CREATE TEMP TABLE claimed AS SELECT d.* FROM generate_series(1, 40) n, jobq.dequeue('claimed/4', least(n, 1)) d;
		SELECT string_agg(job_id::text, ','), string_agg(token::text, ',') FROM claimed});
sql(q{SELECT count(*)
	FROM jobq.enqueue_many('big/4', '[1, 2, 3, 4, 5, 6, 7, 8]', group_keys => '{a,b,c,d,e,f,g,h}')}
);
$server[1]->stop('immediate');
my ($code, $seen, $warned) = $router->psql('postgres',
	q{SELECT count(*) FROM jobq.queues WHERE queue = 'big/4'; SELECT count(*) >= 0 FROM jobq.problems()}
);
is("$code $seen", "0 1\nt", 'jobq.queues and problems() work while a server is down');
like($warned, qr/WARNING:  shard 1 is unreachable/, 'a warning names the unreachable shard');
like(sql(q{SELECT count(*) FROM jobq.schedules}),
	qr/^[01]$/, 'jobq.schedules works while a server is down');
my $finish =
  "SELECT string_agg(DISTINCT status, ' ') FROM jobq.complete_many('{$claimed[0]}', '{$claimed[1]}')";
is(state_of($finish), '08000', 'complete_many() fails if a shard is unreachable');
is( $server[0]->safe_psql(
		'p0',
		"SELECT completed_total > 0 AND active = 0 FROM jobq.queues WHERE queue = 'claimed/4'"),
	't',
	'complete_many() still completes jobs on reachable shards');
my $rest = 0;
poll_until('jobs are claimed from the reachable shards',
	sub { $rest += sql(q{SELECT count(*) FROM jobq.dequeue('big/4', 10, wait => '500 ms')}) });
my $lost = 0;
$server[1]->start;
poll_until('all shards are reachable again', 'SELECT count(*) = 0 FROM jobq_router.check()');
poll_until("the restarted server's jobs are claimed",
	sub { $rest + ($lost += sql(q{SELECT count(*) FROM jobq.dequeue('big/4', 10)})) >= 8 });
is(sql($finish), 'already ok', 'retrying complete_many() completes the remaining jobs');
ok($rest > 0 && $rest < 8, "a worker got $rest jobs while a server was down");
is($rest + $lost, 8, 'the remaining jobs are delivered after the server restarts');

verify_ok($_->[0], "verify() passes in $_->[1]", $_->[1]) for @db;
server_alive_ok($server[0]);
done_testing();
