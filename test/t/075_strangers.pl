# Roles without write privileges call every function and view. No row changes, no lock remains, and
# only readers see content. A role with no privileges gets the same responses as if the queue did
# not exist, so it learns no IDs, times or counts.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

$node = jobq_node('main', test => 1, conf => "autovacuum = off\nlog_statement = none\n");

# PUBLIC must have access to every function and view in jobq, and to none in jobq_internal, apart
# from these exceptions. New objects are therefore tested automatically, and an accidental grant
# fails the test.
my %is_exception = map { $_ => 1 } (
	map({ "jobq.$_" }
		qw(adopt create_queue discard_outbox drain_worker metrics receive_outbox retry_outbox
		  set_shard start_handlers stop_handlers test_reset undrain_worker verify)),
	map({ "jobq_internal.$_" }
		qw(handler_progress is_finishing joining lease_counts lease_expiry long_backlogs may_read
		  may_see oldest_ready_age queue_counts queue_privileges reported_workers unnest_failures))
);

sql(q{CREATE ROLE nobody; CREATE ROLE stranger; CREATE ROLE monitor IN ROLE pg_monitor; CREATE ROLE reader;
	GRANT USAGE ON SCHEMA jobq TO stranger;
	SELECT jobq.create_queue('q', events => '{all}', lease => '1 day'), jobq.grant_queue('q', 'reader', '{read}')}
);

# Everything that a producer or worker stores contains "MARK", so that we can detect leaks.
sub enqueue
{
	my ($label, $options) = @_;
	return sql(
		qq{SELECT jobq.enqueue('q', '"MARK-payload"', name => 'MARK-name', unique_key => 'MARK-$label',
			headers => '{"h": "MARK-header"}'} . ($options ? ", $options)" : ')'));
}

# Enqueues and claims a job, and then runs $then with JOB replaced by its ID and token. Returns the
# ID and token.
sub work
{
	my ($label, $options, $then) = @_;
	enqueue($label, $options);
	my $job = sql(q{SELECT job_id || ', ' || token FROM jobq.dequeue('q', worker => 'w')});
	sql(qq{SELECT jobq.step($job, 'MARK-step', '"MARK-value"'), jobq.log($job, '["MARK-log"]'),
		jobq.progress($job, '"MARK-progress"'); SELECT } . $then =~ s/JOB/$job/r);
	return split /, /, $job;
}

my $batch = sql(q{SELECT jobq.open_batch('q', '"MARK-callback"')});
my ($done) = work('done', "batch => $batch", q{jobq.complete(JOB, '"MARK-result"')});
my ($dead) = work('dead', "batch => $batch", q{jobq.fail(JOB, 'MARK-error', retry => false)});
work('blocks', q{group_key => 'MARK-group'}, q{jobq.fail(JOB, 'MARK-error', retry => false)});
my ($delayed) = work('delayed', '', q{jobq.fail(JOB, 'MARK-error', '1 day')});
my ($suspended) = work('suspended', '', q{jobq.suspend(JOB, 'MARK-wait')});
work('released', '', q{jobq.release(JOB, '1 hour', 'MARK-reason', no_handler => true)});
work('busy', q{group_key => 'MARK-busy'}, 'jobq.extend(JOB)');
my ($active, $token) = work('active', '', q{jobq.report_worker('w', '{q}')});
sql(qq{SELECT jobq.signal($active, 'MARK-signal', '"MARK-news"'), jobq.pause_group('q', 'MARK-paused'),
		jobq.cool_down('q', '1 day', 'MARK-cool'), jobq.fence('key', 1), jobq.once('key');
	SELECT jobq.once_done('key', '"MARK-once"'), jobq.stop_handlers(),
		jobq.set_handler('q', 'jsonb_pretty', 'MARK-name');
	SELECT jobq.schedule('MARK-schedule', '0 0 29 2 *', 'q', '"MARK-payload"'), jobq.run_schedule('MARK-schedule')}
);
enqueue("in-$_", "group_key => 'MARK-$_'") for qw(busy paused cool);
my @jobs = (enqueue('ready'), $batch, $done, $dead, $delayed, $suspended, $active);
advance_clock('15 min');

# Values for required arguments, by name. A list produces one call per element.
my %values = (
	job_id => \@jobs,
	state => [qw(ready delayed suspended pending active dead finished)],
	word => [ 'MARK', 'q', 'w', $active ],
	queues => [ '{q}', '{q*}' ],
	queue => 'q',
	queue_id => 1,
	batch => $batch,
	token => $token,
	claim_id => 1,
	wait_id => 1,
	worker => 'w',
	job_ids => '{' . join(',', @jobs) . '}',
	tokens => '{' . join(',', ($token) x @jobs) . '}',
	group_key => 'MARK-group',
	unique_key => 'MARK-ready',
	key => 'key',
	resource => 'key',
	name => 'n',
	step => 'n',
	new_name => 'n',
	error => 'n',
	cron => '@daily',
	command => 'SELECT',
	handler => 'jsonb_pretty',
	role => 'reader',
	privileges => '{read}',
	payload => 1,
	value => 1,
	result => 1,
	cost => 1,
	payloads => '[1]',
	lines => '[1]',
	jobs => '[{}]',
	delay => '1 hour',
	ahead => '15 min',
	silent => 'f',
	lease_stop_at => '-infinity');

# Explicit argument lists for functions that need other values or optional arguments.
my %arguments = (
	alter_queue => [q{'q', lease => '1 min'}],
	drop_queue => [q{'q', true}],
	rename_queue => [q{'q', 'n'}],
	create_queue => [q{'n'}],
	alter_group => [q{'q', 'MARK-group', 2}],
	drop_handler => [q{'q', 'MARK-name'}],
	alter_job => [ map { ("$_, '1'", "$_, run_at => '2000-01-01'") } @jobs ],
	redrive => [ q{'q'}, q{'q', error_kind => 'MARK-error'} ],
	await => ["$active, $token, '{$done}'"],
	end_leases => [ q{'w', 'q'}, q{'w'} ],
	events => [ '', q{queue => 'q'} ],
	_write_many => [qq{'{}', '{}', NULL, NULL, '[["_step", $active, $token, "n", 1, false]]'}],
	_has_run_since => [ map { "$_, '-infinity'" } @jobs ],
	_require => [q{true, 'n'}],
	_require_unchanged => [ map { qq{'{"job_id": $_, "seen": {"state": "ready"}}'} } @jobs ],
	_job_stats => [ '', q{'q'}, q{per => 'group'} ],
	_list_failures => [q{'q', '-infinity', 'infinity'}],
	problems => [q{'0'}],
	_problems => [q{'0'}],
	schedule_next => [q{'@daily', start_after => '2000-01-01'}],
	_next_start => [ map { qq{'$_', '-infinity', 'infinity'} } '{q}', '{q*}' ],
	once => [ q{'key'}, q{'other'} ],
	_dequeue_any => [ map { "'$_', " . join ', ', ('NULL') x 11, 1 } '{q}', '{q*}' ],
	wait => [ q{'{q}', '0'}, q{'{q*}', '0'} ],
	_wait => [q{'{q}', '0', NULL, 1, NULL}],
	wait_job => [ map { "$_, '0'" } @jobs ],
	wait_idle => [ q{'{q}', '0'}, q{'{}', '0', stop_at => '2000-01-01'} ],
	alter_schedule => [q{'MARK-schedule', '@yearly'}],
	map { $_ => [q{'MARK-schedule'}] } qw(unschedule run_schedule pause_schedule resume_schedule));

sub statements_of
{
	my ($name, $kind, $required) = @_;
	return "SELECT * FROM $name" if $kind eq 'view';
	my @lists = ([]);
	for (split /,/, $required // '')
	{
		my ($argument, $type) = split /:/;
		my $value = $values{$argument};
		my @literals =
		  map { (defined $_ ? "'$_'" : 'NULL') . "::$type" } ref $value ? @$value : $value;
		@lists = map {
			my $list = $_;
			map { [ @$list, $_ ] } @literals
		} @lists;
	}
	return
	  map { ($kind eq 'p' ? 'CALL' : 'SELECT') . " $name($_)" }
	  @{ $arguments{ $name =~ s/.*\.//r } // [ map { join ', ', @$_ } @lists ] };
}

my (%statements, @for_public, @closed);
for (
	split /\n/,
	sql(q{
	WITH member AS (
		SELECT d.objid
		FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid AND e.extname = 'jobq'
		WHERE d.deptype = 'e')
	SELECT p.pronamespace::regnamespace || '.' || p.proname, p.prokind::text,
		(SELECT string_agg(concat(p.proargnames[n], ':', p.proargtypes[n - 1]::regtype), ','
				ORDER BY n)
			FROM generate_series(1, p.pronargs - p.pronargdefaults) n)
	FROM pg_proc p WHERE p.oid IN (TABLE member)
		AND 'internal'::regtype <> ALL (p.proargtypes) -- SQL cannot call these
	UNION ALL SELECT c.oid::regclass::text, 'view', NULL
		FROM pg_class c WHERE c.relkind = 'v' AND c.oid IN (TABLE member)}
	))
{
	my @object = split /\|/;
	my ($schema, $name) = split /\./, $object[0];
	push @{ $statements{$name} }, statements_of(@object);
	push @{ ($schema eq 'jobq' xor $is_exception{ $object[0] }) ? \@for_public : \@closed }, $name;
}
is_deeply([ grep { !$statements{s/.*\.//r} } sort keys %is_exception ],
	[], 'every listed exception exists in the catalog');
# These functions are strict, so a null argument would skip the call.
$statements{role_in} = [q{SELECT jobq_internal.role_in('r')}];
$statements{role_out} = [q{SELECT jobq_internal.role_out('r')}];
$statements{role_send} = [q{SELECT jobq_internal.role_send('r')}];

my $session = JobqSession->new($node);

# Runs a statement as a role, and returns its rows and messages. A superuser prepares it, so that it
# runs even if the role lacks USAGE. Writing or locking a row shows up as a transaction ID lock.
sub answer
{
	my ($role, $statement) = @_;
	$session->send(
		$statement =~ /^CALL/
		? "SET ROLE $role; $statement; RESET ROLE"
		: qq{
		BEGIN; PREPARE s AS $statement; SET LOCAL ROLE $role; EXECUTE s;
		SELECT 'HOLDS', locktype, relation::regclass, mode FROM pg_locks
			WHERE pid = pg_backend_pid() AND locktype <> 'virtualxid'
				AND (locktype, mode) <> ('relation', 'AccessShareLock');
		ROLLBACK; DEALLOCATE ALL});
	my $answer = $session->result . "\n" . $session->errors;
	return $answer =~ s/^psql:<stdin>:\d+: //mgr =~ s/^(?:(?:LOCATION|ERROR:  25P02).*)?\n//mgr;
}

sub answers
{
	my ($role) = @_;
	return {
		map {
			$_ => join '',
			  map { answer($role, $_) }
			  @{ $statements{$_} }
		} keys %statements
	};
}

# Also compare the state before and after, because procedures commit and a rollback does not undo
# changes to shared memory.
my $state = q{SELECT j FROM jobq_internal.job_full j ORDER BY job_id;
	SELECT worker, last_heartbeat_at FROM jobq.workers ORDER BY 1;
	SELECT ready, active, cool_down_ends_at FROM jobq.queues};
my $before = sql($state);
my %answers = map { $_ => answers($_) } qw(nobody stranger monitor reader);
is(sql($state), $before, 'unprivileged calls change no state');

for my $role (sort keys %answers)
{
	my $of = $answers{$role};
	my @refused = grep { $role ne 'monitor' || $_ ne 'metrics' } @closed,
	  qw(_undo_claim fence once once_done test_clock test_settle);

	is_deeply(
		[
			grep {
				$of->{$_} =~ /\A\s*ERROR:  42501: permission denied for (?:function|procedure|view)/
			} sort keys %$of
		],
		[ sort @refused ],
		"$role: exactly the restricted objects are denied");
	like(answer($role, $statements{wait_idle}[1]),
		qr/42501/, "$role: wait_idle does not move the clock");
	is(join('', map { "$_: $of->{$_}" } grep { $of->{$_} =~ /HOLDS/ } keys %$of),
		'', "$role: no call changes a row or keeps a lock");
	next if $role eq 'reader';
	is( join('',
			map { "$_: $of->{$_}" }
			grep { $of->{$_} =~ /MARK-(?!schedule" does not exist)/ } keys %$of),
		'',
		"$role: no job data is leaked");
}
like($answers{reader}{$_}, qr/MARK-/, "a reader sees job data in $_")
  for qw(job jobs job_log _timeline explain_job members list_jobs _list_groups _list_errors _search
  _job_stats events problems wait_job steps signals dependencies dead_letters groups handlers schedules
  failures _list_failures _list_jobs);
like($answers{monitor}{$_}, qr/\bq\b/, "pg_monitor sees the queue in $_")
  for qw(status queues workers metrics metric_values _queue_flow explain_queue);
like($answers{monitor}{problems}, qr/^\($_,q,/m, "pg_monitor sees the problem $_")
  for qw(no_handler group_blocked dead_jobs group_paused group_cool_down);

# Check that the arguments are valid, or the failures above would prove nothing.
for my $name (@for_public)
{
	my $last;
	ok(scalar(grep { ($last = answer('NONE', $_)) !~ /ERROR:/ } @{ $statements{$name} }),
		"$name works for a superuser")
	  or diag $last;
}
verify_ok($node);

sql(q{SELECT jobq.drop_queue('q', force => true)});
for my $role (qw(nobody stranger))
{
	my $without = answers($role);
	delete $_->{clock} for $without, $answers{$role};
	is_deeply($answers{$role}, $without,
		"$role gets the same responses after the queue is dropped");
}

$session->close;
verify_ok($node);
server_alive_ok($node);
done_testing();
