# 128 databases must work with jobq's default settings, even though they share three worker slots
# and the first few are never idle.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

my @databases = map { "db$_" } 1 .. 128;

$node = jobq_node('main', extension => 0, conf => <<'CONF');
max_worker_processes = 4
max_logical_replication_workers = 0
jobq.scheduler_idle_timeout = 1h
autovacuum = off
CONF
sql('CREATE DATABASE original');
sql(q{CREATE EXTENSION jobq;
	CREATE FUNCTION run(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT $1'},
	'original');
sql(join ';', map { "CREATE DATABASE $_ TEMPLATE original STRATEGY file_copy" } @databases);

# A delayed job needs the scheduler first, and then an executor.
my $job = q{SELECT jobq.enqueue('q', delay => '10 ms')};
for my $i (0 .. $#databases)
{
	my $schedule = $i < 5 ? q{SELECT jobq.schedule('tick', 'every 1 second', 'q');} : '';
	sql("SELECT jobq.create_queue('q'), jobq.set_handler('q', 'run'); $schedule $job",
		$databases[$i]);
}
is( scalar(
		grep {
			!poll_until(
				"the job in $_ runs", q{SELECT EXISTS (SELECT FROM jobq_internal.history)},
				db => $_,
				long => 1)
		} @databases),
	0,
	'each database runs its job');

# After a restart, the launcher must find the databases without any client calling jobq.
sql(q{SELECT jobq.enqueue('q', '"last"', delay => '2 s')}, $databases[-1]);
$node->restart;
becomes(
	q{SELECT EXISTS (SELECT FROM jobq_internal.history WHERE payload = '"last"')},
	'the last database runs its job after a restart',
	db => $databases[-1],
	long => 1);

verify_ok($node, undef, $_) for @databases[ 0, -1 ];
server_alive_ok($node);
done_testing();
