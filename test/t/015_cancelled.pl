# Cancel many active jobs whose worker never responds. Each must be recorded as cancelled, with the
# right payload.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('cancelled', test => 1);

# Use more jobs than fit in one batch of history inserts.
my $n = 300;
sql(q{SELECT jobq.create_queue('q')});
sql("SELECT count(*) FROM jobq.enqueue_many('q',
	(SELECT jsonb_agg(jsonb_build_object('n', g, 'pad', repeat('x', g % 50)))
		FROM generate_series(1, $n) g))"
);
sql(q{CREATE TABLE taken AS SELECT job_id, payload FROM jobq.dequeue('q', 1000, lease => '1 hour')}
);
is( sql(q{SELECT count(*) FROM (SELECT jobq.cancel(job_id) AS c FROM taken) x WHERE c = 'active'}),
	$n, 'cancellation is requested for all active jobs');
advance_clock('1 hour');
becomes(q{SELECT count(*) = 0 FROM jobq_internal.job}, 'the jobs finish when their leases expire');
is( sql(q{SELECT count(*) FROM jobq.jobs j JOIN taken t USING (job_id)
		WHERE j.state = 'cancelled' AND j.payload = t.payload}
	),
	$n,
	'each job is recorded as cancelled, with the right payload');
is(sql(q{SELECT cancelled_total FROM jobq.queues}), $n, 'cancelled_total counts every job');
verify_ok($node);
server_alive_ok($node);
done_testing();
