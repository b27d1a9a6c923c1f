# pg_upgrade preserves all state. Jobs run without adopt(), and IDs and tokens keep increasing even
# though the timeline is reset to 1.
#
# Both servers run the same PostgreSQL version, unless JOBQ_OLD_SERVER points to an older
# installation (see test/packaging/pg-upgrade.sh).
use strict;
use warnings;

use Cwd;
use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

my $conf = "jobq.rescan_interval = 1s\njobq.scheduler_idle_timeout = 1s\nwal_level = replica\n";
# PostgreSQL 18 enables checksums by default, and pg_upgrade requires the clusters to match.
my @init = (extra => [ '--encoding=UTF8', '--locale=C', '--data-checksums' ]);
my $old =
  jobq_node('old', conf => $conf, init => \@init, initdb => 1, install => $ENV{JOBQ_OLD_SERVER});

# Promote twice, so that the old server's timeline ID is higher than the new server's.
for (1 .. 2)
{
	$old->stop;
	$old->set_standby_mode;
	$old->start;
	$old->promote;
}
poll_until('the old server is promoted', 'SELECT NOT pg_is_in_recovery()', node => $old);
$old->safe_psql('postgres', 'CHECKPOINT');
is($old->safe_psql('postgres', 'SELECT timeline_id FROM pg_control_checkpoint()'),
	'3', 'the old server is on timeline 3');

sub old { return sql(shift, 'postgres', $old); }

# Disables jobq and waits for its processes to exit, so that the tables stop changing.
sub disable
{
	my ($node) = @_;
	configure('jobq.enabled = off', $node);
	poll_until(
		'the scheduler and executors exit',
		q{SELECT count(*) = 0 FROM pg_stat_activity
			WHERE backend_type IN ('jobq scheduler', 'jobq executor')},
		node => $node);
	return;
}

# Save tokens so that we can use them after the upgrade.
old('CREATE TABLE claimed (job_id bigint, token bigint, what text)');

sub take
{
	my ($what, $queue, $n) = @_;
	$n //= 1;
	is( old("WITH d AS (INSERT INTO claimed
				SELECT job_id, token, '$what'
				FROM jobq.dequeue('$queue', $n, worker => 'w') RETURNING 1)
			SELECT count(*) FROM d"
		),
		$n,
		"jobs are claimed for case '$what'");
	return;
}

old(q{
	SELECT jobq.create_queue('dlq');
	SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '1 hour',
		keep_completed => '100 years');
	SELECT jobq.create_queue('routed', dead_letter_queue => 'dlq');
	SELECT jobq.create_queue('soon', backoff => 'fixed', backoff_base => '0 s')});
old(q{SELECT count(*) FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n))}
);
old(q{SELECT jobq.enqueue('q', run_at => '2100-01-01'); SELECT jobq.enqueue('routed')});
take('completed', 'q', 10);
take('failed', 'q', 10);
take('dead', 'q', 5);
take('half done', 'q');
take('fenced', 'q');
take('active', 'q', 10);
old(q{
	SELECT count(*) FROM (SELECT jobq.complete(job_id, token, '{"r": 1}') FROM claimed WHERE what = 'completed') x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'broken') FROM claimed WHERE what = 'failed') x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'hopeless', retry => false)
		FROM claimed WHERE what = 'dead') x;
	SELECT jobq.progress(job_id, token, '"half"') FROM claimed WHERE what = 'half done';
	SELECT jobq.fence('disk', token) FROM claimed WHERE what = 'fenced'});

# Create three groups: one leased and with a backlog, one blocked by a dead job, and one paused.
old(q{SELECT jobq.create_queue('orders', max_attempts => 1, lease => '1 hour')});
old(q{SELECT jobq.enqueue('orders', to_jsonb('b' || n), group_key => 'b') FROM generate_series(1, 2) n}
);
take('blocks', 'orders');
old(q{SELECT jobq.fail(job_id, token, 'broken') FROM claimed WHERE what = 'blocks'});
old(q{SELECT jobq.enqueue('orders', to_jsonb('a' || n), group_key => 'a') FROM generate_series(1, 3) n}
);
take('first of its group', 'orders');
old(q{SELECT jobq.pause_group('orders', 'c'); SELECT jobq.enqueue('orders', '"c1"', group_key => 'c')}
);
my $groups = q{SELECT string_agg(concat_ws(' ', group_key, state, jobs), ', ' ORDER BY group_key)
	FROM jobq.groups WHERE queue = 'orders'};
is( old($groups),
	'a leased 3, b blocked 1, c blocked 1',
	'setup created leased, blocked and paused groups');

# Jobs that are waiting for other jobs, for a batch, and for signals.
old(q{SELECT jobq.create_queue('chain')});
old(q{SELECT jobq.enqueue('chain', after => ARRAY[jobq.enqueue('chain')])});
old(q{SELECT jobq.enqueue('chain', batch => jobq.open_batch('chain'))});
old(q{SELECT jobq.create_queue('flow'); SELECT jobq.enqueue('flow', '"waits"')});
take('suspended', 'flow');
old(q{SELECT jobq.step(job_id, token, 'first', '1') FROM claimed WHERE what = 'suspended'});
old(q{SELECT jobq.suspend(job_id, token, 'go') FROM claimed WHERE what = 'suspended'});
old(q{SELECT jobq.signal(jobq.enqueue('flow', '"has its signal"'), 'go', '"early"')});

# Unique keys: one held by a live job, and one still reserved after its job has finished.
old(q{SELECT jobq.create_queue('keys'); SELECT jobq.enqueue('keys', unique_key => 'reserved', unique_for => '1 day')}
);
old(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('keys')});
my $keys =
  q{SELECT jobq.enqueue('keys', unique_key => 'live'), jobq.enqueue('keys', unique_key => 'reserved')};
my $same = old($keys);

# Limits, privileges, a paused queue, a handler, a schedule, and a once() key.
old(q{SELECT jobq.create_queue('narrow', concurrency => 1, lease => '1 hour');
	SELECT jobq.enqueue('narrow') FROM generate_series(1, 2)}
);
take('the only one', 'narrow');
old(q{CREATE ROLE maker SUPERUSER; SET ROLE maker; SELECT jobq.create_queue('made')});
old(q{CREATE ROLE producer; SELECT jobq.grant_queue('routed', 'producer', '{enqueue}')});
old(q{SELECT jobq.create_queue('paused'); SELECT jobq.enqueue('paused'); SELECT jobq.pause_queue('paused')}
);
old(q{
	CREATE TABLE handled (payload jsonb);
	CREATE FUNCTION public.handle(payload jsonb)
		RETURNS void LANGUAGE sql AS 'INSERT INTO public.handled VALUES (payload)';
	SELECT jobq.create_queue('inside');
	SELECT jobq.set_handler('inside', 'public.handle')});
old(q{SELECT jobq.stop_handlers()});
old(q{SELECT jobq.enqueue('inside', '"in the database"')});
old(q{SELECT jobq.create_queue('ticks'); SELECT jobq.schedule('tick', 'every 1 second', 'ticks')});
is(old(q{SELECT first FROM jobq.once('invoice')}), 't', 'once() records a key before the upgrade');
old(q{SELECT jobq.once_done('invoice', '12')});

# This delay and this lease expire during the upgrade. The new scheduler must find them on its own.
my $due = old(q{SELECT jobq.enqueue('soon', delay => '2 s')});
old(q{SELECT jobq.enqueue('soon')});
my $ended =
  old(q{SET jobq.async_dequeue = off; SELECT job_id FROM jobq.dequeue('soon', lease => '2 s')});

poll_until(
	'the schedule fires',
	'SELECT count(*) > 0 FROM jobq_internal.schedule_run',
	node => $old);
disable($old);
my $states = q{SELECT string_agg(DISTINCT state, ' ' ORDER BY state) FROM jobq.jobs};
is( old($states),
	'active completed dead delayed pending ready suspended',
	'setup created jobs in every state');
# Build a query that returns every row of every table, and all sequence values.
my $rows = old(
	q{
	SELECT string_agg(
		format('SELECT %L || row_to_json(t)::text AS row FROM %s t', relname || ' ', oid::regclass),
		' UNION ALL ')
	FROM pg_class
	WHERE relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND relkind = 'r'})
  . q{ UNION ALL SELECT concat_ws(' ', sequencename, last_value) }
  . q{FROM pg_sequences WHERE schemaname = 'jobq_internal' ORDER BY 1};
my $before = old($rows);
cmp_ok(scalar(split /\n/, $before), '>', 150, 'there are more than 150 rows to compare');
my $token = old('SELECT max(token) FROM claimed');
my $id = old('SELECT max(job_id) FROM jobq_internal.job_full');
my $tick = old('SELECT max(instant) FROM jobq_internal.schedule_run');
verify_ok($old, 'verify() passes on the old server');
old(slurp_file('test/lib/user_views.sql'));
my $version = $old->pg_version;
$old->stop;

sub upgrade
{
	my ($name, %opt) = @_;
	my $new = jobq_node(
		$name,
		conf => $conf,
		start => 0,
		preload => $opt{preload},
		init => \@init,
		initdb => 1);
	my $dir = PostgreSQL::Test::Utils::tempdir();
	my $cwd = getcwd();
	chdir $dir;
	command_ok(
		[
			$new->installed_command('pg_upgrade'), '--no-sync',
			($opt{link} ? '--link' : ()), '-d',
			$old->data_dir, '-D',
			$new->data_dir, '-b',
			$old->config_data('--bindir'), '-B',
			$new->config_data('--bindir'), '-s',
			$new->host, '-p',
			$old->port, '-P',
			$new->port
		],
		"$name: pg_upgrade from $version to " . $new->pg_version);
	chdir $cwd;
	$new->append_conf('postgresql.conf', "shared_preload_libraries = 'jobq'\njobq.enabled = off\n");
	$new->start;
	return $new;
}

# The first upgrade copies the files, so the old cluster can be reused for the second.
for my $try ([ 'preloaded', preload => 'jobq' ], [ 'not_preloaded', preload => '', link => 1 ])
{
	my ($name, %how) = @$try;
	my $new = upgrade($name, %how);
	my $sql = sub { return sql(shift, 'postgres', $new); };
	my $completed = sub {
		return $sql->("SELECT jobq.complete(job_id, token) FROM claimed WHERE what = '$_[0]'");
	};

	is($sql->('SELECT timeline_id FROM pg_control_checkpoint()'),
		'1', "$name: the timeline is reset to 1");
	$sql->('SELECT jobq_internal.compact_pg_depend()');
	dump_is_small_ok($new, 'postgres', "$name: views on jobq's views don't inflate a dump");
	my %after = map { $_ => 1 } split /\n/, $sql->($rows);
	is(join("\n", grep { !delete $after{$_} } split /\n/, $before),
		'', "$name: every row is preserved");
	is(join("\n", keys %after), '', "$name: no rows are added");
	verify_ok($new, "$name: verify() passes after the upgrade");

	# Avoid calling jobq functions here: the scheduler must start without being asked.
	$new->append_conf('postgresql.conf', "jobq.enabled = on\n");
	$new->reload;
	poll_until(
		"$name: the schedule resumes on its own",
		"SELECT max(instant) > '$tick' FROM jobq_internal.schedule_run",
		node => $new);
	poll_until(
		"$name: a queue's owner still cannot be dropped",
		q{SELECT count(*) = 1 FROM pg_shdepend WHERE refobjid = 'maker'::regrole},
		node => $new);
	poll_until(
		"$name: the scheduler promotes the due job",
		"SELECT count(*) = 1 FROM jobq_internal.ready WHERE job_id = $due",
		node => $new);
	poll_until(
		"$name: the scheduler reclaims the expired lease",
		"SELECT count(*) = 1 FROM jobq_internal.ready WHERE job_id = $ended AND attempt = 1",
		node => $new);

	is( $completed->('active'),
		join("\n", ('t') x 10),
		"$name: workers complete their jobs with the old tokens, without adopt()");
	my ($job, $new_token) = split /\|/, $sql->(q{SELECT job_id, token FROM jobq.dequeue('q')});
	ok($job, "$name: jobs can be claimed without adopt()");
	cmp_ok($new_token, '>', $token, "$name: tokens keep increasing");
	is($sql->("SELECT jobq.fence('disk', $new_token)"),
		'', "$name: a new token passes an existing fence");
	cmp_ok($sql->(q{SELECT jobq.enqueue('q')}), '>', $id, "$name: IDs keep increasing");
	is($sql->("SELECT jobq.complete($job, $new_token)"),
		't', "$name: a newly claimed job can be completed");
	is($sql->(q{SELECT jobq.redrive('q')}), '5', "$name: dead jobs can be redriven");

	is($sql->($groups), 'a leased 3, b blocked 1, c blocked 1',
		"$name: group states are preserved");
	is($completed->('first of its group'), 't', "$name: a group lease is still valid");
	$sql->(q{SELECT jobq.unblock_group('orders', 'b'); SELECT jobq.resume_group('orders', 'c')});
	my $next = q{SELECT string_agg(p, ' ' ORDER BY p)
		FROM (SELECT payload #>> '{}' AS p, jobq.complete(job_id, token)
			FROM jobq.dequeue('orders', 10)) x};
	is($sql->($next), 'a2 b1 c1', "$name: each group resumes with its next job");
	is($sql->($next), 'a3 b2', "$name: later jobs in each group stay in order");

	$sql->(q{SELECT jobq.close_batch(job_id) FROM jobq.dependencies WHERE state = 'open'});
	$sql->(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('chain')}) for 1 .. 4;
	is( $sql->(q{SELECT string_agg(state, ' ') FROM jobq.jobs WHERE queue = 'chain'}),
		'completed completed completed completed',
		"$name: pending jobs run after their dependencies");
	is($sql->(q{SELECT jobq.signal(job_id, 'go', '2') FROM claimed WHERE what = 'suspended'}),
		'woken', "$name: a suspended job gets its signal");
	is( $sql->(
			q{SELECT string_agg(concat_ws(' ', d.payload, steps, s.payload), ', ' ORDER BY d.job_id)
				FROM jobq.dequeue('flow', 10) d, jobq.suspend(job_id, token, 'go') s}
		),
		'"waits" {"first": 1} 2, "has its signal" {} "early"',
		"$name: steps and signals are preserved");

	is($sql->($keys), $same, "$name: unique keys still deduplicate");
	is($sql->(q{SELECT count(*) FROM jobq.dequeue('narrow')}),
		'0', "$name: an existing lease counts against the concurrency limit");
	is($completed->('the only one'),
		't', "$name: the active job in the concurrency-limited queue can be completed");
	is($sql->(q{SELECT count(*) FROM jobq.dequeue('narrow')}),
		'1', "$name: completing a job frees concurrency capacity");
	is((sqlstate_of($new, q{SET ROLE producer; SELECT jobq.enqueue('routed')}))[0],
		'00000', "$name: a role keeps its queue privileges");
	is((sqlstate_of($new, q{SET ROLE producer; SELECT jobq.enqueue('q')}))[0],
		'42501', "$name: a role gains no queue privileges");
	is($sql->(q{SELECT count(*) FROM jobq.dequeue('paused')}),
		'0', "$name: a paused queue stays paused");
	is($sql->(q{SELECT * FROM jobq.once('invoice')}), 'f|12', "$name: once() remembers its keys");
	is($sql->('SELECT count(*) FROM handled'), '0', "$name: handlers are still stopped");
	is($sql->('SELECT jobq.start_handlers()'), 't', "$name: handlers can be started");
	poll_until(
		"$name: a handler runs its job",
		q{SELECT count(*) = 1 FROM handled WHERE payload = '"in the database"'},
		node => $new);
	poll_until("$name: counters are exact", 'SELECT bool_and(exact) FROM jobq.queues',
		node => $new);
	verify_ok($new, "$name: verify() passes after running jobs");

	# Simulate a failover on the new server.
	my $highest =
	  $sql->(q{SET jobq.async_dequeue = off; SELECT max(token) FROM jobq.dequeue('q', 5)});
	$new->stop;
	$new->set_standby_mode;
	$new->start;
	$new->promote;
	poll_until("$name: the server is promoted", 'SELECT NOT pg_is_in_recovery()', node => $new);
	cmp_ok($sql->(q{SELECT min(token) FROM jobq.dequeue('q', 5)}),
		'>', $highest, "$name: tokens keep increasing after a failover");
	verify_ok($new, "$name: verify() passes at the end");
	server_alive_ok($new);
	is( $sql->(
			q{DROP SCHEMA user_views CASCADE; DROP EXTENSION jobq;
			SELECT count(*) FROM pg_namespace WHERE nspname ~ '^jobq'}),
		'0',
		"$name: the extension can be dropped");
	$new->stop;
}
server_alive_ok($old, 'the old server never crashed');
done_testing();
