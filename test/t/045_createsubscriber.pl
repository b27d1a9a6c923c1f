# pg_createsubscriber promotes a standby before it subscribes. No job may run there in between.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', init => [ allows_streaming => 'logical' ]);
need(sql('SHOW server_version_num') >= 170000, 'PostgreSQL 17');
my $skipped = qr/not starting jobq's background workers/;

# The job is due, but only the standby is allowed to run it.
configure("jobq.enabled = off\n");
sql(q{
	CREATE TABLE ran (job_id bigint PRIMARY KEY);
	CREATE FUNCTION run(job jobq.delivery) RETURNS void
		LANGUAGE sql AS 'INSERT INTO ran VALUES (job.job_id)';
	SELECT jobq.create_queue('q'), jobq.set_handler('q', 'run'), jobq.enqueue('q')});
$node->backup('base');
my $copy = PostgreSQL::Test::Cluster->new('copy');
$copy->init_from_backup($node, 'base', has_streaming => 1);
$copy->append_conf('postgresql.conf', "jobq.enabled = on\n");

# Write to a file, because the servers that the tool starts inherit its output.
my $log = $copy->basedir . '/createsubscriber.log';
ok( run_log(
		[
			'pg_createsubscriber',
			'--pgdata' => $copy->data_dir,
			'--publisher-server' => $node->connstr('postgres'),
			'--socketdir' => $copy->host,
			'--subscriber-port' => $copy->port,
			'--database' => 'postgres'
		],
		'>&', $log),
	'pg_createsubscriber succeeds') or diag(slurp_file($log));
is(scalar(() = slurp_file($log) =~ /$skipped/g), 1, 'jobq logs once that it stays off');
$copy->start;
is(sql('SELECT count(*) FROM ran', 'postgres', $copy), 0, 'no job has run on the copy');

configure("jobq.enabled = on\n");
becomes('SELECT count(*) = 1 FROM ran', "the original's work is replicated", node => $copy);
my $subscription = sql('SELECT subname FROM pg_subscription', 'postgres', $copy);
$copy->safe_psql('postgres',
	"DROP SUBSCRIPTION $subscription; SELECT jobq.adopt(); SELECT jobq.enqueue('q')");
becomes('SELECT count(*) = 2 FROM ran', 'jobs run on the copy after adopt()', node => $copy);
verify_ok($copy);

# A server that happens to use the same options keeps its background workers.
for my $options ('max_logical_replication_workers = 0',
	"listen_addresses = ''\nunix_socket_permissions = 0700\nsync_replication_slots = off")
{
	$node->append_conf('postgresql.conf', $options);
	$node->restart;
	my $id = sql(q{SELECT jobq.enqueue('q')});
	becomes("SELECT $id IN (TABLE ran)", 'jobs run after adding ' . $options =~ s/\n/, /gr);
}
unlike(slurp_file($node->logfile), $skipped, 'jobq never stays off on the original');
server_alive_ok($_) for $node, $copy;
done_testing();
