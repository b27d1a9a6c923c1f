# Set the server's clock back by an hour. No process should oversleep, and all leases should still
# expire.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('clock', conf => "jobq.scheduler_idle_timeout = 60\n");
need_debug_points();

sub set_clock
{
	my ($ahead) = @_;
	sql("ALTER SYSTEM SET jobq.debug_clock = '$ahead'");
	$node->reload;
	becomes("SELECT current_setting('jobq.debug_clock') = '$ahead'", "the clock is $ahead ahead");
}

set_clock('1h');
sql(q{SELECT jobq.create_queue('q', lease => '10 min', max_attempts => 9)});
# Enqueues $n jobs and fails them all permanently in one statement.
sub die_together
{
	my ($n) = @_;
	sql("SELECT jobq.enqueue('alert') FROM generate_series(1, $n);
		SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('alert', $n)"
	);
	return;
}
sql(q{SELECT jobq.create_queue('alert', alert_dead => 3, alert_dead_interval => '30 min')});
# Fail one job permanently before the clock changes.
die_together(1);
# Set up a scheduler timer and a lease that are based on the old clock.
sql(q{SELECT jobq.enqueue('q', delay => '10 min')});
sql(q{SELECT jobq.enqueue('q', '"held"')});
my ($held, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')});

# Keep a session waiting across the clock change.
my $waiter = JobqSession->new($node);
$waiter->send(q{SELECT count(*) FROM jobq.dequeue('q', wait => '3 s')});
set_clock('0');

# The earlier dead job no longer counts, so the alert fires after four new ones rather than two.
die_together(2);
die_together(2);
becomes(
	q{SELECT count(*) > 0 FROM jobq.events() WHERE event = 'dead_alert'},
	'the dead-job alert fires after the clock is set back');
is(sql(q{SELECT string_agg(count::text, ' ') FROM jobq.events() WHERE event = 'dead_alert'}),
	'4', 'the alert counts only jobs that failed after the clock change');

my $id = sql(q{SELECT jobq.enqueue('q', delay => '200 ms')});
becomes(
	"SELECT state <> 'delayed' FROM jobq.jobs WHERE job_id = $id",
	'a job delayed after the clock change becomes due');
like($waiter->result, qr/^\d$/, 'setting the clock back does not prolong a wait');
$waiter->close;

my $job = sql(q{SELECT jobq.enqueue('q', '"short"', priority => 1)});
sql(q{SELECT count(*) FROM jobq.dequeue('q', lease => '300 ms')});
becomes(
	"SELECT state <> 'active' FROM jobq.jobs WHERE job_id = $job",
	'a lease acquired after the clock change expires');

is( sql(qq{SELECT lease_expires_at < clock_timestamp() + interval '1 h 10 min'
		FROM jobq.jobs WHERE job_id = $held}
	),
	't',
	'an existing lease is prolonged by at most an hour');
is(sql("SELECT jobq.complete($held, $token)"), 't', "an existing lease's token is still valid");

set_clock('2h');
becomes(
	q{SELECT count(*) = 0 FROM jobq.jobs WHERE state IN ('delayed', 'active')},
	'setting the clock forward makes delays and leases expire immediately');
verify_ok($node);

# A scheduler that never exits must still trim dead jobs, without blocking on an unrelated locked
# table.
$node->stop;
$node = jobq_node('busy', conf => "jobq.scheduler_idle_timeout = 86400\n");
sql(q{SELECT jobq.create_queue('q', keep_dead => '1 h')});
becomes(
	q{SELECT count(*) = 1 FROM pg_stat_activity
		WHERE backend_type = 'jobq scheduler' AND state = 'idle'},
	'the scheduler is idle');
sql(q{SELECT jobq.enqueue('q');
	SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q')}
);
my $migration = JobqSession->new($node);
$migration->query('BEGIN; LOCK TABLE jobq_internal.group_rate');
set_clock('3h');
becomes(
	q{SELECT count(*) = 0 FROM jobq.dead_letters},
	'a long-running scheduler deletes an old dead job');
$migration->query('COMMIT');
verify_ok($node);
done_testing();
