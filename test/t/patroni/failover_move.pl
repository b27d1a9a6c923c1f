# Run shards under Patroni, behind HAProxy and PgBouncer, as described in
# doc/operations/sharding.md. Kill the leader under load, and then move half the shards to a standby
# cluster.
use strict;
use warnings;

use Routers;
use Jobq;
use Patroni;
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;

my @synchronous = (documented(qr/Set `(\w+): true`/) => \1);
my $promote = documented(qr/-p '(patronictl [^']*)'/);

# Patroni sets the password on the servers, so we only need to configure the clients.
passwords_needed();
my ($old, $a1, $a2) = patroni_cluster('a', @synchronous);
wait_for_role($a2, 'synchronous');
create_shards(($old) x 4);
my $router = jobq_node('router', preload => '', conf => "max_connections = 100\n");
my $ini = set_up_router($router, ($old) x 4);

# Stops the workload, and checks p0, p1, ... on the given servers. Returns the number of failed
# calls.
sub finish
{
	my ($queue, @node) = @_;
	my $count = finish_load_ok();
	my $jobs = 0;
	for my $n (0 .. $#node)
	{
		$jobs +=
		  $node[$n]->safe_psql("p$n", "SELECT count(*) FROM jobq.jobs WHERE queue = '$queue'");
		verify_ok($node[$n], "verify() passes in p$n", "p$n");
	}
	is($jobs, $count->{enqueued}, 'the shards have as many jobs as were acknowledged');
	return $count->{errors};
}

start_load('failover/4', $router);
continues_ok($a1, "p$_") for 0 .. 3;
kill_member($a1);
ok(wait_for_role($a2, 'primary'), 'Patroni promotes the standby');
continues_ok($a2, "p$_") for 0 .. 3;
cmp_ok(finish('failover/4', ($a2) x 4), '>', 0, 'clients saw errors during the failover');
ok(start_member($a1, 'synchronous'), 'the lost server returns as a synchronous standby');

my ($new, $c1, $c2) =
  patroni_cluster('c', @synchronous, standby_cluster => { host => $old->host, port => $old->port });
$promote =~ s{/etc/patroni/\S+}{patroni_file($c1)}e or die 'patronictl has no configuration file';
my @move =
  ('jobq-move', '-f', $old->connstr('postgres'), '-t', $new->connstr('postgres'), '-b', $ini);

start_load('move/4', $router);
continues_ok($a2, "p$_") for 0 .. 3;
command_fails_like(
	[ @move, 'p1', 'p3' ],
	qr/Use -p .* Patroni/,
	'moving to a Patroni cluster requires -p');
ok(run_log([ @move, '-p', $promote, 'p1', 'p3' ]), 'half the shards are moved')
  or die 'the move has failed';
ok(wait_for_role($c2, 'synchronous'), 'the new cluster has a synchronous standby');
my @node = ($a2, $c1) x 2;
continues_ok($node[$_], "p$_") for 0 .. 3;
is(finish('move/4', @node), 0, 'no client saw an error during the move');
done_testing();
