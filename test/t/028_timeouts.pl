# Test timeouts, isolation levels and cancellation. Each function must work or raise a clear error,
# waits must be interruptible, and role and database settings must not affect jobq's background
# processes.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main',
	conf => "max_connections = 160\njobq.rescan_interval = 1s\njobq.scheduler_idle_timeout = 1s\n");

sub waits
{
	my ($what, @sessions) = @_;
	my $pids = join ',', map { $_->pid } @sessions;
	my $n = scalar @sessions;
	return poll_until(
		$what,
		"SELECT count(*) = $n FROM pg_stat_activity
			WHERE pid IN ($pids) AND wait_event_type = 'Extension' AND state = 'active'"
	);
}

# Checks that a one-hour wait is interrupted with the given SQLSTATE.
sub ends_ok
{
	my ($session, $state, $what) = @_;
	my $ended = poll_until($what, sub { $session->finished });
	$session->result if $ended;
	is($ended ? $session->sqlstate : 'still waiting', $state, $what);
	return;
}

sql(q{SELECT jobq.create_queue('q', lease => '1 hour', backoff => 'fixed', backoff_base => '0 s')});
my @waits = (
	q{SELECT * FROM jobq.dequeue('q', wait => '1 hour')},
	q{SELECT * FROM jobq.complete_and_dequeue(NULL, NULL, 'q', wait => '1 hour')},
	q{CALL jobq.wait('{q}', '1 hour')});

# Isolation levels, as a role's default and in a transaction.
sql(q{
	CREATE ROLE serial SUPERUSER LOGIN;
	ALTER ROLE serial SET default_transaction_isolation = 'serializable';
	CREATE ROLE reader SUPERUSER LOGIN;
	ALTER ROLE reader SET default_transaction_read_only = on;
	CREATE ROLE hasty SUPERUSER LOGIN;
	ALTER ROLE hasty SET statement_timeout = '300 ms';
	CREATE ROLE locker SUPERUSER LOGIN;
	ALTER ROLE locker SET lock_timeout = '100 ms';
	CREATE ROLE idle SUPERUSER LOGIN;
	ALTER ROLE idle SET idle_in_transaction_session_timeout = '200 ms'});
my $s = JobqSession->new($node, user => 'serial');
my $id = $s->query(q{SELECT jobq.enqueue('q', '"serial"')});
is($s->state($_), '0A000', "rejected at SERIALIZABLE: $_") for @waits, q{SELECT jobq.dequeue('q')};
$s->send(q{SELECT jobq.dequeue('q')});
$s->result;
like($s->errors, qr/HINT:.*READ COMMITTED/, 'the hint recommends READ COMMITTED');
is(sql("SELECT state || attempt FROM jobq.job($id)"),
	'ready0', 'rejected dequeues leave the job unchanged');
my $token =
  $s->query("BEGIN ISOLATION LEVEL READ COMMITTED; SELECT token FROM jobq.dequeue('q'); COMMIT");
like($token, qr/^\d+$/, 'dequeue() works in an explicit READ COMMITTED transaction');
is($s->state("SELECT * FROM jobq.complete_and_dequeue($id, $token, 'q')"),
	'0A000', 'complete_and_dequeue() is rejected at SERIALIZABLE');
is(sql("SELECT state FROM jobq.job($id)"),
	'active', 'a rejected complete_and_dequeue() leaves the job active');
is($s->query("SELECT jobq.extend($id, $token)"), 'ok', 'extend() works at SERIALIZABLE');
$s->query("SELECT jobq.progress($id, $token, '1')");
is($s->query("SELECT jobq.fail($id, $token, 'x')"), 'retry', 'fail() works at SERIALIZABLE');
for my $level ('SERIALIZABLE', 'REPEATABLE READ')
{
	$token = sql(q{SELECT token FROM jobq.dequeue('q')});
	# Update the lease after the transaction has taken its snapshot.
	$s->query("BEGIN ISOLATION LEVEL $level; SELECT count(*) FROM jobq_internal.lease");
	sql("SELECT jobq.extend($id, $token, '2 hours')");
	$s->query("SELECT jobq.release($id, $token); COMMIT");
	is(sql("SELECT state FROM jobq.job($id)"),
		'ready', "release() works at $level after a concurrent extend()");
	$token = sql(q{SELECT token FROM jobq.dequeue('q')});
	$s->query("BEGIN ISOLATION LEVEL $level; SELECT count(*) FROM jobq_internal.lease");
	sql("SELECT jobq.extend($id, $token, '3 hours')");
	is($s->query("SELECT jobq.complete($id, $token)"),
		't', "complete() works at $level after a concurrent extend()");
	$s->query('COMMIT');
	$id = $s->query("BEGIN ISOLATION LEVEL $level; SELECT jobq.enqueue('q'); COMMIT");
}
is($s->query('SELECT count(*) FROM jobq.queues'), '1', 'jobq.queues works at SERIALIZABLE');
is($s->query('SELECT count(*) FROM jobq.verify()'), '0', 'verify() works at SERIALIZABLE');
is($s->query("SELECT jobq.cancel($id)"), 'cancelled', 'cancel() works at SERIALIZABLE');
$s->close;

my $reader = JobqSession->new($node, user => 'reader');
is($reader->state($_), '25006', "rejected in a read-only session: $_")
  for q{SELECT jobq.enqueue('q')}, q{SELECT jobq.dequeue('q')}, $waits[0];
$reader->close;

# statement_timeout interrupts each kind of wait, and the session remains usable.
my $hasty = JobqSession->new($node, user => 'hasty', lazy => 1);
for my $wait (@waits)
{
	$hasty->send($wait);
	ends_ok($hasty, '57014', "statement_timeout interrupts $wait");
}
# On a busy machine, even this statement can time out.
poll_until('statement_timeout is disabled',
	sub { $hasty->state('SET statement_timeout = 0') eq '00000' });
sql(q{SELECT jobq.enqueue('q')});
is($hasty->query(q{CALL jobq.wait('{q}', '1 hour')}), 'q', 'CALL wait works after a timeout');
is( $hasty->query(
		q{SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q')) x}),
	'1',
	'dequeue() and complete() work after a timeout');
$hasty->close;

# A transaction can continue after a wait is cancelled in a savepoint or an exception block.
$s = JobqSession->new($node);
$s->query('BEGIN; SAVEPOINT a');
$s->send($waits[0]);
waits('the session is waiting in a savepoint', $s);
sql('SELECT pg_cancel_backend(' . $s->pid . ')');
ends_ok($s, '57014', 'a wait in a savepoint can be cancelled');
$s->query('ROLLBACK TO a');
$id = sql(q{SELECT jobq.enqueue('q')});
is($s->query(q{SELECT job_id FROM jobq.dequeue('q', wait => '10 s')}),
	$id, 'the transaction can claim a job after the cancelled wait');
$s->query('ROLLBACK');
$s->send(
	q{
	DO $$ BEGIN PERFORM jobq.dequeue('q', 1, wait => '1 hour') FROM generate_series(1, 2);
		EXCEPTION WHEN query_canceled THEN NULL;
		END $$}
);
waits('the session is waiting in an exception block', $s);
sql('SELECT pg_cancel_backend(' . $s->pid . ')');
ends_ok($s, '00000', 'an exception block can catch a cancelled wait');
is(sql("SELECT state || attempt FROM jobq.job($id)"),
	'ready0', 'a job claimed in the aborted block is released');
sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q')});

# Cancel and terminate top-level waits.
for my $wait (@waits)
{
	$s->send($wait);
	waits('the session is waiting', $s);
	sql('SELECT pg_cancel_backend(' . $s->pid . ')');
	ends_ok($s, '57014', "pg_cancel_backend() interrupts $wait");
	my $victim = JobqSession->new($node);
	$victim->send($wait);
	waits('the session is waiting', $victim);
	sql('SELECT pg_terminate_backend(' . $victim->pid . ')');
	poll_until("pg_terminate_backend() interrupts $wait",
		'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $victim->pid);
	$victim->close;
}

# CALL wait holds no snapshot or locks while it sleeps.
$s->send($waits[2]);
waits('the session is waiting', $s);
is( sql('SELECT backend_xmin IS NULL AND backend_xid IS NULL FROM pg_stat_activity WHERE pid = '
		  . $s->pid),
	't',
	'CALL wait holds no snapshot and no transaction id');
is(sql(q{SELECT count(*) FROM pg_locks WHERE locktype <> 'virtualxid' AND pid = } . $s->pid),
	'0', 'CALL wait holds no locks');
sql('SELECT pg_cancel_backend(' . $s->pid . ')');
ends_ok($s, '57014', 'CALL wait can be cancelled');
is($s->state("BEGIN; $waits[2]"), '25001', 'CALL wait is rejected in a transaction block');
$s->query('ROLLBACK');

# Cancel or terminate many waiters. They must not swallow wakeups meant for later waiters.
my @crowd = map { JobqSession->new($node, lazy => 1) } 1 .. 100;
$_->send('SELECT pg_backend_pid()') for @crowd;
$_->{pid} = $_->result for @crowd;
$crowd[$_]->send($waits[ $_ % 3 ]) for 0 .. $#crowd;
waits('100 sessions are waiting', @crowd);
sql(    'SELECT count(pg_terminate_backend(pid)) FROM unnest(ARRAY['
	  . join(',', map { $_->pid } @crowd[ 0 .. 49 ])
	  . ']) pid');
sql(    'SELECT count(pg_cancel_backend(pid)) FROM unnest(ARRAY['
	  . join(',', map { $_->pid } @crowd[ 50 .. 99 ])
	  . ']) pid');
poll_until(
	'all waits are interrupted',
	q{SELECT count(*) = 0 FROM pg_stat_activity
		WHERE wait_event_type = 'Extension' AND backend_type = 'client backend'}
);
$_->close for @crowd;
my @late = map { JobqSession->new($node) } 1 .. 4;
$_->send($waits[0]) for @late;
waits('four sessions are waiting', @late);
for my $round (1 .. 4)
{
	$id = sql(q{SELECT jobq.enqueue('q')});
	my ($lucky) = (undef);
	poll_until(
		"round $round: a waiter is woken",
		sub {
			($lucky) = grep { $_->finished } @late;
			return $lucky;
		});
	last unless $lucky;
	like($lucky->result, qr/^$id\|/, "round $round: the woken waiter gets the job");
	@late = grep { $_ != $lucky } @late;
	waits("round $round: the other sessions keep waiting", @late) if @late;
	$lucky->close;
}

# client_connection_check_interval detects a client that disconnects during a wait.
sql(q{ALTER SYSTEM SET client_connection_check_interval = '100 ms'});
sql('SELECT pg_reload_conf()');
poll_until('the connection check is enabled',
	q{SELECT current_setting('client_connection_check_interval') = '100ms'});
for my $wait (@waits)
{
	my $victim = JobqSession->new($node);
	$victim->send($wait);
	waits('the session is waiting', $victim);
	$victim->close;    # kills psql
	poll_until("a lost connection ends the wait: $wait",
		'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $victim->pid);
}

# Calls that wait for a lease lock obey lock_timeout. The other calls never wait for it.
$id = sql(q{SELECT jobq.enqueue('q')});
$token = sql(q{SELECT token FROM jobq.dequeue('q')});
my $blocker = JobqSession->new($node);
$blocker->query("BEGIN; SELECT * FROM jobq_internal.lease WHERE token = $token FOR UPDATE");
my $locker = JobqSession->new($node, user => 'locker');
is($locker->state("SELECT jobq.complete($id, $token)"),
	'55P03', 'complete() on a locked lease obeys lock_timeout');
is($locker->state("SELECT jobq.fail($id, $token)"),
	'55P03', 'fail() on a locked lease obeys lock_timeout');
is($locker->query("SELECT jobq.extend($id, $token)"),
	'ok', 'extend() does not block on a locked lease');
is($locker->query(q{SELECT count(*) FROM jobq.dequeue('q')}),
	'0', 'dequeue() does not block on a locked lease');
like($locker->query(q{SELECT jobq.enqueue('q')}),
	qr/^\d+$/, 'enqueue() does not block on a locked lease');
$blocker->query('ROLLBACK');
is($locker->query("SELECT jobq.complete($id, $token)"),
	't', 'complete() succeeds once the lease is unlocked');
is( $locker->query(
		q{SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q')) x}),
	'1',
	'the session can process another job after lock timeouts');
$locker->close;

# A worker that sits idle in a transaction is disconnected, which releases its job.
$id = sql(q{SELECT jobq.enqueue('q')});
my $idle = JobqSession->new($node, user => 'idle');
$idle->send(q{BEGIN; SELECT count(*) FROM jobq.dequeue('q')});
poll_until('idle_in_transaction_session_timeout ends the session',
	'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $idle->pid);
is(sql("SELECT state || attempt FROM jobq.job($id)"),
	'ready0', "the disconnected worker's job is ready with no attempt counted");
$idle->close;
sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q')});

# Database and role settings must not affect the scheduler.
sql(q{ALTER DATABASE postgres SET statement_timeout = '1 ms';
	ALTER DATABASE postgres SET lock_timeout = '1 ms';
	ALTER DATABASE postgres SET default_transaction_isolation = 'serializable';
	ALTER DATABASE postgres SET default_transaction_read_only = on;
	ALTER DATABASE postgres SET idle_in_transaction_session_timeout = '1 ms';
	ALTER DATABASE postgres SET search_path = 'nowhere';
	ALTER DATABASE postgres SET enable_indexscan = off;
	ALTER DATABASE postgres SET session_replication_role = replica;
	ALTER DATABASE postgres SET row_security = off;
	ALTER DATABASE postgres SET DateStyle = 'SQL, DMY';
	ALTER DATABASE postgres SET IntervalStyle = 'sql_standard';
	ALTER DATABASE postgres SET TimeZone = 'Pacific/Auckland';
	ALTER ROLE CURRENT_USER SET statement_timeout = '1 ms';
	ALTER ROLE CURRENT_USER SET default_transaction_isolation = 'repeatable read';
	ALTER ROLE CURRENT_USER SET role = 'serial'});
$s->query(
	q{SELECT count(pg_terminate_backend(pid))
		FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}
);
my $delayed = $s->query(q{SELECT jobq.enqueue('q', delay => '50 ms')});
$id = $s->query(q{SELECT jobq.enqueue('q', priority => 1)});
$s->query(q{SELECT job_id FROM jobq.dequeue('q', lease => '50 ms')});
poll_until('the scheduler promotes a due job',
	sub { return $s->query("SELECT state FROM jobq.job($delayed)") eq 'ready'; });
poll_until('the scheduler reclaims an expired lease',
	sub { return $s->query("SELECT state || attempt FROM jobq.job($id)") eq 'ready1'; });
poll_until('the counters become exact',
	sub { return $s->query('SELECT bool_and(exact) FROM jobq.queues') eq 't'; });
$s->query("ALTER DATABASE postgres RESET ALL; ALTER ROLE CURRENT_USER RESET ALL");
verify_ok($node);

# Waiting sessions must not delay a fast shutdown.
my @waiters = map { JobqSession->new($node) } @waits;
sql(q{SELECT jobq.create_queue('empty')});
for (0 .. 2)
{
	(my $wait = $waits[$_]) =~ s/\bq\b/empty/;
	$waiters[$_]->send($wait);
}
waits('three sessions are waiting', @waiters);
$node->stop('fast');
$_->result for @waiters;
is($_->sqlstate, '57P01', 'a fast shutdown interrupts a wait') for @waiters;
$_->close for @waiters, $s, $blocker;
my @errors = grep {
	/FATAL|PANIC/
	  && !
	  /terminating (connection|background worker)|shutting down|starting up|connection to client lost/
} split /\n/, slurp_file($node->logfile);
is("@errors", '', 'the log has no unexpected FATAL or PANIC messages');
$node->start;
is( sql(q{SELECT count(*) FROM (SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 10)) x}),
	'2', 'the remaining jobs survive the restart');
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify() passes at the end');
server_alive_ok($node);
$node->stop;
done_testing();
