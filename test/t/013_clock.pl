# The clock of the server is set back by an hour. No process sleeps for an hour, and all leases
# still expire.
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
# one job has died by the old clock
sub die_together
{
	my ($n) = @_;
	sql("SELECT jobq.enqueue('alert') FROM generate_series(1, $n);
		SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('alert', $n)"
	);
	return;
}
sql(q{SELECT jobq.create_queue('alert', alert_dead => 3, alert_dead_interval => '30 min')});
die_together(1);
# a scheduler that knows times to come, and a lease reckoned by the old clock
sql(q{SELECT jobq.enqueue('q', delay => '10 min')});
sql(q{SELECT jobq.enqueue('q', '"held"')});
my ($held, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')});

# a session waits across the step
my $waiter = JobqSession->new($node);
$waiter->send(q{SELECT count(*) FROM jobq.dequeue('q', wait => '3 s')});
set_clock('0');

# It counts no longer: the alert comes with the fourth death of the new time, and not with the second.
die_together(2);
die_together(2);
becomes(q{SELECT count(*) > 0 FROM jobq.events() WHERE event = 'dead_alert'},
	'an alert by the new clock');
is(sql(q{SELECT string_agg(count::text, ' ') FROM jobq.events() WHERE event = 'dead_alert'}),
	'4', 'counts the deaths of the new time');

my $id = sql(q{SELECT jobq.enqueue('q', delay => '200 ms')});
becomes("SELECT state <> 'delayed' FROM jobq.jobs WHERE job_id = $id",
	'a job delayed by the new clock becomes due');
like($waiter->result, qr/^\d$/, 'a wait does not last an hour longer');
$waiter->close;

my $job = sql(q{SELECT jobq.enqueue('q', '"short"', priority => 1)});
sql(q{SELECT count(*) FROM jobq.dequeue('q', lease => '300 ms')});
becomes("SELECT state <> 'active' FROM jobq.jobs WHERE job_id = $job",
	'a lease taken by the new clock ends');

is( sql(qq{SELECT lease_expires_at < clock_timestamp() + interval '1 h 10 min'
		FROM jobq.jobs WHERE job_id = $held}
	),
	't',
	'a lease from before ends after the hour at the latest');
is(sql("SELECT jobq.complete($held, $token)"), 't', 'and its holder can complete the job');

set_clock('2h');
becomes(q{SELECT count(*) = 0 FROM jobq.jobs WHERE state IN ('delayed', 'active')},
	'set forward: what is due by then is due at once');
verify_ok($node);

# A scheduler that is never idle deletes old dead letters, too. It does not wait for another table that is locked.
$node->stop;
$node = jobq_node('busy', conf => "jobq.scheduler_idle_timeout = 86400\n");
sql(q{SELECT jobq.create_queue('q', keep_dead => '1 h')});
becomes(
	q{SELECT count(*) = 1 FROM pg_stat_activity
		WHERE backend_type = 'jobq scheduler' AND state = 'idle'},
	'the scheduler has nothing to do');
sql(q{SELECT jobq.enqueue('q');
	SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('q')}
);
my $migration = JobqSession->new($node);
$migration->query('BEGIN; LOCK TABLE jobq_internal.group_rate');
set_clock('3h');
becomes(q{SELECT count(*) = 0 FROM jobq.dead_letters},
	'a busy scheduler deletes an old dead letter');
$migration->query('COMMIT');
verify_ok($node);
done_testing();
