# The extension loads, reports what it needs, and has the version that its files say.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

# Without preloading: one clear error, and what to do.
my $bare = jobq_node('bare', preload => '');
my ($state, $message) = sqlstate_of($bare, 'CREATE EXTENSION jobq');
if ($state eq '00000')
{
	# Creating it may be allowed; calling it is not.
	($state, $message) = sqlstate_of($bare, q{SELECT jobq.create_queue('q')});
}
is($state, '55000', 'not preloaded: object_not_in_prerequisite_state');
like($message, qr/HINT:.*shared_preload_libraries/s, 'the hint names the setting');
server_alive_ok($bare, 'the refusal crashed nothing');
$bare->stop;

$node = jobq_node('main');
is(sql(q{SELECT extversion FROM pg_extension WHERE extname = 'jobq'}),
	(slurp_file('jobq.control') =~ /^default_version = '(.*)'$/m)[0], 'version');
is( sql(q{SELECT n.nspname FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
		WHERE e.extname = 'jobq'}
	),
	'pg_catalog',
	'is registered in pg_catalog, which each database has');

# One job's life.
sql(q{SELECT jobq.create_queue('smoke')});
my $id = sql(q{SELECT jobq.enqueue('smoke', '{"n": 1}')});
my ($job, $token, $payload) =
  split /\|/, sql(q{SELECT job_id, token, payload FROM jobq.dequeue('smoke')});
is($job, $id, 'the job that was enqueued is dequeued');
is($payload, '{"n": 1}', 'with its payload');
is(sql("SELECT jobq.complete($id, $token)"), 't', 'and completed');
is(sql(q{SELECT count(*) FROM jobq.dequeue('smoke')}), '0', 'once');
verify_ok($node);

# It survives a crash of the server, and goes when dropped.
$node->stop('immediate');
$node->start;
verify_ok($node, 'verify after a crash');
sql('DROP EXTENSION jobq');
is(sql(q{SELECT count(*) FROM pg_namespace WHERE nspname ~ '^jobq'}),
	'0', 'DROP EXTENSION leaves no table');
sql('CREATE EXTENSION jobq');
verify_ok($node, 'verify after it was created again');
$node->stop;
server_alive_ok($node);

done_testing();
