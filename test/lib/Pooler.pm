# Runs PgBouncer for the TAP tests.
package Pooler;

use strict;
use warnings;

use Exporter 'import';
use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

our @EXPORT = qw(need_pgbouncer small_pool stop_poolers);

my @running;

# Returns the path of PgBouncer. Skips the whole test or subtest if it is not installed.
sub need_pgbouncer
{
	my ($program) = grep { -x } '/usr/sbin/pgbouncer', '/usr/bin/pgbouncer',
	  map { "$_/pgbouncer" } split /:/, $ENV{PATH};
	need($program, 'pgbouncer');
	return $program;
}

# Starts PgBouncer with $dir/pgbouncer.ini, and waits for its socket to appear.
sub start
{
	my ($dir, $port) = @_;
	my ($out, $err) = ('', '');
	push @running,
	  IPC::Run::start([ need_pgbouncer(), '-q', "$dir/pgbouncer.ini" ],
		'<', \undef, '>', \$out, '2>', \$err);
	BAIL_OUT("pgbouncer did not start: $err")
	  unless poll_until('the pooler is up', sub { -S "$dir/.s.PGSQL.$port" });
	return;
}

# Starts PgBouncer in transaction mode, with a pool of two connections as $user. Returns its host
# and port.
sub small_pool
{
	my ($server, $user) = @_;
	my $dir = PostgreSQL::Test::Utils::tempdir_short();
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my $target = sprintf 'host=%s port=%d user=%s', $server->host, $server->port, $user;
	IPC::Run::run(
		[ 'bash', 'scripts/lib/pooler-ini.sh', $dir, $port, $target, 'default_pool_size=2' ],
		'>', "$dir/pgbouncer.ini")
	  or die 'could not generate pgbouncer.ini';
	start($dir, $port);
	return ($dir, $port);
}

sub stop_poolers
{
	$_->kill_kill for splice @running;
	return;
}

END
{
	local $?;
	stop_poolers();
}

1;
