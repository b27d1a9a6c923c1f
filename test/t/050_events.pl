# Test event delivery to listeners and pollers, event ordering, reporting of lost events, and
# dead-job alerts.
use strict;
use warnings;

use Jobq;
use JobqSession;
use JSON::PP ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node(
	'events',
	test => 1,
	init => [ allows_streaming => 1 ],
	conf => "jobq.event_buffer = 20000\n"
	  . "jobq.scheduler_idle_timeout = 1\n"
	  . "synchronous_standby_names = 'nowhere'\n"
	  . "synchronous_commit = local\n");

# Starts a session that listens for the queues' events. The scheduler may still be sending older
# events, so we remember the current position to filter those out.
sub listener
{
	my (@queues) = @_;
	my $s = JobqSession->new($node);
	my $after = last_position();
	$s->query("LISTEN \"jobqevents_$_\"") for @queues;
	return { session => $s, after => $after, payloads => [], events => [] };
}

# Reads the new events of each queue that a listener has been notified about.
sub receive
{
	my ($l) = @_;
	my $out = $l->{session}->query('SELECT 1');
	while ($out =~
		/^Asynchronous notification "jobqevents_([^"]*)" with payload "(.*)" received from server process/mg
	  )
	{
		my ($queue, $position) = ($1, $2);
		my $after = $l->{read}{$queue} // ($l->{after} || 'NULL');
		push @{ $l->{payloads} }, $position;
		my $events = JSON::PP->new->utf8->decode(
			sql("SELECT coalesce(json_agg(e), '[]') FROM jobq.events($after, '$queue') e
				WHERE \"position\" <= $position"
			));
		push @{ $l->{events} }, map { +{ %$_, queue => $queue } } @$events;
		$l->{read}{$queue} = $events->[-1]{position} if @$events;
	}
	return;
}

# Waits until the listener has received $n events.
sub received
{
	my ($l, $n, $what) = @_;
	return poll_until($what, sub { receive($l); return @{ $l->{events} } >= $n; });
}

sub last_position
{
	return sql('SELECT coalesce(max("position"), 0) FROM jobq.events(max_events => 100000)');
}

sql(q{SELECT jobq.create_queue('q', events => '{all}', backoff => 'fixed', backoff_base => '1 h'),
	jobq.create_queue('plain')}
);

subtest 'listeners receive every event, in batched notifications' => sub {
	my $l = listener('q', 'plain');
	# Disable the scheduler until the last commit, so that batching does not depend on timing.
	configure('jobq.enabled = off');
	poll_until('the scheduler exits',
		q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
	sql(join ';', map { "SELECT jobq.enqueue('q', '$_'), jobq.enqueue('plain', '$_')" } 1 .. 500);
	configure('jobq.enabled = on');
	received($l, 500, 'events from 500 commits arrive');
	is(scalar @{ $l->{events} },
		500, 'one event is sent per job, and only for the queue that has events enabled');
	is( join(',', map { $_->{position} } @{ $l->{events} }),
		sql('SELECT string_agg("position"::text, \',\') FROM jobq.events(max_events => 100000)'),
		'the notifications lead to every event, in order');
	is(scalar(grep { $_->{event} ne 'waiting' || $_->{queue} ne 'q' } @{ $l->{events} }),
		0, 'all events have the right type and queue');
	cmp_ok(scalar @{ $l->{payloads} },
		'<', 100, 'events are batched into fewer than 100 notifications');
	sql(q{SELECT jobq.purge_queue('q')});
};

subtest 'the contents of events and notifications' => sub {
	my $l = listener('q');
	sql(q{SELECT jobq.enqueue('q', '"secret"', name => E'a "b" \\\\ \t', group_key => 'größe',
			max_attempts => 2) \gset
		SELECT jobq.fail(job_id, token, E'line 1\nline 2') FROM jobq.dequeue('q')});
	received($l, 4, "the failed job's events arrive");
	my %e = map { $_->{event} => $_ } @{ $l->{events} };
	is( join(' ', map { $_->{event} } @{ $l->{events} }),
		'waiting active failed retrying',
		'a failed attempt produces the expected events');
	is($e{retrying}{error}, "line 1\nline 2", 'the event includes the error');
	is($e{retrying}{name}, "a \"b\" \\ \t", 'the event includes the job name');
	is($e{retrying}{group_key}, "gr\xf6\xdfe", 'the event includes the group key');
	is($e{retrying}{delay}, '01:00:00', 'the event includes the retry delay');
	is( "$e{retrying}{attempt} $e{retrying}{max_attempts}",
		'1 2',
		'the event includes attempt and max_attempts');
	is(join(' ', @{ $l->{payloads} }) =~ s/[\d ]//gr,
		'', 'a notification, which any role can receive, holds only a position');
	sql(q{SELECT jobq.purge_queue('q', '{ready,delayed}')});
};

subtest 'the scheduler restarts to send events' => sub {
	my $l = listener('q');
	my $running =
	  "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'jobq scheduler' AND datname = 'postgres'";
	poll_until('the scheduler exits', "SELECT ($running) = 0");
	sql(q{SELECT jobq.enqueue('q', '1', delay => '1 h')});
	received($l, 1, 'the first event arrives');
	sql(q{SELECT jobq.purge_queue('q')});
	received($l, 2, 'the second event arrives');
	is( join(' ', map { $_->{event} } @{ $l->{events} }),
		'waiting deleted',
		'events are delivered after the scheduler has exited');
};

subtest 'the order of a job\'s events' => sub {
	my $dir = PostgreSQL::Test::Utils::tempdir();
	append_to_file("$dir/in.sql", "SELECT jobq.enqueue('q', '1');\n");
	append_to_file("$dir/out.sql",
		"SELECT jobq.complete(job_id, token) FROM jobq.dequeue('q', 5);\n");
	my $before = last_position();
	$node->command_ok(
		[
			$node->installed_command('pgbench'),
			'-n', '-c', '8', '-t', '150', '-f', "$dir/in.sql", '-f', "$dir/out.sql", 'postgres'
		],
		'concurrent producers and consumers succeed');
	sql(q{DO $$ BEGIN WHILE (SELECT count(jobq.complete(job_id, token)) FROM jobq.dequeue('q', 100))
			> 0 LOOP COMMIT;
		END LOOP;
		END $$}
	);
	is( sql("SELECT string_agg(DISTINCT life, ' / ') FROM (SELECT string_agg(event, ' ' ORDER BY \"position\") AS life
			FROM jobq.events($before, max_events => 100000) GROUP BY job_id) j"),
		'waiting active completed',
		"each job's events are in lifecycle order");
	cmp_ok(sql("SELECT count(DISTINCT job_id) FROM jobq.events($before, max_events => 100000)"),
		'>', 300, 'events were recorded for more than 300 jobs');
};

subtest 'a slow commit does not hold up other events' => sub {
	my $l = listener('q');
	my $before = last_position();
	my $slow = JobqSession->new($node);
	# Make the commit wait for a nonexistent standby.
	$slow->query('SET synchronous_commit = on');
	$slow->send(q{SELECT jobq.enqueue('q', '"slow"', name => 'slow')});
	poll_until('the commit is waiting for the standby',
		"SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
	sql(q{SELECT jobq.enqueue('q', '"fast"', name => 'fast')});
	received($l, 1, "another transaction's event arrives");
	is($l->{events}[0]{name}, 'fast', 'listeners get later events while a commit is stalled');
	is(sql("SELECT string_agg(name, ' ') FROM jobq.events($before)"),
		'fast', 'events() returns later events while a commit is stalled');
	sql('SELECT pg_cancel_backend(' . $slow->pid . ')');
	$slow->result;
	received($l, 2, "the slow commit's event arrives");
	is(sql("SELECT string_agg(name, ' ' ORDER BY \"position\") FROM jobq.events($before)"),
		'fast slow', "the slow commit's event is ordered last");
	sql(q{SELECT jobq.purge_queue('q')});
};

subtest 'a prepared transaction emits no events' => sub {
	my $before = last_position();
	sql(q{BEGIN; SELECT jobq.enqueue('q', '1'); PREPARE TRANSACTION 'p'});
	sql(q{COMMIT PREPARED 'p'});
	sql(q{SELECT jobq.enqueue('q', '2')});
	is(sql("SELECT count(*) FROM jobq.events($before)"),
		1, 'only the ordinary transaction emits an event');
	is(sql(q{SELECT jobq.purge_queue('q')}), 2, "the prepared transaction's job exists");
};

sub warnings_since
{
	my ($offset) = @_;
	return join "\n", slurp_file($node->logfile, $offset) =~ /WARNING:  (queue "q.*)$/mg;
}

subtest 'dead-job alerts' => sub {
	my $log = -s $node->logfile;
	my $l = listener('alert');
	my $die = sub {
		my ($n) = @_;
		sql("SELECT jobq.enqueue('alert', max_attempts => 1) FROM generate_series(1, $n);
			SELECT jobq.fail(job_id, token) FROM jobq.dequeue('alert', $n)"
		);
	};
	my $alerts = sub {
		receive($l);
		return join ' ', map { $_->{count} } grep { $_->{event} eq 'dead_alert' } @{ $l->{events} };
	};
	my $settled = sub {
		my ($want, $what) = @_;
		poll_until($what, sub { return $alerts->() eq $want; });
		is($alerts->(), $want, $what);
	};

	sql(q{SELECT jobq.create_queue('alert', alert_dead => 3)});
	$die->(2);
	$die->(1);
	$settled->('3', 'an alert fires when the threshold is reached');
	$die->(2);
	sql(q{SELECT jobq.redrive('alert', max_jobs => 3);
		SELECT jobq.fail(job_id, token, retry => false) FROM jobq.dequeue('alert', 3)}
	);
	$settled->('3 5', 'the alert fires again after the count drops and rises');
	sql(q{SELECT jobq.purge_queue('alert', '{dead}')});
	$die->(3);
	$settled->('3 5 3', 'the alert fires again after a purge');
	sql(q{SELECT jobq.alter_queue('alert', alert_dead => 10)});
	$die->(2);
	sql(q{SELECT jobq.alter_queue('alert', alert_dead => 4)});
	$settled->('3 5 3 5', 'lowering the threshold below the count fires an alert');
	like(
		slurp_file($node->logfile, $log),
		qr/WARNING:  queue "alert" has 3 dead letters.*DETAIL:  The queue's alert_dead threshold is 3/s,
		'the alert is logged as a warning');

	sql(q{SELECT jobq.alter_queue('alert', alert_dead => 2, alert_dead_interval => '1 h')});
	$die->(1);
	is($alerts->(), '3 5 3 5', 'an interval alert ignores earlier dead jobs');
	$die->(1);
	$settled->('3 5 3 5 2', 'an interval alert counts dead jobs within the interval');
	$die->(5);
	sql(q{SELECT jobq.alter_queue('alert', alert_dead => 2, alert_dead_interval => '10 min')});
	# Fail two jobs more than an interval apart, and then two at once.
	$die->(1);
	advance_clock('12 min');
	$die->(1);
	advance_clock('12 min');
	$die->(2);
	$settled->('3 5 3 5 2 2', 'dead jobs age out of the alert interval');
	like(
		slurp_file($node->logfile, $log),
		qr/WARNING:  queue "alert": 2 jobs failed permanently within 01:00:00/,
		'the interval alert is logged as a warning');

	sql(q{SELECT jobq.create_queue('onward', alert_dead => 1, alert_dead_interval => '1 h',
		dead_letter_queue => 'alert', events => '{}')}
	);
	my $o = listener('onward');
	sql(q{SELECT jobq.enqueue('onward', max_attempts => 1)});
	sql(q{SELECT jobq.fail(job_id, token) FROM jobq.dequeue('onward')});
	received($o, 1, 'a queue with a dead-letter queue raises its alert');
	is($o->{events}[0]{event},
		'dead_alert', 'an alert is sent even if the queue has no events enabled');
	like(
		slurp_file($node->logfile, $log),
		qr/WARNING:  queue "onward": 1 job failed permanently within/,
		'the alert is logged for a queue with a dead-letter queue');
};

subtest 'events after a restart' => sub {
	my $before = last_position();
	sql(q{SELECT jobq.alter_queue('alert', alert_dead => 3, reset => '{alert_dead_interval}')});
	my $log = -s $node->logfile;
	$node->restart;
	is(sql("SELECT event, count FROM jobq.events($before) LIMIT 1"),
		'lost|', 'reading from a position before the restart reports lost events');
	poll_until(
		'the alert is raised again',
		sub {
			return slurp_file($node->logfile, $log) =~
			  /WARNING:  queue "alert" has \d+ dead letters/;
		});
	sql(q{SELECT jobq.enqueue('q', '1')});
	cmp_ok(last_position(), '>', $before, 'positions keep increasing across a restart');
	is(sql("SELECT string_agg(event, ' ' ORDER BY \"position\") FROM jobq.events($before, 'q')"),
		'lost waiting', 'new events follow the "lost" event');
	sql(q{SELECT jobq.purge_queue('q')});
};

subtest 'event buffer overflow' => sub {
	# Drop the alerting queues, or the scheduler would raise their alerts again after the restart
	# and skew the event counts.
	sql(q{SELECT jobq.drop_queue(q, force => true) FROM unnest('{onward,alert}'::text[]) q});
	$node->append_conf('postgresql.conf',
		"jobq.event_buffer = 64\njobq.scheduler_idle_timeout = 1h");
	$node->restart;
	sql(q{SELECT jobq.create_queue('rare', events => '{all}')});
	sql(q{SELECT jobq.enqueue('rare', '1')});
	my $start = last_position();
	my $rare = sql(q{SELECT max("position") FROM jobq.events(queue => 'rare')});
	sql(join ';', map { "SELECT jobq.enqueue('q', '$_')" } 1 .. 200);
	is(sql("SELECT event, count FROM jobq.events($start) LIMIT 1"),
		'lost|136', 'a lagging reader is told how many events it lost');
	is(sql("SELECT count(*) FROM jobq.events($start)"),
		65, 'a lagging reader gets the events still in the buffer');
	is(sql("SELECT string_agg(event, ' ') FROM jobq.events($rare, 'rare')"),
		'', 'overflow in one queue is not reported for another');
	is(sql(q{SELECT event FROM jobq.events(} . ($rare - 1) . q{, 'rare')}),
		'lost', "a reader is told when its own queue's event was lost");
	is(sql('SELECT string_agg(DISTINCT event, \',\') FROM jobq.events()'),
		'waiting', 'a new reader gets no "lost" event');
	is( sql(q{SELECT count(*)
			FROM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 100) n))}
		),
		100,
		'one transaction enqueues more jobs than the buffer holds');
	is( sql('SELECT event, max(count), count(*)
			FROM jobq.events((SELECT max("position") FROM jobq.events()) - 33) GROUP BY event
			ORDER BY 1'
		),
		"lost|68|1\nwaiting||32",
		'a large transaction fills half the buffer and reports the rest as lost');

	# Freeze the scheduler, so that the buffer overflows before it can send.
	my $l = listener('q', 'rare');
	sql(q{SELECT jobq.enqueue('q', name => 'marker')});
	poll_until(
		'all earlier events are sent',
		sub {
			receive($l);
			return scalar grep { ($_->{name} // '') eq 'marker' } @{ $l->{events} };
		});
	# Wait until the scheduler is asleep, so that it holds no locks when we stop it.
	poll_until(
		'the scheduler sleeps',
		q{SELECT wait_event_type = 'Extension'
			FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'}
	);
	my $scheduler = sql(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'});
	kill STOP => $scheduler;
	sql(join ';', map { "SELECT jobq.enqueue('q', '$_', name => 'missed')" } 1 .. 200);
	receive($l);
	my $n = @{ $l->{events} };
	kill CONT => $scheduler;
	received($l, $n + 65, 'the scheduler resumes sending');
	my @new = @{ $l->{events} }[ $n .. $#{ $l->{events} } ];
	is($new[0]{event}, 'lost', 'listeners are notified of lost events');
	is(scalar(grep { $_->{queue} eq 'rare' } @new),
		0, 'listeners on unaffected queues get no "lost" event');
	sql(q{SELECT jobq.purge_queue('q')});
};

subtest 'events() requires privileges' => sub {
	sql('CREATE ROLE nobody_special LOGIN; CREATE ROLE watcher LOGIN; GRANT pg_monitor TO watcher');
	is((sqlstate_of($node, 'SET ROLE nobody_special; SELECT * FROM jobq.events()'))[0],
		'42501', 'events() is denied to an unprivileged role');
	is((sqlstate_of($node, 'SET ROLE watcher; SELECT * FROM jobq.events()'))[0],
		'00000', 'pg_monitor can call events()');
	is((sqlstate_of($node, q{SET ROLE watcher; SELECT * FROM jobq.once('x')}))[0],
		'42501', 'pg_monitor cannot call once()');
};

subtest 'expired once() records are deleted' => sub {
	sql(q{SELECT jobq.once('short ' || n, '1 ms') FROM generate_series(1, 1200) n;
		SELECT jobq.once('long')}
	);
	is(sql('SELECT count(*) FROM jobq_internal.once_record'),
		1201, 'the once() records exist before cleanup');
	# Restart to trigger cleanup, which would otherwise take a minute.
	$node->append_conf('postgresql.conf', 'jobq.scheduler_idle_timeout = 1');
	$node->restart;
	poll_until('expired once() records are deleted',
		'SELECT count(*) = 1 FROM jobq_internal.once_record');
	is(sql('SELECT string_agg(key, \',\') FROM jobq_internal.once_record'),
		'long', 'an unexpired once() record is retained');
	poll_until('the scheduler exits after cleanup',
		"SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'jobq scheduler'");
};

verify_ok($node);
server_alive_ok($node);
$node->stop;
done_testing();
