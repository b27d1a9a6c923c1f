# Shared memory holds only hints. Losing a hint, getting it late or running out of space for it may
# slow things down, but must never lose a job.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node(
	'main',
	test => 1,
	conf => "jobq.rescan_interval = 1s\n"
	  . "jobq.max_queues = 6\n"
	  . "jobq.max_cursors = 16\n"
	  . "jobq.max_databases = 2\n"
	  . "jobq.scheduler_idle_timeout = 1s\n");

# Claims and completes all available jobs, and returns their IDs.
sub drain
{
	my ($queue) = @_;
	return split /\n/, sql(
		"SELECT job_id
			FROM (SELECT job_id, jobq.complete(job_id, token) AS ok
				FROM jobq.dequeue('$queue', 1000)) x
			WHERE ok"
	);
}

# Checks that the given job is eventually delivered.
sub comes_ok
{
	my ($queue, $id, $what) = @_;
	my @got;
	poll_until($what, sub { push @got, drain($queue); return scalar @got; });
	is("@got", $id, $what);
	return;
}

sub counts_ok
{
	my ($what) = @_;
	poll_until("$what: counters are exact",
		'SELECT bool_and(exact) FROM jobq.queues WHERE queue IN (\'p\', \'q\')');
	verify_ok($node, "$what: verify() passes");
	return;
}

# jobq gets no callback for COMMIT PREPARED, and by then the cursor has moved past the prepared job.
sql(q{SELECT jobq.create_queue('p', lease => '1 day', backoff => 'fixed', backoff_base => '0 s')});
for my $delay ('NULL', "'10 ms'")
{
	my $id = sql("BEGIN; SELECT jobq.enqueue('p', delay => $delay); PREPARE TRANSACTION 'enqueue'");
	sql(q{SELECT count(*) FROM jobq.enqueue_many('p', '[1, 2, 3, 4, 5]')});
	is(scalar(drain('p')), 5, 'other jobs can be claimed while an enqueue is prepared');
	is(scalar(drain('p')), 0, 'a prepared job cannot be claimed');
	my $waiter = JobqSession->new($node);
	$waiter->send(q{CALL jobq.wait('{p}', '1 hour')});
	poll_until(
		'the session is waiting',
		'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = ' . $waiter->pid);
	sql(q{COMMIT PREPARED 'enqueue'});
	is($waiter->result, 'p', 'COMMIT PREPARED of an enqueue wakes a waiter');
	comes_ok('p', $id, 'a job is delivered after COMMIT PREPARED');
	$waiter->close;
}
my $id = sql(q{BEGIN; SELECT jobq.enqueue('p'); PREPARE TRANSACTION 'enqueue'});
sql(q{ROLLBACK PREPARED 'enqueue'});
is(sql("SELECT count(*) FROM jobq.job($id)"), '0', 'ROLLBACK PREPARED of an enqueue leaves no job');
counts_ok('after prepared enqueues');

$id = sql(q{SELECT jobq.enqueue('p')});
sql("BEGIN; SELECT jobq.cancel($id); PREPARE TRANSACTION 'cancel'");
sql(q{SELECT jobq.enqueue('p')});
isnt((drain('p'))[0], $id, 'a job with a prepared cancel() is skipped');
sql(q{ROLLBACK PREPARED 'cancel'});
comes_ok('p', $id, 'a job is delivered after its prepared cancel() rolls back');

$id = sql(q{SELECT jobq.enqueue('p')});
my $token = sql(q{SELECT token FROM jobq.dequeue('p')});
sql("BEGIN; SELECT jobq.complete($id, $token); PREPARE TRANSACTION 'complete'");
sql(q{ROLLBACK PREPARED 'complete'});
is(sql("SELECT state FROM jobq.job($id)"),
	'active', 'a job stays active after its prepared complete() rolls back');
sql("BEGIN; SELECT jobq.complete($id, $token); PREPARE TRANSACTION 'complete'");
$node->stop('immediate');
$node->start;
is(sql("SELECT state FROM jobq.job($id)"),
	'active', 'a job with a prepared complete() is still active after a crash');
is(sql("SELECT jobq.extend($id, $token)"), 'ok',
	'extend() does not block on a prepared complete()');
sql(q{COMMIT PREPARED 'complete'});
is(sql("SELECT state FROM jobq.job($id)"),
	'completed', 'a prepared complete() can be committed after a crash');
sql(q{SELECT jobq.enqueue('p')});
is( (sqlstate_of($node, q{BEGIN; SELECT * FROM jobq.dequeue('p'); PREPARE TRANSACTION 'dequeue'}))
	[0],
	'0A000',
	'PREPARE after a dequeue is rejected');
is(scalar(drain('p')), 1, 'the rejected PREPARE releases the job');
# Shared memory also records whether a queue has rows in jobq_internal.step. After a restart, this
# hint is recomputed when the first job finishes, and must account for prepared transactions.
my @running = map { [ split /\|/ ] } split /\n/, sql(
	q{SELECT count(*) FROM jobq.enqueue_many('p', '[1, 2, 3]') \gset
		SELECT job_id, token FROM jobq.dequeue('p', 3)});
is(scalar @running, 3, 'three jobs are claimed');
sql("SELECT jobq.progress($running[0][0], $running[0][1], '1')");
sql("BEGIN; SELECT jobq.progress($running[1][0], $running[1][1], '2'); PREPARE TRANSACTION 'progress'"
);
$node->stop('immediate');
$node->start;
sql("SELECT jobq.complete($running[2][0], $running[2][1])");
sql(q{COMMIT PREPARED 'progress'});
sql("SELECT jobq.complete($_->[0], $_->[1])") for @running[ 0, 1 ];
is( sql("SELECT string_agg(progress::text, ',' ORDER BY job_id)
		FROM jobq.jobs WHERE job_id IN ($running[0][0], $running[1][0])"
	),
	'1,2',
	'progress from before a restart is in the history');
is(sql('SELECT count(*) FROM jobq_internal.step'), '0', 'finished jobs leave no step rows behind');
# An unrelated prepared transaction must not interfere.
sql(q{CREATE TABLE other (); BEGIN; INSERT INTO other DEFAULT VALUES; PREPARE TRANSACTION 'other'});
sql(q{BEGIN; SELECT jobq.enqueue('p'); PREPARE TRANSACTION 'enqueue'});
sql(q{COMMIT PREPARED 'enqueue'});
poll_until('the prepared job is claimed', sub { return scalar drain('p'); });
counts_ok('after two-phase commits');
sql(q{ROLLBACK PREPARED 'other'});

# A manually locked row is skipped, and found again once it is unlocked.
my $locker = JobqSession->new($node);
my ($first, $second) = split /\n/, sql(q{SELECT jobq.enqueue('p') FROM generate_series(1, 2)});
$locker->query("BEGIN; SELECT * FROM jobq_internal.ready WHERE seq = $first FOR UPDATE");
is(join(' ', drain('p')), $second, 'a locked ready ticket is skipped');
$locker->query('ROLLBACK');
comes_ok('p', $first, 'a ready job is delivered once its ticket is unlocked');
$first = sql(q{SELECT jobq.enqueue('p', delay => '1 hour')});
$locker->query("BEGIN; SELECT * FROM jobq_internal.delayed WHERE job_id = $first FOR UPDATE");
$second = sql(q{SELECT jobq.enqueue('p', delay => '1 hour')});
advance_clock('1 hour');
comes_ok('p', $second, 'a locked delayed ticket does not block other jobs');
$locker->query('ROLLBACK');
comes_ok('p', $first, 'a delayed job is promoted once its ticket is unlocked');
($first, $second) = split /\n/, sql(q{SELECT jobq.enqueue('p') FROM generate_series(1, 2)});
sql(q{SELECT jobq.dequeue('p', lease => '1 hour') FROM generate_series(1, 2)});
$locker->query("BEGIN; SELECT * FROM jobq_internal.lease WHERE $first = ANY (job_ids) FOR UPDATE");
advance_clock('1 hour');
comes_ok('p', $second, 'a locked lease does not block reclaiming other leases');
$locker->query('ROLLBACK');
comes_ok('p', $first, 'an expired lease is reclaimed once it is unlocked');
counts_ok('after manual row locks');

# Use more priorities than jobq.max_cursors allows for, with both new and retried jobs.
sql(q{SELECT jobq.create_queue('q', lease => '1 day', backoff => 'fixed', backoff_base => '0 s')});
sql(q{SELECT jobq.enqueue('q', to_jsonb(n), priority => n)
	FROM generate_series(40, 1, -1) n, generate_series(1, 2)}
);
is(sql(q{SELECT count(*) FROM (SELECT jobq.nack(job_id, token) FROM jobq.dequeue('q', 40)) x}),
	'40', 'half of the jobs are claimed and nacked');
my $order = sql(
	q{SELECT string_agg(priority::text, ' ' ORDER BY n)
		FROM (SELECT priority, row_number() OVER () n FROM jobq.dequeue('q', 33)) x}
);
is( $order,
	join(' ', map { ($_, $_) } 1 .. 16) . ' 17',
	'priority order holds with more priorities than cursors');
is(sql(q{SELECT count(*) FROM jobq.dequeue('q', 100)}),
	'47', 'all jobs are delivered with more priorities than cursors');
sql(q{SELECT jobq.enqueue('q', priority => 500)});
is(scalar(drain('q')), 1, 'out of cursors: a job with a new priority is delivered');
sql(q{SELECT jobq.enqueue('q', priority => 499)});
is(sql(q{CALL jobq.wait('{q}', '1 hour')}),
	'q', 'out of cursors: CALL wait sees a job with a new priority');
is(scalar(drain('q')), 1, 'out of cursors: the job that CALL wait reported can be claimed');
$locker->query(q{BEGIN; SELECT jobq.enqueue('q', priority => 498)});
sql(q{SELECT jobq.enqueue('q', priority => 498)});
is(scalar(drain('q')), 1, 'out of cursors: an uncommitted job is skipped');
$locker->query('COMMIT');
is(scalar(drain('q')), 1, 'out of cursors: a skipped job is delivered after its commit');
sql(q{SELECT count(*) FROM (SELECT jobq.complete_many(array_agg(job_id), array_agg(l.token))
	FROM jobq_internal.lease l, unnest(l.job_ids) u (job_id)) x}
);
counts_ok('after many priorities');

# Create more queues than there are shared memory slots (jobq.max_queues).
my @many = map { "many$_" } 1 .. 9;
sql(join ';',
	map {
		"SELECT jobq.create_queue('$_', lease => '1 day', backoff => 'fixed', backoff_base => '0 s')"
	} @many);
for my $round (1, 2)
{
	for my $queue (@many)
	{
		my $now = sql("SELECT jobq.enqueue('$queue')");
		my ($job, $t) = split /\|/, sql("SELECT job_id, token FROM jobq.dequeue('$queue')");
		is($job, $now, "$queue, round $round: the job is claimed");
		my $soon = sql("SELECT jobq.enqueue('$queue', delay => '20 ms')");
		is(sql("SELECT jobq.nack($job, $t)"), 'retry', "$queue: nack() schedules a retry");
		is(sql("CALL jobq.wait('{$queue}', '1 hour')"),
			$queue, "$queue: CALL wait reports the queue");
		my @got;
		poll_until("$queue: two jobs are delivered",
			sub { push @got, drain($queue); return @got >= 2; });
		is( join(' ', sort @got),
			join(' ', sort $now, $soon),
			"$queue: the retried and delayed jobs are delivered");
	}
}
sql("SELECT jobq.enqueue('many9') FROM generate_series(1, 3)");
sql(q{SELECT job_id FROM jobq.dequeue('many9', lease => '1 hour')});
is(sql(q{SELECT ready || ' ' || active FROM jobq.queues WHERE queue = 'many9'}),
	'2 1', 'jobq.queues has counts for a queue without a slot');
advance_clock('1 hour');
my $seen = 0;
poll_until(
	'an expired lease is reclaimed in a queue without a slot',
	sub { $seen += drain('many9'); return $seen == 3; });
my $waiter = JobqSession->new($node);
$waiter->send(q{SELECT job_id FROM jobq.dequeue('many9', wait => '1 hour')});
poll_until('the session is waiting',
	'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = ' . $waiter->pid);
$id = sql(q{SELECT jobq.enqueue('many9')});
is($waiter->result, $id, 'a waiter gets a job from a queue without a slot');
$waiter->close;

# Limits also apply to a queue without a shared memory slot, and claims still don't block each
# other.
my $take = sub { "SELECT count(*) FROM jobq.dequeue('$_[0]', 10)" };
sql(q{SELECT jobq.enqueue_many(q, '[1, 2, 3, 4]') FROM unnest('{many1,many7,many8}'::text[]) q});
sql(q{SELECT jobq.alter_queue('many7', rate_limit => 1)});
is((sqlstate_of($node, $take->('many7')))[0], '53400', 'a rate-limited queue requires a slot');
is(sql(q{BEGIN; SELECT queue FROM jobq.dequeue_any('{many7,many1}'); ROLLBACK}),
	'many1', 'a claim on several queues skips it');
sql(q{SELECT jobq.alter_queue('many1', concurrency => 2, limit_name => 'api')});
is($locker->query('BEGIN; ' . $take->('many1')),
	'2', 'a queue with a slot can claim up to its shared limit');
sql(q{SELECT jobq.alter_queue('many8', concurrency => 2, limit_name => 'api')});
is(sql($take->('many8')), '0', 'a shared limit also applies to a queue without a slot');
is($locker->query('ROLLBACK; BEGIN; ' . $take->('many8')),
	'2', 'a queue without a slot can use freed capacity');
is(sql($take->($_)),
	'0', "$_: an uncommitted claim on a queue without a slot counts against the shared limit")
  for qw(many1 many8);
sql(q{SELECT jobq.alter_queue('many8', limit_name => 'other')});
is(sql($take->('many8')), '0', 'an uncommitted claim still counts after limit_name changes');
verify_ok($node, 'verify() passes with more queues than slots');

# Drop some queues, so that many8 gets a shared memory slot while its claim is still uncommitted.
sql("SELECT jobq.drop_queue('$_', force => true)") for @many[ 0 .. 6 ];
poll_until('the remaining queues get slots', q{SELECT bool_and(exact) FROM jobq.queues});
is(sql($take->('many8')), '0', 'an uncommitted claim still counts after its queue gets a slot');
$locker->query('COMMIT');
$locker->close;
is(sql($take->('many8')), '0', 'the claimed jobs count against the limit after commit');
verify_ok($node, 'verify() passes after dropping queues');

# Install jobq in more databases than jobq.max_databases allows.
sql("CREATE DATABASE $_") for qw(two three);
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('x'); SELECT jobq.enqueue('x')}, 'two');
my ($state, $message) = sqlstate_of($node, 'CREATE EXTENSION jobq', 'three');
is($state, '53400', 'exceeding max_databases raises an error');
like($message, qr/HINT:.*jobq\.max_databases/s, 'the hint mentions jobq.max_databases');
is(sql(q{SELECT count(*) FROM jobq.dequeue('x')}, 'two'),
	'1', 'databases within the limit keep working');
verify_ok($node, 'verify() passes in the second database', 'two');
sql('DROP DATABASE two WITH (FORCE)');
poll_until('dropping a database frees its slot',
	sub { my ($rc) = $node->psql('three', 'CREATE EXTENSION jobq'); return $rc == 0; });
sql(q{SELECT jobq.create_queue('x'); SELECT jobq.enqueue('x', delay => '20 ms')}, 'three');
poll_until(
	'a scheduler runs in the third database',
	q{SELECT ready = 1 FROM jobq.queues},
	db => 'three');
verify_ok($node, 'verify() passes in the third database', 'three');
server_alive_ok($node);
$node->stop;

# Even with rescans disabled, late commits, rolled-back claims and savepoints must not strand a job.
my $off = jobq_node('off', conf => "jobq.rescan_interval = 0\nmax_connections = 40\n");
$off->safe_psql(
	'postgres',
	q{SELECT jobq.create_queue('l',
		max_attempts => 1000000, backoff => 'fixed', backoff_base => '0 s', lease => '2 s')}
);
my $dir = PostgreSQL::Test::Utils::tempdir();
my %script = (
	slow => [
		2, q{
		\set ms random(1, 300)
		BEGIN;
		SELECT jobq.enqueue('l', priority => n) FROM generate_series(1, 2) n;
		\sleep :ms ms
		END;}
	],
	undone => [
		1, q{
		BEGIN;
		SELECT jobq.enqueue('l', priority => 1);
		SAVEPOINT a;
		SELECT jobq.enqueue('l', priority => 2);
		ROLLBACK TO a;
		SELECT jobq.enqueue('l', priority => 2);
		END;}
	],
	fast => [
		3, q{
		\set prio random(1, 2)
		SELECT count(*) FROM jobq.enqueue_many('l', '[1, 2, 3, 4, 5, 6]', priority => :prio);}
	],
	delayed => [
		1, q{
		SELECT count(*) FROM jobq.enqueue_many('l', '[1, 2, 3]', delay => '20 ms');}
	],
	done => [
		6, q{
		SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('l', 5)) x;}
	],
	back => [
		2, q{
		\set ms random(1, 30)
		BEGIN;
		SELECT count(*) FROM jobq.dequeue('l', 4);
		\sleep :ms ms
		ROLLBACK;}
	],
	savepoint => [
		2, q{
		BEGIN;
		SAVEPOINT a;
		SELECT count(*) FROM jobq.dequeue('l', 3);
		ROLLBACK TO a;
		SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('l', 2)) x;
		END;}
	],
	again => [
		1, q{
		SELECT count(*) FROM (SELECT jobq.nack(job_id, token) FROM jobq.dequeue('l', 2)) x;
		SELECT count(*) FROM (SELECT jobq.release(job_id, token) FROM jobq.dequeue('l', 2)) x;}
	],
	lost => [
		1, q{
		SELECT count(*) FROM jobq.dequeue('l', 1, lease => '100 ms');}
	]);
# With few jobs and many rollbacks, every job repeatedly hits the rollback limit and is charged an
# attempt. Most jobs become suspects, and some fail permanently.
my %poison = (
	poison_back => [
		8, q{
		BEGIN;
		SELECT count(*) FROM jobq.dequeue('l', 2);
		ROLLBACK;}
	],
	poison_one => [
		1, q{
		SELECT count(*) FROM jobq.enqueue_many('l', '[1, 2]');}
	],
	poison_done => [
		2, q{
		SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('l')) x;}
	]);

sub load_ok
{
	my ($what, $transactions, %scripts) = @_;
	my $seed = int(rand(2**31));
	note("$what: seed $seed");
	my @files;
	for my $name (sort keys %scripts)
	{
		(my $text = $scripts{$name}[1]) =~ s/^\s+//mg;
		append_to_file("$dir/$name.sql", "$text\n");
		push @files, '-f', "$dir/$name.sql\@$scripts{$name}[0]";
	}
	{
		local $ENV{PGHOST} = $off->host;
		local $ENV{PGPORT} = $off->port;
		command_ok(
			[
				$off->installed_command('pgbench'),
				'-n', '-c', '12', '-j', '2', '-t', $transactions, "--random-seed=$seed", @files,
				'postgres'
			],
			"$what: pgbench succeeds");
	}
	my $live = q{SELECT count(*) FROM jobq_internal.job};
	poll_until(
		"$what: all jobs finish",
		sub {
			# Loop, because a dequeue may return just one suspect.
			$off->safe_psql(
				'postgres',
				q{DO $$ BEGIN LOOP PERFORM jobq.complete(job_id, token) FROM jobq.dequeue('l', 1000);
					EXIT WHEN NOT FOUND;
					COMMIT;
					END LOOP;
					END $$}
			);
			return $off->safe_psql('postgres', $live) == 0;
		})
	  or diag(
		$off->safe_psql(
			'postgres',
			q{SELECT state, priority, attempt, job_id
				FROM jobq.jobs WHERE state IN ('ready', 'delayed', 'active') LIMIT 20}
		));
	is($off->safe_psql('postgres', $live), '0', "$what: no job is stranded");
	return;
}
load_ok('mixed', 200, %script);
load_ok('rollbacks', 300, %poison);
my @failed = grep { /ERROR:/ } split /\n/, slurp_file($off->logfile);
is("@failed", '', 'no statement failed under load');
is( $off->safe_psql('postgres', q{SELECT enqueued_total - completed_total - dead FROM jobq.queues}),
	'0',
	'every enqueued job is counted as completed or dead');
cmp_ok($off->safe_psql('postgres', q{SELECT completed_total FROM jobq.queues}),
	'>', 1000, 'the workload completed more than 1,000 jobs');
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues', node => $off);
verify_ok($off, 'verify() passes after the workload');
server_alive_ok($off);
$off->stop;

# The launcher starts a scheduler while CREATE EXTENSION is uncommitted. The scheduler does not find
# the extension and exits. Another one must still start after the commit.
my $new =
  jobq_node('new', conf => "jobq.enabled = off\nlog_min_messages = debug1\n", extension => 0);
my $creator = JobqSession->new($new);
$creator->query('BEGIN; CREATE EXTENSION jobq');
$new->safe_psql('postgres', 'ALTER SYSTEM SET jobq.enabled = on');
$new->reload;
poll_until(
	'the first scheduler exits',
	sub {
		return slurp_file($new->logfile) =~ /"jobq scheduler" \(PID \d+\) exited with exit code 0/;
	});
$creator->query('COMMIT');
becomes(
	q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'},
	'a scheduler starts once CREATE EXTENSION commits',
	node => $new);
$creator->close;
verify_ok($new, 'verify() passes in the new installation');
$new->stop;

# The tightest race: a ticket becomes claimable after a claim has scanned past it, but before that
# claim advances the cursor. We use a debug point to stop the claim there.
$node = jobq_node('debug', conf => "jobq.rescan_interval = 0\n");
subtest 'a ticket becomes claimable behind a running claim' => sub {
	need_debug_points();
	sql(q{SELECT jobq.create_queue('q')});
	my ($early, $holder, $claimer) = map { JobqSession->new($node) } 1 .. 3;
	$claimer->query(q{SET jobq.debug_point = 'claim-took'});
	for my $case ('late commit', 'rolled-back claim', 'rolled back to a savepoint')
	{
		my $behind;
		if ($case eq 'late commit')
		{
			$early->query('BEGIN');
			$behind = $early->query(q{SELECT jobq.enqueue('q')});
		}
		else
		{
			$behind = $early->query(q{SELECT jobq.enqueue('q')});
			$early->query('BEGIN; SAVEPOINT a');
			is($early->query(q{SELECT job_id FROM jobq.dequeue('q')}),
				$behind, "$case: the first job is claimed");
		}
		sql(q{SELECT jobq.enqueue('q') FROM generate_series(1, 3)});
		$holder->query(q{SELECT pg_advisory_lock(hashtext('claim-took'))});
		$claimer->send(q{SELECT count(*) FROM jobq.dequeue('q', 3)});
		poll_until("$case: the claim stops after its first ticket",
			'SELECT wait_event = \'advisory\' FROM pg_stat_activity WHERE pid = ' . $claimer->pid);
		$early->query(
			  $case eq 'late commit' ? 'COMMIT'
			: $case eq 'rolled-back claim' ? 'ROLLBACK'
			: 'ROLLBACK TO a');
		$holder->query(q{SELECT pg_advisory_unlock(hashtext('claim-took'))});
		is($claimer->result, '3', "$case: the running claim gets the later jobs");
		is($holder->query(q{SELECT job_id FROM jobq.dequeue('q', 10)}),
			$behind, "$case: the next claim gets the skipped job");
		$early->query('COMMIT') if $case =~ /savepoint/;
	}
	$_->close for $early, $holder, $claimer;
	poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
	verify_ok($node, 'verify() passes after the cursor races');
	server_alive_ok($node);
};

subtest 'concurrent claims reserve ticket ranges' => sub {
	need_debug_points();
	my ($holder, $slow) = map { JobqSession->new($node) } 1 .. 2;
	my $take = sub { "SELECT string_agg(payload::text, ' ') FROM jobq.dequeue('busy', $_[0])" };
	my $enqueue =
	  sub { "SELECT count(jobq.enqueue('busy', to_jsonb(n))) FROM generate_series($_[0], $_[1]) n" };
	my $stop_at = sub {
		my ($point, $jobs) = @_;
		$slow->query("SET jobq.debug_point = '$point'");
		$holder->query("SELECT pg_advisory_lock(hashtext('$point'))");
		$slow->send($take->($jobs));
		poll_until("a claim stops at $point",
			q{SELECT wait_event = 'advisory' FROM pg_stat_activity WHERE pid = } . $slow->pid);
	};
	my $go_on = sub { $holder->query('SELECT pg_advisory_unlock_all()'); return $slow->result; };
	# Run two overlapping claims for one job each. The contention makes later claims reserve ranges.
	my $overlap = sub { $stop_at->('claim-took', 1); sql($take->(1)); $go_on->(); };

	sql(q{SELECT jobq.create_queue('busy', lease => '1 day')});
	sql($enqueue->(1, 14));
	# Restart, so that the cursor does not know the highest ticket position, which is normally
	# published at commit.
	$_->close for $holder, $slow;
	$node->restart;
	($holder, $slow) = map { JobqSession->new($node) } 1 .. 2;
	$overlap->();
	$stop_at->('claim-reserved', 3);
	is(sql($take->(2)), '6 7', "a claim starts after another claim's reserved range");
	is($go_on->(), '3 4 5', 'a claim gets the jobs in its reserved range');

	$stop_at->('claim-reserved', 2);
	is(sql($take->(1)), '10', 'a claim skips a second reserved range');
	sql('SELECT pg_cancel_backend(' . $slow->pid . ')');
	$slow->result;
	is($slow->sqlstate, '57014', 'the reserving claim is cancelled');
	$holder->query('SELECT pg_advisory_unlock_all()');
	is(sql($take->(1)) . ' ' . sql($take->(2)),
		'8 9 11', "jobs from a cancelled claim's range are delivered next");

	$stop_at->('claim-reserved', 2);
	is(sql($take->(10)),
		'14 12 13', "a claim that needs more jobs steals from a stalled claim's range");
	is($go_on->(), '', 'the stalled claim gets no jobs');

	sql($enqueue->(1, 3));
	$holder->query('BEGIN; ' . $enqueue->(4, 4));
	sql($enqueue->(5, 5));
	sql(q{SELECT setval('jobq_internal.job_block_seq', last_value + 1000000000)
		FROM jobq_internal.job_block_seq}
	);
	sql(q{SELECT count(jobq.enqueue('q')) FROM generate_series(1, 300)});
	sql($enqueue->(6, 8));
	$overlap->();
	is(sql($take->(3)), '3 5 6', 'ranges span a large gap in the IDs');
	$holder->query('COMMIT');
	is(sql($take->(2)), '4 7', 'a job committed late into a scanned range is delivered first');
	is(sql($take->(5)), '8', 'no job is left behind');

	$_->close for $holder, $slow;
	poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
	verify_ok($node, 'verify() passes after range reservations');
};
$node->stop;
done_testing();
