# Smoke test: the extension requires preloading, has the expected version, and runs a job.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

# Without preloading, we expect a clear error with a hint.
my $bare = jobq_node('bare', preload => '');
my ($state, $message) = sqlstate_of($bare, 'CREATE EXTENSION jobq');
if ($state eq '00000')
{
	# CREATE EXTENSION may succeed, but then function calls must fail.
	($state, $message) = sqlstate_of($bare, q{SELECT jobq.create_queue('q')});
}
is($state, '55000', 'using jobq without preloading it fails');
like($message, qr/HINT:.*shared_preload_libraries/s, 'the hint mentions shared_preload_libraries');
server_alive_ok($bare, 'no process crashes without preloading');
$bare->stop;

$node = jobq_node('main');
is( sql(q{SELECT extversion FROM pg_extension WHERE extname = 'jobq'}),
	(slurp_file('jobq.control') =~ /^default_version = '(.*)'$/m)[0],
	'the installed version matches jobq.control');
is( sql(q{SELECT n.nspname FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
		WHERE e.extname = 'jobq'}
	),
	'pg_catalog',
	'the extension is registered in pg_catalog');

# Run one job from enqueue to completion.
sql(q{SELECT jobq.create_queue('smoke')});
my $id = sql(q{SELECT jobq.enqueue('smoke', '{"n": 1}')});
my ($job, $token, $payload) =
  split /\|/, sql(q{SELECT job_id, token, payload FROM jobq.dequeue('smoke')});
is($job, $id, 'dequeue() returns the enqueued job');
is($payload, '{"n": 1}', "dequeue() returns the job's payload");
is(sql("SELECT jobq.complete($id, $token)"), 't', 'complete() succeeds');
is(sql(q{SELECT count(*) FROM jobq.dequeue('smoke')}),
	'0', 'a completed job is not delivered again');
verify_ok($node);

# The extension survives a server crash, and can be dropped cleanly.
$node->stop('immediate');
$node->start;
verify_ok($node, 'verify() passes after a crash');
sql('DROP EXTENSION jobq');
is(sql(q{SELECT count(*) FROM pg_namespace WHERE nspname ~ '^jobq'}),
	'0', "DROP EXTENSION removes jobq's schemas");
sql('CREATE EXTENSION jobq');
verify_ok($node, 'verify() passes after recreating the extension');
$node->stop;
server_alive_ok($node);

done_testing();
