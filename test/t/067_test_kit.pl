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
	'55000', 'elsewhere the clock is the server\'s');
sql('CREATE DATABASE app_test');
sql('ALTER DATABASE app_test SET jobq.test = on');
app('CREATE EXTENSION jobq');
is((sqlstate_of($node, q{SET ROLE pg_monitor; SET jobq.test = on}, 'postgres'))[0],
	'42501', 'only a superuser marks a database');

app(q{SELECT jobq.create_queue('q', backoff => 'fixed', backoff_base => '1 h'),
	jobq.create_queue('h', max_attempts => 2, backoff => 'fixed', backoff_base => '1 h')}
);

subtest 'delays, leases and times to live' => sub {
	my ($later, $brief) = split /\|/, app(
		q{SELECT jobq.enqueue('q', '"later"', delay => '3 days'),
			jobq.enqueue('q', '"brief"', delay => '1 hour', expires_in => '2 days')}
	);
	my $waiter = JobqSession->new($node, db => 'app_test');
	$waiter->send(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour', lease => '1 hour')});
	poll_until('it waits',
		q{SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = } . $waiter->pid);
	is(app(q{SELECT jobq.test_clock('61 min') - clock_timestamp() > '1 hour'}),
		't', 'it returns the new time');
	is($waiter->result, '"brief"', 'a session that waits gets what is due');
	is(app(q{SELECT expired FROM jobq.workers}), '0', 'its lease counts from the new time');
	is(app(q{SELECT jobq.test_clock('4 days') > now()}), 't');
	is(app(q{SELECT payload FROM jobq.dequeue('q', wait => '1 hour')}),
		'"later"', 'three days later');
	becomes(
		"SELECT attempt = 1 AND state <> 'active' FROM jobq.job($brief)",
		'a lease from days ago is over',
		db => 'app_test');
};

# The scheduler and the executor that run then do not know the mark.
subtest 'a database that is marked when it is already used' => sub {
	# They would stay for longer than this test.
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
	becomes('SELECT count(*) = 1 FROM done', 'it is used', db => 'marked_late')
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
		'1', 'the scheduler knows the clock');
	becomes('SELECT count(*) = 2 FROM done', 'so does the handler', db => 'marked_late');
	is($late->('SELECT count(*) FROM jobq.verify()'), '0');
	sql("ALTER SYSTEM RESET jobq.$_") for qw(scheduler_idle_timeout executor_idle_timeout);
	$node->reload;
};

subtest 'an idle scheduler' => sub {
	app(q{SELECT jobq.complete(job_id, token)
		FROM jobq.jobs JOIN jobq_internal.lease ON job_id = ANY (job_ids)}
	);
	app(q{SELECT jobq.purge_queue('q', '{ready,delayed,dead}')});
	app(q{SELECT jobq.enqueue('q', delay => '3 s')});
	becomes(
		q{SELECT count(*) = 0 FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND datname = 'app_test'},
		'it leaves');
	is(app(q{SELECT count(*) FROM jobq.dequeue('q', wait => '50 s')}),
		'1', 'and is there again when a job is due by the test\'s clock');
	app(q{SELECT jobq.enqueue('q', '"far"', delay => '10 days')});
	becomes(
		q{SELECT count(*) = 0 FROM pg_stat_activity
			WHERE backend_type = 'jobq scheduler' AND datname = 'app_test'},
		'it leaves again');
	app(q{SELECT jobq.test_clock('20 days')});
	becomes(
		q{SELECT count(*) = 1 FROM jobq.jobs WHERE payload = '"far"' AND state = 'ready'},
		'a new time starts it',
		db => 'app_test');
};

subtest 'wait_idle' => sub {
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
		'a chain of jobs, each of which enqueues the next');
	is( app(q{SELECT jobq.enqueue('h', '-1') > 0;
			CALL jobq.wait_idle('{h,h}', '2 min');
			SELECT count(*) FROM done}
		),
		"t\nt\n21",
		'a backoff is not waited for');
	is( app(q{SELECT jobq.test_clock('21 days') > now();
			CALL jobq.wait_idle('{h}', '2 min');
			SELECT count(*) FROM done}
		),
		"t\nt\n22",
		'but an hour later it is over');
	app(q{SELECT jobq.schedule('nightly', '0 3 * * *', 'h', '-2')});
	is( app(q{SELECT jobq.test_clock(next_run_at - clock_timestamp() + '1 s') > now()
				FROM jobq.schedules WHERE name = 'nightly';
			CALL jobq.wait_idle('{h}', '2 min');
			SELECT count(*) FROM done WHERE x = '-2'}
		),
		"t\nt\n1",
		'a schedule fires');
	app(q{SELECT jobq.pause_queue('h'), jobq.enqueue('h', '0')});
	is(app(q{CALL jobq.wait_idle('{h}', '50 ms')}), 't', 'a paused queue has nothing to do');
	app(q{SELECT jobq.resume_queue('h'), jobq.create_queue('unserved'), jobq.enqueue('unserved')});
	is(app(q{CALL jobq.wait_idle('{unserved}', '50 ms')}), 'f', 'false when the time is over');
	app(q{SELECT jobq.drop_queue('unserved', force => true);
		SELECT jobq.create_queue('slow', rate_limit => 1, rate_interval => '1 hour'), jobq.set_handler('slow', 'work');
		SELECT jobq.enqueue_many('slow', '[-5, -5, -5, -5]')});
	my $slow = q{SELECT count(*) FROM done WHERE x = '-5'};
	is(app(qq{CALL jobq.wait_idle('{slow}', '2 min'); $slow}),
		"t\n1", 'a long wait for a rate limit is not waited for');
	my $until = app(q{SELECT jobq.clock() + '150 min'});
	is(app(qq{CALL jobq.wait_idle('{slow}', '2 min', stop_at => '$until'); $slow}),
		"t\n3", 'stop_at moves the clock from start to start');
	is(app(qq{SELECT jobq.clock() BETWEEN '$until' AND timestamptz '$until' + '20 min'}),
		't', 'and then to its own time');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{}', stop_at => 'infinity')}, 'app_test'))[0],
		'22023', 'a time without end');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{}', stop_at => now())}))[0],
		'55000', 'only in a test database');
	app(q{SELECT jobq.drop_queue('slow', force => true)});
	is(app(q{CALL jobq.wait_idle('{}')}), 't', 'no queue is always idle');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{nowhere}')}, 'app_test'))[0],
		'42704', 'an unknown queue');
	is((sqlstate_of($node, q{CALL jobq.wait_idle('{NULL}')}, 'app_test'))[0], '22004', 'no queue');
	is((sqlstate_of($node, q{BEGIN; CALL jobq.wait_idle('{h}')}, 'app_test'))[0],
		'25001', 'in a transaction block');
};

subtest 'local' => sub {
	is( app(q{BEGIN;
			SELECT jobq.test_clock('100 days', local => true) > now() + '99 days';
			SELECT jobq.clock() > now() + '99 days';
			ROLLBACK;
			SELECT jobq.clock() > now() + '99 days'}
		),
		"t\nt\nf",
		'only this transaction is ahead');
	is(app(q{SELECT jobq.clock() > now() + '21 days'}), 't', 'the others are where they were');
};

is(sql(q{SELECT jobq.clock() - clock_timestamp() < '1 s'}, 'postgres'),
	't', 'another database has the server\'s time');
is(app(q{SELECT jobq.test_clock('0') - clock_timestamp() < '1 s'}),
	't', 'back to the server\'s time');
verify_ok($node, 'all is well', 'app_test');
$node->stop;
done_testing();
