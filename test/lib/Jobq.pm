# Helpers for the TAP tests: servers with jobq preloaded.
package Jobq;

use strict;
use warnings;

use Exporter 'import';
use Fcntl ':flock';
use JobqSession;
use List::Util qw(first);
use POSIX ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

our @EXPORT = qw($node jobq_node sql poll_until becomes verify_ok server_alive_ok sqlstate_of
  cpu_seconds need_debug_points need_extension need_proc need_python python);

# The server that sql(), poll_until() and becomes() use by default. The test sets it.
our $node;

# The servers whose data directories are copies of the templates 0, 1, ..
my @copies;

# Initializes a server with a copy of a template, which is much cheaper than initdb. All tests share
# the templates. Servers that run at the same time get different ones, because jobq tells servers
# apart by their system identifiers.
sub init_from_template
{
	my ($server, @options) = @_;
	my $n = first { !$copies[$_] || !-e $copies[$_]->data_dir . '/postmaster.pid' } 0 .. @copies;
	my $template = "$PostgreSQL::Test::Utils::tmp_check/template_" . $server->pg_version . "_$n";
	my $run = \&PostgreSQL::Test::Utils::system_or_bail;

	# Only newer versions of init() know templates, and they know only one.
	no warnings 'redefine';
	local *PostgreSQL::Test::Utils::system_or_bail = sub {
		return $run->(@_) unless $_[0] eq 'initdb';
		open my $lock, '>', "$template.lock" or die "$template.lock: $!";
		flock $lock, LOCK_EX or die "$template.lock: $!";
		unless (-d $template)
		{
			$run->(@_);
			rename $server->data_dir, $template or die "$template: $!";
		}
		close $lock;
		return $run->('cp', '-Rp', $template, $server->data_dir);
	};
	$server->init(@options);
	$copies[$n] = $server;
	return;
}

# Returns a running server with jobq preloaded and created in database postgres.
#
#	$node = jobq_node('main', conf => "jobq.enabled = on\n");
#
#	conf       more lines for postgresql.conf
#	preload    value of shared_preload_libraries (default jobq; '' for none)
#	extension  0: do not create the extension
#	install    the installation whose programs it uses, if not that of the test
#	init       array: arguments of init(), as allows_streaming => 1
#	initdb     1: run initdb, instead of copying a template
#	start      0: only initialize
sub jobq_node
{
	my ($name, %opt) = @_;
	my $server = PostgreSQL::Test::Cluster->new($name, install_path => $opt{install});
	my $preload = $opt{preload} // 'jobq';
	# Without this, the encoding depends on the server's version.
	my @options = (extra => [ '--encoding=UTF8', '--locale=C.UTF-8' ], @{ $opt{init} // [] });

	$opt{initdb} ? $server->init(@options) : init_from_template($server, @options);
	# With allows_streaming, init() leaves very few buffers and connections.
	$server->append_conf('postgresql.conf', <<"CONF" . ($opt{conf} // ''));
shared_preload_libraries = '$preload'
max_prepared_transactions = 10
shared_buffers = 64MB
max_connections = 100
CONF
	return $server unless $opt{start} // 1;
	$server->start;
	sql('CREATE EXTENSION jobq', 'postgres', $server) if $preload ne '' && ($opt{extension} // 1);
	return $server;
}

# Runs statements in a new session, and returns their rows. Dies on an error.
sub sql
{
	my ($statements, $db, $server) = @_;
	return ($server // $node)->safe_psql($db // 'postgres', $statements);
}

# Repeats $test until it is true, and returns true. If the time is over first, fails a test called
# $what. $test is code, or a query that returns t; the query also outlasts a restart of the server.
#
#	node, db   where the query runs
#	long       1: the test waits for much work, and has five minutes
#
# The usual limit is less than a minute, because after a minute the scheduler and the launcher wake
# by themselves, which would hide a lost wake-up.
sub poll_until
{
	my ($what, $test, %opt) = @_;
	my $limit = ($opt{long} ? 300 : 50) * ($ENV{JOBQ_TIMEOUT_SCALE} // 1);
	my $end = Time::HiRes::time() + $limit;
	my $pause = 0.005;
	my ($session, $last);

	unless (ref $test)
	{
		my $query = $test;
		$test = sub {
			$session //= JobqSession->new($opt{node} // $node, db => $opt{db}, lazy => 1);
			$session->send($query);
			my $answer = $session->result;
			$last = ($answer // '') . $session->errors;
			undef $session unless defined $answer;
			return ($answer // '') eq 't';
		};
	}
	do
	{
		if (eval { $test->() })
		{
			$session->close if $session;
			return 1;
		}
		# While a server restarts, psql can end before IPC::Run has written the statement to it.
		die $@ if $@ && $@ !~ /Broken pipe/;
		Time::HiRes::sleep($pause);
		$pause *= 1.5 if $pause < 0.1;
	} while (Time::HiRes::time() < $end);
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	fail("$what: not within $limit s");
	diag("last answer: $last") if defined $last;
	return 0;
}

# The test called $name passes when the query or code becomes true. Has the options of poll_until().
sub becomes
{
	my ($test, $name, %opt) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return poll_until($name, $test, %opt) && pass($name);
}

# Each of the next functions skips the whole test or subtest if something is missing.
sub need_debug_points
{
	plan skip_all => 'jobq was built without DEBUG=1'
	  unless sql(q{SELECT current_setting('jobq.debug_clock', true)}) ne '';
	return;
}

sub need_extension
{
	my ($name, $server) = @_;
	plan skip_all => "the extension $name is not installed"
	  unless sql("SELECT 1 FROM pg_available_extensions WHERE name = '$name'", 'postgres', $server);
	return;
}

sub need_proc
{
	plan skip_all => 'this system has no /proc' unless -e "/proc/$$/stat";
	return;
}

sub need_python
{
	plan skip_all => 'Python with psycopg2 is not installed' unless python();
	return;
}

# Returns a Python interpreter that has psycopg2, or undef.
sub python
{
	return first { run_log([ 'env', $_, '-c', 'import psycopg2' ]) } $ENV{PYTHON} // (),
	  'python3', '/usr/bin/python3';
}

# The CPU time that a process has used. Unlike the time that has passed, it hardly depends on what
# else the machine does.
sub cpu_seconds
{
	my ($pid) = @_;
	my ($rest) = slurp_file("/proc/$pid/stat") =~ /^.*\) (.*)/s;
	my ($user, $system) = (split / /, $rest)[ 11, 12 ];
	return ($user + $system) / POSIX::sysconf(POSIX::_SC_CLK_TCK());
}

# No invariant is violated.
sub verify_ok
{
	my ($server, $name, $db) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return is(sql('SELECT * FROM jobq.verify()', $db, $server), '',
		$name // 'jobq.verify() finds nothing');
}

# The server's log shows no crash since it was last emptied.
sub server_alive_ok
{
	my ($server, $name) = @_;
	my $log = slurp_file($server->logfile);
	my @bad = grep { /was terminated by signal|TRAP:|PANIC:/ } split /\n/, $log;
	return is(join("\n", @bad), '', $name // 'no process of the server crashed');
}

# The SQLSTATE and the whole message that a statement raises; ('00000', '') when it raises none.
sub sqlstate_of
{
	my ($server, $sql, $db) = @_;
	my ($rc, $out, $err) = $server->psql($db // 'postgres', "\\set VERBOSITY verbose\n$sql", on_error_stop => 1);
	return ('00000', '') if $rc == 0;
	my ($state) = $err =~ /(?:ERROR|FATAL):\s+([0-9A-Z]{5}):/;
	return ($state // 'none', $err);
}

1;
