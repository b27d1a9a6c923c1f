# An update of jobq without a pause: the new library serves the SQL objects of the version before, until somebody calls ALTER EXTENSION
# UPDATE. Producers and workers go on meanwhile. Each loses its connection once, when the server restarts with the new library.
use strict;
use warnings;

use Jobq;
use JobqCalls;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = jobq_node('main', extension => 0, conf => "max_connections = 40\n");
my ($new) = slurp_file('jobq.control') =~ /^default_version = '(.*)'$/m;
my ($old) = slurp_file('Makefile') =~ /^OLDVERSION = (.*)$/m;

sub sql
{
	my ($query, $db) = @_;
	return $node->safe_psql($db // 'postgres', $query);
}

# All that the extension has made, as text that does not depend on oids.
my $catalog = q{
	SELECT 'function ' || p.oid::regprocedure || ' ' || pg_get_functiondef(p.oid) || coalesce(p.proacl::text, '') FROM pg_proc p WHERE p.pronamespace = 'jobq'::regnamespace AND p.prokind <> 'a'
	UNION ALL SELECT 'relation ' || c.oid::regclass || ' ' || c.relkind::text || coalesce(c.relacl::text, '') || coalesce(c.reloptions::text, '') FROM pg_class c WHERE c.relnamespace = 'jobq'::regnamespace
	UNION ALL SELECT 'column ' || a.attrelid::regclass || ' ' || a.attnum || ' ' || a.attname || ' ' || format_type(a.atttypid, a.atttypmod) || ' ' || a.attnotnull || ' ' || a.attstorage::text
		|| ' ' || coalesce((SELECT pg_get_expr(d.adbin, d.adrelid) FROM pg_attrdef d WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum), '')
		FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid WHERE c.relnamespace = 'jobq'::regnamespace AND a.attnum > 0 AND NOT a.attisdropped
	UNION ALL SELECT 'index ' || pg_get_indexdef(i.indexrelid) FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid WHERE c.relnamespace = 'jobq'::regnamespace
	UNION ALL SELECT 'constraint ' || o.conrelid::regclass || ' ' || o.conname || ' ' || pg_get_constraintdef(o.oid) FROM pg_constraint o WHERE o.connamespace = 'jobq'::regnamespace
	UNION ALL SELECT 'trigger ' || pg_get_triggerdef(t.oid) || t.tgenabled::text FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid WHERE c.relnamespace = 'jobq'::regnamespace AND NOT t.tgisinternal
	UNION ALL SELECT 'view ' || c.oid::regclass || ' ' || pg_get_viewdef(c.oid) FROM pg_class c WHERE c.relnamespace = 'jobq'::regnamespace AND c.relkind = 'v'
	UNION ALL SELECT 'sequence ' || s.seqrelid::regclass || ' ' || concat_ws(' ', s.seqtypid, s.seqstart, s.seqincrement, s.seqmax, s.seqmin, s.seqcache, s.seqcycle) FROM pg_sequence s
		JOIN pg_class c ON c.oid = s.seqrelid WHERE c.relnamespace = 'jobq'::regnamespace
	UNION ALL SELECT 'comment ' || pg_describe_object(d.classoid, d.objoid, d.objsubid) || ' ' || d.description FROM pg_description d JOIN pg_depend e ON e.classid = d.classoid AND e.objid = d.objoid
		WHERE e.refclassid = 'pg_extension'::regclass AND e.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'jobq')
	UNION ALL SELECT 'member ' || pg_describe_object(e.classid, e.objid, e.objsubid) FROM pg_depend e
		WHERE e.refclassid = 'pg_extension'::regclass AND e.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'jobq') AND e.deptype = 'e'
	UNION ALL SELECT 'dumped ' || t::regclass || ' ' || c FROM pg_extension, unnest(extconfig, extcondition) u (t, c) WHERE extname = 'jobq'
	ORDER BY 1};

subtest 'an updated installation is like a fresh one' => sub {
	sql("CREATE DATABASE $_") for 'fresh', 'updated';
	sql('CREATE EXTENSION jobq', 'fresh');
	sql("CREATE EXTENSION jobq VERSION '$old'", 'updated');
	sql('ALTER EXTENSION jobq UPDATE', 'updated');
	is(sql(q{SELECT extversion FROM pg_extension WHERE extname = 'jobq'}, 'updated'), $new, 'the version');
	my %in = map { my $db = $_; ($db => { map { $_ => 1 } split /\n(?=\w+ )/, sql($catalog, $db) }) } 'fresh', 'updated';
	cmp_ok(scalar keys %{ $in{fresh} }, '>', 1000, 'there is much to compare');
	is(join("\n", grep { !$in{updated}{$_} } sort keys %{ $in{fresh} }), '', 'nothing is missing');
	is(join("\n", grep { !$in{fresh}{$_} } sort keys %{ $in{updated} }), '', 'nothing is too much');
	verify_ok($node, 'verify after the update', 'updated');
};

subtest 'roles keep their privileges, and get the new functions' => sub {
	sql("CREATE ROLE $_") for 'reader', 'producer', 'owner';
	sql('CREATE DATABASE granted');
	sql("CREATE EXTENSION jobq VERSION '$old'", 'granted');
	sql(q{GRANT USAGE ON SCHEMA jobq TO owner; GRANT EXECUTE ON FUNCTION jobq.create_queue TO owner}, 'granted');
	sql(q{SET ROLE owner; SELECT jobq.create_queue('q'); SELECT jobq.grant_queue('q', 'reader', '{consume}'), jobq.grant_queue('q', 'producer', '{enqueue}')}, 'granted');
	my $privileges = q{SELECT r || ' ' || f || ' ' || has_function_privilege(r, p.oid, 'EXECUTE')
		FROM unnest('{owner,producer,reader}'::text[]) r, unnest('{problems,pause_queue}'::text[]) f, pg_proc p
		WHERE p.pronamespace = 'jobq'::regnamespace AND p.proname = f ORDER BY 1};
	sql('ALTER EXTENSION jobq UPDATE', 'granted');
	my $expected = join("\n", 'owner pause_queue true', 'owner problems true', 'producer pause_queue false', 'producer problems false', 'reader pause_queue false', 'reader problems true');
	is(sql($privileges, 'granted'), $expected, 'as with a fresh installation');
	# pg_dump leaves out what the server takes for a part of the extension.
	my $dump = $node->basedir . '/granted.sql';
	run_log([ 'pg_dump', '-p', $node->port, '-h', $node->host, '-f', $dump, 'granted' ]);
	sql('CREATE DATABASE restored');
	run_log([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-p', $node->port, '-h', $node->host, '-f', $dump, 'restored' ]);
	is(sql($privileges, 'restored'), $expected, 'and after a restore');
	sql("DROP DATABASE $_ WITH (FORCE)") for 'granted', 'restored';
};

subtest 'the old SQL objects with the new library' => sub {
	sql("CREATE DATABASE old");
	sql("CREATE EXTENSION jobq VERSION '$old'", 'old');
	sql(q{SELECT jobq.create_queue('q')}, 'old');
	for (jobq_calls($node, 'old'))
	{
		my ($name, $call) = @$_;
		next if $name =~ /^(wait|test_clock)/;
		my ($state, $message) = sqlstate_of($node, "SET statement_timeout = '30 s'; $call", 'old');
		unlike($state, qr/^(XX|42(703|P01|883)|55000)/, "$name()") or diag($message);
	}
	like(sql('SELECT jobq.metrics()', 'old'), qr/^jobq_queues \d+$/m, 'metrics()');
	# Both programs that watch a server are installed before the update.
	my ($shown, $error) = ('', '');
	my $top = IPC::Run::start([ $node->installed_command('jobq-top'), '-d', $node->connstr('old'), '-v', 'clear=0', '-v', 'every=0.1' ], '<', \undef, '>', \$shown, '2>', \$error);
	ok(poll_until('jobq-top', sub { $top->pump_nb if $top->pumpable; return $shown =~ /^queue .*\n(.*\n)*jobq in /m || $error }), 'jobq-top shows two rounds') or diag($shown);
	$top->kill_kill;
	is($error, '', 'without an error');
	my @queries = slurp_file('doc/monitoring/jobq.yaml') =~ /^  query: (?:>-\n)?(.*?)\n  metrics:/msg;
	is(scalar @queries, 2, 'the exporter has two queries');
	for (@queries)
	{
		s/^\s*"|"$//g;
		my ($state, $message) = sqlstate_of($node, "$_;", 'old');
		is($state, '00000', 'the exporter can ask') or diag("$_\n$message");
	}
	server_alive_ok($node);
};

subtest 'an update before the restart' => sub {
	# The old library lacks a function of the new one. Here, both lack this one.
	my ($guard) = slurp_file("src/sql/upgrade/$old--$new.sql") =~ /^(DO \$\$.*?^\$\$;)$/ms;
	$guard =~ s/MODULE_PATHNAME/\$libdir\/jobq/;
	is((sqlstate_of($node, $guard, 'old'))[0], '00000', 'the new library has all functions');
	$guard =~ s/jobq_problems/jobq_of_tomorrow/;
	my ($state, $message) = sqlstate_of($node, $guard, 'old');
	is($state, '55000', 'the old one does not');
	like($message, qr/^HINT:  Restart the server/m, 'and the message says what to do') or diag($message);
};

# The whole update, under load. The clients say how many jobs they have enqueued and completed, and how often they had to connect again.
sql("CREATE EXTENSION jobq VERSION '$old'");
sql(q{SELECT jobq.create_queue('load', keep_completed => '1 hour'); SELECT jobq.create_queue('other')});
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
my ($out, $err) = ('', '');
my $load = IPC::Run::start([ '/usr/bin/python3', 'test/update/load.py', '2000' ], '>', \$out, '2>', \$err);
poll_until('there is load', q{SELECT completed_total > 1000 FROM jobq.queues WHERE queue = 'load'}, node => $node);
$node->restart;
my $before = sql(q{SELECT max(job_id) FROM jobq.jobs});
poll_until('it goes on with the old SQL objects', "SELECT max(job_id) > $before + 1000 FROM jobq.jobs WHERE state = 'completed'", node => $node);
sql('ALTER EXTENSION jobq UPDATE');
$before = sql(q{SELECT max(job_id) FROM jobq.jobs});
poll_until('and with the new ones', "SELECT max(job_id) > $before + 1000 FROM jobq.jobs WHERE state = 'completed'", node => $node);
$load->signal('TERM');
$load->finish;
is($err, '', 'no client met an error');
like($out, qr/^clients: \d+, connections lost: (\d+), at most 1 each\n/m, 'each lost one connection') or diag($out);
my ($enqueued) = $out =~ /^enqueued: (\d+)$/m;
my ($completed) = $out =~ /^completed: (\d+)$/m;
my ($unsure) = $out =~ /^not known: (\d+)$/m;
my $found = sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'load'});
cmp_ok($found, '>=', $enqueued, 'no job is lost') or diag($out);
cmp_ok($found, '<=', $enqueued + $unsure, 'none is there twice') or diag($out);
is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'load' AND state <> 'completed'}), '0', 'all are completed');
note($out);
verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
