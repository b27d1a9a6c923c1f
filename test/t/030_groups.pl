# Test groups with sessions that exit, leases that expire, draining workers, commits that block each
# other, and large numbers of groups.
use strict;
use warnings;

use Jobq;
use JobqSession;
use List::Util qw(min max);
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

# PostgreSQL 19 doubles the default max_locks_per_transaction. Check that the old default is enough.
$node = jobq_node(
	'groups',
	test => 1,
	conf =>
	  "jobq.rescan_interval = 0\njobq.scheduler_idle_timeout = 1s\nmax_locks_per_transaction = 64\n"
);

# Returns a session whose group leases are reclaimed as soon as it exits.
sub live_worker
{
	my $s = JobqSession->new($node);
	$s->query('SET jobq.session_liveness = on');
	return $s;
}

# Terminates a session's backend, and returns the server time just before that.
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

# Enqueues $n jobs in a group, with payloads 1 to $n.
sub fill
{
	my ($queue, $key, $n) = @_;
	return sql(
		"SELECT count(*)
			FROM jobq.enqueue_many('$queue', (SELECT jsonb_agg(n) FROM generate_series(1, $n) n),
				group_keys => array_fill('$key'::text, ARRAY[$n]))"
	);
}

# Waits until the scheduler has processed all session exits so far, by terminating one more session
# and waiting for its group to be reclaimed.
my $probes = 0;

sub all_looked_at
{
	my ($name) = @_;
	my $key = 'probe ' . ++$probes;
	my $s = live_worker();
	# The priority puts this group ahead of any reclaimed groups.
	sql("SELECT jobq.enqueue('live', group_key => '$key', priority => 0)");
	my $token = $s->query("SELECT token FROM jobq.dequeue('live', 1, lease => '1 hour')");
	terminate($s);
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		$name);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('live')});
	return;
}

# Checks that every function rejects a stale token.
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
			'JQ001', "$name: $call rejects the stale token");
	}
	for my $function (qw(complete_many fail_many release_many extend_many))
	{
		is(sql("SELECT status FROM jobq.$function(ARRAY[$id], ARRAY[$token])"),
			'lost', "$name: $function reports the lease as lost");
	}
	return;
}

sql(q{SELECT jobq.create_queue('live', max_attempts => 100, backoff => 'fixed', backoff_base => '0 s')}
);

# A busy machine can delay any round, so timing tests get this many tries.
my $rounds = 30;

# Waits for $waiter's dequeue. Returns the milliseconds elapsed since $from, followed by the job's
# fields.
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
	subtest "a session's group is reclaimed when $how" => sub {
		my @ms;
		for my $round (1 .. $rounds)
		{
			fill('live', 'a', 3);
			my $worker = live_worker();
			my ($first, $second) = map { [ split /\|/ ] } split /\n/, $worker->query(
				q{SELECT job_id, token, payload
					FROM jobq.dequeue('live', 2, group_batch => 2, lease => '1 hour')}
			);
			is("$first->[2] $second->[2]", '1 2', "the worker claims the group's first two jobs");
			my $waiter = JobqSession->new($node);
			$waiter->send($wait_for);
			becomes(
				'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = '
				  . $waiter->pid,
				'another worker is waiting');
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
			is("$payload $attempt", '1 2', "the group's first job is retried");
			cmp_ok($token, '>', $first->[1], 'the retry has a higher token');
			is(sql("SELECT state || attempt FROM jobq.job($second->[0])"),
				'ready0', 'the unstarted second job is not charged an attempt');
			if ($round == 1)
			{
				refused_everywhere($first->[0], $first->[1], 'first job');
				is((sqlstate_of($node, "SELECT jobq.complete($second->[0], $second->[1])"))[0],
					'JQ001', 'the stale token is rejected for the second job');
			}
			is(sql("SELECT jobq.complete($id, $token)"),
				't', 'the new worker completes the first job');
			is( sql(q{SELECT string_agg(payload::text, ' ')
					FROM (SELECT payload, jobq.complete(job_id, token)
						FROM jobq.dequeue('live', 2, group_batch => 2)) x}
				),
				'2 3',
				'the remaining jobs run in order');
			$waiter->close;
			eval { $worker->{psql}->kill_kill };
			$worker->{closed} = 1;
			last if $ms < 1000;
		}
		cmp_ok(min(@ms), '<', 1000, "the group is taken over within a second (@ms ms)");
		verify_ok($node);
	};
}

subtest 'a lease is reclaimed early only if a session with session_liveness exits' => sub {
	my @w;
	for my $name ('off', 'reset', 'alive', 'set off')
	{
		fill('live', $name, 1);
		my $s = $name eq 'off' ? JobqSession->new($node) : live_worker();
		my ($id, $token, $key) = split /\|/,
		  $s->query(
			q{SELECT job_id, token, group_key FROM jobq.dequeue('live', lease => '1 hour')});
		is($key, $name, "group '$name' is claimed");
		push @w, { name => $name, s => $s, id => $id, token => $token };
	}
	my ($off, $reset, $alive, $set_off) = @w;
	$reset->{s}->query('DISCARD ALL');
	$set_off->{s}->query('SET jobq.session_liveness = off');
	fill('live', 'after reset', 1);
	my ($later, $later_token) = split /\|/,
	  $reset->{s}->query(q{SELECT job_id, token FROM jobq.dequeue('live', lease => '5 min')});
	all_looked_at('the scheduler has checked for orphaned leases');
	is(group_state('live', $_->{name}), 'leased', "$_->{name}: a live session keeps its lease")
	  for @w;
	is($_->{s}->query("SELECT jobq.extend($_->{id}, $_->{token})"),
		'ok', "$_->{name}: extend() succeeds")
	  for @w;

	terminate($off->{s});
	terminate($reset->{s});
	all_looked_at('the scheduler has noticed both session exits');
	is(group_state('live', 'off'),
		'leased', 'a lease acquired without session_liveness outlives its session');
	is(group_state('live', 'after reset'),
		'leased', 'a lease acquired after DISCARD ALL outlives its session');
	is(sql("SELECT jobq.complete($off->{id}, $off->{token})"),
		't', 'another session can complete a job leased without session_liveness');
	is(sql("SELECT jobq.extend($later, $later_token, '6 min')"),
		'ok', 'another session can extend a lease acquired without session_liveness');
	advance_clock('6 min');
	becomes(
		q{SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = 'after reset'},
		'a lease acquired without session_liveness is reclaimed when it expires');
	is(group_state('live', 'reset'),
		'ready', 'a lease acquired before DISCARD ALL is reclaimed when the session exits');
	is($alive->{s}->query("SELECT jobq.complete($alive->{id}, $alive->{token})"),
		't', 'a live session completes its job');
	is($set_off->{s}->query("SELECT jobq.complete($set_off->{id}, $set_off->{token})"),
		't', 'a session that turned session_liveness off completes its job');
	is( sql(q{SELECT count(*)
			FROM (SELECT jobq.complete(job_id, token) ok FROM jobq.dequeue('live', 10)) x WHERE ok}
		),
		'2',
		'both reclaimed jobs run again');
	$_->{s}->close for @w;
	verify_ok($node);
};

subtest 'session liveness applies only to groups' => sub {
	my $worker = live_worker();
	sql(q{SELECT jobq.enqueue('live')});
	my ($id, $token) = split /\|/,
	  $worker->query(q{SELECT job_id, token FROM jobq.dequeue('live', lease => '1 hour')});
	terminate($worker);
	all_looked_at('the scheduler has noticed the session exit');
	is(sql("SELECT jobq.complete($id, $token)"),
		't', "an ungrouped job's lease outlives its session");
	verify_ok($node);
};

subtest 'a session with many groups exits while one job is being completed' => sub {
	my $worker = live_worker();
	is( sql(q{SELECT count(*) FROM jobq.enqueue_many('live', (SELECT jsonb_agg(n) FROM generate_series(1, 260) n),
			group_keys => ARRAY(SELECT 'm' || n % 130 FROM generate_series(1, 260) n))}),
		'260',
		'jobs are enqueued in 130 groups');
	is( $worker->query(
			q{CREATE TEMP TABLE claimed AS SELECT * FROM jobq.dequeue('live', 130, lease => '1 hour');
				SELECT count(*) FROM claimed}
		),
		'130',
		'one session claims all 130 groups');
	my ($id, $token, $key) = split /\|/,
	  $worker->query('SELECT job_id, token, group_key FROM claimed ORDER BY job_id LIMIT 1');
	my $finisher = JobqSession->new($node);
	is($finisher->query("BEGIN; SELECT jobq.complete($id, $token)"),
		't', 'another session completes one job without committing');
	terminate($worker);
	becomes(q{SELECT count(*) = 129 FROM jobq.groups WHERE queue = 'live' AND state = 'ready'},
		'all other groups are reclaimed');
	is(group_state('live', $key), 'leased',
		'the group with an uncommitted completion stays leased');
	$finisher->query('COMMIT');
	becomes(
		"SELECT state = 'ready' AND jobs = 1
			FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		'the group advances when the completion commits');
	is(sql("SELECT state FROM jobq.job($id)"),
		'completed', 'the concurrently completed job is not requeued');
	$finisher->close;

	# Repeat, but roll the completion back.
	$worker = live_worker();
	($id, $token, $key) = split /\|/,
	  $worker->query(
		q{SELECT job_id, token, group_key FROM jobq.dequeue('live', lease => '1 hour')});
	$finisher = JobqSession->new($node);
	$finisher->query("BEGIN; SELECT jobq.complete($id, $token)");
	terminate($worker);
	all_looked_at('the scheduler has noticed the session exit');
	is(group_state('live', $key),
		'leased', 'the group stays leased until the completion is rolled back');
	$finisher->query('ROLLBACK');
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		'the group is reclaimed after the completion rolls back');
	$finisher->close;

	# Terminate a worker before its claim commits.
	$worker = live_worker();
	$key = $worker->query(q{BEGIN; SELECT group_key FROM jobq.dequeue('live', lease => '1 hour')});
	terminate($worker);
	becomes("SELECT state = 'ready' FROM jobq.groups WHERE queue = 'live' AND group_key = '$key'",
		"a terminated session's uncommitted claim is undone");
	becomes(
		q{SELECT count(*) = 0
			FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('live', 1000)) x},
		'the remaining jobs are completed');
	verify_ok($node);
};

subtest 'after a session exits, its locked leases do not delay reclaiming the rest' => sub {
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
		'one session holds 60 group leases');
	$locker->query(
		q{BEGIN;
			SELECT count(*) FROM (SELECT FROM jobq_internal.lease
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'many')
				ORDER BY ctid LIMIT 55 FOR UPDATE) l}
	);
	sql('SELECT pg_terminate_backend(' . $worker->pid . ')');
	$worker->close;
	my $free = q{SELECT count(*) = %d FROM jobq.groups WHERE queue = 'many' AND state <> 'leased'};
	becomes(sprintf($free, 5), 'the five unlocked leases are reclaimed');
	$locker->query('COMMIT');
	becomes(sprintf($free, 60), 'the remaining leases are reclaimed once they are unlocked');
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
		'the first worker leases a group for a day');
	is( $locks->query(
			q{SELECT payload FROM jobq.dequeue('killed', lease => '2 s', worker => 'locks')}),
		'2',
		'the second worker leases a job for two seconds');
	$locks->query(
		q{BEGIN; SELECT token FROM jobq_internal.lease WHERE worker = 'locks' FOR UPDATE});
	for ($alive, $locks)
	{
		$_->send('SELECT pg_sleep(600)');
		poll_until('the worker is running a long statement',
			q{SELECT wait_event = 'PgSleep' FROM pg_stat_activity WHERE pid = } . $_->pid);
		$_->close;    # kills psql
	}
	becomes(
		q{SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'killed' AND state <> 'active'},
		"killed workers' jobs are reclaimed without waiting for their statements");
	sql(q{SELECT jobq.drop_queue('killed', force => true)});
};

subtest 'groups are reclaimed promptly after the idle scheduler has exited' => sub {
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
				'the idle scheduler exits') if $how eq 'liveness';
			my $waiter = JobqSession->new($node);
			$waiter->send($wait_for);
			my $from = $how eq 'lease' ? $until : terminate($worker);
			my ($ms, $next, $next_token) = taken_after($waiter, $from);
			push @ms, $ms;
			is($next, $id, "$how: another worker takes over the job");
			is(sql("SELECT jobq.complete($next, $next_token)"),
				't', "$how: the new worker completes the job");
			$_->close for $waiter, $worker;
			last if $ms < 1000;
		}
		cmp_ok(min(@ms), '<', 1000, "$how: the takeover happens within a second (@ms ms)");
	}
	verify_ok($node);
};

subtest 'a group lease expires without session liveness' => sub {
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
		is("$payload $attempt", '1 2', 'the expired job is retried first');
		cmp_ok($ms, '>=', 0, 'the group is not taken over before the lease expires');
		cmp_ok($next_token, '>', $token, 'the retry has a higher token');
		refused_everywhere($id, $token, 'expired lease') if $round == 1;
		is($worker->state("SELECT jobq.complete($id, $token)"),
			'JQ001', 'the old worker cannot complete the job');
		is(sql("SELECT jobq.complete($next, $next_token)"), 't',
			'the new worker completes the job');
		is( sql(q{SELECT string_agg(payload::text, ' ')
				FROM (SELECT payload, jobq.complete(job_id, token) FROM jobq.dequeue('live', 2)) x}
			),
			'2',
			"the group's second job runs after the retried job");
		$_->close for $waiter, $worker;
		last if $ms < 200;
	}
	cmp_ok(min(@ms), '<', 200, "the group is taken over within 200 ms of expiry (@ms ms)");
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
	is(sql(sprintf($enqueue, 'one', 'ASC')),
		'20000', 'one transaction can enqueue to 20,000 groups');
	my $view = q{SELECT count(*) FROM jobq.groups WHERE queue = 'wide' AND state = 'ready'};
	is(query_cpu_ok($view, 5, 'jobq.groups is fast despite stale statistics'),
		'20000', 'all 20,000 groups are ready');
	verify_ok($node, 'verify() passes with 20,000 groups');
	# Two transactions enqueue to the groups in opposite orders, first with existing groups and then
	# with new ones.
	for my $round ('busy groups', 'new groups')
	{
		my ($up, $down) = map { JobqSession->new($node) } 1 .. 2;
		$_->query('SET jobq.commit_timeout = 0') for $up, $down;
		$up->query('BEGIN; ' . sprintf($enqueue, 'up', 'ASC'));
		$down->query('BEGIN; ' . sprintf($enqueue, 'down', 'DESC'));
		$_->send('COMMIT') for $up, $down;
		$_->result for $up, $down;
		is($_->sqlstate, '00000', "$round: the commit neither deadlocks nor runs out of locks")
		  for $up, $down;
		$_->close for $up, $down;
		# All groups must agree on which transaction came first.
		# Analyze first, since autovacuum may have analyzed the tables while they were empty.
		sql('ANALYZE jobq_internal.job, jobq_internal.group_backlog');
		like(
			sql(q{SELECT count(DISTINCT orders) || ' ' || max(orders)
				FROM (SELECT string_agg(j.payload #>> '{}', ' ' ORDER BY n.group_seq) orders
					FROM jobq_internal.group_backlog n JOIN jobq_internal.job j ON j.id = n.job_id
					GROUP BY n.group_id) x}
			),
			qr/^1 (?:one )?(?:up down|down up)$/,
			"$round: the transactions have the same order in every group");
		verify_ok($node, "$round: verify() passes");
		is( sql(q{SELECT jobq.purge_queue('wide')}),
			$round eq 'busy groups' ? '60000' : '40000',
			"$round: purge_queue() removes all jobs");
		is(sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'wide'}),
			'0', "$round: no group is left");
	}
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('wide')});
};

subtest 'draining a worker' => sub {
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
		'21 41', 'the worker claims 20 groups and an ungrouped job');
	my $migrating = q{SELECT count(*) FROM jobq.groups WHERE state = 'migrating'};
	is(sql($migrating), '0', 'no group is migrating before the drain');
	is(sql(q{SELECT jobq.drain_worker('old', step => 5, pause => '150 ms')}),
		'20', 'drain_worker() returns the number of leased groups');
	is(sql($migrating), '5', 'the first five groups are migrating');
	is(sql(q{SELECT jobq.drain_worker('old', step => 5, pause => '150 ms')}),
		'20', 'drain_worker() can be called again');
	is(sql($migrating), '5', 'a repeated drain_worker() marks no additional groups');
	is(sql(q{SELECT jobq.drain_worker('nobody')}),
		'0', 'a worker without leases has none to hand over');
	my $highest = 0;
	my $handed = 0;
	# Simulate a slow worker that hands over two groups at a time.
	poll_until(
		'the worker hands over its groups',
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
	is($handed, 20, 'all 20 groups are handed over');
	cmp_ok($highest, '<=', 5, 'at most five groups are migrating at a time');
	is( sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'leave' AND state = 'ready' AND jobs = 2}
		),
		'20',
		'each group gets its unstarted jobs back');
	is( sql(q{SELECT count(*) FROM jobq.jobs
			WHERE queue = 'leave' AND state = 'ready' AND attempt = 0}
		),
		'40',
		'handed-over jobs are not charged an attempt');
	is( $worker->query(
			q{SELECT string_agg(jobq.extend(job_id, token), ' ')
				FROM claimed WHERE NOT done AND n = 1}
		),
		'ok',
		'a draining worker keeps its ungrouped job');
	becomes('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL',
		'the drain finishes')
	  or diag(sql('SELECT * FROM jobq_internal.draining_worker'));
	is($worker->state('SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 2 LIMIT 1'),
		'JQ001', 'the drained worker cannot complete a handed-over job');
	is( sql(q{SELECT string_agg(DISTINCT steps || ' ' || attempts, ',') FROM (
			SELECT string_agg(payload::text, ' ' ORDER BY ordinality) steps, max(attempt) attempts
			FROM jobq.dequeue('leave', 40, group_batch => 2, worker => 'new') WITH ORDINALITY GROUP BY group_key) x}
		),
		'2 3 1',
		'another worker resumes each group in order');
	verify_ok($node, 'verify() passes after the handover');
	sql(q{SELECT jobq.drop_queue('leave', force => true)});
	$worker->close;

	# An unresponsive worker keeps its groups until their leases expire. Only then does the drain
	# finish.
	sql(q{SELECT jobq.create_queue('leave',
		lease => '1 hour', backoff => 'fixed', backoff_base => '0 s')}
	);
	fill('leave', "s$_", 1) for 1 .. 3;
	is( sql(qq{SELECT count(*) FROM jobq.dequeue('leave', 3, worker => 'silent');
			SELECT jobq.drain_worker('silent', step => 1, pause => '50 ms'); $migrating}),
		"3\n3\n1",
		'an unresponsive worker is asked to hand over one group');
	advance_clock('1 hour');
	becomes(
		q{SELECT count(*) = 3 FROM jobq.groups WHERE queue = 'leave' AND state = 'ready'},
		"an unresponsive worker's groups are reclaimed when the leases expire");
	becomes('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL',
		'the drain finishes when the leases expire');
	sql(q{SELECT jobq.drop_queue('leave', force => true)});

	# A drained worker that is waiting must not swallow another worker's wakeup.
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
			"worker $name is waiting");
	}
	sql(q{SELECT jobq.enqueue('leave', '"first"')});
	is($waiter{other}->result, '"first"', 'the wakeup goes to the worker that is not drained');
	sql(q{SELECT jobq.enqueue('leave', '"second"'); SELECT jobq.undrain_worker('drained')});
	is($waiter{drained}->result,
		'"second"', 'a drained worker gets jobs again after undrain_worker()');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('leave', force => true)});
};

subtest 'transactions that change groups cannot be prepared' => sub {
	sql(q{SELECT jobq.create_queue('two_phase', lease => '1 hour')});
	fill('two_phase', 'p', 2);
	is( (   sqlstate_of(
				$node,
				q{BEGIN; SELECT jobq.enqueue('two_phase', group_key => 'p'); PREPARE TRANSACTION 'x'}
			))[0],
		'0A000',
		'PREPARE is rejected after a grouped enqueue()');
	is( (   sqlstate_of(
				$node,
				q{BEGIN;
					SELECT jobq.enqueue_many('two_phase', '[1]', group_keys => '{q}');
					PREPARE TRANSACTION 'x'}
			))[0],
		'0A000',
		'PREPARE is rejected after a grouped enqueue_many()');
	is( (sqlstate_of($node, q{BEGIN; SELECT jobq.dequeue('two_phase'); PREPARE TRANSACTION 'x'}))
		[0],
		'0A000',
		'PREPARE is rejected after claiming a group');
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
		is($state, '0A000', "PREPARE is rejected after $call") or diag($message);
		is( sql("SELECT string_agg(state, ' ' ORDER BY job_id)
				FROM jobq.jobs WHERE queue = 'two_phase'"
			),
			'active ready',
			'the rejected PREPARE leaves the jobs unchanged');
	}
	is(sql('SELECT count(*) FROM pg_prepared_xacts'), '0', 'no transaction was prepared');
	is(sql("SELECT jobq.complete($id, $token)"),
		't', 'the lease is still valid after the rejected PREPAREs');
	is( (   sqlstate_of(
				$node,
				q{BEGIN;
					SELECT jobq.enqueue('two_phase', '"alone"');
					PREPARE TRANSACTION 'x';
					COMMIT PREPARED 'x'}
			))[0],
		'00000',
		'an ungrouped enqueue can be prepared');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('two_phase', force => true)});
};

subtest 'a corrupted group does not block other groups' => sub {
	for my $how ('lease', 'session')
	{
		sql(q{SELECT jobq.create_queue('bad', max_attempts => 1)});
		sql(q{SELECT jobq.enqueue('bad', group_key => key) FROM unnest('{a,b,c,d}'::text[]) key});
		# Corrupt two groups: give a's job a conflicting dead_letter row, and delete b's job_group
		# row.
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
			"$how: the healthy groups are reclaimed");
		is(sql(q{SELECT count(*) FROM jobq_internal.lease}),
			'2', "$how: the corrupted groups stay leased");
		my @errors = grep { /ERROR:/ } split /\n/, slurp_file($node->logfile, $offset);
		cmp_ok(scalar(@errors), '<=', 20, "$how: the scheduler does not retry in a tight loop");
		# jobq assumes that group IDs are never reused. Remove the dead tuple, which would hide the
		# restored row if that landed earlier in the heap.
		sql('VACUUM FULL jobq_internal.job_group');
		sql(q{INSERT INTO jobq_internal.job_group SELECT * FROM lost;
			DROP TABLE lost;
			DELETE FROM jobq_internal.dead_letter WHERE reason = 'rejected'}
		);
		advance_clock('15 min');    # skip the scheduler's backoff for these leases
		becomes(q{SELECT count(*) = 4 FROM jobq.groups WHERE queue = 'bad' AND state = 'blocked'},
			"$how: the corrupted groups are reclaimed once repaired");
		$worker->close;
		verify_ok($node, "$how: verify() passes");
		sql(q{SELECT jobq.drop_queue('bad', force => true)});
	}
};

subtest 'groups work through a pooler' => sub {
	need_pgbouncer();
	my ($dir, $port) = small_pool($node, scalar getpwuid($<));
	my @c = map { JobqSession->new($node, host => $dir, port => $port) } 1 .. 3;
	sql(q{SELECT jobq.create_queue('pool', lease => '1 hour')});
	$c[0]->query(q{BEGIN; SELECT jobq.enqueue('pool', '1', group_key => 'p')});
	$c[1]->query(q{SELECT jobq.enqueue('pool', '2', group_key => 'p')});
	is($c[1]->query(q{SELECT payload FROM jobq.dequeue('pool', 10, group_batch => 10)}),
		'2', 'only the committed job can be claimed');
	$c[0]->query('COMMIT');
	my ($id, $token) = split /\|/, $c[2]->query(
		q{SELECT l.job_ids[1], l.token
			FROM jobq_internal.lease l JOIN jobq_internal.queue q ON q.id = l.queue_id
			WHERE q.name = 'pool'}
	);
	is($c[2]->query("SELECT jobq.complete($id, $token)"),
		't', 'a different client can complete the job');
	my $rest = $c[1]->query(q{SELECT job_id, token, payload FROM jobq.dequeue('pool')});
	like($rest, qr/\|1$/, 'jobs run in commit order');
	($id, $token) = split /\|/, $rest;
	$_->close for @c;
	stop_poolers();
	is(group_state('pool', 'p'), 'leased', 'a group lease outlives the pooler');
	is(sql("SELECT jobq.complete($id, $token)"),
		't', 'the token is still valid after the pooler stops');
	verify_ok($node);
};

# Use two new databases, so that their sequences produce the same values.
subtest 'session keys are unique across databases' => sub {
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
	is(scalar(keys %seen), 10, "ten sessions have ten distinct keys: $keys");

	# Terminate all sessions in one database. Only that database's groups should be reclaimed.
	for (@{ $sessions{one} })
	{
		sql('SELECT pg_terminate_backend(' . $_->pid . ')');
		$_->close;
	}
	becomes(
		q{SELECT count(*) = 5 AND bool_and(state IN ('ready', 'wait')) FROM jobq.groups},
		"the terminated sessions' groups are reclaimed",
		db => 'one');
	# Terminate one session in the other database, to make its scheduler check all of its leases.
	my $last = shift @{ $sessions{two} };
	sql('SELECT pg_terminate_backend(' . $last->pid . ')');
	$last->close;
	becomes(
		q{SELECT count(*) = 1 FROM jobq.groups WHERE state IN ('ready', 'wait')},
		'one group is reclaimed in the second database',
		db => 'two');
	is(sql(q{SELECT count(*) FROM jobq.groups WHERE state = 'leased'}, 'two'),
		'4', 'live sessions in the second database keep their groups');
	is( $sessions{two}[0]->query(
			'SELECT bool_and(jobq.complete(j.id, l.token))
				FROM jobq_internal.lease l, unnest(l.job_ids) j (id)'
		),
		't',
		"the live sessions' tokens are still valid");
	verify_ok($node, "verify() passes in database $_", $_) for qw(one two);
};

server_alive_ok($node);
$node->stop;

# Without background worker slots, dequeue() does the scheduler's work for groups, too.
$node = jobq_node(
	'bare',
	test => 1,
	conf =>
	  "jobq.rescan_interval = 0\nmax_worker_processes = 1\nmax_logical_replication_workers = 4\n");

subtest "without a scheduler, concurrent dequeues promote a group's jobs in order" => sub {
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
	is(sql($take), '1', 'the job that became due first runs first');
	$first->close;
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('due', force => true)});
};

subtest 'groups work without a launcher or scheduler' => sub {
	is(sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'}),
		'0', 'no jobq process is running');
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
	poll_until('the lease expires', sub { $take->(); return $seen{g}; });
	is($seen{g}[0], '1 2', 'dequeue() reclaims an expired group lease');
	is((sqlstate_of($node, "SELECT jobq.complete($id, $token)"))[0],
		'JQ001', "the expired lease's token is rejected");
	poll_until('the delayed job is claimed', sub { $take->(); return $seen{later}; });
	is($seen{later}[0], '9 1', 'a delayed job joins its group and runs');
	is(sql("SELECT jobq.fail($seen{g}[1], $seen{g}[2], retry_in => '300 ms')"),
		'retry', 'fail() puts the group into backoff');
	delete $seen{g};
	poll_until('the backoff expires', sub { $take->(); return $seen{g}; });
	is($seen{g}[0], '1 3', 'the group resumes after its backoff');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('q', force => true)});
};

# Returns a session that is asleep, waiting for a job from queue q.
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

subtest 'a waiting session does not hold group tickets' => sub {
	sql(q{SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '1 h')}
	);

	# In each case, a job becomes due while a session is waiting. Either the waiter or a new dequeue
	# must get it.
	for my $case (
		[
			'group in backoff',
			q{SELECT jobq.enqueue('q', '1', group_key => 'backoff');
				SELECT jobq.fail(job_id, token, retry_in => '1 min') FROM jobq.dequeue('q')},
			'1 2'
		],
		[
			'delayed grouped job',
			q{SELECT jobq.enqueue('q', '2', group_key => 'joins', delay => '1 min')}, '2 1'
		],
		[
			'expired lease',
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
			"$name: a job is claimed",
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
		is($got, $expected, "$name: the job can be claimed while a session is waiting");
		sql('SELECT pg_terminate_backend(' . $waiter->pid . ')') unless $waiter->finished;
		$waiter->close;
		poll_until("$name: the waiter exits",
			'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $waiter->pid);
		sql('SELECT jobq.complete(j.id, l.token) FROM jobq_internal.lease l, unnest(l.job_ids) j (id)'
		);
		verify_ok($node, "$name: verify() passes");
	}

	# The lease owner can still complete its job until the lease is reclaimed.
	sql(q{SELECT jobq.enqueue('q', '4', group_key => 'late', max_attempts => 9)});
	my ($id, $token) = split /\|/,
	  sql(q{SELECT job_id, token FROM jobq.dequeue('q', lease => '1 min')});
	my $waiter = waiter();
	advance_clock('2 min');
	is(sql("SET lock_timeout = '50 s'; SELECT jobq.complete($id, $token)"),
		't', 'a waiting session does not block a late complete()');
	sql('SELECT pg_terminate_backend(' . $waiter->pid . ')');
	$waiter->close;
	verify_ok($node);
};

subtest 'a wait that times out promotes due groups for the next dequeue' => sub {
	# On a busy machine, the group can become due before the wait begins, in which case dequeue()
	# claims it. Retry if that happens.
	my $in_vain = sub {
		sql(q{SELECT jobq.enqueue('q', '5', group_key => 'g');
			SELECT jobq.fail(job_id, token, retry_in => '200 ms') FROM jobq.dequeue('q')}
		);
		return sql(
			q{SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('q', wait => '1 s')}) eq
		  '0';
	};
	becomes($in_vain, 'the wait times out without a job');
	is(sql(q{SELECT state FROM jobq.groups}), 'ready', 'the due group is ready after the wait');
	is(sql(q{SELECT concat_ws(' ', payload, attempt) FROM jobq.dequeue('q')}),
		'5 2', 'the next dequeue claims the promoted group');
	verify_ok($node);
};

subtest 'complete_and_dequeue() promotes a due group instead of waiting' => sub {
	sql(q{SELECT jobq.create_queue('next', lease => '1 hour')});
	my ($id, $token) = split /\|/, sql(
		q{SELECT jobq.enqueue('next') \gset
			SELECT job_id, token FROM jobq.dequeue('next')});
	sql(q{SELECT jobq.enqueue('next', '6', group_key => 'g', delay => '1 min')});
	advance_clock('2 min');
	sql("SELECT count(*) FROM jobq.complete_and_dequeue($id, $token, 'next', wait => '1 h')");
	is(sql(q{SELECT payload FROM jobq.dequeue('next')}),
		'6', 'the next dequeue claims the promoted job');
	verify_ok($node);
};

server_alive_ok($node);
$node->stop;

# Test commits that block behind a stalled commit, which we simulate with a debug point.
$node = jobq_node('slow', test => 1, conf => "jobq.scheduler_idle_timeout = 60s\n");

subtest 'jobq.commit_timeout limits lock waits at commit' => sub {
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

	# Runs a statement with the given settings, and returns its SQLSTATE and duration.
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
			is($state, '55P03', "$set: $call times out");
			cmp_ok($took, '>=', $least - 0.01, 'the commit waits for the full timeout');
		}
	}
	my ($state) = $timed->(
		q{SET jobq.commit_timeout = '200 ms'},
		q{BEGIN; SELECT jobq.enqueue('c', '"no"'); SELECT jobq.enqueue('c', '"no"', group_key => 'new'); COMMIT}
	);
	is($state, '55P03', 'a commit timeout aborts the whole transaction');
	is(sql($jobs), '2', 'timed-out transactions leave no jobs behind');
	is($other->query("SELECT state || attempt FROM jobq.job($id)"),
		'active1', 'the job is still active after the timeouts');
	is($other->query(q{SHOW lock_timeout}), '0', 'commit_timeout leaves lock_timeout unchanged');
	# PostgreSQL disables statement_timeout during COMMIT.
	$other->query(
		q{RESET ALL; SET jobq.commit_timeout = '1500 ms'; BEGIN; SELECT jobq.enqueue('c', '"no"', group_key => 'new');
			SET LOCAL statement_timeout = '1 s'});
	is($other->state('COMMIT'),
		'55P03', 'COMMIT is subject to commit_timeout rather than statement_timeout');
	$other->query('RESET ALL');
	# Unrelated work must not be blocked.
	is($other->state(q{SET jobq.commit_timeout = '5 s'; SELECT jobq.enqueue('c', '"alone"')}),
		'00000', 'a stalled commit does not block an ungrouped enqueue');
	my @keys = map { "n$_" } 1 .. 5;
	my @passed =
	  grep { $other->state("SELECT jobq.enqueue('c', '\"n\"', group_key => '$_')") eq '00000' }
	  @keys;
	is(scalar @passed, 5, 'a stalled commit does not block other groups');
	is($other->query("SELECT jobq.extend($id, $token)"),
		'ok', 'a stalled commit does not block extend() on its group');

	# With no timeout, a blocked commit proceeds when the stalled commit finishes.
	$waits->query(
		q{SET jobq.commit_timeout = 0; BEGIN; SELECT jobq.enqueue('c', '"fourth"', group_key => 'g'),
			jobq.enqueue('c', group_key => 'new')});
	$waits->send('COMMIT');
	poll_until('a second commit is blocked',
		q{SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'});
	ok(!$waits->finished, 'a commit keeps waiting with commit_timeout = 0');
	$holder->query(q{SELECT pg_advisory_unlock_all()});
	$_->result for $stuck, $waits;
	is($_->sqlstate, '00000', 'the commit succeeds after the stall') for $stuck, $waits;
	is($other->query(qq{RESET ALL; SELECT jobq.complete($id, $token)}),
		't', 'complete() succeeds after the stall');
	is($other->query(q{SELECT jobq.enqueue('c', '"fifth"', group_key => 'g') > 0}),
		't', 'enqueue() succeeds after the stall');
	is( $other->query(
			q{SELECT string_agg(payload #>> '{}', ' ' ORDER BY ordinality)
				FROM jobq.dequeue('c', 20, group_batch => 10) WITH ORDINALITY WHERE group_key = 'g'}
		),
		'second third fourth fifth',
		"the group's jobs run in commit order");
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
		'the executor stops during its claim',
		q{SELECT bool_or(wait_event = 'advisory')
			FROM pg_stat_activity WHERE backend_type = 'jobq executor'}
	);
	sql(q{ALTER DATABASE postgres RESET jobq.debug_point; SELECT jobq.drop_handler('d')});
	$holder->close;
	poll_until('the executor exits',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq executor'});
	is(sql("SELECT state, attempt, last_error FROM jobq.job($id)"),
		'ready|0|', 'the job is released without a failure');
	verify_ok($node);
};

subtest 'raising group_concurrency does not recheck the groups forever' => sub {
	my $receipts =
	  q{SELECT count(*) FROM jobq_internal.delayed d JOIN jobq_internal.queue q ON q.id = d.queue_id
		WHERE q.name = 'e'};
	my $older = JobqSession->new($node);
	sql(q{SELECT jobq.create_queue('e', group_concurrency => 1)});
	$older->query('BEGIN; SELECT pg_current_xact_id()');
	sql(q{SELECT jobq.alter_queue('e', group_concurrency => 2)});
	becomes(
		"SELECT ($receipts AND d.recheck_ms > 20) = 1",
		'the recheck repeats while an older transaction is open');
	is(sql("$receipts AND d.recheck_xid IS NOT NULL AND d.leases IS NULL AND d.attempt = 0"),
		1, 'the recheck request stores its state only in the recheck columns');
	is(sql(q{SELECT jobq._next_start('{e}', '-infinity', 'infinity') IS NULL}),
		't', 'the test helpers do not wait for a repeating recheck');
	$older->query('COMMIT');
	becomes("SELECT ($receipts) = 0", 'the recheck stops after the older transaction commits');
	$older->close;
	verify_ok($node);
};

subtest 'a stalled commit blocks only its own group' => sub {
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
	becomes(q{SELECT count(*) = 6 FROM jobq.groups WHERE queue = 'h' AND state = 'ready'},
		"other groups' expired leases and due jobs are processed");
	becomes(
		q{SELECT state = 'wait' FROM jobq.groups WHERE queue = 'h' AND group_key = 'g'},
		'processing is postponed for the group that the stalled commit has locked');
	$holder->query(q{SELECT pg_advisory_unlock_all()});
	$stuck->result;
	becomes(
		q{SELECT state = 'ready' AND jobs = 3 FROM jobq.groups WHERE queue = 'h' AND group_key = 'g'},
		'the postponed group becomes ready after the commit');
	$_->close for $holder, $stuck;
	verify_ok($node);
};
server_alive_ok($node);
$node->stop;
done_testing();
