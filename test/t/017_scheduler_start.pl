# Race adopt() against a scheduler that is about to exit because its database is an unadopted copy.
# The database must still get a scheduler without any further call.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

$node = jobq_node(
	'main',
	extension => 0,
	conf => "jobq.scheduler_idle_timeout = 1\njobq.debug_point = 'scheduler-refuses'\n");
need_debug_points();
sql('CREATE DATABASE original');
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q')}, 'original');
poll_until('the database is copied',
	sub { return $node->psql('postgres', 'CREATE DATABASE copy TEMPLATE original') == 0; });

my $session = JobqSession->new($node, db => 'copy');
$session->query(q{SELECT pg_advisory_lock(hashtext('scheduler-refuses'))});
$session->query(q{SELECT jobq.enqueue('q', delay => '1 ms')});
becomes(
	q{SELECT wait_event = 'advisory'
		FROM pg_stat_activity WHERE backend_type = 'jobq scheduler' AND datname = 'copy'},
	'the scheduler has seen that the copy was not adopted');
$session->query('SELECT jobq.adopt()');
$session->close;
becomes(
	'SELECT count(*) = 1 FROM jobq_internal.ready',
	'after adopt(), another scheduler makes the delayed job ready',
	db => 'copy');

verify_ok($node, undef, 'copy');
server_alive_ok($node);
done_testing();
