# Sessions waiting on a queue share one timer, which one of them (the timer owner) keeps. A delayed
# or rate-limited job should wake only a few sessions, and must start even if the timer owner stops
# waiting or cannot claim it. All waits last an hour, so a lost timer makes the test hang.
use strict;
use warnings;

use Jobq;
use JobqSession;
use List::Util qw(sum);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

need_proc();

my $queue = 'q00';
my $rate = q{rate_limit => 1, rate_interval => '50 ms', rate_burst => 1};

sub new_queue
{
	$queue++;
	sql('SELECT jobq.create_queue(' . join(', ', "'$queue'", "lease => '1 h'", @_) . ')');
	return;
}

sub dequeue
{
	return
	  'SELECT queue FROM jobq.dequeue_any(' . join(', ', "'{$queue}'", "wait => '1 h'", @_) . ')';
}

sub call_wait { return "CALL jobq.wait('{$queue}', '1 h')"; }

# Starts a session, and returns it once it is asleep. On a slow machine it may have its job by then.
sub waiter
{
	my ($statement) = @_;
	my $session = JobqSession->new($node);
	my $state = 'SELECT wait_event_type FROM pg_stat_activity WHERE pid = ' . $session->pid;
	$session->send("SET client_connection_check_interval = '1 h'; $statement");
	poll_until('the waiter sleeps', sub { $session->finished || sql($state) eq 'Extension' });
	return $session;
}

sub wake_ups
{
	my ($pid) = @_;
	return (slurp_file("/proc/$pid/status") =~ /^voluntary_ctxt_switches:\s*(\d+)/m)[0];
}

sub started
{
	my ($n) = @_;
	return "SELECT active + completed_total >= $n FROM jobq.queues WHERE queue = '$queue'";
}

# Enqueues two jobs and claims the first, whose cost makes the rate limit delay the second by
# $seconds. Returns the first job's ID and token.
sub block_rate
{
	my ($seconds) = @_;
	sql("SELECT jobq.enqueue('$queue', cost => $seconds * 20), jobq.enqueue('$queue')");
	return sql("SELECT job_id || ', ' || token FROM jobq.dequeue('$queue')");
}

sub test_wake_ups
{
	new_queue($rate);
	my @waiters = map { waiter(dequeue()) } 1 .. 24;
	my $jobs = 0;
	for my $case ([ delayed => "'100 ms'", 1 ], [ 'rate-limited' => 'NULL', 3 ])
	{
		my ($name, $delay, $n) = @$case;
		my %before = map { $_->pid => wake_ups($_->pid) } @waiters;
		sql("SELECT jobq.enqueue('$queue', delay => $delay) FROM generate_series(1, $n)");
		poll_until('the jobs start', started($jobs += $n));
		my $undisturbed =
		  grep { !$_->finished && wake_ups($_->pid) == $before{ $_->pid } } @waiters;
		cmp_ok($undisturbed, '>=', 5, "$name jobs leave other waiters asleep");
	}

	sql("SELECT jobq.alter_queue('$queue', reset => '{rate_limit,rate_interval,rate_burst}')");
	sql("SELECT jobq.enqueue('$queue', delay => '100 ms') FROM generate_series(1, 10)");
	becomes(started(14), 'jobs that become due together all reach a waiter');
	sql("SELECT jobq.cool_down('$queue', '300 ms');
		SELECT jobq.enqueue('$queue') FROM generate_series(1, 10)");
	becomes(started(24), 'all jobs reach a waiter after a cool-down');
	return;
}

# In each case, the first waiter becomes the timer owner, and the second must get the job. The cases
# run concurrently, each in its own queue.
sub test_handovers
{
	my (%successors, @keepers);
	my $pair = sub {
		my ($name, $first, $second) = @_;
		new_queue($rate);
		block_rate(2);
		push @keepers, waiter($first->());
		$successors{$name} = [ $queue, waiter(($second // \&dequeue)->()) ];
		return $keepers[-1];
	};
	my $two_queues = sub { dequeue() =~ s/\{/{other,/r };

	sql(q{SELECT jobq.create_queue('other', lease => '1 h')});
	$pair->('times out', sub { dequeue() =~ s/1 h/500 ms/r });
	sql('SELECT pg_cancel_backend(' . $pair->('is cancelled', \&dequeue)->pid . ')');
	sql('SELECT pg_terminate_backend(' . $pair->('is terminated', \&dequeue)->pid . ')');
	$pair->('loses its client', \&dequeue)->close;
	$pair->('only claims big groups', sub { dequeue("groups => 'big'") });
	$pair->('reports the job but never claims it', \&call_wait);
	$pair->("claims another queue's job", $two_queues, $two_queues);
	sql(q{SELECT jobq.enqueue('other')});
	for my $name (sort keys %successors)
	{
		becomes("SELECT active = 2 FROM jobq.queues WHERE queue = '$successors{$name}[0]'",
			"the job starts if the timer owner $name");
	}
	return;
}

$node = jobq_node('timer', conf => "jobq.rescan_interval = 0\nautovacuum = off\n");
subtest 'timers wake only a few waiters' => \&test_wake_ups;
subtest 'the timer is handed over to another waiter' => \&test_handovers;

subtest 'a cost refund reschedules the timer' => sub {
	new_queue($rate);
	my $job = block_rate(1000);
	sql("SELECT jobq.enqueue('$queue')");
	my @waiters = map { waiter(dequeue()) } 1 .. 3;
	sql("SELECT jobq.set_cost($job, 1)");
	becomes(started(3), 'both rate-limited jobs start after the refund');
};

subtest 'the timer owner has no capacity for a suspect' => sub {
	new_queue();
	sql("SELECT jobq.enqueue_many('$queue', '[1, 2]')");
	sql("SELECT jobq.dequeue('$queue', 2, worker => 'dies'); SELECT jobq.end_leases('dies')")
	  for 1 .. 3;
	sql("SELECT jobq.dequeue('$queue', worker => 'full'); SELECT jobq.cool_down('$queue', '900 ms')"
	);
	my @waiters = map { waiter(dequeue("worker => '$_'")) } 'full', 'idle';
	is($waiters[1]->result(limit => 50), $queue, 'another waiter claims the suspect');
};

subtest 'executors share the timer' => sub {
	new_queue(q{rate_limit => 1, rate_interval => '200 ms', rate_burst => 1});
	my $executors = q{FROM pg_stat_activity WHERE backend_type = 'jobq executor'};
	my $totals = sub {
		return (
			sum(map { wake_ups($_) } split ' ', sql("SELECT pid $executors")),
			sql("SELECT completed_total FROM jobq.queues WHERE queue = '$queue'"));
	};
	sql("CREATE FUNCTION run(jsonb) RETURNS int RETURN 1;
		SELECT jobq.set_handler('$queue', 'run', concurrency => 4)");
	sql("SELECT jobq.enqueue('$queue') FROM generate_series(1, 1000)");
	poll_until('all executors sleep', "SELECT count(*) = 4 $executors AND state = 'idle'");
	my @before = $totals->();
	poll_until('more jobs start', started($before[1] + 10));
	my @after = $totals->();
	cmp_ok(($after[0] - $before[0]) / ($after[1] - $before[1]),
		'<', 25, 'executors wake fewer than 25 times per job');
	sql("SELECT jobq.pause_queue('$queue'); SELECT jobq.purge_queue('$queue')");
};

subtest 'the rate limit frees up between a failed claim and the sleep' => sub {
	need_debug_points();
	my $locker = JobqSession->new($node);
	# Polling with CALL wait() would make the scheduler wake the waiter, so watch the clock instead.
	my $until_rate_opens = sub {
		my $opens = sql(q{SELECT now() + '1 s'});
		poll_until('the rate limit allows another job', "SELECT now() > '$opens'");
	};
	for my $statement (\&dequeue, \&call_wait)
	{
		my $session = JobqSession->new($node);
		my $state = 'SELECT wait_event FROM pg_stat_activity WHERE pid = ' . $session->pid;
		new_queue($rate);
		$locker->query(q{SELECT pg_advisory_lock(hashtext('wait-checked'))});
		$session->query(q{SET jobq.debug_point = 'wait-checked'});
		block_rate(1);
		$session->send($statement->());
		poll_until('the waiter has checked for jobs',
			sub { $session->finished || sql($state) eq 'advisory' });
		$until_rate_opens->();
		$locker->query('SELECT pg_advisory_unlock_all()');
		is($session->result(limit => 50), $queue, $statement->());
	}

	new_queue($rate);
	configure("jobq.debug_point = 'executor-claimed-nothing'\njobq.executor_idle_timeout = '1 h'");
	$locker->query(q{SELECT pg_advisory_lock(hashtext('executor-claimed-nothing'))});
	sql("SELECT jobq.set_handler('$queue', 'run')");
	sql("SELECT jobq.enqueue('$queue', cost => 20), jobq.enqueue('$queue')");
	poll_until('the first job starts', started(1));
	$until_rate_opens->();
	$locker->query('SELECT pg_advisory_unlock_all()');
	becomes(started(2), 'an executor notices that the rate limit has freed up');
};
verify_ok($node);
$node->stop;

# Our launcher and the logical replication launcher use both worker slots.
$node = jobq_node('no_scheduler', conf => "max_worker_processes = 2\nautovacuum = off\n");
subtest 'timer wakeups without a scheduler' => \&test_wake_ups;
subtest 'timer handovers without a scheduler' => \&test_handovers;
$node->stop;
done_testing();
