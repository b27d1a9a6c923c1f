# Update jobq under load: replace the library, restart the server, and run ALTER EXTENSION UPDATE.
# Between the last two steps, the new library has to work with the old SQL objects.
#
# We make mock releases of this source tree. If it is at 1.0.0, we update straight to 1.0.3, to 1.1.2
# and to 1.3.0. Only 1.1.0 changes any SQL (see test/t/update). We also update from the latest final
# release if one is tagged. Each update runs in a private copy of the PostgreSQL installation. The
# releases-all suite tests the data of every real release, including candidates.
use strict;
use warnings;

use File::Spec;
use Jobq;
use JobqCalls;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

need_python();
need(run_log([ python(), '-c', 'import psycopg, sys; sys.exit(sys.version_info < (3, 14))' ]),
	'Python 3.14 with psycopg 3');

my $tmp = File::Spec->rel2abs(PostgreSQL::Test::Utils::tempdir());

# Runs a command and returns its output. Returns undef if it fails.
sub output_of
{
	my ($out, $err);
	eval { IPC::Run::run([@_], '<', \undef, '>', \$out, '2>', \$err) } or note($@ || $err), return;
	chomp $out;
	return $out;
}

my $bindir = output_of('pg_config', '--bindir');
my ($compiler) =
  grep { defined output_of($_, '--version') } (split ' ', output_of('pg_config', '--cc'))[0], 'cc';
need($compiler, 'a C compiler');

sub write_file
{
	my ($path, $text) = @_;
	unlink $path;
	append_to_file($path, $text);
}

sub version_of
{
	my ($tree) = @_;
	return (slurp_file("$tree/jobq.control") =~ /^default_version = '(.*)'$/m)[0];
}

# Copies a source tree, including its object files to avoid recompiling them.
sub copy_tree
{
	my ($from, $to) = @_;
	mkdir $to;
	system_or_bail('cp', '-pR',
		(grep { -e } map { "$from/$_" } qw(.build-type Makefile jobq.control src tools)), $to);
	return $to;
}

# Builds a source tree, without optimization to save time. Further arguments are passed to make.
sub make
{
	my ($tree, @arguments) = @_;
	my @options = ("CC=$compiler", 'PRECOMPILE=1', 'COPT=-O0 -g0 -U_FORTIFY_SOURCE');
	delete local @ENV{qw(MAKEFLAGS MAKELEVEL)};
	system_or_bail('make', '-j2', '-C', $tree, 'PG_CONFIG=pg_config', @options, @arguments);
}

# Copies a source tree, and pretends that these versions followed it. Returns the unbuilt copy.
sub mock_releases
{
	my ($from, @versions) = @_;
	my $tree = copy_tree($from, "$tmp/$versions[-1]");
	my $old = version_of($from);
	append_to_file("$tree/src/sql/releases.txt", join('', map { "$_ v$_\n" } $old, @versions));
	write_file("$tree/jobq.control",
		slurp_file("$tree/jobq.control") =~ s/'\Q$old\E'/'$versions[-1]'/r);
	return $tree;
}

# Gives enqueue() a new argument, "label", that overrides the job's name.
sub add_enqueue_argument
{
	my ($tree) = @_;
	my $edit = sub {
		my ($path, $pattern, $addition) = @_;
		my $text = slurp_file("$tree/$path");
		$text =~ s/$pattern\K/$addition/ or BAIL_OUT("nothing in $path matches $pattern");
		write_file("$tree/$path", $text);
	};
	$edit->('src/sql/enqueue.sql', qr/FUNCTION jobq\.enqueue\([^)]*/, ', label text DEFAULT NULL');
	$edit->(
		'src/api/enqueue_template.c',
		qr/tmpl->name = /,
		'arg_text(fcinfo, ARG_LABEL, "label", JOBQ_MAX_NAME) ?: ');
	# Backdate the header and touch the files that it affects, or make would recompile everything.
	$edit->('src/api/enqueue_template.h', qr/(?=NUM_ENQUEUE_ARGS)/, 'ARG_LABEL, ');
	utime 1, 1, "$tree/src/api/enqueue_template.h";
	utime undef, undef, grep { slurp_file($_) =~ /NUM_ENQUEUE_ARGS/ } glob "$tree/src/*/*.c";
}

# Changes a source tree's SQL objects between two versions, as a developer would.
sub change_sql
{
	my ($tree, $old, $new) = @_;
	my %text;
	$text{'src/sql/end.sql'} =
		slurp_file('test/t/update/next.sql')
	  . slurp_file("$tree/src/sql/end.sql")
	  . "GRANT EXECUTE ON FUNCTION jobq.is_old TO PUBLIC;\n";
	my $redirect = "typeof(tuplestore_putvalues) put_with_added;\n"
	  . "#define tuplestore_putvalues put_with_added\n";
	$text{$_} = $redirect . slurp_file("$tree/$_") for qw(src/api/delivery.c src/api/once.c);
	$text{'src/next.c'} = qq{#define MOCK_VERSION "$new"\n} . slurp_file('test/t/update/next.c');
	$text{"src/sql/updates/jobq--$old--$new.sql"} = slurp_file('test/t/update/update.sql');
	write_file("$tree/$_", $text{$_}) for keys %text;
	add_enqueue_argument($tree);
}

# Installs a source tree and starts a server with it. Returns the installation's root directory.
sub start_server
{
	my ($name, $tree) = @_;
	my $root = "$tmp/$name-root";
	system_or_bail('bash', '-c', '. scripts/lib/server.sh && jobq_make_prefix "$0" pg_config',
		$root);
	make($tree, 'install', "DESTDIR=$root");
	$node = jobq_node($name, install => "$root$bindir/..");
	return $root;
}

# Waits for new jobs to be completed by SQL workers, a client library and an in-database handler.
sub jobs_continue
{
	my ($what) = @_;
	my $now = sql('SELECT now()');
	my $query = "SELECT count(*) = 3 FROM (SELECT FROM jobq.jobs
		WHERE state = 'completed' AND enqueued_at > '$now' GROUP BY queue HAVING count(*) >= 10) q";
	pass($what) if poll_until($what, $query);
}

# Runs the full update in database postgres. The other databases stay at the old version. $library is
# the source tree of the Python library, and $is_too_old says whether the restart will stop jobs.
sub update_under_load
{
	my ($tree, $root, $library, $is_too_old) = @_;
	my $version = q{SELECT extversion FROM pg_extension WHERE extname = 'jobq'};
	my $pending = q{SELECT fix FROM jobq.problems() WHERE kind = 'pending_update'};
	my $old = sql($version);
	sql(q{
		SELECT jobq.create_queue(name, keep_completed => '1 hour')
			FROM unnest('{load,library,handled}'::text[]) name;
		CREATE FUNCTION handle(job jobq.delivery) RETURNS jsonb LANGUAGE sql AS 'SELECT to_jsonb(job)';
		SELECT jobq.set_handler('handled', 'public.handle')});
	local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
	local @ENV{qw(PYTHONPATH PYTHONDONTWRITEBYTECODE)} = ("$library/clients/python/src", 1);
	my ($out, $err) = ('', '');
	my $load =
	  IPC::Run::start([ python(), 'test/lib/update_load.py', '400' ], '>', \$out, '2>', \$err);
	poll_until('all clients are connected',
		q{SELECT count(*) = 8 FROM pg_stat_activity WHERE application_name = 'load'});
	jobs_continue('jobs run with the old library');

	make($tree, 'install', "DESTDIR=$root");
	jobs_continue('jobs run with the new files on disk');
	my ($state, $message) =
	  sqlstate_of($node, 'SELECT FROM jobq.queues; ALTER EXTENSION jobq UPDATE');
	is($state, '55000', 'an update before the restart fails');
	like(
		$message,
		qr/old library is still loaded.*^HINT:  Restart the server/ms,
		'the hint says to restart the server');
	is(sql($version), $old, 'the failed update leaves the version unchanged');

	my $log_start = -s $node->logfile;
	$node->restart;
	if ($is_too_old)
	{
		becomes(
			sub {
				my $log = slurp_file($node->logfile, $log_start);
				return $log =~ /scheduler cannot run in database "postgres"/
				  && $log =~ /ERROR: .* too old .*: run ALTER EXTENSION jobq UPDATE/;
			},
			'jobs stop, and the error names the command');
	}
	else
	{
		jobs_continue('jobs run with the new library and the old SQL objects');
		is(sql($pending), 'ALTER EXTENSION jobq UPDATE;', 'problems() reports the pending update');
	}
	sql('ALTER EXTENSION jobq UPDATE');
	is(sql($version), version_of($tree), 'the update after the restart works');
	jobs_continue('jobs run with the new SQL objects');
	is(sql($pending), '', 'no update is pending');
	sql(q{SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
		WHERE backend_type = 'jobq executor'});
	jobs_continue('a new executor works with the new SQL objects');

	$load->signal('TERM');
	$load->finish;
	note($out);
	is($err, '', 'no client saw an unexpected error');
	my @errors = slurp_file($node->logfile, $log_start) =~ /ERROR: +(.*)/g;
	@errors = grep { !/run ALTER EXTENSION jobq UPDATE$/ } @errors if $is_too_old;
	is(join("\n", @errors), '', 'the server logged no unexpected error');
	like(
		$out,
		qr/^clients: 8, connections lost: 8, at most 1 each$/m,
		'each client was disconnected exactly once');
	my ($enqueued) = $out =~ /^enqueued: (\d+)$/m;
	my ($unsure) = $out =~ /^not known: (\d+)$/m;
	my $found = sql(q{SELECT count(*) FROM jobq.jobs WHERE queue <> 'handled'});
	cmp_ok($found, '>=', $enqueued, 'no job is lost');
	cmp_ok($found, '<=', $enqueued + $unsure, 'no job is duplicated');
	is(sql(q{SELECT count(*) FROM jobq.jobs WHERE state <> 'completed'}),
		'0', 'all jobs are completed');
	verify_ok($node, 'verify() passes after the update');
}

sub old_objects_work
{
	sql(q{SELECT jobq.create_queue('q'); SELECT jobq.grant_queue('q', 'reader', '{consume}')},
		'old');
	for (jobq_calls($node, 'old'))
	{
		my ($name, $call) = @$_;
		next if $name =~ /^(wait|test_)/;
		# Earlier calls have allocated IDs, so the database can only be shard 0.
		$call = 'SELECT jobq.set_shard(0)'
		  if $name eq 'set_shard';
		my ($state, $message) = sqlstate_of($node, $call, 'old');
		unlike($state, qr/^(XX|42(703|P01|883)|55000)/, "$name() works with the old SQL objects")
		  or diag($message);
	}
	like(
		sql('SELECT jobq.metrics()', 'old'),
		qr/^jobq_queues \d+$/m,
		'metrics() works with the old SQL objects');

	# jobq-top and the exporter queries are installed before ALTER EXTENSION UPDATE, so they must
	# work with the old objects.
	sql(q{SELECT jobq.create_queue('shown')}, 'old');
	my ($shown, $error) = ('', '');
	my @top = (
		$node->installed_command('jobq-top'),
		'-d', $node->connstr('old'),
		'-v', 'clear=0', '-v', 'every=0.1');
	my $top = IPC::Run::start(\@top, '<', \undef, '>', \$shown, '2>', \$error);
	my $two_rounds = sub {
		$top->pump_nb if $top->pumpable;
		return $shown =~ /^shown\b.*\n(.*\n)*jobq in /m || $error;
	};
	ok(poll_until('jobq-top', $two_rounds), 'jobq-top refreshes with the old SQL objects')
	  or diag($shown);
	$top->kill_kill;
	is($error, '', 'jobq-top reports no errors');
	my @queries = slurp_file('doc/monitoring/jobq.yaml') =~ /^  query: \|\n((?:    .*\n)+)/mg;
	cmp_ok(scalar @queries, '>=', 3, 'the exporter has queries');
	is((sqlstate_of($node, $_, 'old'))[1],
		'', "the exporter's query works with the old SQL objects")
	  for @queries;
}

sub catalog_is_fresh
{
	my $catalog = slurp_file('test/t/update/catalog.sql');
	sql('ALTER EXTENSION jobq UPDATE', 'updated');
	sql('CREATE EXTENSION jobq', 'fresh');
	my ($fresh, $updated) = map {
		+{ map { $_ => 1 } split /\n(?=\w+ )/, sql($catalog, $_) }
	} 'fresh', 'updated';
	cmp_ok(scalar keys %$fresh, '>', 1000, 'there are more than 1,000 catalog entries to compare');
	is(join("\n", grep { !$updated->{$_} } sort keys %$fresh),
		'', 'the updated catalog has every object of a fresh installation');
	is(join("\n", grep { !$fresh->{$_} } sort keys %$updated),
		'', 'the updated catalog has no extra objects');
}

my $grants = q{
	GRANT USAGE ON SCHEMA jobq TO owner;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO owner;
	SET ROLE owner;
	SELECT jobq.create_queue('q');
	SELECT jobq.grant_queue('q', 'reader', '{consume}'), jobq.grant_queue('q', 'producer', '{enqueue}')};

sub privileges_are_kept
{
	my $privileges = q{
		SELECT r || ' ' || p.proname FROM unnest('{owner,producer,reader}'::text[]) r, pg_proc p
		WHERE p.pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
			AND has_function_privilege(r, p.oid, 'EXECUTE')
		UNION ALL SELECT r || ' ' || c.relname
			FROM unnest('{owner,producer,reader}'::text[]) r, pg_class c
			WHERE c.relnamespace = ANY ('{jobq,jobq_internal}'::regnamespace[])
				AND has_table_privilege(r, c.oid, 'SELECT')
			ORDER BY 1};
	sql($grants, 'fresh');
	my $expected = sql($privileges, 'fresh');
	like($expected, qr/^reader dequeue$/m, 'there are privileges to compare');
	sql('ALTER EXTENSION jobq UPDATE', 'granted');
	is(sql($privileges, 'granted'),
		$expected, 'privileges after the update match a fresh installation');
	# pg_dump omits privileges that are recorded as part of the extension, so check a restore too.
	sql(output_of($node->installed_command('pg_dump'), $node->connstr('granted')), 'restored');
	is(sql($privileges, 'restored'),
		$expected, 'privileges survive a dump and restore after the update');
}

# Tests the function and the enqueue() argument that the mock version adds.
sub next_version_works
{
	sql(q{CREATE FUNCTION public.is_old()
		RETURNS boolean LANGUAGE C AS '$libdir/jobq', 'jobq_is_old'},
		'old');
	my $session = JobqSession->new($node, db => 'old');
	is($session->query('SELECT public.is_old()'),
		't', 'the library knows that the SQL objects are old');
	my $name_after = sub {
		my $id = $session->query("SELECT $_[0]");
		return $session->query("SELECT name FROM jobq.job($id)");
	};
	my $with_label = q{jobq._enqueue('shown', '{}', 'old', '{"label": "new"}')};
	is($name_after->(q{jobq.enqueue('shown', name => 'old')}),
		'old', 'enqueue() works without its new argument');
	is($name_after->(q{jobq._enqueue('shown', '{}', 'old', '{"priority": 1}')}),
		'old', "the libraries' options work without it");
	is($session->state("SELECT $with_label"), '22023', 'the new option is unknown');
	sql('ALTER EXTENSION jobq UPDATE', 'old');
	is($session->query('SELECT jobq.is_old()'), 'f', 'an open session notices the update');
	is($name_after->(q{jobq.enqueue('shown', label => 'new')}), 'new', 'the new argument works');
	is($name_after->($with_label), 'new', 'the new option works');
	$session->close;
	is(sql('SET ROLE reader; SELECT jobq.is_old()', 'granted'),
		'f', 'a role with a queue can call the new function');
}

# Checks the compatibility rules in doc/reference/platforms.md. The mock version extends once(),
# jobq.delivery and schedule_runs.
sub objects_of_users_work
{
	sql(q{
		SELECT jobq.create_queue('q');
		SELECT jobq.enqueue('q') FROM generate_series(1, 20);
		REVOKE EXECUTE ON FUNCTION jobq.once FROM PUBLIC;
		GRANT EXECUTE ON FUNCTION jobq.once TO reader;
		CREATE VIEW first_time AS SELECT * FROM jobq.once(gen_random_uuid()::text);
		CREATE VIEW taken AS SELECT * FROM jobq.dequeue('q');
		CREATE VIEW runs AS SELECT * FROM jobq.schedule_runs;
		CREATE FUNCTION is_first() RETURNS TABLE (first boolean, result jsonb)
			BEGIN ATOMIC SELECT * FROM jobq.once(ttl => '1 day', key => gen_random_uuid()::text); END;
		CREATE FUNCTION take_row() RETURNS SETOF jobq.delivery BEGIN ATOMIC SELECT d FROM jobq.dequeue('q') d; END;
		CREATE FUNCTION take_columns() RETURNS SETOF jobq.delivery BEGIN ATOMIC SELECT * FROM jobq.dequeue('q'); END},
		'used');
	my $session = JobqSession->new($node, db => 'used');
	$session->query(
		q{PREPARE star AS SELECT * FROM jobq.once('star');
			PREPARE named AS SELECT first FROM jobq.once('named')}
	);
	is($session->state('EXECUTE star; EXECUTE named'),
		'00000', 'prepared statements work before the update');
	# Use cursors to simulate statements that have started but not yet called their function.
	my $running = JobqSession->new($node, db => 'used');
	my %begun = (
		claim => q{job_id > 0 FROM jobq.dequeue('q')},
		in_from => q{first FROM jobq.once('from')},
		in_list => q{(jobq.once('list')).first});
	$running->query(join '; ', 'BEGIN',
		map { "DECLARE $_ CURSOR FOR SELECT $begun{$_}" } keys %begun);
	sql('ALTER EXTENSION jobq UPDATE', 'used');
	is($running->query("FETCH $_"), 't', "a statement in progress survives the update: $_")
	  for sort keys %begun;
	$running->close;
	is($session->state('EXECUTE named'),
		'00000', 'a prepared statement with named columns works after the update');
	is($session->state('EXECUTE star'),
		'0A000', 'a prepared SELECT * must be prepared again after the update');
	$session->close;
	is((sqlstate_of($node, 'SELECT take_columns()', 'used'))[0],
		'42P13', 'a function that returns the old delivery columns fails after the update');
	sql('DROP FUNCTION take_columns', 'used');

	sql(output_of($node->installed_command('pg_dump'), $node->connstr('used')), 'used_restored');
	sql('SELECT jobq.adopt()', 'used_restored');
	for my $db (qw(used used_restored))
	{
		is(sql('TABLE first_time; TABLE runs; SELECT attempt FROM taken', $db),
			"t|\n1", "$db: views keep their columns");
		is(sql('SELECT * FROM is_first(); SELECT added FROM take_row()', $db),
			"t|\n42", "$db: user functions still work");
		is( sql(q{SELECT added FROM jobq.once('a')
				UNION ALL SELECT added FROM jobq.once('b', hint => 'new')},
				$db),
			"42\n42",
			"$db: calls work with and without the new argument");
		is( sql(q{SELECT has_function_privilege(r, 'jobq.once'::regproc, 'EXECUTE')
				FROM unnest('{reader,producer}'::text[]) r},
				$db),
			"t\nf",
			"$db: grants and revokes are preserved");
	}
}

sub test_update
{
	my ($name, $from, $to, $library) = @_;
	my $is_mock = -e "$to/src/next.c";
	my $root = start_server($name, $from);
	sql("CREATE ROLE $_") for qw(owner producer reader);
	sql("CREATE DATABASE $_") for qw(old updated granted fresh restored used used_restored);
	sql('CREATE EXTENSION jobq', $_) for qw(old updated granted used);
	sql($grants, 'granted');
	subtest "$name: the update succeeds under load" => \&update_under_load, $to, $root, $library;
	subtest "$name: the new library works with the old SQL objects" => \&old_objects_work;
	subtest "$name: an updated installation matches a fresh one" => \&catalog_is_fresh;
	subtest "$name: roles keep their privileges, and get the new functions" =>
	  \&privileges_are_kept;
	subtest "$name: the new function and argument work" => \&next_version_works if $is_mock;
	subtest "$name: user views and functions survive the update" => \&objects_of_users_work
	  if $is_mock;
	server_alive_ok($node);
	$node->stop;
}

my $current = copy_tree('.', "$tmp/current");
make($current);
my ($major, $minor, $patch, $candidate) = split /[.-]/, version_of($current);
my @patches = map { "$major.$minor." . ($patch + $_) } 0 .. 3;
my @next_minor = map { "$major." . ($minor + 1) . ".$_" } 0 .. 2;
my $base = $candidate ? mock_releases($current, $patches[0]) : $current;
my $patched = mock_releases($base, @patches[ 1 .. 3 ]);
my $next = mock_releases($patched, @next_minor);
change_sql($next, $patches[-1], $next_minor[0]);
make($_) for $patched, $next;
my $distant = mock_releases($next, map { "$major." . ($minor + $_) . '.0' } 2, 3);
make($distant);

subtest 'patch releases can be skipped' => sub {
	update_under_load($patched, start_server('patch', $base), '.');
	server_alive_ok($node);
	$node->stop;
};
test_update('minor', $base, $next, '.');
subtest 'one update restores service after a long gap' => sub {
	my $root = start_server('gap', $base);
	sql('CREATE DATABASE quiet');
	sql(q{CREATE EXTENSION jobq;
		SELECT jobq.create_queue('q'), jobq.schedule('tick', 'every 1 second', 'q')}, 'quiet');
	update_under_load($distant, $root, '.', 1);
	my $has_scheduler = q{EXISTS (SELECT FROM pg_stat_activity
		WHERE backend_type = 'jobq scheduler' AND datname = 'quiet')};
	poll_until('the other database has no scheduler', "SELECT NOT $has_scheduler");
	sql('ALTER EXTENSION jobq UPDATE', 'quiet');
	becomes("SELECT $has_scheduler", 'the update starts the scheduler, even without clients');
	server_alive_ok($node);
	$node->stop;
};
subtest 'SQL objects may be one minor release old, but not two, nor an earlier candidate' => sub {
	start_server('age', $distant);
	sql(q{SELECT jobq.create_queue('q')});
	my $enqueue_with_version = sub {
		sql("UPDATE pg_extension SET extversion = '$_[0]' WHERE extname = 'jobq'");
		return (sqlstate_of($node, q{SELECT jobq.enqueue('q')}))[1];
	};
	is($enqueue_with_version->("$major." . ($minor + 2) . '.0'),
		'', 'the previous minor release is accepted');
	like(
		$enqueue_with_version->($next_minor[-1]),
		qr/55000: .* has version \Q$next_minor[-1]\E, which is too old/,
		'the minor release before that is rejected');
	like(
		$enqueue_with_version->(version_of($distant) . '-rc1'),
		qr/55000: .* which is too old/,
		'a release candidate is rejected');
	server_alive_ok($node);
	$node->stop;
};

SKIP:
{
	# The test user may not own the repository.
	my @git =
	  ('git', '-c', 'safe.directory=*', '--git-dir', ($ENV{JOBQ_CHECKOUT} // '.') . '/.git');
	my $tag = output_of(@git, qw(describe --tags --abbrev=0 --match v[0-9]* --exclude *-rc*));
	skip('no final release is tagged', 1) unless $tag;
	my $release = "$tmp/release";
	system_or_bail(@git, 'archive', '--prefix=release/', '-o', "$release.tar", $tag);
	system_or_bail('tar', '-C', $tmp, '-xf', "$release.tar");
	# If the version has not changed since the release, the SQL objects must be unchanged too, so
	# update to the mock version.
	test_update('release', $release,
		version_of($release) eq version_of($current) ? $next : $current, $release);
}
done_testing();
