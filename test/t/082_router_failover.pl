# Run grouped jobs through two routers, each with its own PgBouncer, while one server crashes and
# jobq-move replaces another with its standby. Work must continue, with each group in order.
use strict;
use warnings;

use Routers;
use Jobq;
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;

need_pgbouncer();
need_python();
my $conf = "jobq.rescan_interval = 1s\nmax_connections = 200\n";
my $a = jobq_node('a', conf => $conf);
my $b = jobq_node('b', conf => $conf, init => [ allows_streaming => 1 ]);
need_extension('plproxy', $a);

my @db = ([ $a, 'p0' ], [ $a, 'p1' ], [ $b, 'p2' ], [ $b, 'p3' ]);
create_shards(map { $_->[0] } @db);
passwords_needed($a, $b);
$b->backup('copy');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($b, 'copy', has_streaming => 1);
$standby->start;
$b->append_conf('postgresql.conf', "synchronous_standby_names = 'standby'\n");
$b->reload;
poll_until(
	'the standby is synchronous',
	q{SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'},
	node => $b);

my @router = map { jobq_node("router$_", preload => '', conf => "max_connections = 100\n") } 1, 2;
my @ini = map {
	set_up_router($_, map { $_->[0] } @db)
} @router;

start_load('load/4', @router);
continues_ok(@$_) for @db;
$a->stop('immediate');
$a->start;
continues_ok(@$_) for @db;
$b->stop('immediate');
command_ok(
	[
		$a->installed_command('jobq-move'), '-l',
		'-t', $standby->connstr('postgres'),
		map { ('-b', $_) } @ini
	],
	'the standby replaces a lost server');
$_->[0] = $standby for @db[ 2, 3 ];
continues_ok(@$_) for @db;

finish_load_ok();
verify_ok($_->[0], "verify() passes in $_->[1]", $_->[1]) for @db;
done_testing();
