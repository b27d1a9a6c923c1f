# Across crashes, restarts and failovers, groups must stay in order and keep making progress,
# without losing a job or reusing a token.
use strict;
use warnings;

use Cwd;
use Jobq;
use JobqSession;
use List::Util qw(max min);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

my $conf =
	"restart_after_crash = on\n"
  . "jobq.rescan_interval = 1s\n"
  . "autovacuum = off\n"
  . "wal_receiver_status_interval = 1\n"
  . "wal_retrieve_retry_interval = 100ms\n";
$node = jobq_node('first', test => 1, conf => $conf, init => [ allows_streaming => 1 ]);
my $kills = 0;

# Disables jobq, so that a test can change leases by hand without the scheduler noticing.
sub disable
{
	configure('jobq.enabled = off');
	return poll_until('the scheduler exits',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
}

sub crash
{
	$node->stop('immediate');
	$node->start;
	return;
}

# Enqueues jobs in a group, with payloads $from to $to.
sub fill
{
	my ($on, $queue, $key, $from, $to) = @_;
	return $on->safe_psql(
		'postgres',
		"SELECT count(*) FROM jobq.enqueue_many('$queue', (SELECT jsonb_agg(n) FROM generate_series($from, $to) n),
			group_keys => array_fill('$key'::text, ARRAY[$to - $from + 1]))");
}

subtest 'leases get a grace period after a crash' => sub {
	sql(q{SELECT jobq.create_queue('q',
		lease => '1 hour', max_attempts => 100, backoff => 'fixed', backoff_base => '0 s')}
	);
	fill($node, 'q', $_, 1, 2) for qw(long short over marked late);
	sql(q{SELECT jobq.enqueue('q', '"alone"')});
	sql(q{CREATE TABLE claimed (what text PRIMARY KEY, job_id bigint, token bigint,
		lease_expires_at timestamptz)}
	);
	my $keep = sub {
		return sql(
			q{INSERT INTO claimed
				SELECT coalesce(group_key, 'alone'), job_id, token, lease_expires_at
				FROM jobq.dequeue('q') RETURNING what}
		);
	};
	my $marked = JobqSession->new($node);
	# Pause all groups and resume them one at a time, to control which job each dequeue gets.
	sql(q{SELECT jobq.pause_group('q', k) FROM unnest('{long,short,over,marked,late}'::text[]) k});
	is($keep->(), 'alone', 'the ungrouped job is claimed');
	for my $key (qw(long short over late))
	{
		sql("SELECT jobq.resume_group('q', '$key')");
		is($keep->(), $key, "group $key is claimed");
	}
	sql(q{SELECT jobq.resume_group('q', 'marked')});
	$marked->query(q{SET jobq.session_liveness = on});
	is( $marked->query(
			q{SET jobq.async_dequeue = off;
				INSERT INTO claimed
					SELECT group_key, job_id, token, lease_expires_at
					FROM jobq.dequeue('q') RETURNING what}
		),
		'marked',
		'a group is claimed with session liveness');

	crash();
	$marked->close;
	my ($late, $late_token) = split /\|/,
	  sql(q{SELECT job_id, token FROM claimed WHERE what = 'late'});
	# Backdate the leases, as if they had expired during a long outage.
	disable();
	sql(q{UPDATE jobq_internal.lease l SET started = now() - interval '1 hour' - v.length,
			lease_until = now() - interval '1 hour'
		FROM claimed h JOIN (VALUES ('alone', interval '2 s'), ('over', '2 s'), ('short', '4 s'),
			('late', '1 hour')) v (what, length) USING (what)
		WHERE h.token = l.token});
	$node->append_conf('postgresql.conf', 'jobq.enabled = on');
	crash();
	my $at = {};
	poll_until(
		'the short leases are reclaimed',
		sub {
			for (
				split /\n/,
				sql(q{SELECT h.what || '|'
						|| extract(epoch FROM clock_timestamp() - pg_postmaster_start_time())
					FROM claimed h
					WHERE NOT EXISTS (SELECT FROM jobq_internal.lease l WHERE l.token = h.token)}))
			{
				my ($what, $t) = split /\|/;
				$at->{$what} //= $t;
			}
			sql("SELECT jobq.extend($late, $late_token, '1 hour')") if !$at->{extended}++;
			return $at->{short} && $at->{over} && $at->{alone};
		});
	# The grace period is the lease length, capped at 30 s.
	cmp_ok($at->{alone} // 0,
		'>=', 1.9, 'an expired 2 s job lease gets a 2 s grace period after startup');
	cmp_ok($at->{alone} // 99, '<', 30, 'a 2 s job lease does not get the maximum grace period');
	cmp_ok($at->{over} // 0, '>=', 1.9, 'an expired 2 s group lease gets a 2 s grace period');
	cmp_ok($at->{over} // 99, '<', 30, 'a 2 s group lease does not get the maximum grace period');
	cmp_ok($at->{short} // 0, '>=', 3.9, 'an expired 4 s group lease gets a 4 s grace period');
	cmp_ok($at->{short} // 99, '<', 30, 'a 4 s group lease does not get the maximum grace period');
	ok(!$at->{late}, 'a worker that extends its lease during the grace period keeps its group');
	is(sql("SELECT jobq.complete($late, $late_token)"),
		't', 'a worker that extends its lease during the grace period can complete its job');
	is( sql(q{SELECT string_agg(what, ' ' ORDER BY what)
			FROM claimed JOIN jobq_internal.lease USING (token) WHERE what <> 'late'}
		),
		'long marked',
		'unexpired leases survive a crash, even with session liveness');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM claimed WHERE what = 'long'}),
		't', "an unexpired lease's token is valid after the crash");
	my $old = sql('SELECT max(token) FROM claimed');
	advance_clock('1 hour');
	becomes(
		q{SELECT NOT EXISTS (SELECT FROM jobq_internal.lease l JOIN claimed h USING (token)
			WHERE h.what = 'marked')},
		"the crashed session's lease is reclaimed when it expires");
	is( sql(qq{SELECT string_agg(group_key || payload || attempt || (token > $old)::text, ' ' ORDER BY group_key)
			FROM jobq.dequeue('q', 100) WHERE group_key IS NOT NULL}),
		'late21true long21true marked12true over12true short12true',
		'every group resumes at its first unfinished job, with a higher token');
	is( (sqlstate_of($node, "SELECT jobq.complete(job_id, token) FROM claimed WHERE what = '$_'"))
		[0],
		'JQ001',
		"$_: the reclaimed lease's token is rejected") for qw(over short marked);
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('q', force => true), jobq.test_clock('0'); DROP TABLE claimed});
};

subtest "an idle group's rate limit survives a restart" => sub {
	sql(q{SELECT jobq.create_queue('rate', group_rate_limit => 1, group_rate_interval => '1 hour')}
	);
	sql(q{SELECT jobq.alter_group('rate', 'own',
		rate_limit => 4, rate_interval => '4 days', weight => 3)}
	);
	fill($node, 'rate', $_, 1, 1) for qw(own queues);
	# Also complete the jobs, because a dequeue alone might not survive a crash.
	is( sql(q{SELECT count(*)
			FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('rate', 2)) x}
		),
		'2',
		'each group runs one job');
	is(sql(q{SELECT count(*) FROM jobq_internal.job_group}), '0', 'both groups are idle');
	my $next = sql('SELECT group_key, next_at FROM jobq_internal.group_rate ORDER BY 1');
	for my $how ('immediate', 'fast')
	{
		$node->stop($how);
		$node->start;
		is(sql('SELECT group_key, next_at FROM jobq_internal.group_rate ORDER BY 1'),
			$next, "$how stop: rate limit state is preserved");
		is( sql(q{SELECT weight, rate_limit, rate_interval
				FROM jobq_internal.group_setting WHERE group_key = 'own'}
			),
			'3|4|4 days',
			"$how stop: group settings are preserved");
	}
	fill($node, 'rate', $_, 2, 3) for qw(own queues);
	becomes(q{SELECT count(*) = 2 FROM jobq.groups WHERE queue = 'rate' AND state = 'wait'},
		'both groups are still rate-limited');
	is(sql(q{SELECT group_key, wake_at FROM jobq.groups WHERE queue = 'rate' ORDER BY 1}),
		$next, 'the next start times are unchanged');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('rate', 10)}),
		'0', 'rate-limited groups cannot be claimed');
	crash();
	is(sql(q{SELECT count(*) FROM jobq.dequeue('rate', 10)}),
		'0', 'rate-limited groups cannot be claimed after a crash');
	sql(q{SELECT jobq.alter_group('rate', 'own', rate_limit => 1000, rate_interval => '1 s')});
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('rate', force => true)});
};

subtest 'a drain continues after a crash' => sub {
	sql(q{SELECT jobq.create_queue('leave', lease => '1 hour')});
	fill($node, 'leave', "k$_", 1, 2) for 1 .. 4;
	sql(q{CREATE TABLE claimed AS SELECT job_id, token FROM jobq.dequeue('leave', 4, worker => 'old')}
	);
	is(sql(q{SELECT jobq.drain_worker('old', step => 2, pause => '100 ms')}),
		'4', 'drain_worker() finds four groups');
	crash();
	is(sql(q{SELECT count(*) FROM jobq.groups WHERE state = 'migrating'}),
		'2', 'migrating groups are still marked after the crash');
	is( sql(q{SELECT string_agg(answer, ' ' ORDER BY answer)
			FROM (SELECT jobq.extend(job_id, token) AS answer FROM claimed) x}
		),
		'drain drain ok ok',
		'extend() reports the drain after the crash');
	my $done = 0;
	becomes(
		sub {
			$done += () = sql(
				q{DELETE FROM claimed h WHERE (SELECT draining FROM jobq_internal.lease l WHERE l.token = h.token)
					RETURNING jobq.complete(job_id, token)}) =~ /t/g;
			return $done == 4;
		},
		'the scheduler continues the drain until all groups are handed over');
	becomes('SELECT count(*) = 0 FROM jobq_internal.draining_worker WHERE pause IS NOT NULL',
		'the drain finishes');
	is( sql(q{SELECT string_agg(payload::text || ' ' || attempt, ', ') FROM jobq.dequeue('leave', 4)}
		),
		'2 1, 2 1, 2 1, 2 1',
		'each drained group resumes with its next job');
	verify_ok($node);
	sql(q{SELECT jobq.drop_queue('leave', force => true); DROP TABLE claimed});
};

subtest 'a drain applies to a process that reports its uptime, whatever its session' => sub {
	my $old_session = JobqSession->new($node);
	$old_session->query('SELECT');
	sql(q{SELECT jobq.create_queue('hosts');
		SELECT jobq.enqueue('hosts') FROM generate_series(1, 9)});
	my $report = sub { sql("SELECT jobq.report_worker('$_[0]', '{hosts}', uptime => $_[1])") };
	my $claim = sub {
		return "SET client_min_messages = warning;
			SELECT count(*) FROM jobq.dequeue('hosts', worker => '$_[0]')";
	};
	my $gets_jobs = sub { $node->safe_psql('postgres', $claim->(@_)) };
	$report->($_, q{'1 hour'}) for qw(bad replaced undone stopped);
	$report->('anonymous', 'NULL');
	sql("SELECT jobq.drain_worker('$_')") for qw(bad replaced undone stopped anonymous);
	is($gets_jobs->('bad'), '0', 'a reconnect does not end the drain');
	is($gets_jobs->('anonymous'), '1', 'without an uptime, a new session counts as a new process');
	$report->('replaced', q{'0'});
	is($old_session->query($claim->('replaced')),
		'1', "a later process gets jobs, even on a pooler's old session");
	$old_session->close;
	$report->('replaced', q{'1 hour'});
	is($gets_jobs->('replaced'), '1', "the old process's next report does not drain it again");
	sql(q{CREATE ROLE neighbor; SELECT jobq.grant_queue('hosts', 'neighbor', '{consume}');
		SET ROLE neighbor; SELECT jobq.report_worker('bad', '{hosts}', uptime => '0')});
	sql(q{SELECT jobq.report_worker('stopped', '{hosts}', uptime => '1 hour', stopped => true)});

	crash();
	sql(q{SELECT jobq.drain_worker('another'), jobq.undrain_worker('undone')});
	is($gets_jobs->('bad'), '0', "the drain survives another role's report and a server restart");
	$report->('bad', q{'1 hour'});
	is($gets_jobs->('bad'), '0', 'and the next report');
	is($gets_jobs->($_), '1', "the $_ worker's name is not drained")
	  for qw(replaced undone stopped);
	sql(q{SELECT jobq.drop_queue('hosts', force => true)});
};

# In this workload, producers serialize on a row lock to define each group's order. Workers claim
# several jobs at a time, and randomly fail them, release them, or complete them along with a write.
sql(q{
	SELECT jobq.create_queue('load', lease => '2 s', max_attempts => 1000, backoff => 'fixed', backoff_base => '0 s');
	CREATE TABLE sent (group_key text PRIMARY KEY, n int NOT NULL);
	INSERT INTO sent SELECT 'g' || g, 0 FROM generate_series(1, 12) g;
	CREATE TABLE done (id bigint GENERATED ALWAYS AS IDENTITY, group_key text, n int, job_id bigint, token bigint);

	CREATE PROCEDURE produce() LANGUAGE plpgsql AS $$
	DECLARE
		key text;
		last int;
		many int;
	BEGIN
		LOOP
			key := 'g' || 1 + floor(12 * random() ^ 2)::int;
			many := 1 + floor(random() * 4)::int;
			UPDATE sent SET n = n + many WHERE group_key = key RETURNING n INTO last;
			PERFORM jobq.enqueue('load', to_jsonb(n), group_key => key) FROM generate_series(last - many + 1, last) n;
			IF random() < 0.1 THEN
				ROLLBACK;
			ELSE
				COMMIT;
			END IF;
			PERFORM pg_sleep(0.002);
		END LOOP;
	END $$;

	CREATE PROCEDURE consume(batch int, stop_when_empty boolean) LANGUAGE plpgsql AS $$
	DECLARE
		job record;
		seen bigint;
		lost bigint;
		empty int := 0;
	BEGIN
		CREATE TEMP TABLE IF NOT EXISTS claimed (place bigint, job_id bigint, token bigint, n int, group_key text);
		LOOP
			DELETE FROM claimed;
			INSERT INTO claimed SELECT t.ordinality, t.job_id, t.token, t.payload::int, t.group_key
				FROM jobq.dequeue('load', batch, group_batch => 3) WITH ORDINALITY t;
			COMMIT;
			seen := 0;
			lost := 0;
			FOR job IN SELECT h.place, h.job_id, h.token, h.n, h.group_key FROM claimed h ORDER BY h.place LOOP
				IF job.token <> seen THEN
					RAISE NOTICE 'took % %', job.token, job.group_key;
					seen := job.token;
				END IF;
				CONTINUE WHEN job.token = lost;
				BEGIN
					CASE floor(random() * 20)::int
						WHEN 0 THEN
							lost := job.token;
							PERFORM jobq.fail(job.job_id, job.token, 'x');
						WHEN 1 THEN
							lost := job.token;
							PERFORM jobq.release(job.job_id, job.token);
						ELSE
							INSERT INTO done (group_key, n, job_id, token)
								VALUES (job.group_key, job.n, job.job_id, job.token);
							PERFORM jobq.complete(job.job_id, job.token);
					END CASE;
				EXCEPTION WHEN SQLSTATE 'JQ001' THEN
					lost := job.token;
				END;
				COMMIT;
			END LOOP;
			IF seen = 0 THEN
				empty := empty + 1;
				EXIT WHEN stop_when_empty AND empty > 20;
				PERFORM pg_sleep(0.01);
			END IF;
		END LOOP;
	END $$});

my %tokens;
my $highest_token = 0;

# Checks that the tokens that the workers logged are unique and exceed those from earlier rounds.
sub note_tokens
{
	my ($name, @outputs) = @_;
	my (@wrong, @new);
	for my $out (@outputs)
	{
		while ($out =~ /took (\d+) (\S+)/g)
		{
			push @wrong, "$1 again" if $tokens{$1}++;
			push @wrong, "$1 is not above $highest_token" if $1 <= $highest_token;
			push @new, $1;
		}
	}
	$highest_token = max($highest_token, @new);
	is("@wrong", '', "$name: tokens are unique and increasing (" . @new . ' tokens)');
	return;
}

# Finds jobs that were completed out of order, more than once, or with a decreasing token.
my $disorder = q{
	SELECT group_key, n, expected, token, before FROM (
		SELECT group_key, n, row_number() OVER w AS expected, token, lag(token, 1, 0::bigint) OVER w AS before
		FROM done WINDOW w AS (PARTITION BY group_key ORDER BY id)) x
	WHERE n <> expected OR token < before LIMIT 5};

sub start_load
{
	my @workers;
	for my $call (
		('CALL produce()') x 2,
		'CALL consume(1, false)',
		'CALL consume(4, false)',
		'CALL consume(10, false)')
	{
		my %w = (out => '', err => '', call => $call);
		$w{run} = IPC::Run::start(
			[
				$node->installed_command('psql'),
				'-XAtq', '-d', $node->connstr('postgres') . ' application_name=load',
				'-c', $call
			],
			'<',
			\undef,
			'>',
			\$w{out},
			'2>',
			\$w{err});
		push @workers, \%w;
	}
	return @workers;
}

# Runs the workload for 300 jobs, interrupts it by calling $break, and checks the results.
sub load_round
{
	my ($name, $break) = @_;
	my $before = sql('SELECT count(*) FROM done');
	my @workers = start_load();
	poll_until(
		"$name: jobs are being completed",
		sub {
			$_->{run}->pump_nb for grep { $_->{run}->pumpable } @workers;
			# Wait for all sessions to connect, or one could miss the interruption and run forever.
			return sql('SELECT count(*) FROM done') > $before + 300
			  && sql(q{SELECT count(*) FROM pg_stat_activity WHERE application_name = 'load'}) >=
			  grep { $_->{run}->pumpable } @workers;
		},
		long => 1);
	$break->(@workers);
	eval { $_->{run}->finish } for @workers;
	note_tokens($name, map { $_->{err} } @workers);
	my @errors = grep { /ERROR/ && !/terminating|crash/ } map { split /\n/, $_->{err} } @workers;
	is("@errors", '', "$name: the workers saw no unexpected errors");
	is(sql($disorder), '', "$name: every group ran in order");
	verify_ok($node, "$name: verify() passes");
	return;
}

sub kill_one
{
	my ($like, @workers) = @_;
	my $pid;
	poll_until(
		'a backend to kill is found',
		sub {
			# Keep reading the workers' notices, or they would block between transactions.
			$_->{run}->pump_nb for grep { $_->{run}->pumpable } @workers;
			$pid = sql(
				"SELECT pid FROM pg_stat_activity
					WHERE application_name = 'load' AND query LIKE '%$like%'
						AND backend_xid IS NOT NULL
					LIMIT 1"
			);
			return $pid ne '';
		});
	$kills++;
	kill_process($pid);
	return;
}

subtest 'crashes under load' => sub {
	load_round('producer killed', sub { kill_one('produce', @_) });
	load_round('worker killed', sub { kill_one('consume', @_) });
	load_round('batch worker killed', sub { kill_one('consume(10', @_) });
	load_round('immediate stop', sub { crash() });
	load_round(
		'sessions terminated',
		sub {
			sql(q{SELECT count(pg_terminate_backend(pid))
				FROM pg_stat_activity WHERE application_name = 'load'}
			);
		});
	# Drain the remaining jobs with a single worker.
	my $s = JobqSession->new($node);
	becomes(q{SELECT count(*) = 0 FROM jobq.groups WHERE queue = 'load' AND state = 'leased'},
		"the terminated workers' leases are reclaimed");
	poll_until(
		'the remaining jobs are drained',
		sub {
			$s->query('CALL consume(10, true)');
			sql('SELECT count(*) FROM jobq_internal.job') eq '0';
		},
		long => 1);
	note_tokens('final drain', $s->errors);
	$s->close;
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'load' AND state <> 'completed'}),
		'0', 'all jobs are completed');
	is(sql($disorder), '', 'every group ran in order');
	is( sql('SELECT group_key FROM sent
			WHERE n <> (SELECT count(*) FROM done WHERE done.group_key = sent.group_key)'
		),
		'',
		'no group is missing a job');
	is(sql(q{SELECT count(*) FROM jobq_internal.job_group}), '0', 'all groups are idle');
	cmp_ok(sql('SELECT count(*) FROM done'),
		'>', 1500, 'the workload completed more than 1,500 jobs');
	verify_ok($node);
	my @died =
	  slurp_file($node->logfile) =~ /(was terminated by signal[^\n]*|TRAP:[^\n]*|PANIC:[^\n]*)/g;
	is(scalar(grep { !/signal 9/ } @died), 0, 'no process crashed except by SIGKILL')
	  or diag("@died");
	is(scalar @died, $kills, 'the log shows one crash per killed backend');
};

# Failover tests. Each standby is lagging when it is promoted, so the primary's last jobs run again,
# in the same order.
sub standby
{
	my ($name, $of) = @_;
	$of->backup("for_$name");
	my $standby = PostgreSQL::Test::Cluster->new($name);
	$standby->init_from_backup($of, "for_$name", has_streaming => 1);
	$standby->start;
	return $standby;
}

sub cut_off
{
	my ($standby) = @_;
	$standby->append_conf('postgresql.conf', "primary_conninfo = ''\n");
	$standby->reload;
	poll_until(
		'the standby stops streaming',
		'SELECT count(*) = 0 FROM pg_stat_wal_receiver',
		node => $standby);
	return;
}

# Claims and completes up to $n jobs from queue f, one at a time, and checks that the tokens
# increase. Returns the payloads by group, as in "a: 1 2 b: 1".
sub work
{
	my ($name, $n) = @_;
	my (%steps, @low);
	for (1 .. $n)
	{
		my ($id, $token, $key, $step) = split /\|/,
		  sql(q{SELECT job_id, token, group_key, payload FROM jobq.dequeue('f')});
		last unless $id;
		push @low, "$token <= $highest_token" if $token <= $highest_token;
		$highest_token = max($highest_token, $token);
		push @{ $steps{$key} }, $step;
		sql("SELECT jobq.complete($id, $token)");
	}
	is("@low", '', "$name: tokens increase");
	return join ' ', map { "$_: @{$steps{$_}}" } sort keys %steps;
}

subtest 'two consecutive failovers to lagging standbys' => sub {
	sql(q{SELECT jobq.create_queue('f',
		lease => '1 hour', on_dead => 'block', backoff => 'fixed', backoff_base => '1 hour')}
	);
	fill($node, 'f', $_, 1, 9) for qw(a b c);
	fill($node, 'f', $_, 1, 3) for qw(blocked paused waits);
	sql(q{SELECT jobq.pause_group('f', 'paused');
		SELECT jobq.create_queue('f2', backoff => 'fixed', backoff_base => '0 s')}
	);
	for my $fate ([ 'blocked', 'retry => false' ], [ 'waits', 'retry => true' ])
	{
		# Release other groups' jobs until we get the group that we want to fail.
		my ($key, $how) = @$fate;
		sql("DO \$\$
			DECLARE r record;
			BEGIN
				LOOP
					SELECT * INTO r FROM jobq.dequeue('f');
					IF r.group_key = '$key' THEN
						PERFORM jobq.fail(r.job_id, r.token, 'x', $how);
						EXIT;
					END IF;
					PERFORM jobq.release(r.job_id, r.token);
				END LOOP;
			END \$\$");
	}
	$highest_token = max($highest_token, sql('SELECT max(token) FROM done'));
	my @nodes = ($node);
	my %next = map { $_ => 1 } qw(a b c);
	my ($held, $held_token, $held_key);
	for my $round (1, 2)
	{
		my $standby = standby("standby$round", $node);
		push @nodes, $standby;
		# Keep one group leased across the failover.
		($held, $held_token, $held_key) = split /\|/, sql(
			q{SET jobq.async_dequeue = off;
				SET jobq.session_liveness = off;
				SELECT job_id, token, group_key FROM jobq.dequeue('f', worker => 'holder')}
		);
		$highest_token = max($highest_token, $held_token);
		$node->wait_for_catchup($standby);
		for my $view (qw(groups jobs workers dead_letters))
		{
			my $query = "SELECT row_to_json(v) FROM (SELECT * FROM jobq.$view ORDER BY 1, 2) v";
			is($standby->safe_psql('postgres', $query),
				sql($query), "round $round: view $view on the standby matches the primary");
		}
		like($standby->safe_psql('postgres', "SELECT message FROM jobq.explain_job($held)"),
			qr/holder/, "round $round: explain_job() works on the standby");
		verify_ok($standby, "round $round: verify() passes on the standby");
		for my $call (
			q{enqueue('f', group_key => 'a')},
			q{pause_group('f', 'a')},
			q{resume_group('f', 'a')},
			q{unblock_group('f', 'a')},
			q{alter_group('f', 'a', weight => 2)},
			q{drain_worker('holder')})
		{
			is((sqlstate_of($standby, "SELECT jobq.$call"))[0],
				'25006', "round $round: the standby rejects $call");
		}
		# Create an expired lease that the primary reclaims only after the standby is disconnected.
		fill($node, 'f2', "brief$round", 1, 1);
		my ($brief, $brief_token) = split /\|/, sql(
			q{SET jobq.async_dequeue = off;
				SELECT job_id, token FROM jobq.dequeue('f2', lease => '1 hour')}
		);
		$highest_token = max($highest_token, $brief_token);
		disable();
		sql("UPDATE jobq_internal.lease SET started = started - interval '2 hours',
				lease_until = lease_until - interval '2 hours'
			WHERE token = $brief_token"
		);
		$node->wait_for_catchup($standby);
		cut_off($standby);
		configure('jobq.enabled = on');
		# The standby misses this work.
		my $unseen = work("round $round: primary", 7);
		fill($node, 'f', 'a', 100, 101);
		$node->stop('immediate');
		$standby->promote;
		$node = $standby;
		becomes('SELECT NOT pg_is_in_recovery()', "round $round: the standby is promoted");
		if ($round == 1)
		{
			is(sql("SELECT jobq.extend($brief, $brief_token, '1 hour')"),
				'ok', "round $round: an expired lease can be extended during the grace period");
			is(sql("SELECT jobq.complete($brief, $brief_token)"),
				't', "round $round: the extended job can be completed");
		}
		# The unreplicated jobs run again, in the same order.
		isnt($unseen, '', "round $round: the primary ran unreplicated jobs ($unseen)");
		is(sql("SELECT worker FROM jobq.groups WHERE group_key = '$held_key'"),
			'holder', "round $round: a group lease survives the failover");
		# Saving the token generation invalidates the cached settings, and a group that is being
		# claimed at that moment would lose its turn.
		becomes(
			"SELECT token_floor > $highest_token FROM jobq_internal.origin",
			"round $round: the scheduler saves the new token generation");
		my $again = work("round $round: new primary", 7);
		is($again, $unseen, "round $round: the unreplicated jobs run again in order");
		is(sql("SELECT jobq.complete($held, $held_token)"),
			't', "round $round: the worker that held a group completes its job");
		is( sql(q{SELECT string_agg(group_key || ' ' || state, ', ' ORDER BY group_key)
				FROM jobq.groups WHERE state IN ('blocked', 'wait')}
			),
			'blocked blocked, paused blocked, waits wait',
			"round $round: blocked and waiting groups keep their states");
		fill($node, 'f', $_, 10 * $round, 10 * $round) for qw(a b c);
		if ($round == 2)
		{
			advance_clock('1 min');    # skip the grace period after promotion
			becomes(
				"SELECT state = 'ready' FROM jobq.groups WHERE group_key = 'brief$round'",
				"round $round: an expired group lease is reclaimed after the grace period");
			is((sqlstate_of($node, "SELECT jobq.extend($brief, $brief_token)"))[0],
				'JQ001', "round $round: the reclaimed lease cannot be extended");
			is(sql("SELECT jobq.complete($brief, $brief_token)"),
				't', "round $round: a late complete() is accepted before the job is claimed again");
		}
		becomes('SELECT bool_and(exact) FROM jobq.queues', "round $round: counters are exact");
		verify_ok($node, "round $round: verify() passes");
	}
	sql(q{SELECT jobq.unblock_group('f', 'blocked');
		SELECT jobq.resume_group('f', 'paused');
		SELECT jobq.run_now(ARRAY(SELECT job_id FROM jobq.jobs WHERE group_key = 'waits'))}
	);
	work('final drain', 100);
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'f' AND state NOT IN ('completed')}),
		'0', 'all jobs are completed after the failovers');
	is( sql(q{SELECT string_agg(group_key || ': ' || steps, ', ' ORDER BY group_key)
			FROM (SELECT group_key, string_agg(payload::text, ' ' ORDER BY token) steps
				FROM jobq_internal.history
				WHERE queue_id = (SELECT id FROM jobq_internal.queue WHERE name = 'f')
				GROUP BY group_key) x}
		),
		join(', ',
			map { "$_: " . (length > 1 ? '1 2 3' : '1 2 3 4 5 6 7 8 9 10 20') }
			  qw(a b blocked c paused waits)),
		'every group ran in order across the failovers');
	verify_ok($node);
	server_alive_ok($_) for @nodes[ 1 .. $#nodes ];
};

subtest 'groups survive pg_upgrade' => sub {
	# Create groups in every state. None of them changes state on its own for an hour.
	sql(q{SELECT jobq.create_queue('u',
		lease => '1 hour', backoff => 'fixed', backoff_base => '1 hour')}
	);
	for my $key (qw(leased blocked waits paused ready))
	{
		# This is the only claimable group at this point.
		fill($node, 'u', $key, 1, 3);
		next if $key eq 'ready';
		sql(q{SET jobq.async_dequeue = off;
			CREATE TABLE IF NOT EXISTS claimed (job_id bigint, token bigint, group_key text);
			INSERT INTO claimed SELECT job_id, token, group_key FROM jobq.dequeue('u')});
		sql("SELECT jobq.fail(job_id, token, 'x', retry => group_key <> 'blocked')
			FROM claimed WHERE group_key = '$key'"
		) if $key =~ /blocked|waits/;
		sql("SELECT jobq.pause_group('u', 'paused');
			SELECT jobq.release(job_id, token) FROM claimed WHERE group_key = 'paused'"
		) if $key eq 'paused';
	}
	sql(q{SELECT jobq.alter_group('u', 'idle',
			weight => 3, rate_limit => 1, rate_interval => '1 hour');
		SELECT jobq.enqueue('u', '1', group_key => 'idle', priority => 1)}
	);
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('u')});
	my $picture =
	  q{SELECT row_to_json(x) FROM (SELECT * FROM jobq.groups ORDER BY queue, group_key) x
		UNION ALL SELECT row_to_json(x) FROM (SELECT * FROM jobq.jobs ORDER BY job_id) x
		UNION ALL SELECT row_to_json(x) FROM (SELECT * FROM jobq_internal.group_rate ORDER BY next_at) x
		UNION ALL SELECT row_to_json(x) FROM (SELECT * FROM jobq_internal.group_setting ORDER BY group_key) x};
	my $before = sql($picture);
	is( sql(q{SELECT string_agg(group_key || ' ' || state || ' ' || jobs, ', ' ORDER BY group_key)
			FROM jobq.groups WHERE queue = 'u'}
		),
		'blocked blocked 2, idle idle 0, leased leased 3, paused blocked 3, ready ready 3, waits wait 3',
		'setup created groups in every state');
	$highest_token = max($highest_token, sql('SELECT max(token) FROM claimed'));
	verify_ok($node, 'verify() passes on the old server');
	$node->stop;
	my $old = $node;
	$node = jobq_node('upgraded', conf => $conf, start => 0, initdb => 1);
	my $cwd = getcwd();
	chdir PostgreSQL::Test::Utils::tempdir();
	command_ok(
		[
			$node->installed_command('pg_upgrade'), '--no-sync',
			'-d', $old->data_dir,
			'-D', $node->data_dir,
			'-b', $old->config_data('--bindir'),
			'-B', $node->config_data('--bindir'),
			'-s', $node->host,
			'-p', $old->port,
			'-P', $node->port
		],
		'pg_upgrade succeeds');
	chdir $cwd;
	$node->start;
	is(sql($picture), $before, 'pg_upgrade preserves groups, jobs, rates and settings');
	verify_ok($node, 'verify() passes after pg_upgrade');
	sql(q{SELECT jobq.enqueue('u', '2', group_key => 'idle', priority => 1)});
	my ($id, $token, $key, $step) = split /\|/,
	  sql(q{SELECT job_id, token, group_key, payload FROM jobq.dequeue('u')});
	is("$key $step", 'ready 1', 'the ready group is claimed first after the upgrade');
	cmp_ok($token, '>', $highest_token, 'tokens keep increasing although the timeline is reset');
	is(sql("SELECT jobq.complete($id, $token)"),
		't', 'a job claimed after the upgrade can be completed');
	is(sql(q{SELECT jobq.complete(job_id, token) FROM claimed WHERE group_key = 'leased'}),
		't', 'a lease from before the upgrade is still valid');
	is(sql(q{SELECT state FROM jobq.groups WHERE group_key = 'idle'}),
		'wait', "an idle group's rate limit survives the upgrade");
	sql(q{SELECT jobq.unblock_group('u', 'blocked'); SELECT jobq.resume_group('u', 'paused');
		SELECT jobq.run_now(ARRAY(SELECT job_id FROM jobq.jobs WHERE group_key = 'waits'));
		SELECT jobq.alter_group('u', 'idle', reset => '{rate_limit,rate_interval}');
		SELECT jobq.resume_group('u', 'idle')}
	);
	my (%steps, @low);
	poll_until(
		'the remaining jobs are drained',
		sub {
			($id, $token, $key, $step) = split /\|/,
			  sql(q{SELECT job_id, token, group_key, payload FROM jobq.dequeue('u')});
			return sql(q{SELECT count(*) FROM jobq.groups WHERE queue = 'u' AND state <> 'idle'})
			  eq '0'
			  unless $id;
			push @low, $token if $token <= $highest_token;
			$highest_token = $token;
			$steps{$key} .= " $step";
			sql("SELECT jobq.complete($id, $token)");
			return 0;
		});
	is( join(',', map { "$_$steps{$_}" } sort keys %steps),
		'blocked 1 2 3,idle 2,leased 2 3,paused 1 2 3,ready 2 3,waits 1 2 3',
		'all groups resume in order');
	is("@low", '', 'tokens increase while the groups are drained');
	verify_ok($node, 'verify() passes at the end');
	server_alive_ok($node);
	$node->stop;
};

subtest 'the grace period is measured from server start' => sub {
	# Leave no worker slot for the launcher, which would otherwise record the start time.
	$node =
	  jobq_node('bare', conf => "max_worker_processes = 1\nmax_logical_replication_workers = 4\n");
	sql(q{SELECT jobq.create_queue('grace'); SELECT jobq.enqueue('grace')});
	sql(q{SELECT count(*) FROM jobq.dequeue('grace', lease => '1 s')});
	$node->restart;
	poll_until(
		'the grace period has passed',
		q{SELECT clock_timestamp() > backend_start + interval '2 s'
			FROM pg_stat_activity WHERE backend_type = 'walwriter'});
	is(sql(q{SELECT count(*) FROM jobq.dequeue('grace')}),
		'1', 'the first dequeue after the grace period reclaims the lease');
	verify_ok($node);
	server_alive_ok($node);
	$node->stop;
};

done_testing();
