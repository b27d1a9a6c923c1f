# Collecting a run's notices must not raise an error, because PostgreSQL also emits them where any
# error crashes the server: in a critical section, and just after a commit.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use PostgreSQL::Test::Utils;
use Test::More;

# Creating a WAL file emits a DEBUG2 message in a critical section. Keep the WAL writer from doing it.
$node = jobq_node('main', conf => "wal_recycle = off\nwal_writer_delay = 10s\n");
my $me = command_user('me');

sql(q{CREATE FUNCTION create_wal_files() RETURNS void LANGUAGE plpgsql SECURITY DEFINER
		SET client_min_messages = debug2 SET log_min_messages = debug2 AS $$BEGIN
		FOR i IN 1..3 LOOP
			PERFORM pg_logical_emit_message(false, 'test', ''), pg_switch_wal();
		END LOOP;
		RAISE NOTICE 'created';
		RAISE 'done'; -- a handler only keeps its notices if it fails
	END$$});

# Emit a notice at each level until the stack overflows. If that happens while a notice is being sent,
# the error has no context.
$me->query(
	q{CREATE FUNCTION recurse() RETURNS void LANGUAGE plpgsql AS $$BEGIN
		RAISE NOTICE 'deeper';
		PERFORM recurse();
	END$$});
sql(q{CREATE FUNCTION overflows() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$
	DECLARE
		context text;
		failed_notices int := 0;
	BEGIN
		-- Vary where in the function the stack runs out.
		FOR kilobytes IN 100..140 LOOP
			PERFORM set_config('max_stack_depth', kilobytes::text, true);
			BEGIN
				PERFORM recurse();
			EXCEPTION WHEN statement_too_complex THEN
				GET STACKED DIAGNOSTICS context = PG_EXCEPTION_CONTEXT;
				failed_notices := failed_notices + (context = '')::int;
			END;
		END LOOP;
		RAISE '% notices failed', failed_notices;
	END$$});

my %run = (
	command => sub { start_command($me, "SELECT $_[0]()") },
	handler => sub {
		$me->query("SELECT jobq.create_queue('$_[0]', max_attempts => 1)");
		$me->query("SELECT jobq.set_handler('$_[0]', '$_[0]()')");
		return $me->query("SELECT jobq.enqueue('$_[0]')");
	});

for my $kind (sort keys %run)
{
	my $offset = -s $node->logfile;
	my $id = $run{$kind}->('create_wal_files');
	like(finished($id), qr/^dead.*done/s, "a $kind survives messages in a critical section");
	like(slurp_file($node->logfile, $offset), qr/filling new WAL file/, 'the server log has them');
	is(job_log($id), 'created', 'the job log has only the other messages');

	$id = $run{$kind}->('overflows');
	like(finished($id), qr/\b0 notices failed/, "a $kind can emit a notice at any stack depth");
}

verify_ok($node);
$node->stop;
server_alive_ok($node);
done_testing();
