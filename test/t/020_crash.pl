# After a server or backend crash, no job is lost or duplicated, and no ID or token is reused.
use strict;
use warnings;

use Jobq;
use JobqSession;
use List::Util qw(max);
use PostgreSQL::Test::Utils;
use Test::More;

# Slow down the WAL writer, so that a crash loses asynchronous commits.
$node = jobq_node('main',
	conf =>
	  "restart_after_crash = on\nwal_writer_delay = 10s\nbgwriter_delay = 10s\njobq.rescan_interval = 1s\n"
);

my $highest_token = 0;
my $highest_id = 0;

sub crash
{
	$node->stop('immediate');
	$node->start;
	return;
}

# Runs a dequeue query that returns job_id and token, checks that the tokens exceed all earlier
# ones, and returns the rows.
sub dequeue_tokens
{
	my ($what, $query) = @_;
	my @jobs = map { [ split /\|/ ] } split /\n/, sql($query);
	my @low = grep { $_->[1] <= $highest_token } @jobs;
	is(scalar @low, 0, "$what: new tokens exceed all tokens from before the crash");
	return @jobs;
}

# Checks that jobq.queues agrees with the tables. We poll because a lease can expire between reading
# the counters and reading the tables.
sub counts_ok
{
	my ($what) = @_;
	becomes(
		q{
			SELECT bool_and(q.exact
				AND (q.ready, q.delayed, q.pending, q.active, q.dead) = (
					SELECT count(*) FILTER (WHERE j.state = 'ready'),
						count(*) FILTER (WHERE j.state = 'delayed'),
						count(*) FILTER (WHERE j.state = 'pending'),
						count(*) FILTER (WHERE j.state = 'active'),
						count(*) FILTER (WHERE j.state = 'dead')
					FROM jobq.jobs j WHERE j.queue = q.queue))
			FROM jobq.queues q},
		"$what: the counters are exact and match the tables");
	return;
}

# Create jobs in every state. None of them changes state on its own for an hour.
sql(q{SELECT jobq.create_queue('still',
	lease => '1 hour', backoff => 'fixed', backoff_base => '1 hour')}
);
sql(q{SELECT count(*)
	FROM jobq.enqueue_many('still', (SELECT jsonb_agg(n) FROM generate_series(1, 300) n))}
);
sql(q{SELECT count(*) FROM jobq.enqueue_many('still',
	(SELECT jsonb_agg(n) FROM generate_series(1, 50) n), delay => '1 hour', priority => 7)}
);
sql(q{
	CREATE TABLE claimed (job_id bigint, token bigint, n int);
	INSERT INTO claimed SELECT job_id, token, row_number() OVER () FROM jobq.dequeue('still', 150, worker => 'w');
	SELECT count(*) FROM (SELECT jobq.complete(job_id, token, '{"r": 1}') FROM claimed WHERE n BETWEEN 1 AND 30) x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'broken') FROM claimed WHERE n BETWEEN 31 AND 60) x;
	SELECT count(*) FROM (SELECT jobq.fail(job_id, token, 'hopeless', retry => false)
		FROM claimed WHERE n BETWEEN 61 AND 80) x;
	SELECT count(*) FROM (SELECT jobq.release(job_id, token) FROM claimed WHERE n BETWEEN 81 AND 90) x;
	SELECT jobq.progress(job_id, token, '"half"') FROM claimed WHERE n = 100;
	SELECT jobq.cancel(job_id) FROM claimed WHERE n = 101;
	SELECT jobq.cancel(job_id) FROM jobq.jobs WHERE queue = 'still' AND state = 'ready' ORDER BY job_id DESC LIMIT 5;
	SELECT count(*) FROM jobq.enqueue_many('still', '[1, 2, 3]',
		after => ARRAY(SELECT job_id FROM claimed WHERE n > 90))}
);
# Also create jobs whose leases expire soon.
sql(q{SELECT jobq.create_queue('short', backoff => 'fixed', backoff_base => '0 s')});
sql(q{SELECT count(*) FROM jobq.enqueue_many('short', '[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]')});
sql(q{INSERT INTO claimed
	SELECT job_id, token, 1000 FROM jobq.dequeue('short', 10, lease => '1500 ms')}
);

my $picture = q{
	SELECT job_id, queue, state, name, priority, attempt, max_attempts, run_at, lease_expires_at,
		worker, progress, last_error, enqueued_at, started_at, finished_at, payload, result,
		unique_key, expires_at,
		(SELECT string_agg(on_job || ' ' || d.state, ', ' ORDER BY on_job)
			FROM jobq.dependencies d WHERE d.job_id = j.job_id)
	FROM jobq.jobs j WHERE queue = 'still' ORDER BY job_id};
my $before = sql($picture);
$highest_token = sql('SELECT max(token) FROM claimed');
$highest_id = sql('SELECT max(job_id) FROM jobq.jobs');
is( sql(q{SELECT string_agg(state || '=' || n, ' ' ORDER BY state)
		FROM (SELECT state, count(*) n FROM jobq.jobs WHERE queue = 'still' GROUP BY state) s}
	),
	'active=60 cancelled=5 completed=30 dead=20 delayed=80 pending=3 ready=155',
	'setup created jobs in every state');
counts_ok('before the crash');
verify_ok($node, 'verify() passes before the crash');

crash();
is(sql($picture), $before, 'the crash leaves every job unchanged');
counts_ok('after the crash');
verify_ok($node, 'verify() passes after the crash');

# Active jobs keep their leases and tokens.
is(sql('SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 91'),
	't', 'complete() accepts a token from before the crash');
is(sql('SELECT jobq.extend(job_id, token) FROM claimed WHERE n = 92'),
	'ok', 'extend() accepts a token from before the crash');
is(sql('SELECT jobq.extend(job_id, token) FROM claimed WHERE n = 101'),
	'cancel', 'a cancellation request survives the crash');
is((sqlstate_of($node, 'SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 50'))[0],
	'JQ001', 'a stale token is still stale after the crash');
is(sql('SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 5'),
	'f', 'a repeated complete() is recognized after the crash');

my $new_id = sql(q{SELECT jobq.enqueue('still')});
cmp_ok($new_id, '>', $highest_id, 'new IDs exceed all IDs from before the crash');
my @all = dequeue_tokens('still', q{SELECT job_id, token FROM jobq.dequeue('still', 1000)});
is(scalar @all, 156, 'exactly the ready jobs can be claimed after the crash');
$highest_token = max(map { $_->[1] } @all);
is($all[-1][0], $new_id, 'the newest job is claimed last');

# Jobs with expired leases are retried.
poll_until(
	'the short leases are reclaimed',
	q{SELECT count(*) = 10 FROM jobq.jobs WHERE queue = 'short' AND state = 'ready' AND attempt = 1}
);
my @back =
  dequeue_tokens('short', q{SELECT job_id, token, attempt FROM jobq.dequeue('short', 100)});
is(join(' ', map { $_->[2] } @back), join(' ', (2) x 10), 'an expired lease counts as one attempt');
$highest_token = max(map { $_->[1] } @back);
is( (   sqlstate_of(
			$node, 'SELECT jobq.complete(job_id, token) FROM claimed WHERE n = 1000 LIMIT 1'))[0],
	'JQ001',
	"an expired lease's token is rejected");

# An ID is never reused, even if its transaction never reached disk. Nothing else writes between
# these crashes, so the only WAL flush comes from allocating the first ID block after startup.
$highest_id = $new_id;
for my $round (1 .. 4)
{
	my $open = JobqSession->new($node);
	my ($first, $last) = split /\|/, $open->query(
		q{BEGIN;
			SELECT min(id), max(id)
				FROM (SELECT jobq.enqueue('still') AS id FROM generate_series(1, 300)) ids}
	);
	cmp_ok($first, '>', $highest_id, "round $round: IDs from a crashed transaction are not reused");
	$highest_id = $last;
	crash();
}

# A crash can undo an asynchronously committed dequeue. That releases the job, but the token must
# not be reused.
sql(q{SELECT jobq.create_queue('async', lease => '1 hour')});
my $lost = 0;
for my $round (1 .. 20)
{
	last if $round > 3 && $lost;    # on a slow machine, the WAL can reach the disk first
	 # With checksums, the first catalog access after a crash can write WAL, which makes that commit
	 # synchronous. Get that out of the way first.
	sql(q{SELECT job_id, token FROM jobq.dequeue('async'); SELECT jobq.enqueue('async')});
	my ($got, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('async')});
	cmp_ok($token, '>', $highest_token, "round $round: the token is new");
	$highest_token = $token;
	crash();
	my $state = sql("SELECT state || attempt FROM jobq.job($got)");
	like($state, qr/^(active1|ready0)$/,
		"round $round: the job is still leased, or ready with no attempt counted");
	if ($state eq 'ready0')
	{
		$lost++;
		is((sqlstate_of($node, "SELECT jobq.complete($got, $token)"))[0],
			'JQ001', "round $round: the lost lease's token is rejected");
		($got, $token) = split /\|/, sql(q{SELECT job_id, token FROM jobq.dequeue('async')});
		cmp_ok($token, '>', $highest_token, "round $round: the next token exceeds the lost token");
		$highest_token = $token;
	}
	is(sql("SELECT jobq.complete($got, $token)"), 't', "round $round: the job can be completed");
	crash();
	is(sql("SELECT state FROM jobq.job($got)"),
		'completed', "round $round: the completion survives a crash");
}
cmp_ok($lost, '>', 0, 'at least one crash undid a dequeue');

# A dequeue must commit synchronously if its transaction has other writes.
sql(q{CREATE TABLE mine (job_id bigint, token bigint)});
sql(q{SELECT jobq.enqueue('async') FROM generate_series(1, 4)});
sql(q{SET jobq.async_dequeue = off; SELECT count(*) FROM jobq.dequeue('async')});
sql(q{WITH j AS (SELECT job_id, token FROM jobq.dequeue('async')) INSERT INTO mine
	SELECT job_id, token FROM j}
);
sql(q{BEGIN; SELECT count(*) FROM jobq.dequeue('async'); INSERT INTO mine VALUES (0, 0); COMMIT});
sql(q{BEGIN; INSERT INTO mine VALUES (1, 0); SELECT count(*) FROM jobq.dequeue('async'); COMMIT});
crash();
is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'async' AND state = 'active'}),
	'4', 'a dequeue is durable if async_dequeue is off or the transaction has other writes');
is(sql('SELECT count(*) FROM mine'), '3', 'writes committed with a dequeue survive a crash');
$highest_token = sql('SELECT max(token) FROM jobq_internal.lease');

# Kill backends mid-transaction. After the restart, their transactions must have no effect.
sub kill_backend
{
	my ($session) = @_;
	kill_process($session->pid);
	$session->close;
	return;
}
my $kills = 0;
sql(q{SELECT jobq.create_queue('kill', lease => '1 hour')});
my ($first, $second) = split /\n/, sql(q{SELECT jobq.enqueue('kill') FROM generate_series(1, 2)});

my $s = JobqSession->new($node);
$s->query('BEGIN');
my ($id, $token) = split /\|/, $s->query(q{SELECT job_id, token FROM jobq.dequeue('kill')});
is($id, $first, 'the first job is claimed in an open transaction');
kill_backend($s);
$kills++;
is(sql("SELECT state || attempt FROM jobq.job($first)"),
	'ready0', 'a killed dequeue leaves the job ready with no attempt counted');
my ($again, $next_token) = split /\|/,
  sql(q{SET jobq.async_dequeue = off; SELECT job_id, token FROM jobq.dequeue('kill')});
is($again, $first, 'a killed dequeue leaves the job first in line');
cmp_ok($next_token, '>', $token, "the next token exceeds the killed dequeue's token");
counts_ok('after a killed dequeue');

$s = JobqSession->new($node);
$s->query('BEGIN');
is($s->query("SELECT jobq.complete($first, $next_token)"),
	't', 'the job is completed in an open transaction');
kill_backend($s);
$kills++;
is(sql("SELECT state FROM jobq.job($first)"),
	'active', 'a killed complete() leaves the job active');

$s = JobqSession->new($node);
$s->query('BEGIN');
is($s->query("SELECT job_id FROM jobq.complete_and_dequeue($first, $next_token, 'kill')"),
	$second, 'complete_and_dequeue() claims the next job in an open transaction');
kill_backend($s);
$kills++;
is(sql("SELECT jobq.complete($first, $next_token)"),
	't', 'a killed complete_and_dequeue() leaves the token valid');
is(sql(q{SELECT job_id FROM jobq.dequeue('kill')}),
	$second, 'a killed complete_and_dequeue() leaves the next job ready');
counts_ok('after killing backends');
verify_ok($node, 'verify() passes after killing backends');
$highest_token = sql('SELECT max(token) FROM jobq_internal.lease');

# Crash repeatedly under load. Every acknowledged operation must survive.
sql(q{SELECT jobq.create_queue('load',
	lease => '1 s', max_attempts => 1000, backoff => 'fixed', backoff_base => '0 s')}
);
my %enqueued;
my %completed;
my %tokens;
my $dir = PostgreSQL::Test::Utils::tempdir();
# Clear the variables before each call. psql keeps their old values when the connection is lost,
# which would look like an acknowledgment.
append_to_file(
	"$dir/produce",
	join '',
	map {
			"\\set id\nSELECT jobq.enqueue('load', '{}', priority => "
		  . (1000 + $_ % 3)
		  . ") AS id \\gset\n\\echo e :id\n"
	} 1 .. 3000);
append_to_file("$dir/consume", <<'SQL' x 3000);
SELECT job_id, token FROM jobq.dequeue('load', wait => '1 s') \gset
\echo d :job_id :token
\set ok
SELECT jobq.complete(:job_id, :token) AS ok \gset
\echo c :job_id :token :ok
SQL

sub load_until_crash
{
	my ($round) = @_;
	my @workers;
	for my $script ('produce', 'produce', 'consume', 'consume')
	{
		my %w = (out => '', err => '', script => $script);
		$w{run} = IPC::Run::start(
			[
				$node->installed_command('psql'),
				'-XAtq', '-d', $node->connstr('postgres'),
				'-f', "$dir/$script"
			],
			'<',
			\undef,
			'>',
			\$w{out},
			'2>',
			\$w{err});
		push @workers, \%w;
	}
	poll_until(
		"round $round: jobs are being completed",
		sub {
			$_->{run}->pump_nb for grep { $_->{run}->pumpable } @workers;
			my $out = join '', map { $_->{out} } @workers;
			my $n = () = $out =~ /^c /mg;
			return $n > 200;
		},
		long => 1);
	crash();
	eval { $_->{run}->finish } for @workers;
	my ($lowest_token, $new_highest, @doubled) = (undef, $highest_token);
	my %new_ids;
	for my $w (@workers)
	{
		# If dequeue() returns no row, psql prints the previous job ID again.
		my $last = '';
		for (split /\n/, $w->{out})
		{
			if (/^e (\d+)$/)
			{
				push @doubled, "id $1" if $enqueued{$1}++ || $1 <= $highest_id;
				$new_ids{$1} = 1;
			}
			elsif (/^d (\d+) (\d+)$/ && $last ne $_)
			{
				$last = $_;
				push @doubled, "token $2" if $tokens{$2}++ || $2 <= $highest_token;
				$new_highest = max($new_highest, $2);
			}
			elsif (/^c (\d+) (\d+) t$/)
			{
				push @doubled, "completion of $1" if $completed{$1}++;
			}
		}
	}
	$highest_token = $new_highest;
	$highest_id = max($highest_id, keys %new_ids);
	is("@doubled", '', "round $round: no ID, token or completion is duplicated");
	return;
}

$highest_id = sql('SELECT max(job_id) FROM jobq.jobs');
for my $round (1 .. 4)
{
	load_until_crash($round);
	my %state = map { split /\|/ } split /\n/,
	  sql(q{SELECT job_id, state FROM jobq.jobs WHERE queue = 'load'});
	my @missing = grep { !exists $state{$_} } keys %enqueued;
	is("@missing", '', "round $round: no acknowledged enqueue is lost");
	my @undone = grep { $state{$_} ne 'completed' } keys %completed;
	is("@undone", '', "round $round: no acknowledged completion is undone");
	counts_ok("round $round");
	verify_ok($node, "round $round: verify() passes");
}
cmp_ok(scalar keys %completed, '>', 400, 'the workload completed more than 400 jobs');

# The effect of each of these calls must survive an immediate crash.
sql(q{SELECT jobq.create_queue('flow')});
sql(q{SELECT jobq.enqueue('flow')});
sql(q{TRUNCATE claimed;
	INSERT INTO claimed SELECT job_id, token, 1 FROM jobq.dequeue('flow', lease => '1 hour')}
);
for (
	[
		q{SELECT jobq.step(job_id, token, 'first', '1') FROM claimed},
		q{SELECT result FROM jobq.steps}, '1'
	],
	[
		q{SELECT (jobq.suspend(job_id, token, 'go', '1 hour')).status FROM claimed},
		q{SELECT state, status FROM jobq.jobs JOIN jobq.signals USING (job_id)},
		'suspended|waiting'
	],
	[
		q{SELECT jobq.signal(job_id, 'go', '2') FROM claimed},
		q{SELECT state, status, s.payload FROM jobq.jobs JOIN jobq.signals s USING (job_id)},
		'ready|signal|2'
	])
{
	my ($call, $look, $wanted) = @$_;
	sql($call);
	crash();
	is(sql($look), $wanted, "survives a crash: $call");
}
is( sql(q{SELECT steps, s.payload, jobq.complete(d.job_id, d.token)
		FROM jobq.dequeue('flow') d, jobq.suspend(job_id, token, 'go') s}
	),
	'{"first": 1}|2|t',
	'the job resumes with its step and signal after the crashes');

# Drain the remaining jobs.
poll_until('leases left by the last crash are reclaimed',
	q{SELECT count(*) = 0 FROM jobq.jobs WHERE queue = 'load' AND state = 'active'});
my $left = sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'load' AND state <> 'completed'});
is( sql(q{SELECT count(*)
		FROM (SELECT jobq.complete(job_id, token) ok FROM jobq.dequeue('load', 10000)) x WHERE ok}
	),
	$left,
	'all remaining jobs can be completed');
is(sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'load' AND state <> 'completed'}),
	'0', 'no unfinished jobs remain');
counts_ok('at the end');
verify_ok($node, 'verify() passes at the end');

my $log = slurp_file($node->logfile);
my @died = $log =~ /(was terminated by signal[^\n]*|TRAP:[^\n]*|PANIC:[^\n]*)/g;
is(scalar(grep { !/signal 9/ } @died), 0, 'no process crashed except by SIGKILL') or diag("@died");
is(scalar @died, $kills, 'the log shows one crash per killed backend');
$node->stop;
done_testing();
