# Groups over time: sessions that end, leases that expire, workers that are drained, commits that
# wait for each other, and very many groups at once.
use strict;
use warnings;

use Jobq;
use JobqSession;
use List::Util qw(min max);
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

# Version 19 has twice as many locks by default. The older default is enough, too.
$node = jobq_node(
	'groups',
	test => 1,
	conf =>
	  "jobq.rescan_interval = 0\njobq.scheduler_idle_timeout = 1s\nmax_locks_per_transaction = 64\n"
);

# A worker's session that is tied to its groups.
sub live_worker
{
	my $s = JobqSession->new($node);
	$s->query('SET jobq.session_liveness = on');
	return $s;
}

# Ends a session's server process; returns the server's time just before.
sub terminate
{
	my ($s) = @_;
	my ($at) = split /\|/, sql('SELECT jobq.clock(), pg_terminate_backend(' . $s->pid . ')');
	$s->close;
	return $at;
}

sub group_state
{
	return sql("SELECT state FROM jobq.groups WHERE queue = '$_[0]' AND group_key = '$_[1]'");
}

# Jobs of a group, with payloads 1 to n.
sub fill
{
	my ($queue, $key, $n) = @_;
	return sql(
		"SELECT count(*)
			FROM jobq.enqueue_many('$queue', (SELECT jsonb_agg(n) FROM generate_series(1, $n) n),
				group_keys => array_fill('$key'::text, ARRAY[$n]))"
	);
}

# A session that ended long ago, and one that ends now, whose group comes back: the scheduler has
# looked at all ended sessions by then.
my $probes = 0;

sub all_looked_at
{
	my ($name) = @_;
	my $key = 'probe ' . ++$probes;
	my $s = live_worker();
	# its priority puts it before the groups that have come back
	sql("SELECT jobq.enqueue('live', group_key => '$key', priority => 0)");
	my $token = $s->query("SELECT token FROM jobq.dequeue('live', 1, lease => '1 hour')");
	terminate($s);
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		$name);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('live')});
	return;
}

# A token that is over can do nothing.
sub refused_everywhere
{
	my ($id, $token, $name) = @_;
	for my $call (
		"complete($id, $token)",
		"fail($id, $token)",
		"release($id, $token)",
		"extend($id, $token)",
		"progress($id, $token, '1')",
		"assert_lease($id, $token)",
		"ack($id, $token)",
		"nack($id, $token)",
		"complete_and_dequeue($id, $token, 'live')")
	{
		is((sqlstate_of($node, "SELECT jobq.$call"))[0],
			'JQ001', "$name: the old token is refused: $call");
	}
	for my $function (qw(complete_many fail_many release_many extend_many))
	{
		is(sql("SELECT status FROM jobq.$function(ARRAY[$id], ARRAY[$token])"),
			'lost', "$name: $function");
	}
	return;
}

sql(q{SELECT jobq.create_queue('live', max_attempts => 100, backoff => 'fixed', backoff_base => '0 s')}
);

# A busy machine can delay any round, so a test repeats at most this many until one is in time.
my $rounds = 30;

# Time in ms from $from until a dequeue that waits has the group's next job.
sub taken_after
{
	my ($waiter, $from) = @_;
	my ($id, $token, $payload, $attempt, $ms) = split /\|/,
	  ($waiter->result(limit => 50) // die 'the waiter is gone: ' . $waiter->errors);
	my $late = sql("SELECT extract(epoch FROM '$ms'::timestamptz - '$from'::timestamptz) * 1000");
	return ($late, $id, $token, $payload, $attempt);
}
my $wait_for = q{SELECT job_id, token, payload, attempt, jobq.clock()
	FROM jobq.dequeue('live', wait => '1 hour', lease => '1 hour')};

for my $how ('its backend is terminated', 'its client is killed')
{
	subtest "a session that is alive no more: $how" => sub {
		my @ms;
		for my $round (1 .. $rounds)
		{
			fill('live', 'a', 3);
			my $worker = live_worker();
			my ($first, $second) = map { [ split /\|/ ] } split /\n/, $worker->query(
				q{SELECT job_id, token, payload
					FROM jobq.dequeue('live', 2, group_batch => 2, lease => '1 hour')}
			);
			is("$first->[2] $second->[2]", '1 2', 'two jobs of the group claimed');
			my $waiter = JobqSession->new($node);
			$waiter->send($wait_for);
			becomes(
				'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = '
				  . $waiter->pid,
				'another worker waits');
			my $at;
			if ($how =~ /client/)
			{
				$at = sql('SELECT jobq.clock()');
				$worker->{psql}->signal('KILL');
			}
			else
			{
				$at = terminate($worker);
			}
			my ($ms, $id, $token, $payload, $attempt) = taken_after($waiter, $at);
			push @ms, $ms;
			is("$payload $attempt", '1 2', 'the first job of the group starts again');
			cmp_ok($token, '>', $first->[1], 'under a greater token');
			is(sql("SELECT state || attempt FROM jobq.job($second->[0])"),
				'ready0', 'the one after it is uncounted');
			if ($round == 1)
			{
				refused_everywhere($first->[0], $first->[1], 'first job');
				is((sqlstate_of($node, "SELECT jobq.complete($second->[0], $second->[1])"))[0],
					'JQ001', 'and for the second job');
			}
			is(sql("SELECT jobq.complete($id, $token)"), 't', 'the successor completes it');
			is( sql(q{SELECT string_agg(payload::text, ' ')
					FROM (SELECT payload, jobq.complete(job_id, token)
						FROM jobq.dequeue('live', 2, group_batch => 2)) x}
				),
				'2 3',
				'and the others follow in order');
			$waiter->close;
			eval { $worker->{psql}->kill_kill };
			$worker->{closed} = 1;
			last if $ms < 1000;
		}
		cmp_ok(min(@ms), '<', 1000, "within a second (@ms ms)");
		verify_ok($node);
	};
}

subtest 'a live session keeps its lease, and a lease without liveness lasts until it expires' =>
  sub {
	my @w;
	for my $name ('off', 'reset', 'alive', 'set off')
	{
		fill('live', $name, 1);
		my $s = $name eq 'off' ? JobqSession->new($node) : live_worker();
		my ($id, $token, $key) = split /\|/,
		  $s->query(
			q{SELECT job_id, token, group_key FROM jobq.dequeue('live', lease => '1 hour')});
		is($key, $name, "taken: $name");
		push @w, { name => $name, s => $s, id => $id, token => $token };
	}
	my ($off, $reset, $alive, $set_off) = @w;
	$reset->{s}->query('DISCARD ALL');
	$set_off->{s}->query('SET jobq.session_liveness = off');
	fill('live', 'after reset', 1);
	my ($later, $later_token) = split /\|/,
	  $reset->{s}->query(q{SELECT job_id, token FROM jobq.dequeue('live', lease => '5 min')});
	all_looked_at('the scheduler looks at ended sessions');
	is(group_state('live', $_->{name}), 'leased', "$_->{name}: the lease continues") for @w;
	is($_->{s}->query("SELECT jobq.extend($_->{id}, $_->{token})"), 'ok', "$_->{name}: extend")
	  for @w;

	terminate($off->{s});
	terminate($reset->{s});
	all_looked_at('they have ended');
	is(group_state('live', 'off'), 'leased', 'without liveness the lease counts');
	is(group_state('live', 'after reset'),
		'leased', 'so it does for what was taken after DISCARD ALL');
	is(sql("SELECT jobq.complete($off->{id}, $off->{token})"),
		't', 'and its token is good, from any session');
	is(sql("SELECT jobq.extend($later, $later_token, '6 min')"),
		'ok', 'and can be extended from any session');
	advance_clock('6 min');
	becomes(
		q{SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = 'after reset'},
		'it ends with its time');
	is(group_state('live', 'reset'), 'ready', 'what it took before is taken over');
	is($alive->{s}->query("SELECT jobq.complete($alive->{id}, $alive->{token})"),
		't', 'a live session completes its job');
	is($set_off->{s}->query("SELECT jobq.complete($set_off->{id}, $set_off->{token})"),
		't', 'so does one that switched it off');
	is( sql(q{SELECT count(*)
			FROM (SELECT jobq.complete(job_id, token) ok FROM jobq.dequeue('live', 10)) x WHERE ok}
		),
		'2',
		'the two others run again');
	$_->{s}->close for @w;
	verify_ok($node);
  };

subtest 'liveness is for groups' => sub {
	my $worker = live_worker();
	sql(q{SELECT jobq.enqueue('live')});
	my ($id, $token) = split /\|/,
	  $worker->query(q{SELECT job_id, token FROM jobq.dequeue('live', lease => '1 hour')});
	terminate($worker);
	all_looked_at('it has ended');
	is(sql("SELECT jobq.complete($id, $token)"), 't', 'a job without a group stays with its lease');
	verify_ok($node);
};

subtest 'many groups of one session, and one that is being finished' => sub {
	my $worker = live_worker();
	is( sql(q{SELECT count(*) FROM jobq.enqueue_many('live', (SELECT jsonb_agg(n) FROM generate_series(1, 260) n),
			group_keys => ARRAY(SELECT 'm' || n % 130 FROM generate_series(1, 260) n))}),
		'260',
		'jobs in 130 groups');
	is( $worker->query(
			q{CREATE TEMP TABLE claimed AS SELECT * FROM jobq.dequeue('live', 130, lease => '1 hour');
				SELECT count(*) FROM claimed}
		),
		'130',
		'all claimed');
	my ($id, $token, $key) = split /\|/,
	  $worker->query('SELECT job_id, token, group_key FROM claimed ORDER BY job_id LIMIT 1');
	my $finisher = JobqSession->new($node);
	is($finisher->query("BEGIN; SELECT jobq.complete($id, $token)"),
		't', 'another session finishes one');
	terminate($worker);
	becomes(q{SELECT count(*) = 129 FROM jobq.groups WHERE queue = 'live' AND state = 'ready'},
		'the others are taken over meanwhile');
	is(group_state('live', $key), 'leased', 'that one is left alone');
	$finisher->query('COMMIT');
	becomes(
		"SELECT state = 'ready' AND jobs = 1
			FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		'it is finished, and its group continues');
	is(sql("SELECT state FROM jobq.job($id)"), 'completed', 'once');
	$finisher->close;

	# the same, but what was begun is rolled back
	$worker = live_worker();
	($id, $token, $key) = split /\|/,
	  $worker->query(
		q{SELECT job_id, token, group_key FROM jobq.dequeue('live', lease => '1 hour')});
	$finisher = JobqSession->new($node);
	$finisher->query("BEGIN; SELECT jobq.complete($id, $token)");
	terminate($worker);
	all_looked_at('it has ended');
	is(group_state('live', $key), 'leased', 'being finished');
	$finisher->query('ROLLBACK');
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		'rolled back, it is taken over');
	$finisher->close;

	# a worker that dies in the transaction that took the job
	$worker = live_worker();
	$key = $worker->query(q{BEGIN; SELECT group_key FROM jobq.dequeue('live', lease => '1 hour')});
	terminate($worker);
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		'a take that did not commit is undone');
	becomes(
		q{SELECT count(*) = 0
			FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('live', 1000)) x},
		'all the rest is done');
	verify_ok($node);
};

subtest 'locked leases of a session that has ended do not hold up its others' => sub {
	sql(q{SELECT jobq.create_queue('many', lease => '1 hour');
		SELECT count(*)
			FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 60) n),
				group_keys => ARRAY(SELECT 'g' || n FROM generate_series(1, 60) n))}
	);
	my ($worker, $locker) = map { JobqSession->new($node) } 1 .. 2;
	is( $worker->query(
			q{SET jobq.session_liveness = on;
				SELECT count(DISTINCT token) FROM jobq.dequeue('many', 60)}
		),
		'60',
		'a session has the leases of 60 groups');
	$locker->query(
		q{BEGIN;
			SELECT count(*) FROM (SELECT FROM jobq_internal.lease
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'many')
				ORDER BY ctid LIMIT 55 FOR UPDATE) l}
	);
	sql('SELECT pg_terminate_backend(' . $worker->pid . ')');
	$worker->close;
	my $free = q{SELECT count(*) = %d FROM jobq.groups WHERE queue = 'many' AND state <> 'leased'};
	becomes(sprintf($free, 5), 'the five that are not locked are taken over');
	$locker->query('COMMIT');
	becomes(sprintf($free, 60), 'and then the others');
	sql(q{SELECT jobq.drop_queue('many', force => true)});
};

subtest 'workers that are killed during a statement' => sub {
	sql(q{SELECT jobq.create_queue('killed');
		SELECT jobq.enqueue('killed', '1', group_key => 'g');
		SELECT jobq.enqueue('killed', '2', priority => 5000)}
	);
	my ($alive, $locks) = map { JobqSession->new($node) } 1 .. 2;
	is( $alive->query(
			q{SET jobq.session_liveness = on;
				SELECT payload FROM jobq.dequeue('killed', lease => '1 day')}
		),
		'1',
		'one has a group for a day');
	is( $locks->query(
			q{SELECT payload FROM jobq.dequeue('killed', lease => '2 s', worker => 'locks')}),
		'2',
		'the other a job for two seconds');
	$locks->query(
		q{BEGIN; SELECT token FROM jobq_internal.lease WHERE worker = 'locks' FOR UPDATE});
	for ($alive, $locks)
	{
		$_->send('SELECT pg_sleep(600)');
		poll_until('it is busy',
			q{SELECT wait_event = 'PgSleep' FROM pg_stat_activity WHERE pid = } . $_->pid);
		$_->close;    # kills psql
	}
	becomes(q{SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'killed' AND state <> 'active'},
		'their jobs are free long before the statements end');
	sql(q{SELECT jobq.drop_queue('killed', force => true)});
};

subtest 'while the scheduler has left' => sub {
	my @ms;
	for my $how ('liveness', 'lease')
	{
		@ms = ();
		for (1 .. $rounds)
		{
			fill('live', 'idle', 1);
			my $worker = live_worker();
			my ($id, $token, $until) = split /\|/,
			  $worker->query(
				q{SELECT job_id, token, lease_expires_at FROM jobq.dequeue('live', lease => }
				  . ($how eq 'lease' ? q{'3 s')} : q{'1 hour')}));
			becomes(
				q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'},
				'the scheduler is idle and leaves') if $how eq 'liveness';
			my $waiter = JobqSession->new($node);
			$waiter->send($wait_for);
			my $from = $how eq 'lease' ? $until : terminate($worker);
			my ($ms, $next, $next_token) = taken_after($waiter, $from);
			push @ms, $ms;
			is($next, $id, "$how: taken over");
			is(sql("SELECT jobq.complete($next, $next_token)"), 't', "$how: and done");
			$_->close for $waiter, $worker;
			last if $ms < 1000;
		}
		cmp_ok(min(@ms), '<', 1000, "$how: within a second (@ms ms)");
	}
	verify_ok($node);
};

subtest 'a worker that has only a lease' => sub {
	my @ms;
	for my $round (1 .. $rounds)
	{
		fill('live', 'b', 2);
		my $worker = JobqSession->new($node);
		my ($id, $token, $until) = split /\|/,
		  $worker->query(
			q{SELECT job_id, token, lease_expires_at FROM jobq.dequeue('live', lease => '250 ms')});
		my $waiter = JobqSession->new($node);
		$waiter->send($wait_for);
		my ($ms, $next, $next_token, $payload, $attempt) = taken_after($waiter, $until);
		push @ms, $ms;
		is("$payload $attempt", '1 2', 'the job runs again, at its place');
		cmp_ok($ms, '>=', 0, 'not before the lease is over');
		cmp_ok($next_token, '>', $token, 'under a greater token');
		refused_everywhere($id, $token, 'lease over') if $round == 1;
		is($worker->state("SELECT jobq.complete($id, $token)"),
			'JQ001', 'the first worker is refused');
		is(sql("SELECT jobq.complete($next, $next_token)"), 't', 'the second is not');
		is( sql(q{SELECT string_agg(payload::text, ' ')
				FROM (SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('live', 2)) x}
			),
			'2',
			'and the next follows');
		$_->close for $waiter, $worker;
		last if $ms < 200;
	}
	cmp_ok(min(@ms), '<', 200, "within 200 ms of the lease's end (@ms ms)");
	verify_ok($node);
};

subtest '20,000 groups in a transaction' => sub {
	sql(q{SELECT jobq.create_queue('wide')});
	my $enqueue =
	  q{SELECT count(*) FROM jobq.enqueue_many('wide', (SELECT jsonb_agg('%s'::text) FROM generate_series(1, 20000)),
		group_keys => ARRAY(SELECT 'g' || n FROM generate_series(1, 20000) n ORDER BY n %s))};
	sql('VACUUM (ANALYZE, TRUNCATE off) jobq_internal.job_group, jobq_internal.ready,
		jobq_internal.delayed'
	);
	is(sql(sprintf($enqueue, 'one', 'ASC')), '20000', 'one transaction');
	my $view = q{SELECT count(*) FROM jobq.groups WHERE queue = 'wide' AND state = 'ready'};
	is(query_cpu_ok($view, 5, 'the view is quick in spite of statistics of empty tables'),
		'20000', 'made 20,000 groups');
	verify_ok($node, 'verify: one transaction');
	# in opposite order, into groups that exist and, the second time, into new ones
	for my $round ('busy groups', 'new groups')
	{
		my ($up, $down) = map { JobqSession->new($node) } 1 .. 2;
		$_->query('SET jobq.commit_timeout = 0') for $up, $down;
		$up->query('BEGIN; ' . sprintf($enqueue, 'up', 'ASC'));
		$down->query('BEGIN; ' . sprintf($enqueue, 'down', 'DESC'));
		$_->send('COMMIT') for $up, $down;
		$_->result for $up, $down;
		is($_->sqlstate, '00000', "$round: no deadlock, no lack of memory") for $up, $down;
		$_->close for $up, $down;
		# which came first is the same in all groups
		sql('ANALYZE jobq_internal.job, jobq_internal.group_backlog')
		  ;    # autovacuum may have seen them empty
		like(
			sql(q{SELECT count(DISTINCT orders) || ' ' || max(orders)
				FROM (SELECT string_agg(j.payload #>> '{}', ' ' ORDER BY n.group_seq) orders
					FROM jobq_internal.group_backlog n JOIN jobq_internal.job j ON j.id = n.job_id
					GROUP BY n.group_id) x}
			),
			qr/^1 (?:one )?(?:up down|down up)$/,
			"$round: one transaction is before the other in all groups");
		verify_ok($node, "$round: verify");
		is( sql(q{SELECT jobq.purge_queue('wide')}),
			$round eq 'busy groups' ? '60000' : '40000',
			"$round: purged");
		is(sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'wide'}),
			'0', "$round: no group is left");
	}
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('wide')});
};

subtest 'a worker that leaves' => sub {
	sql(q{SELECT jobq.create_queue('leave', lease => '1 hour')});
	sql(q{SELECT count(*) FROM jobq.enqueue_many('leave', (SELECT jsonb_agg(n / 20 + 1) FROM generate_series(0, 59) n),
		group_keys => ARRAY(SELECT 'k' || n % 20 FROM generate_series(0, 59) n))});
	sql(q{SELECT jobq.enqueue('leave', '"alone"', priority => 1)});
	my $worker = JobqSession->new($node);
	$worker->query(
		q{CREATE TEMP TABLE claimed (job_id bigint, token bigint, n int, done boolean DEFAULT false);
			INSERT INTO claimed SELECT job_id, token, 1 FROM jobq.dequeue('leave', worker => 'old');
			DO $$ BEGIN FOR i IN 1 .. 20 LOOP
				INSERT INTO claimed
					SELECT job_id, token, row_number() OVER ()
					FROM jobq.dequeue('leave', 2, group_batch => 2, worker => 'old');
			END LOOP; END $$});
	is($worker->query('SELECT count(DISTINCT token) || \' \' || count(*) FROM claimed'),
		'21 41', '20 groups and one job claimed');
	my $migrating = q{SELECT count(*) FROM jobq.groups WHERE state = 'migrating'};
	is(sql($migrating), '0', 'none is being handed over');
	is(sql(q{SELECT jobq.drain_worker('old', step => 5, pause => '150 ms')}),
		'20', 'asked to leave');
	is(sql($migrating), '5', 'the first five');
	is(sql(q{SELECT jobq.drain_worker('old', step => 5, pause => '150 ms')}), '20', 'asked again');
	is(sql($migrating), '5', 'no more for that');
	is(sql(q{SELECT jobq.drain_worker('nobody')}),
		'0', 'a worker without leases has none to hand over');
	my $highest = 0;
	my $handed = 0;
	# a worker that is slow: it releases two groups at a time
	poll_until(
		'the handover',
		sub {
			my $n = $worker->query(
				q{
			WITH asked AS MATERIALIZED (
					SELECT h.job_id, h.token, jobq.extend(h.job_id, h.token) AS answer
					FROM claimed h WHERE h.n = 1 AND NOT h.done ORDER BY h.token),
				over AS MATERIALIZED (
					SELECT a.job_id, jobq.complete(a.job_id, a.token) AS ok
					FROM (SELECT * FROM asked WHERE answer = 'drain' LIMIT 2) a)
			UPDATE claimed h SET done = true
				FROM over o WHERE o.job_id = h.job_id AND o.ok RETURNING 1});
			$handed += () = $n =~ /1/g;
			$highest = max($highest, sql($migrating));
			return $handed >= 20;
		});
	is($handed, 20, 'all are handed over');
	cmp_ok($highest, '<=', 5, 'never more than five at a time');
	is( sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'leave' AND state = 'ready' AND jobs = 2}
		),
		'20',
		'each with the rest of its lease');
	is( sql(q{SELECT count(*) FROM jobq.jobs
			WHERE queue = 'leave' AND state = 'ready' AND attempt = 0}
		),
		'40',
		'which counts no attempt');
	is( $worker->query(
			q{SELECT string_agg(jobq.extend(job_id, token), ' ')
				FROM claimed WHERE NOT done AND n = 1}
		),
		'ok',
		'the job without a group is left to it');
	becomes('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL',
		'the drain has ended')
	  or diag(sql('SELECT * FROM jobq_internal.draining_worker'));
	is($worker->state('SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 2 LIMIT 1'),
		'JQ001', 'what went back is not the old worker\'s any more');
	is( sql(q{SELECT string_agg(DISTINCT steps || ' ' || attempts, ',') FROM (
			SELECT string_agg(payload::text, ' ' ORDER BY ordinality) steps, max(attempt) attempts
			FROM jobq.dequeue('leave', 40, group_batch => 2, worker => 'new') WITH ORDINALITY GROUP BY group_key) x}
		),
		'2 3 1',
		'another worker continues in order');
	verify_ok($node, 'verify: handed over');
	sql(q{SELECT jobq.drop_queue('leave', force => true)});
	$worker->close;

	# one that says nothing keeps its groups until they end; the drain lasts until then
	sql(q{SELECT jobq.create_queue('leave',
		lease => '1 hour', backoff => 'fixed', backoff_base => '0 s')}
	);
	fill('leave', "s$_", 1) for 1 .. 3;
	is( sql(qq{SELECT count(*) FROM jobq.dequeue('leave', 3, worker => 'silent');
			SELECT jobq.drain_worker('silent', step => 1, pause => '50 ms'); $migrating}),
		"3\n3\n1",
		'a silent worker is asked for one');
	advance_clock('1 hour');
	becomes(q{SELECT count(*) = 3 FROM jobq.groups WHERE queue = 'leave' AND state = 'ready'},
		'its groups come back with their time');
	becomes('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL',
		'and the drain has ended');
	sql(q{SELECT jobq.drop_queue('leave', force => true)});

	# a drained worker that waits takes no wake-up away from another one
	sql(q{SELECT jobq.create_queue('leave')});
	my %waiter = map { $_ => JobqSession->new($node) } qw(drained other);
	sql(q{SELECT jobq.drain_worker('drained')});
	for my $name (qw(drained other))
	{
		$waiter{$name}
		  ->send("SELECT payload FROM jobq.dequeue('leave', worker => '$name', wait => '1 hour')");
		becomes(
			"SELECT count(*) = 1 FROM pg_stat_activity
				WHERE wait_event_type = 'Extension' AND query LIKE '%''$name''%'
					AND state = 'active'",
			"$name waits");
	}
	sql(q{SELECT jobq.enqueue('leave', '"first"')});
	is($waiter{other}->result, '"first"', 'the other one is woken');
	sql(q{SELECT jobq.enqueue('leave', '"second"'); SELECT jobq.undrain_worker('drained')});
	is($waiter{drained}->result, '"second"', 'the drained one continues after undrain_worker()');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('leave', force => true)});
};

subtest 'PREPARE TRANSACTION' => sub {
	sql(q{SELECT jobq.create_queue('two_phase', lease => '1 hour')});
	fill('two_phase', 'p', 2);
	is( (   sqlstate_of(
				$node,
				q{BEGIN; SELECT jobq.enqueue('two_phase', group_key => 'p'); PREPARE TRANSACTION 'x'}
			))[0],
		'0A000',
		'after enqueue');
	is( (   sqlstate_of(
				$node,
				q{BEGIN;
					SELECT jobq.enqueue_many('two_phase', '[1]', group_keys => '{q}');
					PREPARE TRANSACTION 'x'}
			))[0],
		'0A000',
		'after enqueue_many');
	is( (sqlstate_of($node, q{BEGIN; SELECT jobq.dequeue('two_phase'); PREPARE TRANSACTION 'x'}))
		[0],
		'0A000',
		'after dequeue');
	my $waiting = sql(q{SELECT max(job_id) FROM jobq.jobs WHERE queue = 'two_phase'});
	my ($id, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('two_phase')});
	for my $call (
		"complete($id, $token)",
		"fail($id, $token)",
		"fail($id, $token, retry => false)",
		"release($id, $token)",
		"release($id, $token, '1 s')",
		"complete_and_dequeue($id, $token, 'two_phase')",
		"complete_many(ARRAY[$id], ARRAY[$token])",
		"cancel($waiting)",
		"delete_jobs(ARRAY[$waiting])",
		"alter_job($waiting, run_at => now() + interval '1 h')",
		"purge_queue('two_phase')")
	{
		my ($state, $message) =
		  sqlstate_of($node, "BEGIN; SELECT jobq.$call; PREPARE TRANSACTION 'x'");
		is($state, '0A000', "after $call") or diag($message);
		is( sql("SELECT string_agg(state, ' ' ORDER BY job_id)
				FROM jobq.jobs WHERE queue = 'two_phase'"
			),
			'active ready',
			'nothing of it happened');
	}
	is(sql('SELECT count(*) FROM pg_prepared_xacts'), '0', 'nothing is prepared');
	is(sql("SELECT jobq.complete($id, $token)"), 't', 'the lease is as good as before');
	is( (   sqlstate_of(
				$node,
				q{BEGIN;
					SELECT jobq.enqueue('two_phase', '"alone"');
					PREPARE TRANSACTION 'x';
					COMMIT PREPARED 'x'}
			))[0],
		'00000',
		'a job without a group may');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('two_phase', force => true)});
};

subtest 'a group that cannot continue stops no other' => sub {
	for my $how ('lease', 'session')
	{
		sql(q{SELECT jobq.create_queue('bad', max_attempts => 1)});
		sql(q{SELECT jobq.enqueue('bad', group_key => key) FROM unnest('{a,b,c,d}'::text[]) key});
		# the dead letter of a is there already; b has lost its row
		sql(q{INSERT INTO jobq_internal.dead_letter (id, created, died, queue_id, attempt,
				max_attempts, priority, reason, payload)
			SELECT id, created, now(), 0, 1, 1, priority, 'rejected', payload
			FROM jobq_internal.job WHERE group_key = 'a'}
		);
		my $offset = -s $node->logfile;
		my $worker = live_worker();
		$worker->query(
			q{SELECT count(*) FROM jobq.dequeue('bad', 4, lease => '1 hour');
				CREATE TABLE lost AS SELECT * FROM jobq_internal.job_group WHERE group_key = 'b';
				DELETE FROM jobq_internal.job_group WHERE group_key = 'b'}
		);
		$how eq 'session' ? terminate($worker) : advance_clock('1 hour');
		becomes(q{SELECT count(*) = 2 FROM jobq.groups WHERE queue = 'bad' AND state = 'blocked'},
			"$how: the others continue");
		is(sql(q{SELECT count(*) FROM jobq_internal.lease}), '2', "$how: the bad ones stay");
		my @errors = grep { /ERROR:/ } split /\n/, slurp_file($node->logfile, $offset);
		cmp_ok(scalar(@errors), '<=', 20, "$how: without an error loop");
		# jobq never uses the id of a group again. The deleted row would hide the new one if that
		# got an earlier place in the table.
		sql('VACUUM FULL jobq_internal.job_group');
		sql(q{INSERT INTO jobq_internal.job_group SELECT * FROM lost;
			DROP TABLE lost;
			DELETE FROM jobq_internal.dead_letter WHERE reason = 'rejected'}
		);
		advance_clock('15 min');    # the scheduler skips them for a while
		becomes(q{SELECT count(*) = 4 FROM jobq.groups WHERE queue = 'bad' AND state = 'blocked'},
			"$how: and continue once they can");
		$worker->close;
		verify_ok($node, "$how: verify");
		sql(q{SELECT jobq.drop_queue('bad', force => true)});
	}
};

subtest 'through a pooler' => sub {
	need_pgbouncer();
	my ($dir, $port) = small_pool($node, scalar getpwuid($<));
	my @c = map { JobqSession->new($node, host => $dir, port => $port) } 1 .. 3;
	sql(q{SELECT jobq.create_queue('pool', lease => '1 hour')});
	$c[0]->query(q{BEGIN; SELECT jobq.enqueue('pool', '1', group_key => 'p')});
	$c[1]->query(q{SELECT jobq.enqueue('pool', '2', group_key => 'p')});
	is($c[1]->query(q{SELECT payload FROM jobq.dequeue('pool', 10, group_batch => 10)}),
		'2', 'what is committed can be taken');
	$c[0]->query('COMMIT');
	my ($id, $token) = split /\|/, $c[2]->query(
		q{SELECT l.job_ids[1], l.token
			FROM jobq_internal.lease l JOIN jobq_internal.queue q ON q.id = l.queue_id
			WHERE q.name = 'pool'}
	);
	is($c[2]->query("SELECT jobq.complete($id, $token)"), 't', 'any client completes it');
	my $rest = $c[1]->query(q{SELECT job_id, token, payload FROM jobq.dequeue('pool')});
	like($rest, qr/\|1$/, 'then the next in the order of the commits');
	($id, $token) = split /\|/, $rest;
	$_->close for @c;
	stop_poolers();
	is(group_state('pool', 'p'), 'leased', 'when the pool has gone, the lease lasts');
	is(sql("SELECT jobq.complete($id, $token)"), 't', 'and its token is good');
	verify_ok($node);
};

# Two databases whose numbers run alike.
subtest 'the key of a session is its own in all databases' => sub {
	my %sessions;
	for my $db (qw(one two))
	{
		sql("CREATE DATABASE $db");
		sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q', lease => '1 hour');
			SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3, 4, 5]', group_keys => '{g1,g2,g3,g4,g5}')},
			$db);
		for (1 .. 5)
		{
			my $s = JobqSession->new($node, db => $db);
			$s->query(q{SET jobq.session_liveness = on; SELECT count(*) FROM jobq.dequeue('q')});
			push @{ $sessions{$db} }, $s;
		}
	}
	my $keys = join ' ', sort map {
		split /\n/, sql('SELECT session FROM jobq_internal.lease WHERE session IS NOT NULL', $_)
	} qw(one two);
	my %seen = map { $_ => 1 } split / /, $keys;
	is(scalar(keys %seen), 10, "ten sessions, ten keys: $keys");

	# all of one database end: its groups are taken over, those of the other are not
	for (@{ $sessions{one} })
	{
		sql('SELECT pg_terminate_backend(' . $_->pid . ')');
		$_->close;
	}
	becomes(
		q{SELECT count(*) = 5 AND bool_and(state IN ('ready', 'wait')) FROM jobq.groups},
		'where the sessions ended the groups are taken over at once',
		db => 'one');
	# one more of the other database ends: by then its scheduler has looked at all its leases
	my $last = shift @{ $sessions{two} };
	sql('SELECT pg_terminate_backend(' . $last->pid . ')');
	$last->close;
	becomes(
		q{SELECT count(*) = 1 FROM jobq.groups WHERE state IN ('ready', 'wait')},
		'in the other, of one that ended there',
		db => 'two');
	is(sql(q{SELECT count(*) FROM jobq.groups WHERE state = 'leased'}, 'two'),
		'4', 'and of no other');
	is( $sessions{two}[0]->query(
			'SELECT bool_and(jobq.complete(j.id, l.token))
				FROM jobq_internal.lease l, unnest(l.job_ids) j (id)'
		),
		't',
		'their tokens are good');
	verify_ok($node, "verify in $_", $_) for qw(one two);
};

server_alive_ok($node);
$node->stop;

# Where our processes find no place to run, dequeue does for groups what it does for jobs.
$node = jobq_node(
	'bare',
	test => 1,
	conf =>
	  "jobq.rescan_interval = 0\nmax_worker_processes = 1\nmax_logical_replication_workers = 4\n");

subtest 'without a scheduler, two dequeues add due jobs in their order' => sub {
	sql(q{SELECT jobq.create_queue('due')});
	sql(q{SELECT jobq.enqueue('due', to_jsonb(n), group_key => 'g', delay => n * interval '50 min')
		FROM generate_series(1, 2) n}
	);
	my ($first, $take) = (JobqSession->new($node), q{SELECT payload FROM jobq.dequeue('due')});
	advance_clock('1 hour');
	$first->query("BEGIN; $take");
	advance_clock('1 hour');
	sql($take);
	$first->query('COMMIT');
	is(sql($take), '1', 'the second one has left the later job');
	$first->close;
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('due', force => true)});
};

subtest 'without launcher and scheduler' => sub {
	is(sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'}),
		'0', 'none of our processes runs');
	sql(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '0 s')});
	sql(q{SELECT jobq.enqueue('q', to_jsonb(n), group_key => 'g') FROM generate_series(1, 2) n});
	sql(q{SELECT jobq.enqueue('q', '9', group_key => 'later', delay => '300 ms')});
	my ($id, $token) = split /\|/,
	  sql(q{SELECT job_id, token FROM jobq.dequeue('q', lease => '300 ms')});
	my %seen;
	my $take = sub {
		for (
			split /\n/,
			sql(q{SELECT group_key, payload::text || ' ' || attempt, job_id, token
				FROM jobq.dequeue('q', 10, lease => '1 hour')}
			))
		{
			my ($key, @job) = split /\|/;
			$seen{$key} = \@job;
		}
		return;
	};
	poll_until('the lease ends', sub { $take->(); return $seen{g}; });
	is($seen{g}[0], '1 2', 'a lease that is over is ended by a dequeue');
	is((sqlstate_of($node, "SELECT jobq.complete($id, $token)"))[0],
		'JQ001', 'and its token is over');
	poll_until('the delayed job', sub { $take->(); return $seen{later}; });
	is($seen{later}[0], '9 1', 'a delayed job joins its group and runs');
	is(sql("SELECT jobq.fail($seen{g}[1], $seen{g}[2], retry_in => '300 ms')"),
		'retry', 'a group that waits');
	delete $seen{g};
	poll_until('the backoff', sub { $take->(); return $seen{g}; });
	is($seen{g}[0], '1 3', 'continues by itself');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('q', force => true)});
};

# Returns a session that sleeps while it waits for a job of queue q.
sub waiter
{
	my $s = JobqSession->new($node);
	$s->send(
		q{SELECT concat_ws(' ', payload, attempt)
			FROM jobq.dequeue('q', lease => '1 hour', wait => '1 hour')}
	);
	poll_until(
		'the waiter sleeps',
		"SELECT wait_event_type = 'Extension' AND state = 'active' FROM pg_stat_activity WHERE pid = "
		  . $s->pid);
	return $s;
}

subtest 'a session that waits holds no ticket of a group' => sub {
	sql(q{SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '1 h')}
	);

	# each becomes due while a session waits, and belongs to the next dequeue; the waiter may be
	# first then, and its wait ends
	for my $case (
		[
			'a group in its backoff',
			q{SELECT jobq.enqueue('q', '1', group_key => 'backoff');
				SELECT jobq.fail(job_id, token, retry_in => '1 min') FROM jobq.dequeue('q')},
			'1 2'
		],
		[
			'a job that joins its group',
			q{SELECT jobq.enqueue('q', '2', group_key => 'joins', delay => '1 min')}, '2 1'
		],
		[
			'a lease that is over',
			q{SELECT jobq.enqueue('q', '3', group_key => 'lease', max_attempts => 9);
				SELECT count(*) FROM jobq.dequeue('q', lease => '1 min')},
			'3 2'
		])
	{
		my ($name, $make, $expected) = @$case;
		sql($make);
		my $waiter = waiter();
		advance_clock('2 min');
		my $got = '';
		poll_until(
			"$name: taken",
			sub {
				$got =
					$waiter->finished
				  ? $waiter->result
				  : sql(
					q{SET lock_timeout = '50 s';
						SELECT concat_ws(' ', payload, attempt)
							FROM jobq.dequeue('q', lease => '1 hour')}
				  );
				return $got ne '';
			});
		is($got, $expected, "$name: taken while a session waits");
		sql('SELECT pg_terminate_backend(' . $waiter->pid . ')') unless $waiter->finished;
		$waiter->close;
		poll_until("$name: the waiter is gone",
			'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $waiter->pid);
		sql('SELECT jobq.complete(j.id, l.token) FROM jobq_internal.lease l, unnest(l.job_ids) j (id)'
		);
		verify_ok($node, "$name: verify");
	}

	# the lease's own worker may still be in time
	sql(q{SELECT jobq.enqueue('q', '4', group_key => 'late', max_attempts => 9)});
	my ($id, $token) = split /\|/,
	  sql(q{SELECT job_id, token FROM jobq.dequeue('q', lease => '1 min')});
	my $waiter = waiter();
	advance_clock('2 min');
	is(sql("SET lock_timeout = '50 s'; SELECT jobq.complete($id, $token)"),
		't', 'a late worker completes while a session waits for its group');
	sql('SELECT pg_terminate_backend(' . $waiter->pid . ')');
	$waiter->close;
	verify_ok($node);
};

subtest 'a wait that ends without a job leaves what is due to the next dequeue' => sub {
	# On a busy machine, the group can be due before the wait begins. Then the dequeue takes it.
	my $in_vain = sub {
		sql(q{SELECT jobq.enqueue('q', '5', group_key => 'g');
			SELECT jobq.fail(job_id, token, retry_in => '200 ms') FROM jobq.dequeue('q')}
		);
		return sql(
			q{SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('q', wait => '1 s')}) eq
		  '0';
	};
	becomes($in_vain, 'it waits, and takes nothing');
	is(sql(q{SELECT state FROM jobq.groups}), 'ready', 'the group is ready');
	is(sql(q{SELECT concat_ws(' ', payload, attempt) FROM jobq.dequeue('q')}),
		'5 2', 'the next dequeue takes it at once');
	verify_ok($node);
};

subtest
  'after a completion, complete_and_dequeue does not wait, so it makes a group ready that is due'
  => sub {
	sql(q{SELECT jobq.create_queue('next', lease => '1 hour')});
	my ($id, $token) = split /\|/, sql(
		q{SELECT jobq.enqueue('next') \gset
			SELECT job_id, token FROM jobq.dequeue('next')});
	sql(q{SELECT jobq.enqueue('next', '6', group_key => 'g', delay => '1 min')});
	advance_clock('2 min');
	sql("SELECT count(*) FROM jobq.complete_and_dequeue($id, $token, 'next', wait => '1 h')");
	is(sql(q{SELECT payload FROM jobq.dequeue('next')}),
		'6', 'the next dequeue takes its job at once');
	verify_ok($node);
  };

server_alive_ok($node);
$node->stop;

# Commits that wait for one that does not come to its end: debug points are needed to stop it there.
$node = jobq_node('slow', test => 1, conf => "jobq.scheduler_idle_timeout = 60s\n");

subtest 'jobq.commit_timeout' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('c', lease => '1 hour')});
	sql(q{SELECT jobq.enqueue('c', '"first"', group_key => 'g'),
		jobq.enqueue('c', '"second"', group_key => 'g')}
	);
	my ($id, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('c')});
	my ($holder, $stuck, $other, $waits) = map { JobqSession->new($node) } 1 .. 4;
	$holder->query(q{SELECT pg_advisory_lock(hashtext('backlog-locked'))});
	$stuck->query(
		q{SET jobq.debug_point = 'backlog-locked';
			SET jobq.commit_timeout = 0;
			BEGIN;
			SELECT jobq.enqueue('c', '"third"', group_key => 'g'),
				jobq.alter_group('c', 'g', weight => 2), jobq.enqueue('c', group_key => 'new')});
	$stuck->send('COMMIT');
	poll_until('a commit is stuck',
		q{SELECT wait_event = 'advisory' FROM pg_stat_activity WHERE pid = } . $stuck->pid);

	# Runs it; the SQLSTATE, and how long it took.
	my $timed = sub {
		my ($set, $sql) = @_;
		$other->query("RESET ALL; $set");
		my $begun = Time::HiRes::time();
		my $state = $other->state($sql);
		return ($state, Time::HiRes::time() - $begun);
	};
	my $jobs = q{SELECT count(*) FROM jobq.jobs WHERE queue = 'c'};
	for my $how (
		[ q{SET jobq.commit_timeout = '300 ms'}, 0.3 ],
		[ q{SET jobq.commit_timeout = '1h'; SET lock_timeout = '200 ms'}, 0.2 ],
		[ q{SET jobq.commit_timeout = 0; SET lock_timeout = '200 ms'}, 0.2 ],
		[ q{SET jobq.commit_timeout = '250 ms'; SET lock_timeout = '1h'}, 0.25 ])
	{
		my ($set, $least) = @$how;
		for my $call (
			q{SELECT jobq.enqueue('c', '"no"', group_key => 'new')},
			"SELECT jobq.complete($id, $token)",
			"SELECT jobq.fail($id, $token)",
			"SELECT jobq.release($id, $token)")
		{
			my ($state, $took) = $timed->($set, $call);
			is($state, '55P03', "$set: $call");
			cmp_ok($took, '>=', $least - 0.01, 'after that time');
		}
	}
	my ($state) = $timed->(
		q{SET jobq.commit_timeout = '200 ms'},
		q{BEGIN; SELECT jobq.enqueue('c', '"no"'); SELECT jobq.enqueue('c', '"no"', group_key => 'new'); COMMIT}
	);
	is($state, '55P03', 'a transaction fails as a whole');
	is(sql($jobs), '2', 'nothing of them is left');
	is($other->query("SELECT state || attempt FROM jobq.job($id)"),
		'active1', 'the session continues, and the job is still claimed');
	is($other->query(q{SHOW lock_timeout}), '0', 'its lock_timeout is what it was');
	# statement_timeout does not run in COMMIT, a cancel does
	$other->query(
		q{RESET ALL; SET jobq.commit_timeout = '1500 ms'; BEGIN; SELECT jobq.enqueue('c', '"no"', group_key => 'new');
			SET LOCAL statement_timeout = '1 s'});
	is($other->state('COMMIT'), '55P03', 'in COMMIT statement_timeout does not count');
	$other->query('RESET ALL');
	# neighbours
	is($other->state(q{SET jobq.commit_timeout = '5 s'; SELECT jobq.enqueue('c', '"alone"')}),
		'00000', 'a job without a group does not wait');
	my @keys = map { "n$_" } 1 .. 5;
	my @passed =
	  grep { $other->state("SELECT jobq.enqueue('c', '\"n\"', group_key => '$_')") eq '00000' }
	  @keys;
	is(scalar @passed, 5, 'other groups do not wait');
	is($other->query("SELECT jobq.extend($id, $token)"),
		'ok', 'nor does an extend of the group in question');

	# one that waits without a limit gets through when the other does
	$waits->query(
		q{SET jobq.commit_timeout = 0; BEGIN; SELECT jobq.enqueue('c', '"fourth"', group_key => 'g'),
			jobq.enqueue('c', group_key => 'new')});
	$waits->send('COMMIT');
	poll_until('a second commit waits',
		q{SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'});
	ok(!$waits->finished, 'without a limit it waits');
	$holder->query(q{SELECT pg_advisory_unlock_all()});
	$_->result for $stuck, $waits;
	is($_->sqlstate, '00000', 'then both commit') for $stuck, $waits;
	is($other->query(qq{RESET ALL; SELECT jobq.complete($id, $token)}),
		't', 'and what failed before works');
	is($other->query(q{SELECT jobq.enqueue('c', '"fifth"', group_key => 'g') > 0}),
		't', 'enqueue too');
	is( $other->query(
			q{SELECT string_agg(payload #>> '{}', ' ' ORDER BY ordinality)
				FROM jobq.dequeue('c', 20, group_batch => 10) WITH ORDINALITY WHERE group_key = 'g'}
		),
		'second third fourth fifth',
		'in the order of the commits');
	$_->close for $holder, $stuck, $other, $waits;
	verify_ok($node);
};

subtest 'the last handler is dropped during a claim' => sub {
	need_debug_points();
	my $holder = JobqSession->new($node);
	$holder->query(q{SELECT pg_advisory_lock(hashtext('claim-took'))});
	sql(q{ALTER DATABASE postgres SET jobq.debug_point = 'claim-took'});
	sql(q{SELECT jobq.create_queue('d')});
	my $id = sql(q{SELECT jobq.enqueue('d')});
	sql(q{CREATE FUNCTION ok(p jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT true';
		SELECT jobq.set_handler('d', 'ok')}
	);
	poll_until(
		'the executor claims',
		q{SELECT bool_or(wait_event = 'advisory')
			FROM pg_stat_activity WHERE backend_type = 'jobq executor'}
	);
	sql(q{ALTER DATABASE postgres RESET jobq.debug_point; SELECT jobq.drop_handler('d')});
	$holder->close;
	poll_until('the executor ends',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq executor'});
	is(sql("SELECT state, attempt, last_error FROM jobq.job($id)"),
		'ready|0|', 'the job is ready, and has not failed');
	verify_ok($node);
};

subtest 'the search for groups at an old limit ends' => sub {
	my $receipts =
	  q{SELECT count(*) FROM jobq_internal.delayed d JOIN jobq_internal.queue q ON q.id = d.queue_id
		WHERE q.name = 'e'};
	my $older = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('e', group_concurrency => 1)});
	$older->query('BEGIN; SELECT pg_current_xact_id()');
	sql(q{SELECT jobq.alter_queue('e', group_concurrency => 2)});
	becomes(
		"SELECT ($receipts AND d.recheck_ms > 20) = 1",
		'it is repeated while an older transaction is open');
	is(sql("$receipts AND d.recheck_xid IS NOT NULL AND d.leases IS NULL AND d.attempt = 0"),
		1, 'the recheck request stores its state only in the recheck columns');
	is(sql(q{SELECT jobq._next_start('{e}', '-infinity', 'infinity') IS NULL}),
		't', 'the test helpers do not wait for a repeating recheck');
	$older->query('COMMIT');
	becomes("SELECT ($receipts) = 0", 'and ends after that');
	$older->close;
	verify_ok($node);
};

subtest 'a commit that hangs holds up its own group only' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('h', backoff => 'fixed', backoff_base => '0 s')});
	sql(q{SELECT jobq.enqueue('h', group_key => key) FROM unnest('{g,h,i,j,k}'::text[]) key});
	my ($holder, $stuck) = map { JobqSession->new($node) } 1 .. 2;
	$holder->query(q{SELECT pg_advisory_lock(hashtext('backlog-locked'))});
	sql(q{SELECT count(*) FROM jobq.dequeue('h', 5, lease => '1 hour')});
	$stuck->query(
		q{SET jobq.debug_point = 'backlog-locked';
			SET jobq.commit_timeout = 0;
			BEGIN;
			SELECT jobq.enqueue('h', group_key => 'g'), jobq.alter_group('h', 'g', weight => 2)});
	$stuck->send('COMMIT');
	poll_until('a commit is stuck',
		q{SELECT wait_event = 'advisory' FROM pg_stat_activity WHERE pid = } . $stuck->pid);
	sql(q{SELECT jobq.enqueue('h', group_key => key, delay => '1 hour')
		FROM unnest('{g,l,m}'::text[]) key}
	);
	advance_clock('1 hour');
	becomes(
		q{SELECT count(*) = 6 FROM jobq.groups WHERE queue = 'h' AND state = 'ready'},
		'the other leases of the same end, and the other jobs that are due, continue');
	becomes(q{SELECT state = 'wait' FROM jobq.groups WHERE queue = 'h' AND group_key = 'g'},
		'its own group waits');
	$holder->query(q{SELECT pg_advisory_unlock_all()});
	$stuck->result;
	becomes(
		q{SELECT state = 'ready' AND jobs = 3 FROM jobq.groups WHERE queue = 'h' AND group_key = 'g'},
		'and continues after it');
	$_->close for $holder, $stuck;
	verify_ok($node);
};
server_alive_ok($node);
$node->stop;
done_testing();
