# Runs Patroni clusters on 127.0.0.1, with etcd and the HAProxy configuration from
# doc/operations/sharding.md.
package Patroni;

use strict;
use warnings;

use Exporter 'import';
use HTTP::Tiny;
use JSON::PP;
use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;

our @EXPORT = qw(documented patroni_cluster patroni_file start_member kill_member wait_for_role);

my $dir = PostgreSQL::Test::Utils::tempdir_short();
my ($etcd, @members, %api, %running);

# Returns what the pattern captures in doc/operations/sharding.md.
sub documented
{
	my ($pattern) = @_;
	slurp_file('doc/operations/sharding.md') =~ $pattern
	  or die "doc/operations/sharding.md does not match $pattern";
	return $1;
}

sub free_address { return '127.0.0.1:' . PostgreSQL::Test::Cluster::get_free_port(); }
sub address { return '127.0.0.1:' . shift->port; }
sub patroni_file { return "$dir/" . shift->name . '.yml'; }

# Returns a node that is used only for connecting to a port that another program listens on.
sub tcp_node
{
	local $PostgreSQL::Test::Cluster::test_pghost = '127.0.0.1';
	return PostgreSQL::Test::Cluster->new(shift);
}

sub spawn
{
	my ($name, @command) = @_;
	my $log = "$PostgreSQL::Test::Utils::log_path/$name.log";
	# The test framework sets PGAPPNAME, which would override the application name that jobq-move
	# uses to recognize Patroni.
	delete local $ENV{PGAPPNAME};
	$running{$name} = IPC::Run::start(\@command, '<', '/dev/null', '>>', $log, '2>&1');
	return;
}

sub kill_program
{
	my $program = delete $running{ +shift } or return;
	$program->signal('KILL');
	$program->finish;
	return;
}

sub wait_for_url
{
	my ($url) = @_;
	my $http = HTTP::Tiny->new(timeout => 2, no_proxy => '127.0.0.1');
	return poll_until($url, sub { $http->get($url)->{success} })
	  || die "timed out waiting for $url";
}

# $role is an endpoint of Patroni's REST API, such as "primary" or "synchronous".
sub wait_for_role
{
	my ($node, $role) = @_;
	return wait_for_url("http://$api{ $node->name }/$role");
}

sub start_etcd
{
	my ($client, $peer) = (free_address(), free_address());
	spawn(
		'etcd', 'etcd',
		"--data-dir=$dir/etcd", "--initial-cluster=default=http://$peer",
		"--listen-client-urls=http://$client", "--advertise-client-urls=http://$client",
		"--listen-peer-urls=http://$peer", "--initial-advertise-peer-urls=http://$peer");
	wait_for_url("http://$client/health");
	return $client;
}

# Writes a cluster member's configuration, as JSON, which is also valid YAML.
sub member
{
	my ($scope, $name, %settings) = @_;
	my $node = tcp_node($name);
	my $user = { username => scalar getpwuid($<), password => 'secret' };
	$api{$name} = free_address();
	append_to_file(
		patroni_file($node),
		JSON::PP->new->pretty->encode(
			{
				scope => $scope,
				name => $name,
				etcd3 => { host => $etcd },
				restapi => { listen => $api{$name}, connect_address => $api{$name} },
				watchdog => { mode => 'off' },
				bootstrap => {
					initdb => [ { encoding => 'UTF8' }, { locale => 'C.UTF-8' }, 'no-sync' ],
					dcs => { ttl => 20, loop_wait => 2, retry_timeout => 9, %settings },
				},
				postgresql => {
					listen => address($node),
					connect_address => address($node),
					data_dir => $node->data_dir,
					bin_dir => $node->config_data('--bindir'),
					pgpass => "$dir/$name.pgpass",
					authentication =>
					  { superuser => $user, replication => { %$user, username => 'copy' } },
					pg_hba =>
					  [ map { "host $_ all 127.0.0.1/32 scram-sha-256" } 'all', 'replication' ],
					use_pg_rewind => \1,
					basebackup => { checkpoint => 'fast' },
					parameters =>
					  { shared_preload_libraries => 'jobq', unix_socket_directories => $dir },
				},
			}));
	push @members, $node;
	return $node;
}

sub start_member
{
	my ($node, $role) = @_;
	spawn($node->name, 'patroni', patroni_file($node));
	return wait_for_role($node, $role);
}

# Sends SIGKILL to the member's Patroni and to all of its server processes.
sub kill_member
{
	my ($node) = @_;
	my ($postmaster) = slurp_file($node->data_dir . '/postmaster.pid') =~ /^(\d+)/ or die 'no pid';
	kill_program($node->name);
	# Stop the postmaster first, so that it cannot fork more children.
	kill 'STOP', $postmaster;
	kill 'KILL', split(' ', `pgrep -P $postmaster`), $postmaster;
	return;
}

sub start_haproxy
{
	my ($scope, @node) = @_;
	my $proxy = tcp_node($scope);
	my $conf = documented(qr/^(listen a\n.*?)^```/ms);
	$conf =~ s/bind \K\S+/address($proxy)/e or die 'no "bind" line in the HAProxy configuration';
	for my $node (@node)
	{
		my ($at, $port) = (address($node), $api{ $node->name } =~ /(\d+)$/);
		$conf =~ s/\ba\d:5432( .*port) 8008/$at$1 $port/ or die 'no "server" line for HAProxy';
	}
	append_to_file("$dir/$scope.cfg", $conf);
	spawn("haproxy-$scope", '/usr/sbin/haproxy', '-db', '-f', "$dir/$scope.cfg");
	# HAProxy also routes connections to the standby until its first health check.
	my $log = "$PostgreSQL::Test::Utils::log_path/haproxy-$scope.log";
	poll_until('HAProxy marks the standby as down', sub { slurp_file($log) =~ m{a/a2 is DOWN} })
	  or die 'HAProxy is not ready';
	return $proxy;
}

# Starts a cluster with these dynamic settings. Returns nodes for its HAProxy, leader and standby.
sub patroni_cluster
{
	my ($scope, %settings) = @_;
	$etcd //= start_etcd();
	my @node = map { member($scope, "$scope$_", %settings) } 1, 2;
	start_member($node[0], 'leader');
	start_member($node[1], 'replica');
	return (start_haproxy($scope, @node), @node);
}

# Kill Patroni first, or it would restart its server.
END
{
	local $?;
	kill_program($_) for keys %running;
	run_log([ 'pg_ctl', '-D', $_->data_dir, '-m', 'immediate', 'stop' ]) for @members;
}

1;
