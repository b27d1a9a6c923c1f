# A thousand sessions wait on overlapping queue lists. They should stay asleep while the queues are
# empty, and miss no wakeups.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

need_proc();
need_python();

my $waiters = 1000;
$node = jobq_node('waiters', conf => <<"CONF");
max_connections = @{[ $waiters + 20 ]}
autovacuum = off
client_connection_check_interval = 1h
CONF

sql(q{SELECT jobq.create_queue('q' || n) FROM generate_series(1, 40) n});
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
my ($out, $err);
my $ok = IPC::Run::run([ python(), 'test/lib/waiters.py', $waiters ], '>', \$out, '2>', \$err);
ok($ok, 'every job is delivered to a waiting session') or diag($out . $err);
my ($idle) = $out =~ /^idle: (\d+)/m;
cmp_ok($idle // 'NaN', '<', $waiters, 'idle waiters average less than one wakeup in 5 seconds');
verify_ok($node);
$node->stop;
done_testing();
