# Sets up shards, routers and the router_load.py workload, for the failover and shard move tests.
package Routers;

use strict;
use warnings;

use Exporter 'import';
use Jobq;
use Pooler;
use Test::More;

our @EXPORT = qw(create_shards set_up_router start_load continues_ok finish_load_ok);

my ($load, $queue, $out, $err);

# Creates the databases p0, p1, .. on these servers.
sub create_shards
{
	my @node = @_;
	for my $n (0 .. $#node)
	{
		$node[$n]->safe_psql('postgres', "CREATE DATABASE p$n");
		$node[$n]->safe_psql("p$n", "CREATE EXTENSION jobq; SELECT jobq.set_shard($n)");
	}
	return;
}

# Makes $router a router for the shards on the given servers. Returns the path of its pgbouncer.ini.
sub set_up_router
{
	my ($router, @node) = @_;
	my ($ini, @at) = pooler(@node);
	my $list = join ', ', map { "'$_'" } @at;
	$router->safe_psql(
		'postgres', "CREATE SCHEMA jobq;
			CREATE EXTENSION jobq_router SCHEMA jobq CASCADE;
			SELECT jobq_router.set_shards(ARRAY[$list])");
	is($router->safe_psql('postgres', 'SELECT * FROM jobq_router.check()'),
		'', 'jobq_router.check() reports no problems');
	return $ini;
}

# Creates a queue, and starts its producers and workers. Only one workload can run at a time.
sub start_load
{
	($queue, my @router) = @_;
	$router[0]->safe_psql(
		'postgres', "SELECT jobq.create_queue('$queue', max_attempts => 1000,
			backoff => 'fixed', backoff_base => '0 s', keep_completed => '1 hour')");
	my @at = map { $_->connstr('postgres') } @router;
	($out, $err) = ('', '');
	$load = IPC::Run::start([ python(), 'test/lib/router_load.py', $queue, @at ],
		'>', \$out, '2>', \$err);
	return;
}

# Checks that a shard is still completing jobs.
sub continues_ok
{
	my ($node, $db) = @_;
	my $name = "$db completes jobs on server " . $node->name;
	my $total = "SELECT completed_total FROM jobq.queues WHERE queue = '$queue'";
	my $before = $node->safe_psql($db, $total);
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return becomes("SELECT ($total) > $before + 20", $name, node => $node, db => $db);
}

# Stops the workload and checks its report. Returns a hash of the report's counters.
sub finish_load_ok
{
	$load->signal('TERM');
	$load->finish;
	undef $load;
	note("$out\n$err");
	my %count = $out =~ /^(\w+): (\d+)$/mg;
	is($count{wrong}, 0, 'no job is lost, duplicated or run out of order');
	is($count{done}, $count{enqueued} // 'a number', 'all enqueued jobs are completed');
	$count{messages} = $err;
	return \%count;
}

END
{
	local $?;
	$load->kill_kill(grace => 1) if $load;
}

1;
