# An application on a server without jobq enqueues through an outbox. The jobq server must receive
# each job exactly once, in commit order.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

my $app =
  jobq_node('app', preload => '', extension => 0, init => [ allows_streaming => 'logical' ]);
$node = jobq_node('main', conf => "wal_retrieve_retry_interval = 100ms\n");

sub app { return sql(shift, 'postgres', $app); }

# Checks that $n more jobs arrive.
my $sent = 0;

sub arrived
{
	my ($what, $n) = @_;
	$sent += $n;
	return becomes("SELECT count(*) = $sent FROM jobq.outbox", $what);
}

sub install
{
	return $app->command_ok(
		[
			$app->installed_command('psql'),
			'-Xq', '-v', 'ON_ERROR_STOP=1', '-d', $app->connstr('postgres'),
			'-f', 'tools/jobq-outbox.sql'
		],
		shift);
}
install('the outbox installs on a server without jobq');
for my $function (qw(enqueue enqueue_many _enqueue _try_enqueue))
{
	my $arguments =
	  "SELECT pg_get_function_arguments('jobq.$function'::regproc), pg_get_function_result('jobq.$function'::regproc)";
	is(app($arguments), sql($arguments),
		"the outbox's $function() has the same signature as jobq's");
}
# As documented, the role has REPLICATION and no other privileges.
app('CREATE ROLE receiver LOGIN REPLICATION');
my $connection = $app->connstr('postgres') . ' user=receiver';

sub receive { return sql("SELECT jobq.receive_outbox(\$c\$$connection\$c\$, 'shop')"); }

sub connect_both
{
	receive();
	app('SELECT jobq.publish_outbox()');
	return;
}
app(q{SELECT jobq.enqueue('orders', '"before"')});
sql('CREATE ROLE shop');

sub create_queue
{
	my ($name) = @_;
	sql("SELECT jobq.create_queue('$name'); SELECT jobq.grant_queue('$name', 'shop', '{enqueue}')");
	return;
}
create_queue('orders');
connect_both();
arrived('the server receives a job that predates the subscription', 1);
my $open = JobqSession->new($app);
$open->query(q{BEGIN; SELECT setval('jobq.outbox_trimmed', 1)});
$open->query(q{SELECT jobq.enqueue('orders', '"rolled back"')});
app(q{ALTER ROLE CURRENT_USER SET lock_timeout = '10s'});
install('rerunning the script does not block on an uncommitted enqueue');
app('ALTER ROLE CURRENT_USER RESET lock_timeout');
$open->query('ROLLBACK');
$open->close;
app(q{SELECT jobq.enqueue('orders', '"updated"')});
arrived('jobs still arrive after the script is rerun', 1);

# Returns everything that is stored about a queue's jobs, except for IDs and relative times.
sub stored_options
{
	my ($queue) = @_;
	return sql(
		qq{SELECT to_jsonb(j) - '{id,created,queue_id,expires,run_at,enqueued_by}'::text[],
			v.state, CASE WHEN v.run_at > '2049-01-01' THEN v.run_at END, j.expires IS NULL,
			EXISTS (SELECT FROM jobq_internal.unique_window WHERE job_id = j.id),
			ARRAY(SELECT (jobq.job(on_job)).payload FROM jobq.dependencies WHERE job_id = j.id ORDER BY 1)
		FROM jobq.jobs v JOIN jobq_internal.job j ON j.id = v.job_id
		WHERE v.queue = '$queue' ORDER BY j.id});
}

# Each call is made through the outbox and directly on the jobq server, and must give the same jobs.
subtest 'every argument is preserved' => sub {
	my $after = q{ARRAY[jobq.enqueue('orders', '"one"'), jobq.enqueue('orders', '"two"')]};
	my %shared = (
		name => q{'ship'},
		priority => -3,
		max_attempts => 7,
		timeout => q{'1 day -00:01:01.25'},
		group_lease => q{'62.375 s'},
		expires_in => q{'876000 hours -0.125 s'});
	my @examples = (
		{ delay => q{'1 hour 0.875 s'}, unique_for => q{'2 hours 0.75 s'} },
		{ run_at => q{'2050-01-02 02:30:00.75-09:30'}, after => $after, after_dead => q{'cancel'} },
		{ delay => q{'3 hours'}, on_conflict => q{'replace'}, max_delay => q{'1 hour 0.625 s'} });
	my %per_job = (
		enqueue => {
			payload => q{'{"a": null}'},
			cost => 0,
			headers => q{'{"h": null}'},
			group_key => q{'g'},
			unique_key => q{'u'}
		},
		enqueue_many => {
			payloads => q{'["a", null, {"c": null}]'},
			costs => q{'{5,NULL,0}'},
			headers => q{'[{"h": 1}, null, {"h": null}]'},
			group_keys => q{'{x,NULL,y}'},
			unique_keys => q{'{u,v,w}'}
		});
	my $session = q{SET TimeZone = 'Asia/Kathmandu'; SET DateStyle = 'SQL, DMY';
		SET IntervalStyle = sql_standard};

	for my $function (sort keys %per_job)
	{
		my @tested = ('queue', 'batch', map { keys %$_ } \%shared, $per_job{$function}, @examples);
		is( sql("SELECT unnest(proargnames[:pronargs]) FROM pg_proc WHERE oid = 'jobq.$function'::regproc
				EXCEPT SELECT unnest('{" . join(',', @tested) . "}'::text[])"),
			'',
			"every argument of $function() has an example");
		for my $n (0 .. $#examples)
		{
			my %given = (%shared, %{ $per_job{$function} }, %{ $examples[$n] });
			my $arguments = join(', ', map { "$_ => $given{$_}" } sort keys %given);
			my $queue = "$function $n";
			create_queue($_) for $queue, "direct $queue";
			sql("$session; SELECT jobq.$function('direct $queue', $arguments)");
			my $before = app('SELECT clock_timestamp()');
			app("$session; SELECT jobq.$function('$queue', $arguments)");
			arrived("the jobs of $function() example $n arrive",
				($function eq 'enqueue' ? 1 : 3) + ($given{after} ? 2 : 0));
			is( stored_options($queue),
				stored_options("direct $queue"),
				'they equal the jobs of a direct call');

			# Durations count from the application's call, except for max_delay. The upper bound
			# allows for the time that the receiver takes to enqueue the job.
			my %stored = (
				delay => 'v.run_at',
				expires_in => 'v.expires_at',
				unique_for =>
				  '(SELECT until FROM jobq_internal.unique_window WHERE job_id = v.job_id)');
			my @checks = map {
				"$stored{$_} - interval $given{$_}
					BETWEEN '$before' AND o.enqueued_at + (v.enqueued_at - o.received_at)"
			} grep { $given{$_} && !($_ eq 'delay' && $given{max_delay}) } sort keys %stored;
			push @checks, "v.run_at = v.enqueued_at + $given{max_delay}" if $given{max_delay};
			is( sql("SELECT DISTINCT "
					  . join(', ', @checks) . "
					FROM jobq.jobs v JOIN jobq.outbox o USING (job_id) WHERE v.queue = '$queue'"),
				join('|', ('t') x @checks),
				'their durations are exact');
		}
	}
};

subtest 'batches and rollbacks' => sub {
	my ($state, $message) = sqlstate_of($app, q{SELECT jobq.enqueue('orders', batch => 1)});
	is($state, '0A000', 'the outbox rejects batches');
	app(q{BEGIN; SELECT jobq.enqueue('orders', '"rolled back"'); ROLLBACK});
	app(q{SELECT jobq.enqueue('orders', '"committed"')});
	arrived('only the committed job arrives', 1);
};

subtest '_enqueue(), as called by the client libraries' => sub {
	my $short = q{SELECT jobq._enqueue('orders', '"short"', 'library', NULL)};
	app('CREATE ROLE web; GRANT USAGE ON SCHEMA jobq TO web');
	is((sqlstate_of($app, "SET ROLE web; $short"))[0],
		'42501', '_enqueue() is denied without EXECUTE on enqueue()');
	app('GRANT EXECUTE ON FUNCTION jobq.enqueue TO web');
	like(app("SET ROLE web; $short"), qr/^-\d+$/, 'EXECUTE on enqueue() is enough for _enqueue()');
	app(q{SELECT jobq._enqueue('orders', '"with options"', 'library',
		'{"priority": "5", "headers": {"h": 1}, "timeout": null}')}
	);
	arrived('both _enqueue() jobs arrive', 2);
	is( sql(q{SELECT payload, priority, headers FROM jobq.jobs WHERE name = 'library' ORDER BY job_id}
		),
		qq{"short"|1000|\n"with options"|5|{"h": 1}},
		'_enqueue() applies the given options and defaults the rest');
};

subtest 'outbox IDs are not job IDs' => sub {
	my $id = app(q{SELECT jobq.enqueue('orders', '"found"')});
	arrived('a job arrives', 1);
	is(sql("SELECT jobq.cancel($id)"), 'not_found', 'its outbox ID matches no job');
	is(sql("SELECT (jobq.job(job_id)).payload FROM jobq.outbox WHERE id = $id"),
		'"found"', 'the outbox table maps it to the job');
	is((sqlstate_of($app, q{SELECT jobq.enqueue('orders', after => '{1}')}))[0],
		'22023', 'a job ID is rejected in "after"');
	is((sqlstate_of($app, q{SELECT jobq._enqueue('orders', '1', NULL, '{"new": 1}')}))[0],
		'22023', 'an unknown option is rejected');
};

subtest 'deleting a job releases its reservation' => sub {
	create_queue('reserved');
	my $enqueue = q{SELECT jobq.enqueue('reserved', unique_key => 'k', unique_for => '1 day')};
	my $count = q{SELECT count(*) FROM jobq.jobs WHERE queue = 'reserved'};
	app($enqueue);
	arrived('the first job arrives', 1);
	sql(q{SELECT jobq.fail(job_id, token, 'no', retry => false) FROM jobq.dequeue('reserved')});
	app($enqueue);
	arrived('a duplicate arrives', 1);
	is(sql($count), '1', 'the dead job still reserves the key');
	sql(q{SELECT jobq.purge_queue('reserved', '{dead}')});
	app($enqueue);
	arrived('a third job arrives', 1);
	is(sql($count), '1', 'it is enqueued');
};

subtest 'a duplicate that is not harmless is never dropped' => sub {
	create_queue('named');
	is( (   sqlstate_of(
				$app, q{SELECT jobq.enqueue('named', unique_key => 'k', on_conflict => 'error')})
		)[0],
		'0A000',
		"the sender rejects on_conflict => 'error'");
	app(q{SELECT jobq.enqueue('named', name => n, unique_key => 'k', unique_for => '1 day')
		FROM unnest('{welcome,welcome,invoice}'::text[]) n});
	arrived('three jobs with one key arrive', 3);
	is(sql(q{SELECT name FROM jobq.jobs WHERE queue = 'named'}), 'welcome',
		'the first is enqueued');
	like(
		sql(q{SELECT error FROM jobq.outbox WHERE error IS NOT NULL}),
		qr/^unique key "k" .* not named "invoice"\nHINT: Prefix[^\n]*$/,
		'the other name is rejected');
	sql(q{SELECT jobq.discard_outbox(source, ARRAY[id]) FROM jobq.outbox WHERE error IS NOT NULL});
};

subtest "a row that 1.0.0-rc1 stored with on_conflict 'error' is kept" => sub {
	create_queue('stored');
	app(q{INSERT INTO jobq.outbox (queue, payload, options)
		SELECT 'stored', to_jsonb(n), jsonb_build_object(
			'group_key', 'g', 'unique_key', (n / 2)::text, 'on_conflict', 'error')
		FROM generate_series(0, 2) n});
	arrived('three jobs arrive', 3);
	is(sql(q{SELECT payload FROM jobq.jobs WHERE queue = 'stored' ORDER BY job_id}),
		"0\n2", 'the duplicate is dropped, and does not block its group');
};

subtest 'enqueue_many()' => sub {
	is( app(q{SELECT ord, status FROM jobq.enqueue_many('orders', '["a", "b", null]')}),
		"1|inserted\n2|inserted\n3|inserted",
		'enqueue_many() returns one row per job');
	arrived('all enqueue_many() jobs arrive', 3);
	is(app(q{SELECT count(*) FROM jobq.enqueue_many('orders', '[]')}),
		'0', 'an empty array enqueues no jobs');
	for my $call (
		q{enqueue_many('orders', '{}')},
		q{enqueue_many('orders', '[1, 2]', group_keys => '{a}')},
		q{enqueue_many('orders', '[1]', headers => '{}')})
	{
		is((sqlstate_of($app, "SELECT jobq.$call"))[0], '22023', $call);
	}
	is((sqlstate_of($app, q{SELECT jobq.enqueue('orders', NULL)}))[0],
		'22004', 'a null payload is rejected');
};

subtest 'commit order' => sub {
	my ($first, $second) = map { JobqSession->new($app) } 1, 2;
	$first->query('BEGIN');
	$first->query(q{SELECT jobq.enqueue('orders', '"commits last"', group_key => 'order')});
	$second->query(q{SELECT jobq.enqueue('orders', '"commits first"', group_key => 'order')});
	$first->query('COMMIT');
	$_->close for $first, $second;
	arrived('jobs from both transactions arrive', 2);
	is( sql(q{SELECT string_agg(payload::text, ', ' ORDER BY group_seq)
			FROM jobq.jobs WHERE group_key = 'order'}
		),
		'"commits first", "commits last"',
		"a group's jobs are ordered by commit");
};

subtest 'rejected jobs' => sub {
	app(q{SELECT jobq.enqueue('unknown', '"kept"'); SELECT jobq.enqueue('orders', '"after it"')});
	arrived('a rejected job does not block later jobs', 2);
	is( sql(q{SELECT queue, payload, error, job_id FROM jobq.outbox WHERE error IS NOT NULL}),
		qq{unknown|"kept"|permission denied for queue "unknown"\n}
		  . 'HINT: Check that the queue exists, and ask its owner to grant you the "enqueue" '
		  . 'privilege with jobq.grant_queue().|',
		'a rejected job is retained with its error and hint');
	like(
		sql('SELECT jobq.metrics()'),
		qr/^jobq_outbox_refused 1$/m,
		'metrics() counts the rejected job');
	app(q{SELECT jobq.enqueue('orders', '"never valid"', priority => 100000)});
	arrived('a permanently invalid job is received', 1);
	is(sql('SELECT jobq.retry_outbox()'),
		'0', 'retry_outbox() enqueues nothing while the queue is missing');
	create_queue('unknown');
	is(sql('SELECT jobq.retry_outbox()'),
		'1', 'retry_outbox() enqueues the job once its queue exists');
	is(sql(q{SELECT payload FROM jobq.dequeue('unknown')}),
		'"kept"', 'the retried job keeps its payload');
	is( sql(q{SELECT payload FROM jobq.outbox WHERE error IS NOT NULL}),
		'"never valid"',
		'the invalid job stays rejected');
	is( sql(q{SELECT jobq.discard_outbox(source, ARRAY[id, id + 1])
			FROM jobq.outbox WHERE error IS NOT NULL}
		),
		'1',
		'discard_outbox() discards only the rejected job');
	is(sql(q{SELECT count(*) FROM jobq.outbox WHERE error IS NOT NULL}),
		'0', 'no rejected jobs remain');
};

subtest 'rejections preserve group order and unique key semantics' => sub {
	my $queued =
	  q{SELECT string_agg(payload::text, ' ' ORDER BY job_id) FROM jobq.jobs WHERE queue = 'late'};
	app(q{SELECT jobq.enqueue('late', '1', group_key => 'g'),
		jobq.enqueue('late', '2', unique_key => 'k', on_conflict => 'replace')}
	);
	arrived('two jobs for a missing queue are received', 2);
	create_queue('late');
	app(q{SELECT jobq.enqueue('late', '3', group_key => 'g'),
		jobq.enqueue('late', '4', unique_key => 'k', on_conflict => 'replace');
		SELECT jobq.enqueue('late', '5', group_key => 'other', unique_key => 'once')
			FROM generate_series(1, 2)}
	);
	arrived('later jobs are received', 4);
	is(sql($queued), '5', 'later jobs do not overtake rejected jobs with the same key');
	is(sql('SELECT jobq.retry_outbox()'),
		'4', 'retry_outbox() enqueues the held jobs but not the duplicate');
	is(sql($queued), '5 1 4 3', 'retried jobs keep their order, and the latest payload wins');
	sql(q{SELECT jobq.purge_queue('late')});

	# Three jobs, enqueued at hours 0, 1 and 3, arrive long after their unique_for has passed.
	for my $hours (0, 1, 3)
	{
		app(qq{INSERT INTO jobq.outbox (enqueued_at, queue, payload, options)
			VALUES (now() - interval '9 h' + '$hours h', 'late', '$hours', '{"unique_key": "w", "unique_for": "2 h"}')}
		);
		arrived("the job from hour $hours arrives", 1);
		sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('late')});
	}
	is(sql($queued), '0 3', 'unique_for is measured from the original enqueue time');
};

# Keep producing jobs while each server crashes or restarts, and while the replication slot is lost.
subtest 'restarts and a lost slot' => sub {
	my $each = 300;
	my @producers = map { JobqSession->new($app) } 1 .. 3;
	for my $round (1 .. 4)
	{
		$_->send(
			"DO \$\$BEGIN FOR i IN 1 .. $each LOOP PERFORM jobq.enqueue('orders',
					to_jsonb('round ' || $round));
				COMMIT;
				PERFORM pg_sleep(0.001);
				END LOOP;
				END\$\$"
		) for @producers;
		if ($round == 1) { $node->stop('immediate'); $node->start; }
		if ($round == 2) { $node->restart; }
		$_->result for @producers;
		if ($round == 3)
		{
			$_->close for @producers;
			$app->stop('immediate');
			$app->start;
			@producers = map { JobqSession->new($app) } 1 .. 3;
		}
		if ($round == 4)
		{
			like(
				sql('SELECT jobq.metrics()'),
				qr/^jobq_outboxes 1$/m,
				'metrics() counts the outbox');
			$node->stop;
			poll_until(
				'the slot is dropped',
				sub {
					return (sqlstate_of($app, q{SELECT pg_drop_replication_slot('jobq_outbox')}))[0]
					  eq '00000';
				});
			$node->start;
			app(q{SELECT jobq.enqueue('orders', '"while there was no slot"')});
			becomes(sub { return sql('SELECT jobq.metrics()') =~ /^jobq_outboxes_connected 0$/m },
				'metrics() reports the outbox as disconnected');
			connect_both();
		}
	}
	$_->close for @producers;
	arrived('all jobs arrive despite the restarts', 4 * 3 * $each + 1);
	is( sql(q{SELECT payload, count(*) FROM jobq.jobs
			WHERE payload::text LIKE '"round%' GROUP BY 1 ORDER BY 1}
		),
		join("\n", map { "\"round $_\"|" . 3 * $each } 1 .. 4),
		'each job is enqueued exactly once');
};

subtest 'trimming old outbox rows' => sub {
	# The update changes each row's xmin, so trimming has to wait until the slot confirms it.
	app(q{UPDATE jobq.outbox SET enqueued_at = enqueued_at - interval '4 days'});
	my $reader = JobqSession->new($app);
	$reader->query('BEGIN ISOLATION LEVEL REPEATABLE READ');
	$reader->query('SELECT count(*) FROM jobq.outbox');
	becomes(
		sub {
			app('CHECKPOINT; SELECT jobq.trim_outbox()');
			return app('SELECT count(*) FROM jobq.outbox') eq '0';
		},
		'trim_outbox() deletes old rows that were received');
	app(q{SELECT setval('jobq.outbox_trimmed', 1)});
	$reader->query(q{SELECT jobq.enqueue('orders', '"repeatable read"')});
	$reader->query('COMMIT');
	$reader->close;
	arrived('a transaction that still sees trimmed rows can enqueue', 1);

	# To save time, create rows that count as received without replicating them.
	app(q{BEGIN; ALTER PUBLICATION jobq_outbox DROP TABLE jobq.outbox;
		INSERT INTO jobq.outbox (enqueued_at, queue, payload, options)
			SELECT now() - interval '4 days', 'orders', '0', '{}' FROM generate_series(1, 20000);
		ALTER PUBLICATION jobq_outbox ADD TABLE jobq.outbox; COMMIT});
	becomes(
		sub {
			app('CHECKPOINT');
			return app(
				q{SELECT min(age(xmin)) > jobq.received_age() FROM jobq.outbox WHERE payload = '0'})
			  eq 't';
		},
		'the old rows count as received');
	app(q{SELECT setval('jobq.outbox_trimmed', 1)});
	app(q{SELECT jobq.enqueue('orders', '"deletes"')}) for 1 .. 2;
	is(app(q{SELECT count(*) FROM jobq.outbox WHERE payload = '0'}),
		'0', 'each enqueue() trims 10,000 old rows');
	arrived('the enqueue() calls that trim rows still deliver their jobs', 2);

	# Simulate the jobq server being down for days, and the slot being lost.
	$node->stop;
	poll_until(
		'the slot is dropped',
		sub {
			return (sqlstate_of($app, q{SELECT pg_drop_replication_slot('jobq_outbox')}))[0] eq
			  '00000';
		});
	app(qq{SELECT jobq.enqueue('orders', to_jsonb(n), group_key => 'away')
		FROM generate_series(1, 5) n}
	);
	# Backdate one row, which also moves it behind the others in the heap.
	app(q{UPDATE jobq.outbox SET enqueued_at = enqueued_at - interval '4 days' WHERE payload = '2'}
	);
	app(q{SELECT setval('jobq.outbox_trimmed', 1)});
	app(q{SELECT jobq.enqueue('orders', '"after them"',
		after => ARRAY(SELECT id FROM jobq.outbox WHERE payload = '2'))}
	);
	# A rolled-back publish_outbox() leaves a slot that contains none of these jobs.
	app('BEGIN; SELECT jobq.publish_outbox(); ROLLBACK');
	app(q{SELECT jobq.enqueue('orders', '5.5')});
	$node->start;
	connect_both();
	app(q{SELECT jobq.enqueue('orders', '6', group_key => 'away')});
	arrived('losing the replication slot loses no jobs', 8);
	is( sql(q{SELECT string_agg(payload::text, ' ' ORDER BY group_seq)
			FROM jobq.jobs WHERE group_key = 'away'}
		),
		'1 2 3 4 5 6',
		'resent jobs keep their order');
	is(sql(q{SELECT state FROM jobq.jobs WHERE payload = '"after them"'}),
		'pending', 'resent jobs keep their dependencies');

	app(q{UPDATE jobq.outbox SET enqueued_at = enqueued_at - interval '31 days' WHERE payload = '6';
		SELECT jobq.publish_outbox()}
	);
	arrived('a resent job older than 30 days is received', 1);
	is( sql(q{SELECT payload, error FROM jobq.outbox WHERE error IS NOT NULL}),
		'6|the job is older than 30 days, so it may be a duplicate',
		'a job too old to deduplicate is rejected');
	sql(q{SELECT jobq.discard_outbox(source, ARRAY[id]) FROM jobq.outbox WHERE error IS NOT NULL});
};

subtest 'a restored application database reuses outbox IDs' => sub {
	app(q{DELETE FROM jobq.outbox; ALTER TABLE jobq.outbox ALTER id RESTART});
	app(q{SELECT jobq.enqueue('restored', '"refused"')});
	arrived('a job with a reused ID is received', 1);
	is( sql('SELECT count(*) FROM jobq.outbox
			WHERE id = (SELECT id FROM jobq.outbox WHERE error IS NOT NULL)'
		),
		'2',
		'the rejected job shares its ID with an older row');
	create_queue('restored');
	is(sql('SELECT jobq.retry_outbox()'), '1',
		'retry_outbox() enqueues the job with the reused ID');
	is(sql('SELECT job_id FROM jobq.outbox GROUP BY job_id, id HAVING count(job_id) > 1'),
		'', 'the retry leaves the older row unchanged');
	app(q{SELECT jobq.enqueue('orders', '"new second"',
		after => ARRAY[jobq.enqueue('orders', '"new first"')])}
	);
	arrived('a job and its dependent arrive with reused IDs', 2);
	# The old subscription expects WAL that the restored database has not written yet.
	my $origin = sql(q{SELECT 'pg_' || oid FROM pg_subscription});
	sql('ALTER SUBSCRIPTION jobq_outbox DISABLE');
	becomes(
		sub {
			return (sqlstate_of($node, "SELECT pg_replication_origin_advance('$origin', 'FF/0')"))
			  [0] eq '00000';
		},
		'the subscription has stopped');
	sql('ALTER SUBSCRIPTION jobq_outbox ENABLE');
	becomes(
		q{SELECT confirmed_flush_lsn = 'FF/0' FROM pg_replication_slots},
		'the old subscription advances the slot too far',
		node => $app);
	app(q{SELECT jobq.enqueue('orders', '"left out"')});
	my $old_sender = app('SELECT active_pid FROM pg_replication_slots');
	receive();
	my $sender;
	poll_until(
		'the new subscription has the slot',
		sub {
			return (
				$sender = app(
					"SELECT active_pid FROM pg_replication_slots
						WHERE active_pid::text <> '$old_sender'"
				));
		});
	# Wrap pg_terminate_backend(), so that the receiver reconnects before publish_outbox() sees the
	# slot as free.
	app(qq{ALTER FUNCTION pg_terminate_backend RENAME TO terminate;
		CREATE FUNCTION pg_catalog.pg_terminate_backend(pid int) RETURNS void LANGUAGE plpgsql AS 'BEGIN
			PERFORM terminate(pid);
			WHILE pid = $sender AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid <> pid) LOOP
				PERFORM pg_sleep(0.01);
			END LOOP;
		END'});
	app('SELECT jobq.publish_outbox()');
	app('DROP FUNCTION pg_terminate_backend; ALTER FUNCTION terminate RENAME TO pg_terminate_backend'
	);
	arrived('a new subscription receives the job that the old one skipped', 1);
	is( sql(q{SELECT d.on_job = f.job_id
			FROM jobq.jobs s JOIN jobq.dependencies d USING (job_id), jobq.jobs f
			WHERE s.payload = '"new second"' AND f.payload = '"new first"'}
		),
		't',
		'a dependency on a reused ID resolves to the new job');
};

subtest 'no outbox jobs are accepted while jobq is disabled' => sub {
	sql(q{ALTER SYSTEM SET jobq.enabled = off});
	$node->restart;    # after a mere reload, the apply worker could accept one more job
	my $offset = -s $node->logfile;
	app(q{SELECT jobq.enqueue('orders', '"kept there"')});
	becomes(
		sub {
			return slurp_file($node->logfile, $offset) =~ /cannot receive outbox jobs/;
		},
		'the disabled server rejects the job');
	sql(q{ALTER SYSTEM RESET jobq.enabled});
	$node->reload;
	arrived('the job arrives once jobq is re-enabled', 1);
};

my $connected = q{SELECT value FROM jobq.metric_values() WHERE name = 'jobq_outboxes_connected'};
poll_until('the outbox is connected', "SELECT ($connected) = 1");
is( sql("BEGIN;
		SET LOCAL allow_system_table_mods = on;
		UPDATE pg_subscription_rel SET srsubstate = 'd';
		$connected;
		ROLLBACK"
	),
	'0',
	'a subscription that is not applying the table does not count as connected');
is(app('SELECT count(*) FROM jobq.outbox_status WHERE connected'),
	'1', 'outbox_status shows the slot');
verify_ok($node);
$node->stop;
$app->stop;
done_testing();
