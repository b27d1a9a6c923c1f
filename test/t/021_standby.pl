# A standby shows the queues but rejects writes. After promotion it runs jobs with new tokens, even
# if it was lagging. A physical copy runs no jobs while jobq.enabled is off.
use strict;
use warnings;

use Jobq;
use JobqSession;
use JobqCalls;
use PostgreSQL::Test::Utils;
use Test::More;

my $conf =
	"jobq.rescan_interval = 1s\n"
  . "jobq.scheduler_idle_timeout = 1h\n"
  . "autovacuum = off\n"
  . "wal_receiver_status_interval = 1\n"
  . "wal_retrieve_retry_interval = 100ms\n";
my $first = jobq_node('first', conf => $conf, init => [ allows_streaming => 1 ]);
my $processes = q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'};

$first->safe_psql(
	'postgres', q{
	SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '0 s');
	SELECT jobq.create_queue('late')});
$first->safe_psql(
	'postgres',
	q{SELECT count(*)
		FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n))}
);
$first->safe_psql(
	'postgres',
	q{SELECT jobq.create_queue('chain');
		SELECT jobq.enqueue('chain', after => ARRAY[jobq.open_batch('chain')])}
);
my ($id, $token) = split /\|/,
  $first->safe_psql('postgres',
	q{SET jobq.async_dequeue = off; SELECT job_id, token FROM jobq.dequeue('q')});
$first->backup('backup');

sub standby
{
	my ($name, $of, $backup) = @_;
	my $node = PostgreSQL::Test::Cluster->new($name);
	$node->init_from_backup($of, $backup, has_streaming => 1);
	$node->start;
	return $node;
}

# Disconnects a standby, so that it never sees the primary's later changes.
sub cut_off
{
	my ($node) = @_;
	$node->append_conf('postgresql.conf', "primary_conninfo = ''\n");
	$node->reload;
	poll_until(
		'the standby stops streaming',
		'SELECT count(*) = 0 FROM pg_stat_wal_receiver',
		node => $node);
	return;
}

my $second = standby('second', $first, 'backup');
$first->wait_for_catchup($second);

# The views match the primary's, and calls that write fail without waiting.
for my $view (qw(queues jobs dependencies groups workers dead_letters))
{
	my $query = "SELECT row_to_json(v) FROM (SELECT * FROM jobq.$view ORDER BY 1, 2) v";
	if ($view eq 'queues')
	{
		# Omit totals, which are per server, and ages, which keep changing.
		$query = q{SELECT queue, paused, ready, delayed, pending, active, dead, max_attempts, lease
			FROM jobq.queues ORDER BY 1};
	}
	is( $second->safe_psql('postgres', $query),
		$first->safe_psql('postgres', $query),
		"view $view matches the primary");
}
# The read-only functions are those listed here plus all non-volatile ones.
my %reads =
  map { $_ => 1 }
  qw(clock events explain_queue metric_values metrics problems _problems queue_counts _queue_flow
  _interrupt_wait _is_running _require _require_unchanged), split /\n/, $first->safe_psql(
	'postgres', q{SELECT proname FROM pg_proc
		WHERE pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) AND provolatile <> 'v'});
# set_shard() would fail for a different reason: the database already has jobs.
my @calls = grep { $_->[0] ne 'set_shard' } jobq_calls($first);
my $batch = $first->safe_psql('postgres', 'SELECT job_id FROM jobq_internal.member WHERE in_after');
$_->[1] = "SELECT jobq.$_->[0]($batch)" for grep { $_->[0] =~ /^(batch|members)$/ } @calls;
my $reader = JobqSession->new($second);
for (@calls)
{
	my ($name, $call) = @$_;
	$call =~ s/'q'\)$/'q', wait => '1 hour')/ if $name =~ /dequeue$/;
	$call =~ s/\)$/, '1 hour')/ if $name eq 'wait';
	is( $reader->state($call),
		$reads{$name} ? '00000' : '25006',
		"$name() runs on a standby only if it is read-only");
}
$reader->close;
is($second->safe_psql('postgres', "SELECT state FROM jobq.job($id)"),
	'active', 'job() works on a standby');
verify_ok($second, 'verify() passes on the standby');
is($second->safe_psql('postgres', $processes), '0', 'no jobq process runs during recovery');

# The same calls are rejected in a read-only transaction on the primary.
$reader = JobqSession->new($first);
for (@calls)
{
	my ($name, $call) = @$_;
	next if $name =~ /^_?wait/;    # cannot run in a transaction block
	is( $reader->state("BEGIN READ ONLY; $call; ROLLBACK"),
		$reads{$name} ? '00000' : '25006',
		"$name() runs in a read-only transaction only if it never writes");
}
$reader->close;

# A standby leaves due jobs and expired leases alone until it is promoted.
my $due = $first->safe_psql('postgres', q{SELECT jobq.enqueue('late', delay => '1 day')});
my $short =
  $first->safe_psql('postgres', q{SELECT job_id FROM jobq.dequeue('q', lease => '1 day')});
# Backdate both by hand, so that the primary's scheduler does not notice.
$first->safe_psql(
	'postgres', qq{
	UPDATE jobq_internal.delayed SET visible_at = now() - interval '1 s' WHERE job_id = $due;
	UPDATE jobq_internal.lease SET lease_until = now() - interval '1 s' WHERE $short = ANY (job_ids)});
$first->wait_for_catchup($second);
cut_off($second);

# Make the primary issue tokens from blocks that the standby does not know about.
my $highest = $token;
my $unseen;
for (1 .. 3)
{
	$first->restart;
	($unseen, $highest) = split /\|/,
	  $first->safe_psql('postgres', q{SELECT job_id, token FROM jobq.dequeue('q')});
}
is( $second->safe_psql(
		'postgres', "SELECT count(*) FROM jobq.jobs WHERE job_id = $unseen AND state = 'ready'"),
	'1',
	'the standby has not seen the latest dequeue');
my $seen =
  $second->safe_psql('postgres', "SELECT count(*) FROM jobq_internal.delayed WHERE job_id = $due");
my $given = $first->safe_psql(
	'postgres',
	q{SELECT max(job_id)
		FROM jobq.enqueue_many('chain', (SELECT jsonb_agg(n) FROM generate_series(1, 600) n))}
);
$first->stop('immediate');

is($second->safe_psql('postgres', $processes),
	'0', 'no jobq process starts on the standby when the primary fails');
is($second->safe_psql('postgres', "SELECT state FROM jobq.job($due)"),
	'delayed', 'the due job stays delayed on the standby')
  if $seen;
my $session = JobqSession->new($second);
$session->query('SELECT count(*) FROM jobq.queues');
$second->promote;
poll_until(
	'the launcher runs after the promotion',
	q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'jobq launcher'},
	node => $second);
poll_until('the due job is ready', "SELECT state = 'ready' FROM jobq.job($due)", node => $second);
poll_until(
	'the expired lease is reclaimed',
	"SELECT state = 'ready' AND attempt = 1 FROM jobq.job($short)",
	node => $second);
poll_until('the counters are exact', 'SELECT bool_and(exact) FROM jobq.queues', node => $second);
verify_ok($second, 'verify() passes after promotion');

# IDs issued by the old primary must not be reused.
my $next_id = $second->safe_psql('postgres', q{SELECT jobq.enqueue('chain')});
cmp_ok($next_id, '>', $given, 'new IDs exceed the IDs that the standby never saw');
cmp_ok($next_id, '<', 2**45, 'IDs still fit in 45 bits after promotion');

# A session opened during recovery can now write.
my ($job, $new) = split /\|/, $session->query(q{SELECT job_id, token FROM jobq.dequeue('q')});
ok($job, 'a session opened before promotion can claim a job');
cmp_ok($new, '>', $highest, 'new tokens exceed the tokens that the standby never saw');
is($session->query("SELECT jobq.complete($job, $new)"),
	't', 'a session opened before promotion can complete a job');
$session->close;
is($second->safe_psql('postgres', "SELECT jobq.complete($id, $token)"),
	't', 'a replicated lease is valid after promotion');
is((sqlstate_of($second, "SELECT jobq.complete($unseen, $highest)"))[0],
	'JQ001', 'an unreplicated lease is invalid after promotion');
is($second->safe_psql('postgres', "SELECT state FROM jobq.job($unseen)"),
	'ready', 'a job with an unreplicated lease is ready again');
$highest = $second->safe_psql('postgres',
	q{SET jobq.async_dequeue = off; SELECT max(token) FROM jobq.dequeue('q', 10)});

# Fail over to a second lagging standby.
$second->backup('backup2');
my $third = standby('third', $second, 'backup2');
$second->wait_for_catchup($third);
cut_off($third);
for (1 .. 2)
{
	$second->restart;
	my $next = $second->safe_psql('postgres', q{SELECT token FROM jobq.dequeue('q')});
	cmp_ok($next, '>', $highest, 'tokens increase across a restart');
	$highest = $next;
}
my $lost = $second->safe_psql(
	'postgres',
	q{SELECT max(job_id)
		FROM jobq.enqueue_many('chain', (SELECT jsonb_agg(n) FROM generate_series(1, 600) n))}
);
$second->stop('immediate');
$third->promote;
poll_until('the third server is promoted', q{SELECT NOT pg_is_in_recovery()}, node => $third);
# The second server issued this ID, and the third has not issued any yet.
is((sqlstate_of($third, "SELECT jobq.enqueue('chain', after => ARRAY[$lost])"))[0],
	'42704', 'a dependency on a job lost in the failover is rejected');
is( (   sqlstate_of(
			$third, "SELECT jobq.enqueue('chain', after => ARRAY[$lost], after_dead => 'run')"))[0],
	'00000',
	"a dependency on a lost job is accepted with after_dead => 'run'");
my @jobs = split /\n/, $third->safe_psql('postgres', q{SELECT token FROM jobq.dequeue('q', 5)});
cmp_ok($jobs[0], '>', $highest, 'tokens increase across a second failover');
poll_until(
	'the third server starts a scheduler',
	q{SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'},
	node => $third);

# Fail over a third time, to a standby that has caught up.
$third->backup('backup3');
my $fourth = standby('fourth', $third, 'backup3');
$third->wait_for_catchup($fourth);
$highest = $third->safe_psql('postgres', q{SELECT max(token) FROM jobq.dequeue('q', 5)});
$third->wait_for_catchup($fourth);
$third->stop;
$fourth->promote;
poll_until('the fourth server is promoted', q{SELECT NOT pg_is_in_recovery()}, node => $fourth);
cmp_ok($fourth->safe_psql('postgres', q{SELECT min(token) FROM jobq.dequeue('q', 5)}),
	'>', $highest, 'tokens increase across a third failover');
poll_until(
	'the counters become exact on the fourth server',
	'SELECT bool_and(exact) FROM jobq.queues',
	node => $fourth);
verify_ok($fourth, 'verify() passes after all failovers');
server_alive_ok($_) for $first, $second, $third, $fourth;

# A physical copy with jobq.enabled = off must not run the original's jobs.
$fourth->safe_psql('postgres', q{SELECT jobq.enqueue('late', delay => '50 ms')});
$fourth->backup('backup4');
my $copy = PostgreSQL::Test::Cluster->new('copy');
$copy->init_from_backup($fourth, 'backup4');
$copy->append_conf('postgresql.conf', "jobq.enabled = off\n");
$copy->start;
for my $call (
	q{SELECT * FROM jobq.dequeue('q')},
	q{SELECT * FROM jobq.dequeue('q', wait => '1 hour')},
	q{SELECT * FROM jobq.complete_and_dequeue(NULL, NULL, 'q')},
	q{CALL jobq.wait('{q}', '1 hour')})
{
	my ($state, $message) = sqlstate_of($copy, $call);
	is($state, '55000', "rejected while jobq is disabled: $call");
	like($message, qr/HINT:.*jobq\.enabled/s, 'the hint mentions jobq.enabled');
}
my $later = $copy->safe_psql('postgres', q{SELECT jobq.enqueue('late', delay => '10 ms')});
is( $copy->safe_psql(
		'postgres', q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}),
	'0',
	'no scheduler runs while jobq is disabled');
is($copy->safe_psql('postgres', "SELECT state FROM jobq.job($later)"),
	'delayed', 'a job can be enqueued but is not promoted while jobq is disabled');
verify_ok($copy, 'verify() passes on the copy');
$session = JobqSession->new($copy);
is($session->query('SHOW jobq.enabled'), 'off', 'a new session sees jobq.enabled = off');
$copy->append_conf('postgresql.conf', "jobq.enabled = on\n");
$copy->reload;
poll_until(
	'the job is promoted once jobq is enabled',
	"SELECT state = 'ready' FROM jobq.job($later)",
	node => $copy);
poll_until('the existing session sees the new setting',
	sub { return $session->query('SHOW jobq.enabled') eq 'on'; });
like($session->query(q{SELECT count(*) FROM jobq.dequeue('late')}),
	qr/^1$/, 'an existing session can claim a job once jobq is enabled');

# Disable jobq again while the scheduler is running and a session is waiting.
my $waiter = JobqSession->new($copy);
$copy->safe_psql('postgres', q{SELECT jobq.create_queue('empty')});
$waiter->send(q{CALL jobq.wait('{empty}', '1 hour')});
poll_until(
	'the session is waiting',
	'SELECT wait_event_type = \'Extension\' FROM pg_stat_activity WHERE pid = ' . $waiter->pid,
	node => $copy);
$copy->append_conf('postgresql.conf', "jobq.enabled = off\n");
$copy->reload;
poll_until(
	'the scheduler exits when jobq is disabled',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'},
	node => $copy);
($_) = sqlstate_of($copy, q{SELECT jobq.dequeue('q')});
is($_, '55000', 'dequeue() fails after jobq is disabled again');
$copy->safe_psql('postgres', 'SELECT pg_terminate_backend(' . $waiter->pid . ')');
verify_ok($copy, 'verify() passes on the copy at the end');
$waiter->close;
$session->close;
server_alive_ok($copy);
$_->stop for $fourth, $copy;
done_testing();
