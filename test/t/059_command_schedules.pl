# Declaring a SQL command again: its payload, its time, and its queue after unschedule().
use strict;
use warnings;

use Jobq;
use JobqCommands;
use JobqSession;
use Test::More;

$node = jobq_node('main', test => 1, conf => "timezone = UTC\njobq.max_queues = 64\n");
my ($me, $other) = map { command_user($_) } qw(me other);

sub declaration
{
	my ($name, $command, @options) = @_;
	return
	  'SELECT jobq.schedule_sql('
	  . join(', ', "'$name', '0 0 29 2 *'", quoted($command), @options) . ')';
}
sub declare { return $me->query(declaration(@_)); }
sub start_run { return $me->query("SELECT jobq.run_schedule('$_[0]')"); }
sub has_queue { return sql("SELECT count(*) FROM jobq.queues WHERE queue = 'sql.$_[0]'"); }

sub outcomes
{
	return sql(
		"SELECT string_agg(outcome, ' ' ORDER BY at) FROM jobq.schedule_runs WHERE schedule = '$_[0]'"
	);
}

subtest 'a run uses the current text and payload' => sub {
	my $purge = q{DELETE FROM logs WHERE age > ($1 ->> 'days')::int};
	$me->query('CREATE TABLE logs AS SELECT generate_series(1, 100) AS age');
	declare('purge', $purge =~ s/logs/typo/r, q{'{"days": 3}'});
	finished(my $id = start_run('purge'));
	is($me->state("SELECT jobq.alter_job($id, payload => '1')"), '55000', 'and takes no other');
	is($me->state(declaration('purge', $purge)), '42P02', 'which is not discarded by omission');
	declare('purge', $purge, q{'{"days": 90}'});
	$me->query(q{SELECT jobq.redrive('sql.purge')});
	is(finished($id), 'completed|DELETE 10', 'after a redrive');
	is(sql("SELECT payload FROM jobq.job($id)"), '{"days": 90}', 'the job shows what it ran with');

	is($me->state("SELECT jobq.rerun($id, '1')"), '55000', 'a rerun takes no payload');
	finished(my $copy = $me->query("SELECT jobq.rerun($id)"));
	is(sql(q{SELECT last_job_id FROM jobq.schedules}), $copy, 'and counts as a run');
	is( finished($me->query(q{SELECT jobq.enqueue('sql.purge', '{"days": 85}')})),
		'completed|DELETE 5',
		'enqueue() keeps its own payload');

	for (q{SELECT '$1', 1 AS a$1 /* $1 */}, 'PREPARE x (int) AS SELECT $1')
	{
		declare('purge', $purge, '\'1\'');
		is($me->state(declaration('purge', $_)), '00000', "$_ needs no payload");
	}
	is($me->state(declaration('purge', $purge)), '00000', 'nor does an optional $1');
};

subtest 'time' => sub {
	$me->query('CREATE TABLE seen (job bigint, due text)');
	declare(
		'seen', q{RESET ALL; DO $$BEGIN INSERT INTO seen
			VALUES (current_setting('jobq.job_id')::bigint, current_setting('jobq.scheduled_at')); END$$},
		q{timezone => 'Asia/Kolkata'});
	finished(my $id = start_run('seen'));
	finished($me->query("SELECT jobq.rerun($id)"));
	is( sql("SELECT count(DISTINCT job), bool_and(due LIKE '%+05:30' AND due::timestamptz = scheduled_at)
			FROM seen, jobq.schedule_runs WHERE job_id = $id"),
		'2|t',
		'a run and its rerun see when it was due');

	my $today = 'SELECT CURRENT_DATE';
	$me->query(q{SET TimeZone = 'Europe/London'});    # the session's zone doesn't count
	for (
		[ $today, 'Europe/London', '22023' ],
		[ 'DO $$BEGIN PERFORM current_date; END$$', '+03:00', '22023' ],
		[ $today, 'GMT', '00000' ],
		[ 'SELECT 1 AS current_date_id', 'Europe/London', '00000' ],
		[ "SET LOCAL TimeZone = UTC; SELECT; COMMIT; $today", 'Europe/London', '22023' ],
		[ "SET LOCAL TimeZone = UTC; $today", 'Europe/London', '00000' ],
		[ "SET TIME ZONE 'UTC'; $today", 'Europe/London', '00000' ])
	{
		my ($command, $zone, $state) = @$_;
		is($me->state(declaration('today', $command, "timezone => '$zone'")),
			$state, "$command, $zone");
	}
	is($me->state(declaration('today', $today)), '22023', 'a zone that is kept counts too');
	sql(q{ALTER ROLE me SET TimeZone = 'Europe/London'});
	is($me->state(declaration('today', $today)), '00000', "as does the role's");
	is($me->state(q{SELECT jobq.alter_schedule('today', timezone => 'UTC')}),
		'22023', 'alter_schedule() has the same rule');
	sql('ALTER ROLE me RESET TimeZone');
};

subtest 'unschedule, and declare again' => sub {
	declare('n', 'SELECT 1 / 0');
	$me->query(
		q{SELECT jobq.alter_queue('sql.n', keep_dead => '400 days'),
			jobq.grant_queue('sql.n', 'other', '{read}')});
	finished(my $id = start_run('n'));
	$me->query(q{SELECT jobq.unschedule('n'), jobq.pause_queue('sql.n')});
	is(problem_kinds('sql.n'), '', 'an unscheduled command is no problem');
	is($me->state(q{SELECT jobq.enqueue('sql.n')}), '55000', 'and accepts no jobs');
	advance_clock('59 min');
	$me->errors;
	$me->state(declaration('n', 'SELECT'));
	$me->query(q{SELECT jobq.resume_queue('sql.n')});
	is(outcomes('n'), 'enqueued unscheduled', 'it gets back its runs');
	is( $other->query(
			q{SELECT keep_dead, last_run FROM jobq.queues, jobq.schedule_status WHERE name = 'n' AND queue = 'sql.n'}
		),
		'400 days|dead',
		'settings and grants');
	is($me->state("SELECT jobq.redrive('sql.n', '{$id}')"), '55000', 'a retry is refused');
	is($me->query(q{SELECT jobq.redrive('sql.n')}), 0, 'or skipped');
	is(sql(q{SELECT fix_function FROM jobq.problems() WHERE queue = 'sql.n'}),
		'run_schedule', 'so problems() offers a new run');
	like(finished(start_run('n')), qr/^completed/, 'which works');

	$other->query('SELECT pg_advisory_lock(1)');
	declare('n', 'SELECT pg_advisory_lock(1); SELECT 1 / 0', 'max_attempts => 3');
	$id = start_run('n');
	poll_until('it runs', "SELECT state = 'active' FROM jobq.job($id)");
	$me->query(q{SELECT jobq.unschedule('n');} . declaration('n', 'SELECT'));
	$other->query('SELECT pg_advisory_unlock(1)');
	like(finished($id), qr/^dead.*division/s, 'a run that was in progress keeps its error');
	is(sql(q{SELECT fix_function FROM jobq.problems() WHERE queue = 'sql.n'}),
		'run_schedule', 'and is not retried either');

	$me->query(q{SELECT jobq.unschedule('n')});
	$other->query(declaration('n', 'SELECT'));
	is(outcomes('n'), '', 'another role starts afresh');
	$other->query(q{SELECT jobq.unschedule('n')});
	$me->query(q{SELECT jobq.create_queue('q'), jobq.schedule('n', '@yearly', 'q')});
	is(outcomes('n'), '', 'as does schedule()');

	$other->query(declaration('k', 'SELECT') . q{, jobq.unschedule('k')});
	$other->close;
	sql('REASSIGN OWNED BY other TO me');
	is(sql(q{SELECT owner FROM jobq.queues WHERE queue = 'sql.k'}), 'other',
		'it is not reassigned');
	sql('DROP OWNED BY other; DROP ROLE other');
	is(has_queue('k'), 1, 'and does not block DROP ROLE');
	advance_clock('61 min');
	becomes(sub { !has_queue('k') }, 'the queue is dropped after an hour');
	is(sql(q{SELECT count(*) FROM jobq_internal.schedule_run WHERE schedule = 'k'}),
		0, 'with its runs');
};

subtest 'generated names do not use up jobq.max_queues' => sub {
	$me->query(declaration("g$_", 'SELECT') . ", jobq.unschedule('g$_')") for 1 .. 60;
	is(has_queue('g1') . has_queue('g60'), '01', 'the oldest unscheduled queue makes room');
	sql(q{SELECT count(jobq.create_queue('plain' || n)) FROM generate_series(1, 20) n});
	$me->query(q{SELECT jobq.drop_queue('sql.g60', true)});
	declare($_, 'SELECT') for qw(last1 last2);
	like(finished(start_run('last2')), qr/^completed/, 'even if other queues have taken the rest');
};

verify_ok($node);
server_alive_ok($node);
done_testing();
