# Test schedules with a simulated clock: missed runs, clock and time zone changes, crashes,
# failover, many schedules at once, and an idle database.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

$node = jobq_node('main',
	conf =>
	  "jobq.scheduler_idle_timeout = 2\nrestart_after_crash = on\nlog_min_messages = warning\n");
need_debug_points();
need_proc();
my $ahead = 0;    # offset of jobq's clock from the system clock, in ms

# Returns jobq's current time in seconds since the epoch.
sub now
{
	return Time::HiRes::time() + $ahead / 1000;
}

# Sets jobq's clock. With later => 1, the change takes effect at the next reload or restart.
sub set_clock
{
	my ($to, %opt) = @_;
	$ahead = int(($to - Time::HiRes::time()) * 1000);
	sql("ALTER SYSTEM SET jobq.debug_clock = '${ahead}ms'");
	return if $opt{later};
	$node->reload;
	poll_until('the clock is set',
		"SELECT (SELECT setting FROM pg_settings WHERE name = 'jobq.debug_clock') = '$ahead'");
	return;
}

# Returns the next multiple of $of seconds that is at least $away seconds in the future.
sub next_multiple
{
	my ($of, $away) = @_;
	return (int((now() + $away) / $of) + 1) * $of;
}

# Moves the clock to just after a multiple of $of seconds, and returns the next multiple. This gives
# the test almost a full period to create its schedules.
sub next_tick
{
	my ($of) = @_;
	my $begin = next_multiple($of, 0);
	set_clock($begin + 1);
	return $begin + $of;
}

sub runs
{
	my ($schedule) = @_;
	return sql(
		"SELECT coalesce(string_agg(outcome || ' ' || extract(epoch FROM scheduled_at)::bigint, ', '
					ORDER BY scheduled_at),
				'')
			FROM jobq.schedule_runs WHERE schedule = '$schedule'"
	);
}

# Checks that no scheduled time produced two jobs.
sub once_each
{
	my ($what, $n) = @_;
	$n //= $node;
	is( $n->safe_psql(
			'postgres', q{
		SELECT string_agg(headers ->> 'schedule' || ' ' || (headers ->> 'scheduled_at'), ', ')
		FROM (SELECT headers FROM jobq_internal.job
			UNION ALL SELECT headers FROM jobq_internal.history) j
		WHERE headers ? 'schedule' GROUP BY headers HAVING count(*) > 1}),
		'',
		"$what: no scheduled time fires twice");
	return;
}

sql(q{SELECT jobq.create_queue('q')});

# Simulate an outage that spans three scheduled runs, and later one that spans 150.
my $tick = next_multiple(300, 60);
set_clock($tick - 100);
sql(qq{
	SELECT jobq.schedule('m-' || missed, '*/5 * * * *', 'q', missed => missed)
	FROM unnest('{skip,last,all}'::text[]) missed;
	SELECT jobq.schedule('m-once', 'at ' || to_char(to_timestamp($tick), 'YYYY-MM-DD HH24:MI:SS'), 'q');
	SELECT jobq.schedule('m-off', '*/5 * * * *', 'q', enabled => false)});
is(sql('SELECT count(DISTINCT next_run_at) FROM jobq.schedules'),
	'1', 'all schedules are due at the same time');
set_clock($tick + 750, later => 1);    # halfway between the third and fourth ticks
$node->restart;
poll_until('the overdue schedules are processed',
	q{SELECT count(*) = 4 FROM jobq.schedules WHERE last_run_at IS NOT NULL});
my @ticks = map { $tick + 300 * $_ } 0 .. 3;
is(runs('m-skip'), "missed $ticks[2]", "missed => 'skip' enqueues no missed runs");
is( sql(q{SELECT extract(epoch FROM split_part(detail, 'starting at ', 2)::timestamptz)::bigint
		FROM jobq.schedule_runs WHERE schedule = 'm-skip'}
	),
	$tick,
	'the run history records the time of the earliest missed run');
is( sql(q{SELECT string_agg(key || ' ' || fix_function, ', ' ORDER BY key)
		FROM jobq.problems() WHERE kind = 'missed_schedule'}
	),
	'm-last run_schedule, m-skip run_schedule',
	'problems() reports missed runs');
is(sql(q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_schedules_behind'}),
	'2', 'jobq_schedules_behind counts schedules with missed runs');
is( runs('m-last'),
	"missed $ticks[1], enqueued $ticks[2]",
	"missed => 'last' enqueues only the latest missed run");
is( runs('m-all'),
	"enqueued $ticks[0], enqueued $ticks[1], enqueued $ticks[2]",
	"missed => 'all' enqueues every missed run");
is(runs('m-once'), "enqueued $tick", 'a missed one-time schedule fires late');
is(runs('m-off'), '', 'a disabled schedule does not fire');
is( sql(q{SELECT DISTINCT extract(epoch FROM next_run_at)::bigint
		FROM jobq.schedules WHERE state = 'active'}
	),
	$ticks[3],
	'schedules resume at the next tick');
set_clock($ticks[3] + 30);
poll_until(
	'the next tick fires',
	q{SELECT count(*) = 3 FROM jobq.schedule_runs
		WHERE outcome = 'enqueued' AND schedule IN ('m-skip', 'm-last', 'm-all')
			AND scheduled_at = (SELECT max(scheduled_at) FROM jobq.schedule_runs)}
);
is( runs('m-skip'),
	"missed $ticks[2], enqueued $ticks[3]",
	'a run that is 30 seconds late does not count as missed');
set_clock($ticks[3] + 150 * 300 + 150, later => 1);
$node->restart;
poll_until(
	'the schedules are processed after the long outage',
	qq{SELECT count(*) = 3 FROM jobq.schedules
		WHERE state = 'active' AND last_run_at > to_timestamp($ticks[3])}
);
is(sql(q{SELECT count(*) FROM jobq.schedule_runs WHERE schedule = 'm-all'}),
	'100', 'the run history is limited to 100 entries');
is( sql(qq{SELECT count(*),
			extract(epoch FROM max((headers ->> 'scheduled_at')::timestamptz))::bigint - $ticks[3]
		FROM jobq_internal.job
		WHERE headers ->> 'schedule' = 'm-all'
			AND (headers ->> 'scheduled_at')::timestamptz > to_timestamp($ticks[3])}
	),
	'100|45000',
	"missed => 'all' enqueues only the latest 100 runs");
once_each('missed');
verify_ok($node);

# No schedule fires while jobq is disabled.
sql(q{SELECT jobq.unschedule(name) FROM jobq.schedules});
$tick = next_tick(60);
sql(q{SELECT jobq.schedule('off', '* * * * *', 'q', missed => 'last')});
sql('ALTER SYSTEM SET jobq.enabled = off');
$node->reload;
poll_until('the scheduler exits',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
set_clock($tick + 90);
Time::HiRes::sleep(1);
is(runs('off'), '', 'nothing fires while jobq.enabled is off');
sql('ALTER SYSTEM RESET jobq.enabled');
$node->reload;
poll_until('the schedule fires',
	q{SELECT count(*) > 0 FROM jobq.schedule_runs WHERE outcome = 'enqueued'});
is( runs('off'),
	"missed $tick, enqueued " . ($tick + 60),
	'runs due while jobq was disabled count as missed');
sql(q{SELECT jobq.unschedule('off')});

# A migration updates a schedule, and its transaction stays open well past the next run.
$tick = next_tick(3600);
sql(q{SELECT jobq.schedule('held', '@hourly', 'q')});
my $migration = JobqSession->new($node);
$migration->query(q{BEGIN; SELECT jobq.schedule('held', '@hourly', 'q', '"new"')});
set_clock($tick + 600);
becomes(q{SELECT count(*) = 1 FROM jobq.problems() WHERE kind = 'late_schedule'},
	'problems() reports a locked schedule as late');
$migration->query('COMMIT');
$migration->close;
becomes(
	q{SELECT last_outcome = 'enqueued' FROM jobq.schedules},
	'the delayed run fires after the migration commits');
sql(q{SELECT jobq.unschedule('held')});

# Setting the clock back must not repeat a run. A jump of more than three hours is treated as a
# clock correction, and the next run is recomputed.
$tick = next_tick(60);
sql(q{SELECT jobq.schedule('back', '* * * * *', 'q')});
set_clock($tick - 1);
poll_until('the first run fires',
	qq{SELECT last_run_at = to_timestamp($tick) FROM jobq.schedules WHERE name = 'back'});
set_clock($tick - 1200);
Time::HiRes::sleep(0.5);
is( sql(q{SELECT extract(epoch FROM next_run_at)::bigint FROM jobq.schedules WHERE name = 'back'}),
	$tick + 60,
	'setting the clock back 20 minutes leaves the next run unchanged');
set_clock($tick + 61);
poll_until('the second run fires',
	qq{SELECT last_run_at = to_timestamp($tick + 60) FROM jobq.schedules WHERE name = 'back'});
is( runs('back'),
	"enqueued $tick, enqueued " . ($tick + 60),
	'no run repeats after the clock is set back');
set_clock($tick - 4 * 3600);
poll_until(
	'the next run is recomputed',
	qq{SELECT next_run_at < to_timestamp($tick - 3 * 3600) FROM jobq.schedules WHERE name = 'back'}
);
pass('setting the clock back over 3 hours recomputes the next run');
set_clock($tick - 4 * 3600 + 60);
poll_until(
	'the recomputed run fires',
	q{SELECT last_outcome = 'enqueued' AND last_run_at IS NOT NULL
		FROM jobq.schedules WHERE name = 'back'}
);
# Set the clock back again, this time while no scheduler is running.
sql(q{SELECT jobq.schedule('back', '0 * * * *', 'q')});
poll_until('the scheduler exits',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
set_clock($tick - 12 * 3600);
poll_until(
	'the next run is recomputed',
	qq{SELECT next_run_at < to_timestamp($tick - 10 * 3600) FROM jobq.schedules WHERE name = 'back'}
);
pass('a clock correction is noticed when no scheduler is running');
set_clock($tick + 3600);
sql(q{SELECT jobq.unschedule(name) FROM jobq.schedules});
sql(q{SELECT jobq.purge_queue('q')});

# A thousand schedules are due in the same second.
configure('jobq.scheduler_idle_timeout = 1h');
$tick = next_tick(3600);
sql(q{SELECT count(jobq.schedule('many-' || n, 'every 1 hour', 'q', jsonb_build_object('n', n)))
	FROM generate_series(1, 1000) n}
);
my $scheduler = q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'};
my %before = map {
	$_ => eval { cpu_seconds($_) }
} split /\n/, sql($scheduler);
set_clock($tick - 0.5);
poll_until('all 1,000 schedules fire', q{SELECT count(*) = 1000 FROM jobq.schedule_runs});
my $fired_by = sql($scheduler);
my $took = cpu_seconds($fired_by) - ($before{$fired_by} // 0);
cmp_ok($took, '<', 1, "firing 1,000 schedules takes under a second of CPU time ($took s)");
is( sql(q{SELECT count(DISTINCT headers ->> 'schedule'), count(*)
		FROM jobq_internal.job WHERE headers ? 'schedule'}
	),
	'1000|1000',
	'1,000 simultaneous schedules each fire once');
once_each('1,000 schedules');
configure('jobq.scheduler_idle_timeout = 2');
sql(q{SELECT jobq.unschedule(name) FROM jobq.schedules});
sql(q{SELECT jobq.purge_queue('q')});

# A broken schedule must not block the others.
$tick = next_tick(60);
sql(q{CREATE ROLE gone SUPERUSER});
sql(q{SET ROLE gone; SELECT jobq.schedule('b-role', '* * * * *', 'q')});
sql(q{SELECT jobq.schedule('b-' || n, '* * * * *', 'q')
		FROM unnest('{zone,queue,locked,z}'::text[]) n;
	SELECT jobq.create_queue('lost');
	SELECT jobq.schedule('b-queue', '* * * * *', 'lost')}
);
# Simulate damage from a tzdata update and from manual changes.
sql(q{UPDATE jobq_internal.schedule SET timezone = 'Gone/Zone' WHERE name = 'b-zone';
	UPDATE jobq_internal.schedule SET queue_id = 99999 WHERE name = 'b-queue';
	DROP OWNED BY gone;
	DROP ROLE gone}
);
my $holder = JobqSession->new($node);
$holder->query(q{BEGIN});
$holder->query(q{SELECT 1 FROM jobq_internal.schedule WHERE name = 'b-locked' FOR UPDATE});
set_clock($tick - 1);
poll_until('the unlocked schedules are processed',
	q{SELECT count(*) = 4 FROM jobq.schedules WHERE last_outcome IS NOT NULL});
is(runs('b-z'), "enqueued $tick", 'a healthy schedule fires despite broken schedules');
is( sql(q{SELECT string_agg(name || ': ' || state || ', ' || last_error, '; ' ORDER BY name)
		FROM jobq.schedules WHERE last_outcome = 'failed'}
	),
	'b-queue: active, the schedule\'s queue no longer exists; '
	  . 'b-role: active, the role that created the schedule no longer exists; '
	  . 'b-zone: broken, unrecognized time zone "Gone/Zone"',
	'each broken schedule records its error');
is(runs('b-locked'), '', 'a locked schedule is skipped');
$holder->query('ROLLBACK');
poll_until('the unlocked schedule fires',
	q{SELECT last_outcome = 'enqueued' FROM jobq.schedules WHERE name = 'b-locked'});
is(runs('b-locked'), "enqueued $tick", 'a schedule fires once it is unlocked');
set_clock($tick + 59);
poll_until('the next minute is processed',
	qq{SELECT count(*) = 4 FROM jobq.schedules WHERE last_run_at = to_timestamp($tick + 60)});
my $log = slurp_file($node->logfile);
is(scalar(() = $log =~ /WARNING:  schedule "b-role" could not enqueue/g),
	1, 'a repeated schedule failure is logged only once');
# Repair the time zone.
sql(q{UPDATE jobq_internal.schedule SET timezone = 'Europe/Berlin' WHERE name = 'b-zone'});
$node->restart;
poll_until('the schedule becomes active',
	q{SELECT state = 'active' FROM jobq.schedules WHERE name = 'b-zone'});
pass('a schedule recovers once its time zone is valid again');
sql(q{SELECT jobq.unschedule(name) FROM jobq.schedules});

# The role that created a schedule must still be allowed to enqueue.
sql(q{CREATE ROLE maker; CREATE ROLE crew; CREATE ROLE member; GRANT crew TO member;
	SELECT jobq.create_queue('guarded'), jobq.grant_queue('guarded', 'maker', '{enqueue,manage}'),
		jobq.grant_queue('guarded', 'crew', '{manage}')}
);
next_tick(60);
sql(q{SET ROLE maker; SELECT jobq.schedule('r-maker', '* * * * *', 'guarded')});
sql(q{SET ROLE member; SELECT jobq.schedule('r-member', '* * * * *', 'guarded')});
sql(q{SELECT jobq.schedule('r-super', '* * * * *', 'guarded')});
# Advances the clock to the next minute, and returns each schedule's outcome.
sub next_minute
{
	$tick = next_multiple(60, 0);
	set_clock($tick + 1);
	poll_until(
		'the next minute is processed',
		qq{SELECT count(*) = 3 FROM jobq.schedules
			WHERE name LIKE 'r-%' AND last_run_at = to_timestamp($tick)}
	);
	return sql(
		q{SELECT string_agg(split_part(name, '-', 2) || ' ' || last_outcome, ', '
				ORDER BY name COLLATE "C")
			FROM jobq.schedules WHERE name LIKE 'r-%'}
	);
}
my $notice = sub { return ($node->psql('postgres', $_[0]))[2]; };
is( next_minute(),
	'maker enqueued, member enqueued, super enqueued',
	'schedules fire for roles with the manage privilege');
is($notice->(q{SELECT jobq.revoke_queue('guarded', 'maker', '{manage}')}),
	'', 'revoking the manage privilege raises no notice if the role can still enqueue');
is( next_minute(),
	'maker enqueued, member enqueued, super enqueued',
	'a schedule fires for a role with only the enqueue privilege');
like(
	$notice->(q{SELECT jobq.revoke_queue('guarded', 'maker', '{enqueue}')}),
	qr/^[^\n]*NOTICE:  queue "guarded" has schedules owned by role "maker" that can no longer enqueue jobs \(1 /,
	'revoke_queue() warns about schedules that can no longer enqueue');
sql(q{REVOKE crew FROM member});
my $jobs = sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'guarded'});
is( next_minute(),
	'maker failed, member failed, super enqueued',
	'a schedule fails after its role loses the privilege or membership');
is( sql(q{SELECT string_agg(DISTINCT detail, '; ' ORDER BY detail) FROM jobq.schedule_runs
		WHERE schedule LIKE 'r-m%' AND outcome = 'failed' AND job_id IS NULL}
	),
	'schedule owner "maker" does not have permission to enqueue to queue "guarded"; '
	  . 'schedule owner "member" does not have permission to enqueue to queue "guarded"',
	'the failed runs report the missing privilege');
is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'guarded'}),
	$jobs + 1, 'failed runs enqueue no jobs');
sql(q{SELECT jobq.grant_queue('guarded', 'maker', '{enqueue}'); GRANT crew TO member});
is( next_minute(),
	'maker enqueued, member enqueued, super enqueued',
	'schedules fire again once privileges are restored');
is(sql(q{SELECT count(last_error) FROM jobq.schedules WHERE name LIKE 'r-%'}),
	'0', 'a successful run clears last_error');
once_each('privileges');
sql(q{SELECT jobq.drop_queue('guarded', force => true);
	DROP OWNED BY maker, crew;
	DROP ROLE maker, crew, member}
);

# Crash after the job is enqueued but before the commit.
$tick = next_tick(60);
sql(q{SELECT jobq.schedule('crash', '* * * * *', 'q')});
my $lock = JobqSession->new($node);
$lock->query(q{SELECT pg_advisory_lock(hashtext('schedule-fired'))});
sql(q{ALTER SYSTEM SET jobq.debug_point = 'schedule-fired'});
set_clock($tick - 1);
my $pid = '';
poll_until(
	'the scheduler stops before its commit',
	sub {
		$pid = sql(
			q{SELECT a.pid FROM pg_locks l JOIN pg_stat_activity a USING (pid)
				WHERE l.locktype = 'advisory' AND NOT l.granted AND a.backend_type = 'jobq scheduler'}
		);
		return $pid ne '';
	});
sql(q{ALTER SYSTEM RESET jobq.debug_point});
is(runs('crash'), '', 'the run is invisible before the commit');
kill_process($pid);
$lock->close;
poll_until('the schedule fires',
	q{SELECT count(*) > 0 FROM jobq.schedule_runs WHERE schedule = 'crash'});
like(runs('crash'), qr/^enqueued $tick\b/, 'the interrupted run fires after the crash');
once_each('crash');
verify_ok($node);

# Create and drop schedules repeatedly, including from the schedule's own job.
sql(q{SELECT jobq.unschedule(name) FROM jobq.schedules;
	SELECT jobq.purge_queue('q');
	SELECT jobq.create_queue('own')}
);
sql(q{SELECT jobq.schedule('own', 'every 1 second', 'own')});
my $looper = JobqSession->new($node);
$looper->send(
	q{DO $$BEGIN FOR i IN 1 .. 2000 LOOP PERFORM jobq.schedule('loop', 'every 1 second', 'q');
		COMMIT;
		PERFORM jobq.unschedule('loop');
		COMMIT;
		END LOOP;
		END$$}
);
for (1 .. 3)
{
	is( sql(q{
		BEGIN;
		SELECT jobq.complete(job_id, token), jobq.unschedule('own'),
				jobq.schedule('own', 'every 1 second', 'own') IS NOT NULL
			FROM jobq.dequeue('own', wait => '50 s');
		COMMIT;}),
		't|t|t',
		'a job can drop and recreate its own schedule');
}
$looper->result;
is($looper->sqlstate, '00000',
	'repeated schedule() and unschedule() calls do not conflict with the scheduler');
once_each('loops');
sql(q{SELECT jobq.unschedule('own')});
is(sql(q{SELECT count(*) FROM jobq.schedule_runs}), '0', 'dropped schedules leave no run history');

# PREPARE must be rejected, because COMMIT PREPARED has no way to notify the scheduler.
my ($state) =
  sqlstate_of($node, q{BEGIN; SELECT jobq.schedule('p', '@daily', 'q'); PREPARE TRANSACTION 'p'});
is($state, '0A000', 'PREPARE after schedule() is rejected');
verify_ok($node);

# Fifty schedules that are due in an hour should cause no activity.
sql('CREATE DATABASE idle');
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q')}, 'idle');
set_clock(next_multiple(3600, 0) + 10);
sql(q{SELECT count(jobq.schedule('s' || n, '@hourly', 'q')) FROM generate_series(1, 50) n}, 'idle');
my $transactions =
  q{SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = 'idle'};
my $statements = q{SELECT count(*), max(query_start) FROM pg_stat_activity WHERE datname = 'idle'};
poll_until('the scheduler exits',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'idle'});
# Retry, because autovacuum can interfere.
my $quiet = sub {
	my $before = sql("$transactions; $statements");
	Time::HiRes::sleep(12);
	return sql("$transactions; $statements") eq $before;
};
becomes($quiet, 'an idle database runs no transactions for 12 seconds');
# The scheduler must still restart on time. A busy machine can be late, so try several hourly ticks.
my $in_time = sub {
	my $hour = next_multiple(3600, 5);
	my $runs =
	  "FROM jobq.schedule_runs WHERE outcome = 'enqueued' AND scheduled_at = to_timestamp($hour)";
	poll_until('the scheduler exits',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = 'idle'});
	set_clock($hour - 1);
	poll_until('all 50 schedules fire', "SELECT count(*) = 50 $runs", db => 'idle');
	return sql("SELECT bool_and(at < scheduled_at + interval '1 s') $runs", 'idle') eq 't';
};
becomes($in_time, 'schedules fire on time after the scheduler has exited', long => 1);
verify_ok($node, 'verify() passes in the idle database', 'idle');

# A restored copy fires no schedules until it is adopted, and then applies the missed-run policy.
$tick = next_tick(60);
sql(q{SELECT jobq.schedule('c-' || missed, '* * * * *', 'q', missed => missed)
	FROM unnest('{skip,last}'::text[]) missed}
);
sql('CREATE DATABASE copy');
my $dump = $node->data_dir . '/../copy.sql';
$node->command_ok([ 'pg_dump', '-f', $dump, $node->connstr('postgres') ], 'the dump succeeds');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $dump, $node->connstr('copy') ],
	'the restore succeeds');
set_clock($tick + 200);
poll_until('schedules fire in the original',
	qq{SELECT count(*) = 2 FROM jobq.schedules WHERE last_run_at > to_timestamp($tick + 100)});
is(sql('SELECT count(*) FROM jobq.schedule_runs', 'copy'),
	'0', 'schedules do not fire in an unadopted copy');
sql('SELECT jobq.adopt()', 'copy');
poll_until(
	'schedules fire in the adopted copy',
	'SELECT count(*) = 2 FROM jobq.schedules WHERE last_run_at IS NOT NULL',
	db => 'copy');
cmp_ok(
	sql(q{SELECT count(*) FROM jobq_internal.job WHERE headers ->> 'schedule' = 'c-last'}, 'copy'),
	'<=', 2, 'the adopted copy catches up on only the last missed run');
verify_ok($node, 'verify() passes in the copy', 'copy');
once_each('at the end');
$node->stop;

# Failover
my $first = jobq_node(
	'first',
	init => [ allows_streaming => 1 ],
	conf => "jobq.scheduler_idle_timeout = 2\n");
$first->backup('backup');
my $second = PostgreSQL::Test::Cluster->new('second');
$second->init_from_backup($first, 'backup', has_streaming => 1);
$second->start;
$first->safe_psql(
	'postgres',
	q{SELECT jobq.create_queue('q');
		SELECT jobq.schedule('f', 'every 1 second', 'q', missed => 'all');
		SELECT jobq.schedule('g', 'every 1 second', 'q')}
);
poll_until(
	'schedules fire on the primary',
	q{SELECT count(*) >= 4 FROM jobq.schedule_runs},
	node => $first);
poll_until(
	'the runs are replicated',
	q{SELECT count(*) >= 4 FROM jobq.schedule_runs},
	node => $second);
is($second->safe_psql('postgres', q{SELECT count(*) FROM jobq.schedule_next('@daily')}),
	'5', 'schedule_next() works on a standby');
is((sqlstate_of($second, q{SELECT jobq.schedule('h', '@daily', 'q')}))[0],
	'25006', 'schedule() fails on a standby');
$first->stop('immediate');
$second->promote;
my $at =
  $second->safe_psql('postgres', q{SELECT count(*) FROM jobq.schedule_runs WHERE schedule = 'f'});
poll_until(
	'schedules fire after promotion',
	"SELECT count(*) >= $at + 2 FROM jobq.schedule_runs WHERE schedule = 'f'",
	node => $second);
$second->safe_psql('postgres',
	q{SELECT jobq.schedule(name, cron, queue, enabled => false) FROM jobq.schedules});
once_each('failover', $second);
is( $second->safe_psql(
		'postgres',
		q{SELECT 1 + extract(epoch FROM max(i) - min(i)) = count(*)
			FROM (SELECT (headers ->> 'scheduled_at')::timestamptz AS i
				FROM jobq_internal.job WHERE headers ->> 'schedule' = 'f') x}
	),
	't',
	"missed => 'all' skips no runs across a failover");
verify_ok($second);
done_testing();
