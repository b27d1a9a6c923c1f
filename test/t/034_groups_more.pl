# Groups: a dequeue() that waits locks none of their tickets, and no two sessions have the same key,
# not even in different databases.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

# Our processes find no place to run: dequeue deals with what is due.
$node = jobq_node('bare', conf => "jobq.rescan_interval = 0\nmax_worker_processes = 1\nmax_logical_replication_workers = 4\n");

# A session that waits for a job of the queue, asleep.
sub waiter
{
	my ($queue, $seconds) = @_;
	my $s = JobqSession->new($node);
	$s->send("SELECT concat_ws(' ', payload, attempt) FROM jobq.dequeue('$queue', lease => '1 hour', wait => '$seconds s')");
	poll_until('the waiter sleeps', "SELECT wait_event_type = 'Extension' AND state = 'active' FROM pg_stat_activity WHERE pid = " . $s->pid);
	return $s;
}

# Until a group's time to wait is over; by the server's clock.
sub is_due
{
	my ($table, $column) = @_;
	return poll_until("$table: due", "SELECT bool_and($column < clock_timestamp() - interval '100 ms') FROM jobq.$table");
}

subtest 'who waits holds no ticket of a group' => sub {
	is(sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'}), '0', 'none of our processes runs');
	sql(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h')});

	# each becomes due while somebody waits, and belongs to who comes next; the waiter may be first then, and its wait ends
	for my $case (
		[ 'a group in its backoff', q{SELECT jobq.enqueue('q', '1', group_key => 'backoff'); SELECT jobq.fail(job_id, token, retry_in => '1 s') FROM jobq.dequeue('q')}, 'delayed', 'visible_at', '1 2' ],
		[ 'a job that joins its group', q{SELECT jobq.enqueue('q', '2', group_key => 'joins', delay => '1 s')}, 'delayed', 'visible_at', '2 1' ],
		[ 'a lease that is over', q{SELECT jobq.enqueue('q', '3', group_key => 'lease', max_attempts => 9); SELECT count(*) FROM jobq.dequeue('q', lease => '1 s')}, 'lease', 'lease_until', '3 2' ])
	{
		my ($name, $make, $table, $column, $expected) = @$case;
		sql($make);
		my $waiter = waiter('q', 120);
		is_due($table, $column);
		my $got = '';
		poll_until("$name: taken", sub {
			$got = $waiter->finished ? $waiter->result : sql(q{SET lock_timeout = '10 s'; SELECT concat_ws(' ', payload, attempt) FROM jobq.dequeue('q', lease => '1 hour')});
			return $got ne '';
		});
		is($got, $expected, "$name: taken while somebody waits");
		sql('SELECT pg_terminate_backend(' . $waiter->pid . ')') unless $waiter->finished;
		$waiter->close;
		poll_until("$name: the waiter is gone", 'SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = ' . $waiter->pid);
		sql('SELECT jobq.complete(j.id, l.token) FROM jobq.lease l, unnest(l.job_ids) j (id)');
		verify_ok($node, "$name: verify");
	}

	# the lease's own worker may still be in time
	sql(q{SELECT jobq.enqueue('q', '4', group_key => 'late', max_attempts => 9)});
	my ($id, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q', lease => '1 s')});
	my $waiter = waiter('q', 120);
	is_due('lease', 'lease_until');
	is(sql("SET lock_timeout = '10 s'; SELECT jobq.complete($id, $token)"), 't', 'a late worker completes while somebody waits for its group');
	sql('SELECT pg_terminate_backend(' . $waiter->pid . ')');
	$waiter->close;
	verify_ok($node);
};

subtest 'who waited in vain leaves what is due to the next' => sub {
	sql(q{SELECT jobq.enqueue('q', '5', group_key => 'g'); SELECT jobq.fail(job_id, token, retry_in => '50 ms') FROM jobq.dequeue('q')});
	is(sql(q{SELECT count(*) FROM jobq.dequeue('q', wait => '500 ms')}), '0', 'it waits, and takes nothing');
	is(sql(q{SELECT state FROM jobq.groups}), 'READY', 'the group is ready');
	is(sql(q{SELECT concat_ws(' ', payload, attempt) FROM jobq.dequeue('q')}), '5 2', 'who comes next takes it at once');
	verify_ok($node);
};

subtest 'after a completion, complete_and_dequeue does not wait, so it makes a group ready that is due' => sub {
	sql(q{SELECT jobq.create_queue('next')});
	my ($id, $token) = split /\|/, sql(q{SELECT jobq.enqueue('next') \gset
		SELECT job_id, token FROM jobq.dequeue('next')});
	sql(q{SELECT jobq.enqueue('next', '6', group_key => 'g', delay => '50 ms')});
	is_due('delayed', 'visible_at');
	sql("SELECT count(*) FROM jobq.complete_and_dequeue($id, $token, 'next', wait => '1 h')");
	is(sql(q{SELECT payload FROM jobq.dequeue('next')}), '6', 'who comes next takes its job at once');
	verify_ok($node);
};

subtest 'the grace after a start begins with the start' => sub {
	sql(q{SELECT jobq.create_queue('grace'); SELECT jobq.enqueue('grace')});
	sql(q{SELECT count(*) FROM jobq.dequeue('grace', lease => '3 s')});
	$node->restart;
	poll_until('the lease could have been extended for its whole length', q{SELECT clock_timestamp() > pg_postmaster_start_time() + interval '5 s'});
	is(sql(q{SELECT count(*) FROM jobq.dequeue('grace')}), '1', 'the first call ends it');
	verify_ok($node);
};
server_alive_ok($node);
$node->stop;

$node = jobq_node('liveness', conf => "jobq.rescan_interval = 0\njobq.scheduler_idle_timeout = 60s\n", extension => 0);

# Two databases whose numbers run alike.
subtest 'the key of a session is its own in all databases' => sub {
	my %sessions;
	for my $db (qw(one two))
	{
		sql("CREATE DATABASE $db");
		sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q', lease => '1 hour');
			SELECT count(*) FROM jobq.enqueue_many('q', '[1, 2, 3, 4, 5]', group_keys => '{g1,g2,g3,g4,g5}')}, $db);
		for (1 .. 5)
		{
			my $s = JobqSession->new($node, db => $db);
			$s->query(q{SET jobq.session_liveness = on; SELECT count(*) FROM jobq.dequeue('q')});
			push @{ $sessions{$db} }, $s;
		}
	}
	my $keys = join ' ', sort map { split /\n/, sql('SELECT session FROM jobq.lease WHERE session IS NOT NULL', $_) } qw(one two);
	my %seen = map { $_ => 1 } split / /, $keys;
	is(scalar(keys %seen), 10, "ten sessions, ten keys: $keys");

	# all of one database end: its groups are taken over, those of the other are not
	for (@{ $sessions{one} })
	{
		sql('SELECT pg_terminate_backend(' . $_->pid . ')');
		$_->close;
	}
	becomes(q{SELECT count(*) = 5 AND bool_and(state IN ('READY', 'WAIT')) FROM jobq.groups},
		'where the sessions ended the groups are taken over at once', db => 'one');
	# one more of the other database ends: by then its scheduler has looked at all its leases
	my $last = shift @{ $sessions{two} };
	sql('SELECT pg_terminate_backend(' . $last->pid . ')');
	$last->close;
	becomes(q{SELECT count(*) = 1 FROM jobq.groups WHERE state IN ('READY', 'WAIT')}, 'in the other, of one that ended there', db => 'two');
	is(sql(q{SELECT count(*) FROM jobq.groups WHERE state = 'LEASED'}, 'two'), '4', 'and of no other');
	is($sessions{two}[0]->query('SELECT bool_and(jobq.complete(j.id, l.token)) FROM jobq.lease l, unnest(l.job_ids) j (id)'), 't', 'their tokens are good');
	verify_ok($node, "verify in $_", $_) for qw(one two);
};

subtest 'locked leases of a session that has ended do not hold up its others' => sub {
	my $one = sub { return sql($_[0], 'one'); };
	$one->(q{SELECT jobq.create_queue('many', lease => '1 hour');
		SELECT count(*) FROM jobq.enqueue_many('many', (SELECT jsonb_agg(n) FROM generate_series(1, 60) n), group_keys => ARRAY(SELECT 'g' || n FROM generate_series(1, 60) n))});
	my ($worker, $locker) = map { JobqSession->new($node, db => 'one') } 1 .. 2;
	is($worker->query(q{SET jobq.session_liveness = on; SELECT count(DISTINCT token) FROM jobq.dequeue('many', 60)}), '60', 'a session has the leases of 60 groups');
	$locker->query(q{BEGIN; SELECT count(*) FROM (SELECT FROM jobq.lease WHERE queue_id = (SELECT id FROM jobq.queue WHERE name = 'many') ORDER BY ctid LIMIT 55 FOR UPDATE) l});
	sql('SELECT pg_terminate_backend(' . $worker->pid . ')');
	$worker->close;
	my $free = q{SELECT count(*) = %d FROM jobq.groups WHERE queue = 'many' AND state <> 'LEASED'};
	becomes(sprintf($free, 5), 'the five that nobody has locked are taken over', db => 'one');
	$locker->query('COMMIT');
	becomes(sprintf($free, 60), 'and then the others', db => 'one');
	$one->(q{SELECT jobq.drop_queue('many', force => true)});
};

subtest 'workers that are killed during a statement' => sub {
	my $one = sub { return sql($_[0], 'one'); };
	$one->(q{SELECT jobq.create_queue('killed'); SELECT jobq.enqueue('killed', '1', group_key => 'g'); SELECT jobq.enqueue('killed', '2', priority => 5000)});
	my ($alive, $locks) = map { JobqSession->new($node, db => 'one') } 1 .. 2;
	is($alive->query(q{SET jobq.session_liveness = on; SELECT payload FROM jobq.dequeue('killed', lease => '1 day')}), '1', 'one has a group for a day');
	is($locks->query(q{SELECT payload FROM jobq.dequeue('killed', lease => '5 s', worker => 'locks')}), '2', 'the other a job for five seconds');
	$locks->query(q{BEGIN; SELECT token FROM jobq.lease WHERE worker = 'locks' FOR UPDATE});
	for ($alive, $locks)
	{
		$_->send('SELECT pg_sleep(600)');
		poll_until('it is busy', q{SELECT wait_event = 'PgSleep' FROM pg_stat_activity WHERE pid = } . $_->pid);
		$_->close; # kills psql
	}
	becomes(q{SELECT count(*) = 2 FROM jobq.jobs WHERE queue = 'killed' AND state <> 'active'},
		'their jobs are free long before the statements end', db => 'one');
	$one->(q{SELECT jobq.drop_queue('killed', force => true)});
};

subtest 'a dead letter that blocks its group is not trimmed' => sub {
	my $one = sub { return sql($_[0], 'one'); };
	$one->(q{SELECT jobq.create_queue('d', max_attempts => 1, keep_dead => '0');
		SELECT count(*) FROM jobq.enqueue_many('d', '[1, 2, 3]', group_keys => '{g,g,NULL}');
		SELECT jobq.fail(job_id, token) FROM jobq.dequeue('d', 3)});
	my $dead = q{SELECT coalesce(string_agg(payload::text, ' ' ORDER BY payload), '') FROM jobq.dead_letters WHERE queue = 'd'};
	# a new scheduler looks at once
	my $pass = sub {
		$node->restart;
		$one->(q{SELECT jobq.enqueue('q', delay => '10 ms')});
		return;
	};
	$pass->();
	becomes("SELECT ($dead) = '1'", 'the other one is', db => 'one');
	$one->(q{SELECT jobq.unblock_group('d', 'g')});
	is($one->(q{SELECT payload, attempt FROM jobq.dequeue('d')}), '1|1', 'it can be tried again');
	is($one->(q{SELECT jobq.fail(j.id, l.token) FROM jobq.lease l, unnest(l.job_ids) j (id) WHERE l.group_id > 0 AND l.queue_id = (SELECT id FROM jobq.queue WHERE name = 'd')}),
		'blocked', 'and dies again');
	$one->(q{SELECT jobq.unblock_group('d', 'g', 'skip')});
	$pass->();
	becomes("SELECT ($dead) = ''", 'once the group goes on without it, it is trimmed', db => 'one');
	verify_ok($node, 'verify', 'one');
};
server_alive_ok($node);
$node->stop;
done_testing();
