# Runs PgBouncer for the TAP tests. For routers, it uses the configuration from
# doc/operations/sharding.md.
package Pooler;

use strict;
use warnings;

use Exporter 'import';
use Jobq;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

our @EXPORT = qw(need_pgbouncer passwords_needed pooler small_pool stop_poolers);

my @running;

# Returns the path of PgBouncer. Skips the whole test or subtest if it is not installed.
sub need_pgbouncer
{
	my ($program) = grep { -x } '/usr/sbin/pgbouncer', '/usr/bin/pgbouncer',
	  map { "$_/pgbouncer" } split /:/, $ENV{PATH};
	need($program, 'pgbouncer');
	return $program;
}

# Makes the given servers require a password for the test user, and sets PGPASSFILE for programs
# started later. All servers get the same SCRAM secret, which PgBouncer needs for pass-through
# authentication.
sub passwords_needed
{
	my $file = PostgreSQL::Test::Utils::tempdir() . '/passwords';
	append_to_file($file, "*:*:*:*:secret\n");
	chmod 0600, $file;
	my $password = 'secret';
	for my $node (@_)
	{
		$node->safe_psql('postgres',
			"SELECT format('ALTER ROLE %I PASSWORD %L', current_user, '$password') \\gexec");
		$password = $node->safe_psql('postgres',
			'SELECT rolpassword FROM pg_authid WHERE rolname = current_user');
		my $hba = $node->data_dir . '/pg_hba.conf';
		unlink $hba;
		append_to_file($hba, "local all all scram-sha-256\nlocal replication all trust\n");
		$node->reload;
	}
	$ENV{PGPASSFILE} = $file;
	return;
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

# Starts PgBouncer in front of the databases p0, p1, ... on the given servers. Returns its
# configuration file and the connection strings for set_shards().
sub pooler
{
	my @node = @_;
	my $dir = PostgreSQL::Test::Utils::tempdir_short();
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my ($ini) =
	  slurp_file('doc/operations/sharding.md') =~ /^ *```ini suite=router\n(.*?)^ *```$/ms;
	my ($rest) = $ini =~ /dbname=p0(.*)/;
	my $lines = join '',
	  map { "p$_ = host=" . $node[$_]->host . ' port=' . $node[$_]->port . " dbname=p$_$rest\n" }
	  0 .. $#node;
	$ini =~ s/^ +//mg;
	$ini =~ s/^p\d+ = .*\n//mg;
	$ini =~ s/^\[databases\]\n/[databases]\n$lines/m or die 'no sample pgbouncer.ini found';
	$ini =~ s{^(\w+ = )(?:/\w+)+/postgresql\b}{$1$dir}mg;
	$ini =~ s{^(auth_file = ).*}{$1$dir/users}m;
	$ini =~ s{^(listen_port = ).*}{$1$port}m;
	append_to_file("$dir/pgbouncer.ini", $ini);
	append_to_file(
		"$dir/users",
		$node[0]->safe_psql('postgres',
			q{SELECT format('"%s" "%s"', rolname, rolpassword) FROM pg_authid WHERE rolpassword <> ''}
		  )
		  . "\n");
	start($dir, $port);
	return ("$dir/pgbouncer.ini", map { "host=127.0.0.1 port=$port dbname=p$_" } 0 .. $#node);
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
