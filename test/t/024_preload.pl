# If the library is not preloaded, or has another version, each function says what to do, and
# nothing crashes. The extension can be removed, and needs the memory that the manual says.
use strict;
use warnings;

use FindBin;
use Jobq;
use JobqCalls;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main');
# joining() needs nothing of the library's state: the views that ask it can be read in any case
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

# Written in SQL alone, or about their argument alone: they need no library, so they work, or say
# why not. (fence() guards data in databases that run no jobs.)
my %plain =
  map { $_ => 1 } qw(clock discard_outbox _error_kind outboxes retry_outbox schedule_next);

sub all_refused
{
	my ($what, $state, $message) = @_;
	my $session = JobqSession->new($node);
	for (@calls)
	{
		my ($name, $call) = @$_;
		$session->send($call);
		$session->result // die "$name() has ended its session";
		my $text = $session->errors;
		my $got = $text =~ /ERROR:\s+(\w{5}):/ ? $1 : '00000';
		next if $plain{$name} && $got eq '00000';
		is($got, $state, "$what: $name()");
		like($text, $message, "$what: $name() says why and what to do");
	}
	$session->close;
	return;
}

sql('CREATE DATABASE dropped');
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q'); SELECT jobq.enqueue('q')}, 'dropped');

# The extension is there, the library is not preloaded.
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
		'55000', "view $view, whose privileges or counts the library knows, cannot be read");
}
is((sqlstate_of($node, 'SELECT * FROM jobq_internal.job, jobq_internal.lease'))[0],
	'00000', 'its owner can read the tables');
is((sqlstate_of($node, "UPDATE jobq_internal.queue SET paused = paused"))[0],
	'00000', 'the trigger of a settings table does without it');
is(sql($states), $before, 'nothing was changed');
is((sqlstate_of($node, "LOAD 'jobq'"))[0], '00000', 'LOAD raises no error');
($_) = sqlstate_of($node, q{LOAD 'jobq'; SELECT jobq.enqueue('q')});
is($_, '55000', 'loaded by hand in the same session');
sql('CREATE DATABASE fresh');
my ($state, $message) = sqlstate_of($node, 'CREATE EXTENSION jobq', 'fresh');
is($state, '55000', 'CREATE EXTENSION without preloading is refused');
like($message, qr/HINT:.*shared_preload_libraries/s, 'and says what to do');
is(sql(q{SELECT count(*) FROM pg_namespace WHERE nspname = 'jobq'}, 'fresh'),
	'0', 'and leaves nothing behind');
is((sqlstate_of($node, 'DROP EXTENSION jobq', 'dropped'))[0],
	'00000', 'DROP EXTENSION does without the library');
server_alive_ok($node, 'nothing crashed without preloading');

# As session_preload_libraries it is loaded, but too late for shared memory.
$node->append_conf('postgresql.conf', "session_preload_libraries = 'jobq'\n");
$node->reload;
poll_until('session_preload_libraries is set',
	q{SELECT current_setting('session_preload_libraries') = 'jobq'});
($state, $message) = sqlstate_of($node, q{SELECT jobq.enqueue('q')});
is($state, '55000', 'session_preload_libraries is not enough');
$node->append_conf('postgresql.conf', "session_preload_libraries = ''\n");

# Preloaded again: it continues where it was.
$node->append_conf('postgresql.conf', "shared_preload_libraries = 'jobq'\n");
$node->restart;
is(sql("SELECT jobq.complete($id, $token)"), 't', 'preloaded again: the lease is still good');
poll_until('counters are exact', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify when preloaded again');

# The library is of another version than the extension: as after an upgrade of the package without
# ALTER EXTENSION UPDATE, or the reverse. What the catalogs say is not trusted.
sql(q{SELECT jobq.enqueue('q', delay => '100 ms')});
my $log = -s $node->logfile;
my $mismatch =
  qr/extension "jobq" has version 0\.0\.9, but the loaded library has version \d+\.\d+\.\d+/;
sql(q{UPDATE pg_extension SET extversion = '0.0.9' WHERE extname = 'jobq'});
all_refused('other version', '55000', qr/$mismatch.*HINT:.*ALTER EXTENSION jobq UPDATE/s);
$node->restart;
poll_until(
	'the scheduler says so, once',
	sub {
		return slurp_file($node->logfile, $log) =~
		  /jobq scheduler cannot run in database "postgres": extension "jobq" has version 0\.0\.9/;
	});
poll_until('and leaves',
	q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
($state) = sqlstate_of($node, q{SELECT jobq.dequeue('q')});
is($state, '55000', 'refused after a restart, too');
my $told = () = slurp_file($node->logfile, $log) =~ /jobq scheduler cannot run in database/g;
cmp_ok($told, '<=', 2, 'no loop of starts');
($state) = sqlstate_of(
	$node, q{
	CREATE SUBSCRIPTION other CONNECTION '' PUBLICATION other WITH (connect = false, slot_name = NONE);
	ALTER SUBSCRIPTION other DISABLE;
	DROP SUBSCRIPTION other});
is($state, '00000', 'subscriptions of other tables can still be administered');

# A session that was there before the change, and one in the middle of a transaction.
sql(q{UPDATE pg_extension SET extversion
		= (SELECT default_version FROM pg_available_extensions WHERE name = 'jobq')
	WHERE extname = 'jobq'}
);
is(sql(q{SELECT count(*) FROM jobq.dequeue('q', 10)}), '3', 'the right version again: jobs run');
sql(q{SELECT jobq.enqueue('q', delay => '50 ms')});
poll_until('and the scheduler', q{SELECT ready = 1 FROM jobq.queues});
poll_until('counters are exact again', 'SELECT bool_and(exact) FROM jobq.queues');
verify_ok($node, 'verify at the end');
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
	'removed: nothing is left');
is((sqlstate_of($node, 'DROP ROLE web'))[0], '00000', 'and no privilege keeps a role');
$node->stop;

# The manual has the size of the shared memory with the default settings.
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
for my $page (qw(installation sizing-and-retention))
{
	my ($said) =
	  slurp_file("$FindBin::RealBin/../../doc/operations/$page.md") =~ /needs about (\d+) MB/;
	cmp_ok(abs($said - $needed),
		'<=', 2, "$page.md says $said MB of shared memory, and it is $needed MB");
}
done_testing();
