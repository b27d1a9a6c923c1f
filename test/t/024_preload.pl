# If the library is not preloaded or has the wrong version, every function must fail with a helpful
# error rather than crash. Also test uninstalling, and the documented shared memory size.
use strict;
use warnings;

use FindBin;
use Jobq;
use JobqCalls;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main');
# Skip joining(), which needs no shared state and always succeeds.
my @calls = grep { $_->[0] ne 'joining' } jobq_calls($node);
cmp_ok(scalar @calls, '>=', 35, 'the functions are found in the catalog');
sql(q{SELECT jobq.create_queue('q', lease => '1 hour');
	SELECT jobq.enqueue('q') FROM generate_series(1, 3)}
);
my ($id, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('q')});
my $states = q{SELECT 'ready', job_id, attempt FROM jobq_internal.ready
	UNION ALL SELECT 'delayed', job_id, attempt FROM jobq_internal.delayed
	UNION ALL SELECT 'active', unnest(job_ids), unnest(attempts)
		FROM jobq_internal.lease ORDER BY 1, 2};
my $before = sql($states);

# These functions are plain SQL or depend only on their arguments, so they are allowed to succeed.
my %plain =
  map { $_ => 1 }
  qw(clock discard_outbox _error_kind _error_summary outboxes _require _require_unchanged
  _unwrapped _without_tags retry_outbox schedule_next compact_pg_depend delete_stranded_jobs);

sub all_refused
{
	my ($what, $state, $message) = @_;
	my $session = JobqSession->new($node);
	for (@calls)
	{
		my ($name, $call) = @$_;
		$session->send($call);
		$session->result // die "$name() terminated the session";
		my $text = $session->errors;
		my $got = $text =~ /ERROR:\s+(\w{5}):/ ? $1 : '00000';
		next if $plain{$name} && $got eq '00000';
		is($got, $state, "$what: $name() fails");
		like($text, $message, "$what: $name() reports the cause and a hint");
	}
	$session->close;
	return;
}

sql('CREATE DATABASE dropped');
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q'); SELECT jobq.enqueue('q')}, 'dropped');

# The extension is installed, but the library is not preloaded.
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''\n");
$node->restart;
all_refused(
	'not preloaded',
	'55000',
	qr/ERROR:\s+55000: jobq must be loaded via shared_preload_libraries.*HINT:.*shared_preload_libraries/s
);
for my $view (qw(queues jobs workers))
{
	is((sqlstate_of($node, "SELECT * FROM jobq.$view"))[0],
		'55000', "view $view fails without preloading");
}
is((sqlstate_of($node, 'SELECT * FROM jobq_internal.job, jobq_internal.lease'))[0],
	'00000', 'the owner can read the tables without preloading');
is((sqlstate_of($node, "UPDATE jobq_internal.queue SET paused = paused"))[0],
	'00000', "the queue table's trigger works without preloading");
is(sql($states), $before, 'the rejected calls changed no jobs');
is((sqlstate_of($node, "LOAD 'jobq'"))[0], '00000', 'LOAD raises no error');
($_) = sqlstate_of($node, q{LOAD 'jobq'; SELECT jobq.enqueue('q')});
is($_, '55000', 'LOAD is no substitute for preloading');
sql('CREATE DATABASE fresh');
my ($state, $message) = sqlstate_of($node, 'CREATE EXTENSION jobq', 'fresh');
is($state, '55000', 'CREATE EXTENSION fails without preloading');
like($message, qr/HINT:.*shared_preload_libraries/s, 'the hint mentions shared_preload_libraries');
is(sql(q{SELECT count(*) FROM pg_namespace WHERE nspname = 'jobq'}, 'fresh'),
	'0', 'a failed CREATE EXTENSION leaves no schema behind');
is((sqlstate_of($node, 'DROP EXTENSION jobq', 'dropped'))[0],
	'00000', 'DROP EXTENSION works without preloading');
server_alive_ok($node, 'nothing crashed without preloading');

# session_preload_libraries loads the library too late to allocate shared memory.
$node->append_conf('postgresql.conf', "session_preload_libraries = 'jobq'\n");
$node->reload;
poll_until('session_preload_libraries is set',
	q{SELECT current_setting('session_preload_libraries') = 'jobq'});
($state, $message) = sqlstate_of($node, q{SELECT jobq.enqueue('q')});
is($state, '55000', 'session_preload_libraries is not enough');
$node->append_conf('postgresql.conf', "session_preload_libraries = ''\n");

# Once the library is preloaded again, work resumes where it left off.
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'jobq'\n");
$node->restart;
is(sql("SELECT jobq.complete($id, $token)"),
	't', 'a lease is still valid once jobq is preloaded again');
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify() passes once jobq is preloaded again');

# Simulate a version mismatch, such as a package upgrade without ALTER EXTENSION UPDATE. The library
# must not rely on the installed schema then.
sql(q{SELECT jobq.enqueue('q', delay => '100 ms')});
my $log = -s $node->logfile;
my $mismatch = qr/extension "jobq" has version 0\.0\.9, which is too old for the loaded library/;
sql(q{UPDATE pg_extension SET extversion = '0.0.9' WHERE extname = 'jobq'});
all_refused('version mismatch', '55000', qr/$mismatch.*: run ALTER EXTENSION jobq UPDATE/s);
$node->restart;
poll_until(
	'the scheduler logs the version mismatch',
	sub {
		return slurp_file($node->logfile, $log) =~
		  /jobq scheduler cannot run in database "postgres": extension "jobq" has version 0\.0\.9/;
	});
poll_until('the scheduler exits',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
($state) = sqlstate_of($node, q{SELECT jobq.dequeue('q')});
is($state, '55000', 'a version mismatch is still detected after a restart');
my $told = () = slurp_file($node->logfile, $log) =~ /jobq scheduler cannot run in database/g;
cmp_ok($told, '<=', 2, 'the scheduler is not restarted in a loop');
($state) = sqlstate_of(
	$node, q{
	CREATE SUBSCRIPTION other CONNECTION '' PUBLICATION other WITH (connect = false, slot_name = NONE);
	ALTER SUBSCRIPTION other DISABLE;
	DROP SUBSCRIPTION other});
is($state, '00000', 'a version mismatch does not break unrelated subscriptions');

sql(q{UPDATE pg_extension SET extversion = '99.0.0' WHERE extname = 'jobq'});
like(
	(sqlstate_of($node, q{SELECT jobq.dequeue('q')}))[1],
	qr/55000: .* newer than the loaded library.*HINT:  Install jobq 99/s,
	'a library does not serve a later version');

# Restore the correct version.
sql(q{UPDATE pg_extension SET extversion
		= (SELECT default_version FROM pg_available_extensions WHERE name = 'jobq')
	WHERE extname = 'jobq'}
);
is(sql(q{SELECT count(*) FROM jobq.dequeue('q', 10)}),
	'3', 'jobs can be claimed once the versions match');
sql(q{SELECT jobq.enqueue('q', delay => '50 ms')});
poll_until('the scheduler runs once the versions match', q{SELECT ready = 1 FROM jobq.queues});
poll_until('counters are exact again', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify() passes at the end');
server_alive_ok($node);

# The steps of "Uninstall jobq" in doc/operations/installation.md leave nothing behind.
sql(q{CREATE ROLE web; SELECT jobq.grant_queue('q', 'web', '{enqueue}'); CREATE VIEW mine AS TABLE jobq.queues;
	CREATE FUNCTION handle(job jobq.delivery) RETURNS void LANGUAGE sql AS 'SELECT';
	SELECT jobq.set_handler('q', 'handle'), jobq.schedule('s', '@hourly', 'q'), jobq.enqueue('q')});
sql('ALTER SYSTEM SET jobq.max_executors = 2');
sql('SELECT jobq.stop_handlers()');
like(
	(sqlstate_of($node, 'DROP EXTENSION jobq'))[1],
	qr/^(?=.*view mine)(?=.*function handle)/s,
	'DROP EXTENSION lists the dependents');
sql($_)
  for 'DROP VIEW mine', 'DROP FUNCTION handle', 'DROP EXTENSION jobq',
  'ALTER SYSTEM RESET jobq.max_executors';
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''\n");
$node->restart;
is( sql(q{SELECT nspname::text FROM pg_namespace WHERE nspname LIKE 'jobq%'
		UNION ALL SELECT evtname FROM pg_event_trigger
		UNION ALL SELECT name FROM pg_file_settings WHERE name LIKE 'jobq.%'}),
	'',
	'uninstalling leaves no schemas, event triggers or settings');
is((sqlstate_of($node, 'DROP ROLE web'))[0], '00000',
	'a grantee can be dropped after uninstalling');
$node->stop;

# Check the shared memory size that the manual gives for the default settings.
sub megabytes
{
	my ($libraries) = @_;
	my ($size) = run_command(
		[
			'postgres', '-D',
			$node->data_dir, '-C',
			'shared_memory_size', '-c',
			"shared_preload_libraries=$libraries"
		]);
	return $size;
}
my $needed = megabytes('jobq') - megabytes('');
my ($said) =
  slurp_file("$FindBin::RealBin/../../doc/operations/sizing-and-retention.md") =~
  /needs about (\d+) MB/;
cmp_ok(abs($said - $needed),
	'<=', 2, "the shared memory size in the manual ($said MB) is close to the actual $needed MB");
done_testing();
