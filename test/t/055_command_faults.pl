# Interrupts a SQL command in every way at every point of its run. Its writes must happen at most
# once, and exactly once if its job has completed.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;

my @points = qw(command-claimed statement command-ran command-completed);
$node = jobq_node(
	'main',
	init => [ allows_streaming => 1 ],
	conf => "jobq.stop_timeout = 100ms\nrestart_after_crash = on\n");
need_debug_points();
configure("jobq.debug_point = '@points command-part'\n");
command_user('me')->query('CREATE TABLE t (tag text)');

sub fail_over
{
	my $name = $node->name . 'x';
	my $standby = PostgreSQL::Test::Cluster->new($name);
	$node->backup($name);
	$standby->init_from_backup($node, $name, has_streaming => 1);
	$standby->start;
	$node->wait_for_catchup($standby);
	$node->stop('immediate');
	$standby->promote;
	$node = $standby;
	return;
}

# Each fault gets the job ID and its process ID.
my %faults = (
	crash => sub { kill_process($_[1]) },
	restart => sub { $node->restart },
	failover => \&fail_over,
	cancel => sub { sql("SELECT jobq.cancel($_[0])") },
	terminate => sub { sql("SELECT pg_terminate_backend($_[1])") },
	stop_handlers =>
	  sub { sql(q{SELECT jobq.stop_handlers('0')}); sql('SELECT jobq.start_handlers()') });

# Starts a command that writes $tag, runs the fault once it has reached $point, and returns the
# job's final state with the number of rows written.
sub interrupt
{
	my ($fault, $point, $tag, $options, $first) = @_;
	my $open = sub { sql(q{ROLLBACK PREPARED 'gate'}) };
	my $pid;

	# Unlike a session, a prepared transaction keeps its lock through every fault.
	sql("BEGIN; SELECT pg_advisory_xact_lock(hashtext('$point')); PREPARE TRANSACTION 'gate'");
	my $id = start_command(
		JobqSession->new($node, user => 'me'),
		($first // '')
		  . "INSERT INTO t VALUES ('$tag'); SELECT pg_advisory_xact_lock_shared(hashtext('statement'))",
		$options);
	poll_until(
		"the command reaches $point",
		sub {
			$pid = sql(
				qq{SELECT pid FROM pg_stat_activity
				WHERE application_name = 'jobq job $id' AND wait_event = 'advisory'});
		});
	# Once the job's completion is written, cancel() waits for it to commit.
	my $is_too_late = "$fault $point" eq 'cancel command-completed';
	$open->() if $is_too_late;
	$faults{$fault}->($id, $pid);
	poll_until('its process exits', sub { !kill 0, $pid })
	  unless "$fault $point" eq 'cancel command-claimed';    # this one is noticed when it starts
	$open->() unless $is_too_late;
	poll_until('the job finishes', sub { hurry($id) });
	return sql("SELECT state, (SELECT count(*) FROM t WHERE tag = '$tag') FROM jobq.job($id)");
}

for my $fault (sort keys %faults)
{
	for my $point (@points)
	{
		like(
			interrupt($fault, $point, "$fault $point", 'max_attempts => 2'),
			$fault eq 'cancel' ? qr/^(cancelled\|0|completed\|1)$/ : qr/^completed\|1$/,
			"$fault at $point");
	}
}

my $commit = q{INSERT INTO t VALUES ('TAG'); COMMIT;};
for (
	[ 'crash', undef, '', 'dead|0' ],
	[ 'terminate', undef, '', 'dead|0' ],
	[ 'restart', undef, '', 'completed|1' ],
	[ 'restart', 'max_attempts => 1', '', 'dead|0' ],
	[ 'restart', undef, $commit, 'dead|1' ],
	[ 'stop_handlers', undef, '', 'completed|1' ],
	[ 'stop_handlers', undef, $commit, 'dead|1' ],
	[ 'cancel', undef, $commit, 'cancelled|1' ])
{
	my ($fault, $options, $first, $expected) = @$_;
	my $tag = join ', ', $fault, $options // 'by default', $first ? 'after a commit' : ();
	is(interrupt($fault, 'statement', $tag, $options, $first =~ s/TAG/$tag/r), $expected, $tag);
}

# Between two parts, a run is repeated for free only if the first part has written nothing.
for my $fault (qw(crash restart cancel))
{
	my $state = $fault eq 'cancel' ? 'cancelled' : 'dead';
	my $tag = "$fault after a write";
	is(interrupt($fault, 'command-part', $tag, undef, ($commit =~ s/TAG/$tag/r) . 'VACUUM t;'),
		"$state|1", $tag);
	$tag = "$fault after VACUUM";
	is(interrupt($fault, 'command-part', $tag, undef, 'VACUUM (TRUNCATE off) t;'),
		$fault eq 'restart' ? 'completed|1' : "$state|0", $tag);
}

subtest "a schedule's runs never overlap" => sub {
	my $gate = JobqSession->new($node);
	$gate->query('SELECT pg_advisory_lock(1)');
	# This run ignores its cancellation, so its process outlives its job.
	sql(q{SELECT jobq.schedule_sql('stubborn', '1 second', $c$DO $$BEGIN
		IF NOT pg_try_advisory_lock(2) THEN INSERT INTO t VALUES ('overlap'); RETURN; END IF;
		LOOP BEGIN PERFORM pg_advisory_lock_shared(1); EXIT; EXCEPTION WHEN query_canceled THEN END;
		END LOOP; END$$$c$)});
	poll_until('it runs',
		q{SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'advisory'});
	sql(q{SELECT jobq.cancel(job_id) FROM jobq.jobs WHERE queue = 'sql.stubborn'});
	my @runs = map { sql(q{SELECT jobq.enqueue('sql.stubborn')}) } 1 .. 3;
	poll_until('more runs are due',
		q{SELECT count(*) > 6 FROM jobq.schedule_runs WHERE schedule = 'stubborn'});
	$gate->close;
	finished($_) for @runs;
	is(sql(q{SELECT count(*) FROM t WHERE tag = 'overlap'}), 0);
};

verify_ok($node);
done_testing();
