# test_clock() and wait_idle(): sessions, the scheduler and the launcher follow a test database's
# clock, while another database uses the real clock.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use Test::More;

$node = jobq_node('test_kit', conf => "jobq.scheduler_idle_timeout = 1\n");

sub app { return sql(shift, 'app_test'); }

is((sqlstate_of($node, q{SELECT jobq.test_clock('1 day')}))[0],
	'55000', 'test_clock() is rejected outside a test database');
sql('CREATE DATABASE app_test');
sql('ALTER DATABASE app_test SET jobq.test = on');
app('CREATE EXTENSION jobq');
is((sqlstate_of($node, q{SET ROLE pg_monitor; SET jobq.test = on}, 'postgres'))[0],
	'42501', 'only a superuser can set jobq.test');

app(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h'),
	jobq.create_queue('h', max_attempts => 2, backoff => 'fixed', backoff_base => '1 h')}
);

subtest 'delays, leases and TTLs follow the test clock' => sub {
	my ($later, $brief) = split /\|/, app(
		q{SELECT jobq.enqueue('q', '"later"', delay => '3 days'),
			jobq.enqueue('q', '"brief"', delay => '1 hour', expires_in => '2 days')}
	);
	my $waiter = JobqSession->new($node, db => 'app_test');
	$waiter->send(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour', lease => '1 hour')});
	poll_until('the session is waiting',
		q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $waiter->pid);
	is(app(q{SELECT jobq.test_clock('61 min') - clock_timestamp() > '1 hour'}),
		't', 'test_clock() returns the new time');
	is($waiter->result, '"brief"', 'advancing the clock delivers a due job to a waiter');
	is(app(q{SELECT expired FROM jobq.workers}), '0', 'a new lease is based on the test clock');
	is(app(q{SELECT jobq.test_clock('4 days') > now()}), 't', 'the clock can be advanced again');
	is(app(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour')}),
		'"later"', 'a job delayed by three days becomes due');
	becomes(
		"SELECT attempt = 1 AND state <> 'active' FROM jobq.job($brief)",
		'advancing the clock expires a lease',
		db => 'app_test');
};

# The running scheduler and executor started without jobq.test.
subtest 'jobq.test is set on a database that is already in use' => sub {
	# Keep the scheduler and executor alive for the whole test.
	sql("ALTER SYSTEM SET jobq.$_ = 300") for qw(scheduler_idle_timeout executor_idle_timeout);
	$node->reload;
	sql('CREATE DATABASE marked_late', 'postgres');
	my $late = sub { sql(shift, 'marked_late') };
	$late->(
		q{CREATE EXTENSION jobq;
			CREATE TABLE done (id bigint);
			CREATE FUNCTION h(payload jsonb)
				RETURNS void LANGUAGE sql AS 'INSERT INTO done VALUES (payload::bigint)'}
	);
	$late->(q{SELECT jobq.create_queue('q'), jobq.create_queue('h'), jobq.set_handler('h', 'h')});
	$late->(q{SELECT jobq.enqueue('h', '1')});
	becomes(
		'SELECT count(*) = 1 FROM done',
		'a handler runs before jobq.test is set',
		db => 'marked_late')
	  or diag(
		$late->(
			q{SELECT * FROM jobq.explain_job((SELECT max(job_id) FROM jobq.jobs));
				SELECT * FROM jobq.metric_values() WHERE queue IS NULL;
				SELECT backend_type, datname, state, wait_event, backend_start, query FROM pg_stat_activity}));
	sql('ALTER DATABASE marked_late SET jobq.test = on', 'postgres');
	$late->(
		q{SELECT jobq.schedule('daily', '0 0 * * *', 'q', missed => 'last'),
			jobq.enqueue('h', '2', delay => '2 days')}
	);
	$late->(q{SELECT jobq.test_clock('3 days')});
	is($late->(q{SELECT count(*) FROM jobq.dequeue('q', wait => '50 s')}),
		'1', 'an existing scheduler follows the test clock');
	becomes(
		'SELECT count(*) = 2 FROM done',
		'an existing executor follows the test clock',
		db => 'marked_late');
	is($late->('SELECT count(*) FROM jobq.verify()'), '0', 'verify() reports no violations');
	sql("ALTER SYSTEM RESET jobq.$_") for qw(scheduler_idle_timeout executor_idle_timeout);
	$node->reload;
};

subtest 'the launcher follows the test clock' => sub {
	app(q{SELECT jobq.complete(job_id, token)
		FROM jobq.jobs JOIN jobq_internal.lease ON job_id = ANY (job_ids)}
	);
	app(q{SELECT jobq.purge_queue('q', '{ready,delayed,dead}')});
	app(q{SELECT jobq.enqueue('q', delay => '3 s')});
	becomes(
		q{SELECT count(*) = 0 FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND datname = 'app_test'},
		'the idle scheduler exits');
	is(app(q{SELECT count(*) FROM jobq.dequeue('q', wait => '50 s')}),
		'1', 'the scheduler restarts when a job is due by the test clock');
	app(q{SELECT jobq.enqueue('q', '"far"', delay => '10 days')});
	becomes(
		q{SELECT count(*) = 0 FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND datname = 'app_test'},
		'the idle scheduler exits again');
	app(q{SELECT jobq.test_clock('20 days')});
	becomes(
		q{SELECT count(*) = 1 FROM jobq.jobs WHERE payload = '"far"' AND state = 'ready'},
		'advancing the clock restarts the scheduler',
		db => 'app_test');
};

subtest 'wait_idle() waits for runnable jobs' => sub {
	app(q{CREATE TABLE done (x jsonb); CREATE FUNCTION work(payload jsonb) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN
			INSERT INTO done VALUES (payload);
			IF payload::int > 0 THEN PERFORM jobq.enqueue('h', to_jsonb(payload::int - 1)); END IF;
			IF payload::int = -1
						AND NOT EXISTS (SELECT FROM jobq_internal.failure WHERE error LIKE 'not yet%')
					THEN
				RAISE 'not yet';
			END IF;
		END $$; SELECT jobq.set_handler('h', 'work')});
	is( app(q{SELECT jobq.enqueue('h', '20') > 0;
			CALL jobq.wait_idle('{h}', '2 min');
			SELECT count(*) FROM done}
		),
		"t\nt\n21",
		'wait_idle() waits for a whole chain of jobs');
	is( app(q{SELECT jobq.enqueue('h', '-1') > 0;
			CALL jobq.wait_idle('{h,h}', '2 min');
			SELECT count(*) FROM done}
		),
		"t\nt\n21",
		'wait_idle() does not wait for a backoff');
	is( app(q{SELECT jobq.test_clock('21 days') > now();
			CALL jobq.wait_idle('{h}', '2 min');
			SELECT count(*) FROM done}
		),
		"t\nt\n22",
		'wait_idle() waits for a retry that the test clock made due');
	app(q{SELECT jobq.schedule('nightly', '0 3 * * *', 'h', '-2')});
	is( app(q{SELECT jobq.test_clock(next_run_at - clock_timestamp() + '1 s') > now()
				FROM jobq.schedules WHERE name = 'nightly';
			CALL jobq.wait_idle('{h}', '2 min');
			SELECT count(*) FROM done WHERE x = '-2'}
		),
		"t\nt\n1",
		'wait_idle() waits for a due schedule');
	app(q{SELECT jobq.pause_queue('h'), jobq.enqueue('h', '0')});
	is(app(q{CALL jobq.wait_idle('{h}', '50 ms')}), 't', 'a paused queue counts as idle');
	app(q{SELECT jobq.resume_queue('h'), jobq.create_queue('unserved'), jobq.enqueue('unserved')});
	is(app(q{CALL jobq.wait_idle('{unserved}', '50 ms')}),
		'f', 'wait_idle() returns false on timeout');
	app(q{SELECT jobq.drop_queue('unserved', force => true);
		SELECT jobq.create_queue('slow', rate_limit => 1, rate_interval => '1 hour'), jobq.set_handler('slow', 'work');
		SELECT jobq.enqueue_many('slow', '[-5, -5, -5, -5]')});
	my $slow = q{SELECT count(*) FROM done WHERE x = '-5'};
	is(app(qq{CALL jobq.wait_idle('{slow}', '2 min'); $slow}),
		"t\n1", 'wait_idle() does not wait out a long rate limit');
	my $until = app(q{SELECT jobq.clock() + '150 min'});
	is(app(qq{CALL jobq.wait_idle('{slow}', '2 min', stop_at => '$until'); $slow}),
		"t\n3", 'with stop_at, wait_idle() advances the clock to run rate-limited jobs');
	is(app(qq{SELECT jobq.clock() BETWEEN '$until' AND timestamptz '$until' + '20 min'}),
		't', 'the clock ends up at stop_at');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{}', stop_at => 'infinity')}, 'app_test'))[0],
		'22023', 'an infinite stop_at is rejected');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{}', stop_at => now())}))[0],
		'55000', 'stop_at is rejected outside a test database');
	app(q{SELECT jobq.drop_queue('slow', force => true)});
	is(app(q{CALL jobq.wait_idle('{}')}), 't', 'an empty queue list counts as idle');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{nowhere}')}, 'app_test'))[0],
		'42704', 'an unknown queue is rejected');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{NULL}')}, 'app_test'))[0],
		'22004', 'a null queue name is rejected');
	is((sqlstate_of($node, q{BEGIN; CALL jobq.wait_idle('{h}')}, 'app_test'))[0],
		'25001', 'wait_idle() is rejected in a transaction block');
};

subtest 'a transaction-local clock' => sub {
	is( app(q{BEGIN;
			SELECT jobq.test_clock('100 days', local => true) > now() + '99 days';
			SELECT jobq.clock() > now() + '99 days';
			ROLLBACK;
			SELECT jobq.clock() > now() + '99 days'}
		),
		"t\nt\nf",
		'a local clock change lasts only for its transaction');
	is(app(q{SELECT jobq.clock() > now() + '21 days'}),
		't', 'a local clock change does not affect other sessions');
};

is(sql(q{SELECT jobq.clock() - clock_timestamp() < '1 s'}, 'postgres'),
	't', 'other databases use the real clock');
is(app(q{SELECT jobq.test_clock('0') - clock_timestamp() < '1 s'}),
	't', 'a zero offset restores the real clock');
verify_ok($node, 'verify() reports no violations', 'app_test');
$node->stop;
done_testing();
