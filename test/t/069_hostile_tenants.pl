# Roles with a single privilege on a single queue try to disturb the queues of others, with several
# sessions: they lock the extension, and use up shared memory. sql/attacks.sql has the attempts that
# need one session.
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

subtest 'to lock the extension' => sub {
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
		'another one waits for the lock',
		q{SELECT EXISTS (
			SELECT FROM pg_locks WHERE classid = 'pg_extension'::regclass AND NOT granted)}
	);
	sql(q{SELECT jobq.enqueue('vault', delay => '10 ms')});
	becomes(q{SELECT ready = 1 FROM jobq.queues WHERE queue = 'vault'}, 'the scheduler continues');
	$locker->query('ROLLBACK');
	$dropper->result;
	is($dropper->sqlstate, '42501', 'the other one is refused');
	$_->close for $locker, $dropper;
	sql(q{SELECT jobq.purge_queue('vault')});
};

subtest 'to use up the claim cursors' => sub {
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
		3000, 'the victim takes many jobs while there is an old snapshot');
	sql(q{SELECT jobq.enqueue('vault')});
	$before = sql($read);
	is(sql(q{SELECT count(*) FROM jobq.dequeue('vault')}), 1, 'and one more');
	cmp_ok(sql($read) - $before, '<', 100, 'this one does not read the entries of the others');
	is(sql(q{SELECT count(*) FROM jobq.dequeue('shop', 300)}),
		200, 'the jobs of all priorities can be taken');
	$old->close;
	sql(q{SELECT jobq.drop_queue('shop', force => true), jobq.create_queue('shop', lease => '1 hour');
		SELECT jobq.grant_queue('shop', 'producer', '{enqueue}'), jobq.grant_queue('shop', 'worker', '{consume}')}
	);
};

subtest 'to use up the notes about leases whose rows are locked' => sub {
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
	is($refused, 0, 'another worker can still extend the leases that its transactions have locked');
	$locker->query('ROLLBACK');
	$_->close for $locker, $worker, $victim;
};

subtest 'to keep the slots of processes that start' => sub {
	my $admin = JobqSession->new($node);

	sql('CREATE DATABASE locked');
	sql(q{CREATE EXTENSION jobq; CREATE FUNCTION nothing(jsonb) RETURNS void LANGUAGE sql AS '';
		SELECT jobq.create_queue('work'), jobq.set_handler('work', 'nothing')}, 'locked');
	my $locker = JobqSession->new($node, db => 'locked');
	my $producer = JobqSession->new($node, db => 'locked');

	# A scheduler that has connected has a lock_timeout of its own, so it does not count.
	my $gives_up = sub {
		my ($table, $name) = @_;
		my $waiting = "SELECT pid FROM pg_locks
			WHERE relation = $table AND NOT granted
				AND pid NOT IN (SELECT pid FROM pg_stat_activity
					WHERE datname = 'locked' AND backend_type = 'jobq scheduler')";
		my $pid;

		poll_until('a process waits', sub { return $pid = $admin->query("$waiting LIMIT 1"); });
		becomes("SELECT $pid NOT IN ($waiting)", $name);
		$locker->query('ROLLBACK');
	};

	# The scheduler must know the handler by then, and the next job must need a new executor.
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
	$gives_up->($identity, 'an executor does not wait for a table of jobq for ever');
	becomes(q{SELECT ready + active = 0 FROM jobq.queues}, 'its job runs later', db => 'locked');

	$locker->query('BEGIN; LOCK pg_class');
	$admin->query(
		q{SELECT pg_terminate_backend(pid)
			FROM pg_stat_activity WHERE datname = 'locked' AND backend_type = 'jobq scheduler'}
	);
	$gives_up->(q{'pg_class'::regclass}, 'nor does a scheduler wait for a catalog');
	$_->close for $admin, $locker, $producer;
	verify_ok($node, undef, 'locked');
};

verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
