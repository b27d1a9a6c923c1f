# Helpers for TAP tests that run servers with jobq preloaded.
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

our @EXPORT = qw($node jobq_node sql close_sessions poll_until becomes configure advance_clock
  kill_process start_pgbench stop_pgbench_ok verify_ok server_alive_ok sqlstate_of cpu_seconds
  query_cpu_ok dump_is_small_ok need need_debug_points need_extension need_proc need_python python);

# The server that sql(), poll_until() and becomes() use by default. The test sets it.
our $node;

# $copies[N] is the server that was most recently initialized from template N.
my @copies;

# Sessions cached by sql(), keyed by server name.
my %kept;

# Initializes a server with a copy of a template, which is much cheaper than initdb. All tests share
# the templates. Servers that run at the same time get different ones, because jobq tells servers
# apart by their system identifiers.
sub init_from_template
{
	my ($server, @options) = @_;
	my $n = first { !$copies[$_] || !-e $copies[$_]->data_dir . '/postmaster.pid' } 0 .. @copies;
	my $template = "$PostgreSQL::Test::Utils::tmp_check/template_" . $server->pg_version . "_$n";
	my $run = \&PostgreSQL::Test::Utils::system_or_bail;

	# init() supports templates only in newer PostgreSQL versions, and then only a single one.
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
#	test       1: mark database postgres as a test, for advance_clock()
sub jobq_node
{
	my ($name, %opt) = @_;
	my $server = PostgreSQL::Test::Cluster->new($name, install_path => $opt{install});
	my $preload = $opt{preload} // 'jobq';
	# Without this, the encoding depends on the server's version.
	my @options = (extra => [ '--encoding=UTF8', '--locale=C' ], @{ $opt{init} // [] });

	$opt{initdb} ? $server->init(@options) : init_from_template($server, @options);
	# With allows_streaming, init() leaves very few buffers and connections.
	$server->append_conf('postgresql.conf', <<"CONF" . ($opt{conf} // ''));
shared_preload_libraries = '$preload'
max_prepared_transactions = 10
shared_buffers = 64MB
max_connections = 100
# Before the tables are analyzed, JIT can take many seconds to compile a query on the views.
jit = off
CONF
	return $server unless $opt{start} // 1;
	$server->start;
	sql('ALTER DATABASE postgres SET jobq.test = on', 'postgres', $server) if $opt{test};
	sql('CREATE EXTENSION jobq', 'postgres', $server) if $preload ne '' && ($opt{extension} // 1);
	return $server;
}

# Runs statements, and returns their rows. Dies on an error.
#
# A new session costs much more than most statements, so those in database postgres share one.
# Statements that can leave state in their session get a new one.
sub sql
{
	my ($statements, $db, $server) = @_;
	my $start = qr/(?:^|;)\s*/m;
	$db //= 'postgres';
	$server //= $node;

	close_sessions() if $statements =~ /${start}ALTER|$start\w+ (?:DATABASE|EXTENSION)/;
	return $server->safe_psql($db, $statements)
	  if $db ne 'postgres'
	  || $statements =~ /$start(?:ALTER|BEGIN|LOAD|SET)\b|\b(?:DATABASE|EXTENSION|TEMP)\b|pg_temp/;

	my $session = kept_session($server);
	my $rows = $session->query($statements);
	print $session->errors;
	return $rows;
}

# Returns sql()'s cached session, reconnecting if it has exited or postgresql.conf has changed.
sub kept_session
{
	my ($server) = @_;
	my $conf_size = -s $server->data_dir . '/postgresql.conf' // 0;
	my $session = $kept{ $server->name };

	return $session
	  if $session
	  && !$session->{gone}
	  && kill(0, $session->pid)
	  && $session->{conf_size} == $conf_size;
	$session->close if $session;
	$session = $kept{ $server->name } = JobqSession->new($server, on_error_stop => 1);
	$session->{conf_size} = $conf_size;
	return $session;
}

# Closes the sessions cached by sql(), for example before a smart shutdown.
sub close_sessions
{
	$_->close for values %kept;
	%kept = ();
	return;
}

END
{
	local $?;
	close_sessions();
}

# Polls until $test is true, and returns true. On timeout, fails a test named $what. $test is either
# a code reference or a query that returns t. Polling with a query survives a server restart.
#
#	node, db   where to run the query
#	long       1: allow five minutes, for a large workload
#
# The default timeout is under a minute because the scheduler and the launcher wake up on their own
# once a minute, which would hide a lost wakeup.
sub poll_until
{
	my ($what, $test, %opt) = @_;
	my $limit = ($opt{long} ? 300 : 50) * ($ENV{JOBQ_TIMEOUT_SCALE} // 1);
	my $end = Time::HiRes::time() + $limit;
	my $pause = 0.005;
	my ($session, $last);

	unless (ref $test)
	{
		my ($query, $server) = ($test, $opt{node} // $node);
		$test = sub {
			# The server can be down, or go down at any time.
			my $answer = eval {
				return sql($query, 'postgres', $server) if ($opt{db} // 'postgres') eq 'postgres';
				$session //= JobqSession->new($server, db => $opt{db}, lazy => 1);
				return $session->query($query);
			};
			$last = $answer // $@;
			undef $session unless defined $answer;
			return $last eq 't';
		};
	}
	do
	{
		if (eval { $test->() })
		{
			$session->close if $session;
			return 1;
		}
		# During a restart, psql can exit before IPC::Run has sent it the statement.
		die $@ if $@ && $@ !~ /Broken pipe/;
		Time::HiRes::sleep($pause);
		$pause *= 1.5 if $pause < 0.1;
	} while (Time::HiRes::time() < $end);
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	fail("$what: timed out after $limit s");
	diag("last result: $last") if defined $last;
	return 0;
}

# Like poll_until(), but also reports a passing test named $name on success.
sub becomes
{
	my ($test, $name, %opt) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return poll_until($name, $test, %opt) && pass($name);
}

# Appends lines to postgresql.conf, and waits for the server to reload it.
sub configure
{
	my ($lines, $server) = @_;
	$server //= $node;
	my $before = sql('SELECT pg_conf_load_time()', 'postgres', $server);
	$server->append_conf('postgresql.conf', $lines);
	$server->reload;
	return poll_until(
		'the server reloads its configuration',
		"SELECT pg_conf_load_time() > '$before'",
		node => $server);
}

# Advances jobq's clock until the next restart. A test that must act before a lease or delay expires
# should use a long one, and call this afterward.
sub advance_clock
{
	my ($by) = @_;
	sql("SELECT jobq.test_clock(interval '$by' + (jobq.clock() - now()))");
	return;
}

# Kills a server process with SIGKILL, and waits for the crash restart to finish.
sub kill_process
{
	my ($pid) = @_;
	my $offset = -s $node->logfile;
	kill 'KILL', $pid or die "kill $pid: $!";
	poll_until('the server restarts',
		sub { slurp_file($node->logfile, $offset) =~ /reinitializing/ });
	return poll_until('the server accepts connections again', 'SELECT true');
}

# Starts a pgbench that runs until stop_pgbench_ok(), so that a slow machine does the same work.
sub start_pgbench
{
	my $output = '';
	my $run = IPC::Run::start([ 'pgbench', '-n', '-T', 3600, @_, $node->connstr('postgres') ],
		'<', \undef, '>&', \$output);
	return { run => $run, output => \$output };
}

# Lets the clients finish their scripts, and checks that none of them has failed.
sub stop_pgbench_ok
{
	my ($pgbench, $name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	$pgbench->{run}->signal('ALRM');    # this is how pgbench -T stops itself
	return ok($pgbench->{run}->finish, $name) || diag(${ $pgbench->{output} });
}

# Skips the whole test or subtest unless the condition is true. prove would not show that a subtest
# is skipped, so this prints the reason.
sub need
{
	my ($condition, $what) = @_;
	return if $condition;
	diag("skipped: needs $what");
	plan skip_all => "needs $what";
	return;
}

sub need_debug_points
{
	my $has = sql(q{SELECT current_setting('jobq.debug_clock', true)}) ne '';
	die 'DEBUG is set, but the installed jobq has no debug points' if $ENV{DEBUG} && !$has;
	return need($has, 'a build with DEBUG=1');
}

sub need_extension
{
	my ($name, $server) = @_;
	my $has =
	  sql("SELECT 1 FROM pg_available_extensions WHERE name = '$name'", 'postgres', $server);
	return need($has, "the extension $name");
}

sub need_proc
{
	return need(scalar -e "/proc/$$/stat", '/proc');
}

sub need_python
{
	return need(scalar python(), 'Python with psycopg2');
}

# Returns a Python interpreter that has psycopg2, or undef.
sub python
{
	return first { run_log([ 'env', $_, '-c', 'import psycopg2' ]) } $ENV{PYTHON} // (),
	  'python3', '/usr/bin/python3';
}

# Returns the CPU time that a process has used. Unlike elapsed time, this is mostly independent of
# other load on the machine.
sub cpu_seconds
{
	my ($pid) = @_;
	my ($rest) = slurp_file("/proc/$pid/stat") =~ /^.*\) (.*)/s;
	my ($user, $system) = (split / /, $rest)[ 11, 12 ];
	return ($user + $system) / POSIX::sysconf(POSIX::_SC_CLK_TCK());
}

# Runs a query, checks that it uses less than $seconds of CPU time, and returns its rows.
sub query_cpu_ok
{
	my ($query, $seconds, $name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	my $session = JobqSession->new($node);
	my $before = eval { cpu_seconds($session->pid) };
	my $rows = $session->query($query);
  SKIP:
	{
		skip 'this system has no /proc', 1 unless defined $before;
		my $used = cpu_seconds($session->pid) - $before;
		cmp_ok($used, '<', $seconds * ($ENV{JOBQ_TIMEOUT_SCALE} // 1), $name);
	}
	$session->close;
	return $rows;
}

# Checks that a custom-format dump of a database's schema is under 1 MB.
sub dump_is_small_ok
{
	my ($server, $db, $name) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	my $file = $server->basedir . '/small.dump';
	system_or_bail($server->installed_command('pg_dump'),
		'--format=custom', '--schema-only', '--file', $file, $server->connstr($db));
	return cmp_ok(-s $file, '<', 1e6, $name);
}

# Checks that no invariant is violated.
sub verify_ok
{
	my ($server, $name, $db) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return is(sql('SELECT * FROM jobq.verify()', $db, $server),
		'', $name // 'verify() reports no violations');
}

# Checks that the server log contains no crash.
sub server_alive_ok
{
	my ($server, $name) = @_;
	my $log = slurp_file($server->logfile);
	my @bad = grep { /was terminated by signal|TRAP:|PANIC:/ } split /\n/, $log;
	return is(join("\n", @bad), '', $name // 'no server process crashed');
}

# Returns the SQLSTATE and full error text that a statement raises, or ('00000', '') if it succeeds.
sub sqlstate_of
{
	my ($server, $sql, $db) = @_;
	my ($rc, $out, $err) =
	  $server->psql($db // 'postgres', "\\set VERBOSITY verbose\n$sql", on_error_stop => 1);
	return ('00000', '') if $rc == 0;
	my ($state) = $err =~ /(?:ERROR|FATAL):\s+([0-9A-Z]{5}):/;
	return ($state // 'none', $err);
}

1;
