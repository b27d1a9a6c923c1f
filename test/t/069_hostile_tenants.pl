# Roles with one privilege on one queue try to disrupt other queues by locking the extension or
# exhausting shared memory. Attacks that need only one session are in sql/attacks.sql.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('hostile',
	conf => "jobq.max_cursors = 64\njobq.scheduler_idle_timeout = 1h\nautovacuum = off\n");

sub session
{
	my ($role) = @_;
	return JobqSession->new($node, user => $role);
}

sql(q{CREATE ROLE producer LOGIN; CREATE ROLE worker LOGIN;
	SELECT jobq.create_queue('vault', lease => '1 hour'), jobq.create_queue('shop');
	SELECT jobq.grant_queue('shop', 'producer', '{enqueue}'), jobq.grant_queue('shop', 'worker', '{consume}')}
);

subtest 'locking the extension does not stop the scheduler' => sub {
	my $locker = session('producer');
	my $dropper = session('producer');

	$locker->query(
		q{CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1';
			BEGIN; ALTER FUNCTION pg_temp.f() DEPENDS ON EXTENSION jobq});
	is( sql(q{SELECT count(*) FROM pg_locks
			WHERE classid = 'pg_extension'::regclass AND mode = 'AccessExclusiveLock' AND granted}
		),
		1,
		'a producer has locked the extension');
	$dropper->send('DROP EXTENSION jobq');
	poll_until(
		'DROP EXTENSION is waiting for the lock',
		q{SELECT EXISTS (
			SELECT FROM pg_locks WHERE classid = 'pg_extension'::regclass AND NOT granted)}
	);
	sql(q{SELECT jobq.enqueue('vault', delay => '10 ms')});
	becomes(
		q{SELECT ready = 1 FROM jobq.queues WHERE queue = 'vault'},
		'the scheduler promotes a job while the extension is locked');
	$locker->query('ROLLBACK');
	$dropper->result;
	is($dropper->sqlstate, '42501', "the producer's DROP EXTENSION is denied");
	$_->close for $locker, $dropper;
	sql(q{SELECT jobq.purge_queue('vault')});
};

subtest 'one tenant cannot exhaust the claim cursors' => sub {
	my $old = JobqSession->new($node);
	my $read =
	  q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_queue_claim_buffers_total' AND queue = 'vault'};
	my $before;

	sql(q{SET ROLE producer;
		SELECT jobq.enqueue('shop', priority => p) FROM generate_series(1, 200) p}
	);
	$old->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	sql(q{SELECT jobq.enqueue('vault') FROM generate_series(1, 3000)});
	is(sql(q{SELECT count(*) FROM jobq.dequeue('vault', 3000)}),
		3000, 'the victim claims 3,000 jobs while an old snapshot is open');
	sql(q{SELECT jobq.enqueue('vault')});
	$before = sql($read);
	is(sql(q{SELECT count(*) FROM jobq.dequeue('vault')}), 1, 'the victim claims one more job');
	cmp_ok(sql($read) - $before, '<', 100, "the victim's claim does not rescan dead index entries");
	is(sql(q{SELECT count(*) FROM jobq.dequeue('shop', 300)}),
		200, "the attacker's jobs can be claimed at all priorities");
	$old->close;
	sql(q{SELECT jobq.drop_queue('shop', force => true), jobq.create_queue('shop', lease => '1 hour');
		SELECT jobq.grant_queue('shop', 'producer', '{enqueue}'), jobq.grant_queue('shop', 'worker', '{consume}')}
	);
};

subtest 'one tenant cannot exhaust the shared memory for extending locked leases' => sub {
	my $locker = session('worker');
	my $worker = session('worker');
	my $victim = JobqSession->new($node);
	my $refused = 0;

	sql(q{SELECT jobq.enqueue('shop') FROM generate_series(1, 20000);
		CREATE TABLE taken AS
			SELECT (d).job_id, (d).token
			FROM (SELECT jobq.dequeue('shop') d FROM generate_series(1, 20000)) s;
		GRANT SELECT ON taken TO worker});
	$locker->query(q{BEGIN; SELECT count(*) FROM taken, LATERAL jobq.complete(job_id, token)});
	$worker->query(
		q{DO $$
			DECLARE
				t taken;
			BEGIN
				FOR t IN SELECT * FROM taken LOOP
					BEGIN
						PERFORM jobq.extend(t.job_id, t.token, '30 days');
					EXCEPTION WHEN lock_not_available THEN
					END;
				END LOOP;
			END $$});
	sql(q{SELECT jobq.enqueue('vault') FROM generate_series(1, 10)});
	for (1 .. 10)
	{
		my ($job, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('vault')});

		$victim->query("BEGIN; SELECT jobq.complete($job, $token)");
		$refused += (sqlstate_of($node, "SELECT jobq.extend($job, $token)"))[0] ne '00000';
		$victim->query('COMMIT');
	}
	is($refused, 0, 'another tenant can still extend its locked leases');
	$locker->query('ROLLBACK');
	$_->close for $locker, $worker, $victim;
};

subtest 'locks cannot tie up worker slots during process startup' => sub {
	my $admin = JobqSession->new($node);

	sql('CREATE DATABASE locked');
	sql(q{CREATE EXTENSION jobq; CREATE FUNCTION nothing(jsonb) RETURNS void LANGUAGE sql AS '';
		SELECT jobq.create_queue('work'), jobq.set_handler('work', 'nothing')}, 'locked');
	my $locker = JobqSession->new($node, db => 'locked');
	my $producer = JobqSession->new($node, db => 'locked');

	# Ignore a scheduler that has finished connecting, because it sets its own lock_timeout.
	my $gives_up = sub {
		my ($table, $name) = @_;
		my $waiting = "SELECT pid FROM pg_locks
			WHERE relation = $table AND NOT granted
				AND pid NOT IN (SELECT pid FROM pg_stat_activity
					WHERE datname = 'locked' AND backend_type = 'jobq scheduler')";
		my $pid;

		poll_until('a starting process is blocked',
			sub { return $pid = $admin->query("$waiting LIMIT 1"); });
		becomes("SELECT $pid NOT IN ($waiting)", $name);
		$locker->query('ROLLBACK');
	};

	# Run a job so that the scheduler loads the handler. Then terminate the executor, so that the
	# next job needs a new one.
	$producer->query(q{SELECT jobq.enqueue('work')});
	poll_until(
		'the first job has run',
		q{SELECT ready + active = 0 AND exact FROM jobq.queues},
		db => 'locked');
	poll_until(
		'no executor is left',
		q{SELECT count(pg_terminate_backend(pid)) = 0
			FROM pg_stat_activity WHERE backend_type = 'jobq executor'}
	);
	my $identity = $locker->query(q{SELECT 'jobq_internal.identity'::regclass::oid});
	$locker->query('BEGIN; LOCK jobq_internal.identity');
	$producer->query(q{SELECT jobq.enqueue('work')});
	$gives_up->($identity, 'a starting executor gives up on a locked jobq table');
	becomes(
		q{SELECT ready + active = 0 FROM jobq.queues},
		'the job runs once the table is unlocked',
		db => 'locked');

	$locker->query('BEGIN; LOCK pg_class');
	$admin->query(
		q{SELECT pg_terminate_backend(pid)
			FROM pg_stat_activity WHERE datname = 'locked' AND backend_type = 'jobq scheduler'}
	);
	$gives_up->(q{'pg_class'::regclass}, 'a starting scheduler gives up on a locked catalog');
	$_->close for $admin, $locker, $producer;
	verify_ok($node, undef, 'locked');
};

verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
