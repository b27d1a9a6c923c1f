# The launcher and the scheduler: killed and terminated processes, no free worker slots, dropped and
# copied databases, hostile settings, promotion, and idle databases.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

# Returns the PID of a database's scheduler, or '' if none is running.
sub scheduler_pid
{
	my ($db) = @_;
	$db //= 'postgres';
	return sql(
		"SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq scheduler' AND datname = '$db'"
	);
}

# Waits for the scheduler of database postgres, and returns its pid.
sub running_scheduler
{
	my $pid = '';
	sql(q{SELECT jobq.enqueue('q', delay => '20 ms')});
	poll_until('the scheduler starts', sub { ($pid = scheduler_pid()) ne '' })
	  or die 'no scheduler';
	return $pid;
}

sub launcher_pid
{
	return sql(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq launcher'});
}

# Checks that a delayed job becomes ready without any client call, which shows that the scheduler is
# working.
sub promotes_ok
{
	my ($db, $name) = @_;
	my $id = sql(q{SELECT jobq.enqueue('q', delay => '50 ms')}, $db);
	becomes("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)", $name, db => $db);
	sql("SELECT jobq.delete_jobs(ARRAY[$id]::bigint[])", $db);
	return;
}

sub leaves_ok
{
	my ($db, $name) = @_;
	becomes(sub { scheduler_pid($db) eq '' }, $name);
}

# Returns the server log lines after $offset that match $pattern.
sub log_lines
{
	my ($offset, $pattern) = @_;
	return grep { /$pattern/ } split /\n/, slurp_file($node->logfile, $offset);
}

my $fast = "jobq.scheduler_idle_timeout = 1\n";
my $stays = "jobq.scheduler_idle_timeout = 1h\n";

subtest 'background processes recover from being killed or terminated' => sub {
	$node = jobq_node('kill', conf => $stays . "restart_after_crash = on\n");
	sql(q{SELECT jobq.create_queue('q')});
	promotes_ok('postgres', 'a new database has a scheduler');

	# Terminate the scheduler shortly before a job is due.
	my $id = sql(q{SELECT jobq.enqueue('q', delay => '1500 ms')});
	my $pid = running_scheduler();
	sql("SELECT pg_terminate_backend($pid, 50000)");
	becomes(
		"SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)",
		'a terminated scheduler restarts and promotes a due job');
	isnt(scheduler_pid(), $pid, 'the restarted scheduler has a new PID');

	# The launcher must keep restarting the scheduler.
	for (1 .. 3)
	{
		sql('SELECT pg_terminate_backend(' . running_scheduler() . ', 50000)');
		sql(q{SELECT jobq.enqueue('q', delay => '100 ms')});
	}
	promotes_ok('postgres', 'the scheduler restarts after repeated terminations');

	my $launcher = launcher_pid();
	sql("SELECT pg_terminate_backend($launcher)");
	becomes(sub { my $l = launcher_pid(); return $l ne '' && $l ne $launcher },
		'a terminated launcher restarts');
	configure($fast);
	leaves_ok('postgres', 'an idle scheduler exits');
	promotes_ok('postgres', 'the restarted launcher starts a scheduler');

	# SIGKILL restarts the whole server, which must not lose the job.
	configure($stays);
	for my $victim (qw(scheduler launcher))
	{
		$id = sql(q{SELECT jobq.enqueue('q', delay => '2 s')});
		$pid = running_scheduler();
		$pid = launcher_pid() if $victim eq 'launcher';
		kill_process($pid);
		becomes("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)",
			"a due job is promoted after the $victim is killed");
	}
	verify_ok($node);
	$node->stop;
};

subtest 'running out of background worker slots' => sub {
	# Our launcher and the logical replication launcher use both slots, leaving none for a
	# scheduler.
	$node = jobq_node('slots',
		conf => $fast . "max_worker_processes = 2\nmax_logical_replication_workers = 4\n");
	sql(q{SELECT jobq.create_queue('q', max_attempts => 2, on_crash => 'fail', backoff_base => '0')}
	);
	my $id = sql(q{SELECT jobq.enqueue('q', delay => '100 ms')});
	becomes(sub { scalar log_lines(0, qr/out of background worker slots/) },
		'running out of worker slots is logged');

	# Without a scheduler, dequeue() handles due jobs and expired leases itself.
	my $first = '';
	becomes(
		sub {
			$first =
			  sql(q{SELECT job_id || ' ' || attempt FROM jobq.dequeue('q', lease => '300 ms')});
			return $first ne '';
		},
		'a due job can be claimed without a scheduler');
	is($first, "$id 1", 'the due job is claimed for attempt 1');
	my $second = '';
	becomes(
		sub {
			$second =
			  sql(q{SELECT job_id || ' ' || attempt FROM jobq.dequeue('q', lease => '300 ms')});
			return $second ne '';
		},
		'an expired lease is reclaimed without a scheduler');
	is($second, "$id 2", 'the reclaimed job runs as attempt 2');
	becomes(
		sub {
			sql(q{SELECT job_id FROM jobq.dequeue('q')});
			return sql("SELECT reason FROM jobq_internal.dead_letter WHERE id = $id") eq
			  'lease_expired';
		},
		'the job becomes dead when its last lease expires');
	is(sql('SELECT count(*) FROM jobq_internal.dead_letter'), '1', 'there is exactly one dead job');
	is(scalar(log_lines(0, qr/out of background worker slots/)),
		1, 'the worker slot warning is logged only once');
	is(sql(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}),
		'0', 'no scheduler is running');
	verify_ok($node);

	# Two databases take turns using one slot.
	$node->append_conf('postgresql.conf', "max_worker_processes = 3\n");
	$node->restart;
	sql('CREATE DATABASE two');
	sql('CREATE EXTENSION jobq', 'two');
	sql(q{SELECT jobq.create_queue('q')}, $_) for qw(postgres two);
	for (1 .. 2)
	{
		promotes_ok('postgres', 'the first database gets the shared worker slot');
		promotes_ok('two', 'the second database gets the shared worker slot');
	}
	$node->stop;
	server_alive_ok($node);
};

subtest 'dropping, recreating and copying databases and the extension' => sub {
	$node = jobq_node('drop', conf => $fast . "jobq.max_databases = 2\n");
	sql(q{SELECT jobq.create_queue('q')});
	promotes_ok('postgres', 'the scheduler runs before anything is dropped');

	# Drop the extension while the scheduler is running and a job is delayed.
	for (1 .. 3)
	{
		sql(q{SELECT jobq.enqueue('q', delay => '900 ms'); SELECT jobq.enqueue('q')});
		my $token = sql(q{SELECT token FROM jobq.dequeue('q', lease => '500 ms')});
		sql(q{SET statement_timeout = '60s'; DROP EXTENSION jobq});
		sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q')});
		promotes_ok('postgres', 'the scheduler runs after the extension is dropped and recreated');
	}
	# The scheduler and an uncommitted DROP EXTENSION must not block each other.
	my $dropper = JobqSession->new($node);
	sql(q{SELECT jobq.enqueue('q', delay => '200 ms')});
	$dropper->query('BEGIN; DROP EXTENSION jobq');
	# Keep checking for lock waits until the job is well overdue.
	my $until = Time::HiRes::time() + 0.5;
	my $waits = 0;
	while (!$waits && Time::HiRes::time() < $until)
	{
		$waits = sql(
			q{SELECT count(*) FROM pg_stat_activity
				WHERE backend_type = 'jobq scheduler' AND wait_event_type = 'Lock'}
		);
	}
	is($waits, '0', 'the scheduler does not block on an uncommitted DROP EXTENSION');
	$dropper->query('ROLLBACK');
	$dropper->close;
	promotes_ok('postgres', 'the scheduler runs after DROP EXTENSION is rolled back');

	# Create and drop more databases than jobq.max_databases, so that slots must be reused.
	for my $i (1 .. 4)
	{
		my $db = "db$i";
		sql("CREATE DATABASE $db");
		becomes(
			sub {
				my ($rc) = $node->psql($db, 'CREATE EXTENSION IF NOT EXISTS jobq');
				return $rc == 0;
			},
			"database $i gets a slot with max_databases = 2");
		sql(q{SELECT jobq.create_queue('q')}, $db);
		promotes_ok($db, "a scheduler runs in database $i");
		if ($i % 2)
		{
			sql("SET statement_timeout = '60s'; DROP DATABASE $db WITH (FORCE)");
			pass('DROP DATABASE WITH (FORCE) succeeds while the scheduler is running');
		}
		else
		{
			becomes(
				sub { my ($rc) = $node->psql('postgres', "DROP DATABASE $db"); return $rc == 0 },
				'DROP DATABASE succeeds once the scheduler has exited');
		}
	}
	sql('CREATE DATABASE db1');
	becomes(
		sub {
			my ($rc) = $node->psql('db1', 'CREATE EXTENSION IF NOT EXISTS jobq');
			return $rc == 0;
		},
		'the extension can be installed in a recreated database');
	sql(q{SELECT jobq.create_queue('q')}, 'db1');
	promotes_ok('db1', 'a scheduler runs in the recreated database');
	promotes_ok('postgres', 'the scheduler still runs in database postgres');
	is(sql(q{SELECT count(*) FROM jobq_internal.job}, 'db1'),
		'0', 'the recreated database has no leftover jobs');
	# Dropping the extension frees the database's slot even if no scheduler is running.
	leaves_ok('db1', 'the scheduler in db1 exits');
	sql('DROP EXTENSION jobq', 'db1');
	sql('CREATE DATABASE db2');
	becomes(
		sub {
			my ($rc) = $node->psql('db2', 'CREATE EXTENSION IF NOT EXISTS jobq');
			return $rc == 0;
		},
		'DROP EXTENSION frees the slot for another database');
	sql('DROP DATABASE db1 WITH (FORCE)');
	sql('DROP DATABASE db2 WITH (FORCE)');

	# A copy runs no jobs until it is adopted.
	my $due = sql(q{SELECT jobq.enqueue('q', delay => '3 s')});
	close_sessions();
	becomes(
		sub {
			my ($rc) = $node->psql('template1', 'CREATE DATABASE copy TEMPLATE postgres');
			return $rc == 0;
		},
		'a database can be used as a template once its scheduler has exited');
	my $offset = -s $node->logfile;
	becomes("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $due)",
		'the original database still promotes jobs');
	my $before = sql(q{SELECT count(*) FROM jobq_internal.ready}, 'copy');
	sql(q{SELECT jobq.enqueue('q', delay => '10 ms')}, 'copy');
	becomes(sub { scalar log_lines($offset, qr/cannot run in database "copy"/) },
		'the unadopted copy is reported in the log');
	sql(q{SELECT jobq.enqueue('q', delay => '10 ms')}, 'copy') for 1 .. 3;
	is(sql(q{SELECT count(*) FROM jobq_internal.ready}, 'copy'),
		$before, 'an unadopted copy promotes no jobs');
	sql(q{SELECT jobq.adopt()}, 'copy');
	becomes(
		q{SELECT count(*) = 0 FROM jobq_internal.delayed},
		'the copy promotes jobs after adopt()',
		db => 'copy');
	is(scalar(log_lines($offset, qr/cannot run in database "copy"/)),
		1, 'the unadopted copy is logged only once');
	verify_ok($node, 'verify() passes in the copy', 'copy');
	verify_ok($node, 'verify() passes in the original');
	is(join("\n", log_lines(0, qr/jobq maintenance/)), '', 'no maintenance task failed');
	$node->stop;
	server_alive_ok($node);
};

subtest 'the scheduler ignores hostile role and database settings' => sub {
	$node = jobq_node('hostile', conf => $fast);
	sql(q{
		SELECT jobq.create_queue('q');
		CREATE ROLE nobody;
		CREATE SCHEMA evil;
		CREATE FUNCTION evil.bad() RETURNS int LANGUAGE plpgsql AS
			$$ BEGIN RAISE EXCEPTION 'hostile function ran'; END $$;
		CREATE FUNCTION evil.unnest(bigint[]) RETURNS SETOF bigint LANGUAGE sql AS 'SELECT evil.bad()::bigint';
		CREATE FUNCTION evil.eq(int, int) RETURNS boolean LANGUAGE sql AS 'SELECT evil.bad() > 0';
		CREATE OPERATOR evil.= (LEFTARG = int, RIGHTARG = int, FUNCTION = evil.eq);
	});
	my @settings = (
		"statement_timeout = '1ms'",
		"lock_timeout = '1ms'",
		"idle_in_transaction_session_timeout = '1ms'",
		"default_transaction_isolation = 'serializable'",
		'default_transaction_read_only = on',
		'default_transaction_deferrable = on',
		'search_path = evil, pg_catalog',
		'enable_indexscan = off',
		'enable_seqscan = off',
		'enable_tidscan = off',
		"plan_cache_mode = 'force_generic_plan'",
		"session_replication_role = 'replica'",
		"timezone = 'Asia/Kolkata'",
		"datestyle = 'German'",
		"intervalstyle = 'sql_standard'");
	my @alters;
	for my $what ('ROLE CURRENT_USER', 'DATABASE postgres', 'ROLE ALL')
	{
		push @alters, map { "ALTER $what SET $_" } @settings;
	}
	sql(join('; ', @alters, 'ALTER DATABASE postgres SET role = nobody'));
	my $hostile = sub {
		my ($sql) = @_;
		local $ENV{PGOPTIONS} =
			'-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0'
		  . ' -c default_transaction_read_only=off'
		  . ' -c default_transaction_isolation=read\ committed -c search_path=pg_catalog'
		  . ' -c role=none -c session_replication_role=origin';
		return sql($sql);
	};
	my $offset = -s $node->logfile;
	becomes(
		sub {
			$hostile->(
				q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}) eq
			  '0';
		},
		'the scheduler with the old settings exits');
	my $id = $hostile->(q{SELECT jobq.enqueue('q', delay => '100 ms')});
	becomes(
		sub {
			$hostile->("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)") eq 't';
		},
		'a due job is promoted under hostile settings');
	$hostile->(q{SELECT * FROM jobq.dequeue('q', lease => '100 ms')});
	becomes(
		sub {
			$hostile->("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)") eq 't';
		},
		'a lease expires under hostile settings');
	becomes(sub { $hostile->(q{SELECT exact AND ready = 1 FROM jobq.queues}) eq 't' },
		'counters are exact under hostile settings');
	is( join("\n", log_lines($offset, qr/jobq scheduler.*ERROR|jobq maintenance|hostile function/)),
		'',
		'hostile settings cause no scheduler errors');
	$node->stop;
	server_alive_ok($node);
};

subtest 'toggling jobq.enabled' => sub {
	$node = jobq_node('enabled', conf => $fast . "jobq.enabled = off\n");
	sql(q{SELECT jobq.create_queue('q')});
	my $id = sql(q{SELECT jobq.enqueue('q', delay => '10 ms')});
	poll_until('the launcher starts', sub { launcher_pid() ne '' });
	is(scheduler_pid(), '', 'no scheduler starts while jobq is disabled');
	configure('jobq.enabled = on');
	becomes("SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)",
		'a due job is promoted once jobq is enabled');
	configure('jobq.enabled = off');
	leaves_ok('postgres', 'the scheduler exits when jobq is disabled');
	sql(q{SELECT jobq.enqueue('q', delay => '10 ms')});
	poll_until(
		'the job is overdue',
		q{SELECT bool_and(visible_at < clock_timestamp() - interval '200 ms')
			FROM jobq_internal.delayed}
	);
	is(sql(q{SELECT count(*) FROM jobq_internal.delayed}),
		'1', 'no job is promoted while jobq is disabled');
	configure('jobq.enabled = on');
	becomes(
		q{SELECT count(*) = 0 FROM jobq_internal.delayed},
		'the overdue job is promoted when jobq is re-enabled');
	$node->stop;
	server_alive_ok($node);
};

# Unlike a scheduler that never started, one that has exited leaves its state in shared memory.
subtest 'leases still expire after the scheduler has exited' => sub {
	$node = jobq_node('exited', conf => $stays . "jobq.test = on\n");
	sql('CREATE DATABASE app');
	sql('CREATE EXTENSION jobq', 'app');
	sql(q{SELECT jobq.create_queue('q', on_crash => 'fail', backoff_base => '0')}, 'app');
	promotes_ok('app', 'the scheduler runs at first');
	my $session = JobqSession->new($node, db => 'app');
	my $id = $session->query(q{SELECT jobq.enqueue('q')});
	my $claim = sub {
		$session->query("SELECT job_id, attempt FROM jobq.dequeue('q', lease => '$_[0]')");
	};
	is($claim->('1 h'), "$id|1", 'a job is claimed while the scheduler is running');

	# Our session stays open, but no new scheduler can connect.
	sql('ALTER DATABASE app ALLOW_CONNECTIONS false');
	sql('SELECT pg_terminate_backend(' . scheduler_pid('app') . ')');
	leaves_ok('app', 'the scheduler exits');

	$session->query(q{SELECT jobq.test_clock('2 h')});
	becomes(sub { $claim->('100 ms') eq "$id|2" },
		'dequeue() reclaims a lease that began before the scheduler exited');
	becomes(sub { $claim->('1 h') eq "$id|3" },
		'dequeue() reclaims a lease that began after the scheduler exited');
	is(scheduler_pid('app'), '', 'no scheduler is running');
	is($session->query('SELECT * FROM jobq.verify()'), '', 'verify() passes');
	$session->close;
	$node->stop;
	server_alive_ok($node);
};

subtest 'more queues than jobq.max_queues' => sub {
	$node = jobq_node('many', conf => $fast . "jobq.max_queues = 2\n");
	for my $i (1 .. 4)
	{
		sql("SELECT jobq.create_queue('q$i')");
		is( sql(q{SELECT count(*) FROM jobq.problems() WHERE kind = 'max_queues'}),
			$i < 2 ? 0 : 1,
			"$i queues: problems() warns as soon as all slots are in use");
		sql("SELECT jobq.enqueue('q$i', delay => '200 ms'), jobq.enqueue('q$i')");
	}
	becomes(q{SELECT count(*) = 8 FROM jobq_internal.ready}, 'due jobs are promoted in all queues');
	is(sql(q{SELECT string_agg(ready::text, ',') FROM jobq.queues}),
		'2,2,2,2', 'ready counts are correct in all queues');
	is(sql("SELECT count(*) FROM jobq.dequeue('q$_', 9, lease => '200 ms')"),
		'2', "jobs can be claimed from queue $_")
	  for 1 .. 4;
	becomes(
		q{SELECT count(*) = 8 FROM jobq_internal.ready},
		'expired leases are reclaimed in all queues');

	sql(q{SELECT jobq.create_queue('brief', keep_completed => '0')});
	my $id = sql(q{SELECT jobq.enqueue('brief')});
	my $open = JobqSession->new($node);
	$open->query("BEGIN; SELECT jobq.enqueue('brief', after => '{$id}')");
	sql("SELECT jobq.drop_queue('q$_', force => true)") for 1 .. 4;
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('brief')});
	$open->query('COMMIT');
	$open->close;
	is(sql(q{SELECT state FROM jobq.jobs WHERE queue = 'brief'}),
		'ready', 'a dependent is released even if a queue slot becomes free before its commit');
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

subtest 'queue slots are used up by another database' => sub {
	$node = jobq_node('beside',
		conf =>
		  "jobq.scheduler_idle_timeout = 60\njobq.rescan_interval = 0\njobq.max_queues = 1\n");
	sql(q{SELECT jobq.create_queue('q')});
	sql('CREATE DATABASE other');
	sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q')}, 'other');
	my $id = sql(q{SELECT jobq.enqueue('q', delay => '4 s')}, 'other');
	promotes_ok('postgres', 'the first database has a scheduler') for 1 .. 2;
	becomes(
		"SELECT EXISTS (SELECT FROM jobq_internal.ready WHERE job_id = $id)",
		'a delayed job is promoted in the database without a queue slot',
		db => 'other');
	$node->stop;
	server_alive_ok($node);
};

subtest 'many busy databases after a restart' => sub {
	$node =
	  jobq_node('busy', conf => "jobq.scheduler_idle_timeout = 60\nmax_worker_processes = 16\n");
	my @dbs = map { "busy$_" } 1 .. 5;
	for my $db (@dbs)
	{
		sql("CREATE DATABASE $db");
		sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('q')}, $db);
		sql(q{SELECT jobq.schedule('s', 'every 2 seconds', 'q')}, $db);
	}
	$node->restart;
	# Read the table directly, because calling jobq would request a scheduler.
	my %before = map { $_ => sql('SELECT count(*) FROM jobq_internal.job', $_) } @dbs;
	becomes(
		"SELECT count(*) > $before{$_} FROM jobq_internal.job",
		"the schedule in $_ fires after the restart",
		db => $_) for @dbs;
	$node->stop;
	server_alive_ok($node);
};

subtest 'standby and promotion' => sub {
	my $primary = $node = jobq_node('primary', conf => $fast, init => [ allows_streaming => 1 ]);
	$primary->safe_psql('postgres', q{SELECT jobq.create_queue('q')});
	$primary->backup('b');
	my $standby = PostgreSQL::Test::Cluster->new('standby');
	$standby->init_from_backup($primary, 'b', has_streaming => 1);
	$standby->start;
	$primary->safe_psql('postgres',
		q{SELECT jobq.enqueue('q'); SELECT jobq.enqueue('q', delay => '1 day')});
	$primary->safe_psql('postgres',
		q{SET jobq.async_dequeue = off; SELECT job_id FROM jobq.dequeue('q', lease => '1 day')});
	$primary->wait_for_catchup($standby);
	is( $standby->safe_psql(
			'postgres', q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%'}),
		'0',
		'no jobq process runs during recovery');
	is($standby->safe_psql('postgres', q{SELECT ready, delayed, active, exact FROM jobq.queues}),
		'0|1|1|f', 'a standby computes queue counts from the tables');
	my ($state) = sqlstate_of($standby, q{SELECT * FROM jobq.dequeue('q')});
	is($state, '25006', 'dequeue() fails on a standby');
	$primary->safe_psql('postgres',
		q{SELECT jobq.enqueue('q'); SELECT jobq.enqueue('q', delay => '2 s')});
	$primary->safe_psql('postgres',
		q{SET jobq.async_dequeue = off; SELECT job_id FROM jobq.dequeue('q', lease => '2 s')});
	$primary->wait_for_catchup($standby);
	$primary->stop('immediate');
	$standby->promote;
	$node = $standby;
	becomes(q{SELECT count(*) = 2 FROM jobq_internal.ready},
		'the promoted standby handles a due job and an expired lease on its own');
	verify_ok($standby);
	$standby->stop;
	server_alive_ok($standby);
};

subtest 'an idle database causes no background work' => sub {
	$node = jobq_node('idle', conf => $fast . "pg_stat_statements.track = all\n");
	need_extension('pg_stat_statements');
	$node->append_conf('postgresql.conf', "shared_preload_libraries = 'pg_stat_statements,jobq'");
	$node->restart;
	sql(q{CREATE EXTENSION pg_stat_statements; SELECT jobq.create_queue('q')});
	promotes_ok('postgres', 'the scheduler runs while there is work');
	# Neither finished jobs nor a job in the distant future should keep the scheduler running.
	sql(q{SELECT jobq.enqueue('q', delay => '1 day'); SELECT jobq.enqueue('q')});
	sql(q{SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', lease => '1 s')});
	my $held = sql(
		q{SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'jobq%' AND state = 'idle' AND
			(backend_xmin IS NOT NULL OR backend_xid IS NOT NULL OR xact_start IS NOT NULL)});
	is($held, '0', 'a sleeping worker has no transaction and no snapshot');
	leaves_ok('postgres', 'the scheduler exits although a job is due tomorrow');
	my $busy = sub {
		sql(q{SELECT COALESCE(sum(calls), 0)
			FROM pg_stat_statements WHERE query LIKE '%jobq.%' AND query NOT LIKE '%pg_stat_%'}
		);
	};
	# Disable the rescan that would follow the activity above.
	configure('jobq.rescan_interval = 0');
	my $quiet = sub {
		sql('SELECT pg_stat_statements_reset(), pg_sleep(3)');
		return $busy->() eq '0' && scheduler_pid() eq '';
	};
	becomes($quiet, 'jobq runs no statements and starts no scheduler for three idle seconds');
	is( sql(q{SELECT state, backend_xmin IS NULL AND xact_start IS NULL
			FROM pg_stat_activity WHERE backend_type = 'jobq launcher'}
		),
		'idle|t',
		'the idle launcher has no transaction or snapshot');
	verify_ok($node);
	$node->stop;
	server_alive_ok($node);
};

done_testing();
