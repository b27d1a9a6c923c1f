# The regression tests return the same rows and SQLSTATEs through a router as on a single database.
# The shards are on three servers, two of which have routers. The test skips transaction blocks,
# which do not span servers, and statements that read jobq's internal tables.
use strict;
use warnings;

use FindBin;
use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

# Regression tests by shard count. Tests whose queues must be colocated use one shard.
my %files = (
	2 => [qw(enqueue extend groups_take libraries priorities)],
	1 => [
		qw(
		  dead_letters dequeue dequeue_any dependencies finish groups groups_fail list_jobs
		  schedule_changes schedules steps unique)
	]);
# Statements to skip. These include counts of ready jobs, which would depend on timing once we skip
# the statements that release leases.
my $own = qr/jobq\.jobs\s+WHERE\ state\ =\ 'ready';|test_clock|backlogs|left_over|FROM\ rates
	|\bleases\(|assert_lease|once|fence|metric(s|_values)\(|jobq\.wait\(|jobq_internal\./x;

# Through a router, each call is its own transaction, so split a SELECT of several calls into one
# statement per call.
sub one_by_one
{
	my ($statement) = @_;
	my $call = qr/[\w.]+(\((?:[^()']|'[^']*'|(?-1))*\))/;
	return $statement unless $statement =~ /^SELECT (?:$call,\s+)+$call;$/;
	return $statement =~ s/\G(?:SELECT |,\s+)($call)(?:;\n)?/SELECT $1;\n/gr;
}

# Filters a psql script down to the statements that should behave the same with and without a
# router.
sub statements
{
	my ($text) = @_;
	my ($statement, $block, $after_block, @kept) = ('', 0, 0);
	for my $line (split /\n/, $text)
	{
		$statement .= "$line\n";
		next if (() = $statement =~ /\$\$/g) % 2 || $line !~ /;\s*(--.*)?$|\\g|^\\|^\s*$|^--/;
		$block = 1 if $statement =~ /^BEGIN\b/m && $statement !~ /\$\$/;
		# PL/Proxy connects as the current role.
		$statement =~ s/^(CREATE ROLE [\w, ]+)(?=;)/$1 LOGIN/mg;
		my $in_transaction = $block || $statement =~ /^\s+ROLLBACK;/m;
		# Also skip waiting for the effects of a skipped transaction.
		push @kept, one_by_one($statement)
		  unless $in_transaction
		  || $statement =~ $own
		  || $after_block && $statement =~ /^CALL becomes_true/;
		$after_block = $in_transaction;
		$block = 0 if $statement =~ /^(COMMIT|ROLLBACK)\b(?! TO)/m && $statement !~ /\$\$/;
		$statement = '';
	}
	return join '', @kept;
}

my @server =
  map { jobq_node("server$_", conf => "jobq.rescan_interval = 1s\njobq.max_databases = 8\n") }
  0 .. 2;
$node = $server[0];
need_extension('plproxy', $node);

my $dir = PostgreSQL::Test::Utils::tempdir_short();
mkdir "$dir/$_" for 'sql', 'sql/include';
my $common = slurp_file("$FindBin::RealBin/../../sql/include/common.sql");
$common =~ s/^\tRETURN concat_ws[^;]*;/\tRETURN SQLSTATE;/m or die 'common.sql has changed';
$common =~ s/nullif\(result, ''\)/regexp_replace($&, '^\\d{3,}\$', 'an id')/
  or die 'common.sql has changed';
# The databases exist already, so the setup only creates the functions.
append_to_file("$dir/sql/include/setup.sql", "\\set ECHO none\n$common\\set ECHO all\n");
append_to_file("$dir/sql/include/$_.sql",
	statements(slurp_file("$FindBin::RealBin/../../sql/include/$_.sql")))
  for qw(dependencies groups);

# Emulate the views that a router omits because they can be large.
my $views = sql(<<'SQL') . '; GRANT SELECT ON ALL TABLES IN SCHEMA jobq TO PUBLIC';
SELECT format('CREATE FUNCTION jobq_router.%1$I() RETURNS TABLE (%2$s) LANGUAGE plproxy AS $$
	CLUSTER ''jobq''; RUN ON ALL; SELECT %3$s FROM jobq.%1$I v; $$;
	CREATE VIEW jobq.%1$I AS SELECT * FROM jobq_router.%1$I();',
	relname, string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', ' ORDER BY attnum),
	string_agg(format('v.%I', attname), ', ' ORDER BY attnum))
FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid AND attnum > 0
WHERE relnamespace = 'jobq'::regnamespace
	AND relname IN ('dead_letters', 'dependencies', 'groups', 'jobs', 'signals', 'steps')
GROUP BY relname
SQL

sub answers
{
	my ($on, $db, $script) = @_;
	my ($out, $err) = ('', '');
	local $ENV{PGOPTIONS} = '-c client_min_messages=warning';
	IPC::Run::run(
		[
			$on->installed_command('psql'),
			'-Xaq', '-v', 'VERBOSITY=sqlstate', '-v', 'SHOW_CONTEXT=never',
			'-d', $on->connstr($db), '-f', $script
		],
		'>',
		\$out,
		'2>&1',
		init => sub { chdir $dir or die });
	$out =~ s/^psql:\S+ //mg;
	$out =~ s/^ERROR:  2BP01\n//mg;    # a role cannot be dropped while it has privileges in a shard
	return $out;
}

sub compare
{
	my ($router_on, $file, $shards) = @_;
	my @db = map { [ $server[ $_ % 3 ], "p$_" ] } 0 .. $shards - 1;
	my $script = "$dir/sql/$file.sql";
	append_to_file($script, statements(slurp_file("$FindBin::RealBin/../../sql/$file.sql")));
	my @new = ([ $node, 'direct' ], [ $router_on, 'router' ], @db);
	$_->[0]->safe_psql('postgres', "CREATE DATABASE $_->[1]") for @new;
	$_->[0]->safe_psql($_->[1], 'CREATE EXTENSION jobq') for $new[0], @db;
	# IDs depend on scheduler timing. Offset them here, so that a statement that prints an ID fails
	# reliably rather than occasionally.
	sql(q{SELECT setval('jobq_internal.job_block_seq', 1000)}, 'direct');
	$db[$_][0]->safe_psql("p$_", "SELECT jobq.set_shard($_)") for 0 .. $#db;
	my $at = join ', ', map { "'" . $_->[0]->connstr($_->[1]) =~ s/'/''/gr . "'" } @db;
	$router_on->safe_psql(
		'router',
		"CREATE SCHEMA jobq;
			CREATE EXTENSION jobq_router SCHEMA jobq CASCADE;
			SELECT jobq_router.set_shards(ARRAY[$at]);
			$views"
	);
	my ($direct, $router) = map { answers(@$_, $script) } @new[ 0, 1 ];
	# Skipping a statement could make later ones fail on both sides, which would prove nothing.
	is(join('', $direct =~ /^(.*\nERROR:  (?:42883|42P01|P0001)\n)/mg),
		'', "$file: no statement depends on a skipped statement");
	my $same = is($router eq $direct ? 'same' : 'different',
		'same', "$file: " . ($direct =~ tr/\n//) . ' lines are the same through a router');
	unless ($same)
	{
		append_to_file("$dir/$file.direct", $direct);
		append_to_file("$dir/$file.router", $router);
		diag(`diff -U3 $dir/$file.direct $dir/$file.router`);
	}
	verify_ok($_->[0], "$file: verify() passes", $_->[1]) for @db;
	$_->[0]->safe_psql('postgres', "DROP DATABASE $_->[1] WITH (FORCE)") for @new;
	return;
}
my $turn = 0;
for my $shards (sort keys %files)
{
	# Some files create roles, which exist only on the router's server. For single-shard tests, we
	# therefore put the router on the same server as the shard.
	for my $file (@{ $files{$shards} })
	{
		compare($shards == 1 ? $node : $server[ 1 + $turn++ % 2 ], $file, $shards);
	}
}

done_testing();
