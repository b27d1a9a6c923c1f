# Test metrics() directly, through Debian's postgres exporter, and against the Grafana dashboard.
use strict;
use warnings;

use HTTP::Tiny;
use IPC::Run ();
use JSON::PP ();
use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes ();

$node = jobq_node('main',
	conf =>
	  "jobq.max_queues = 1200\njobq.rescan_interval = 1s\njobq.scheduler_idle_timeout = 1h\n");

# Parses the Prometheus text format into two hashes: metric => type, and series => value. Dies on a
# malformed line.
sub read_metrics
{
	my ($text) = @_;
	my (%type, %help, %series, $last);
	die "no newline at the end" unless $text =~ /\n\z/;
	for (split /\n/, $text)
	{
		if (/^# HELP (\w+) \S/) { die "HELP twice: $_" if $help{$1}++; $last = $1; next }
		if (/^# TYPE (\w+) (gauge|counter|histogram|untyped)$/)
		{
			die "TYPE without HELP: $_" unless $last eq $1;
			$type{$1} = $2;
			next;
		}
		/^((\w+?)(?:_bucket|_sum|_count)?(?:\{(?:\w+="(?:[^"\\\n]|\\[\\n"])*",?)*\})?) (-?[0-9.e+]+|NaN)$/
		  or die "not a sample: $_";
		my ($series, $value) = ($1, $3);
		my ($name) = $series =~ /^(\w+)/;
		die "sample outside its metric family: $_"
		  unless $name eq $last
		  || ($name =~ /^\Q$last\E_(bucket|sum|count)$/ && $type{$last} eq 'histogram');
		die "duplicate series: $_" if exists $series{$series};
		$series{$series} = $value;
	}
	return (\%type, \%series);
}

# Group and job counts by state, from the counters ($counted) and from the views ($seen).
my $counted = q{
	SELECT queue, string_agg(value::text, '|' ORDER BY n)
	FROM jobq.metric_values()
		JOIN unnest('{groups_ready,groups_waiting,groups_leased,groups_migrating,groups_blocked,
			ready,delayed,pending,active,dead}'::text[])
				WITH ORDINALITY c (metric, n)
			ON name = 'jobq_queue_' || metric
	GROUP BY 1 ORDER BY 1};
my $seen = q{
	SELECT q.queue, g.ready, g.waiting, g.leased, g.migrating, g.blocked, j.ready, j.delayed,
		j.pending, j.active, j.dead
	FROM jobq.queues q,
		LATERAL (
			SELECT count(*) FILTER (WHERE state = 'ready') AS ready,
				count(*) FILTER (WHERE state = 'wait') AS waiting,
				count(*) FILTER (WHERE state = 'leased') AS leased,
				count(*) FILTER (WHERE state = 'migrating') AS migrating,
				count(*) FILTER (WHERE state = 'blocked') AS blocked
			FROM jobq.groups g WHERE g.queue = q.queue) g,
		LATERAL (
			SELECT count(*) FILTER (WHERE state = 'ready') AS ready,
				count(*) FILTER (WHERE state = 'delayed') AS delayed,
				count(*) FILTER (WHERE state = 'pending') AS pending,
				count(*) FILTER (WHERE state = 'active') AS active,
				count(*) FILTER (WHERE state = 'dead') AS dead
			FROM jobq.jobs j WHERE j.queue = q.queue) j
	ORDER BY 1};

sub counts_ok
{
	my ($what) = @_;
	my ($a, $b);
	my $same = poll_until("$what: counters match the tables",
		sub { ($a, $b) = (sql($counted), sql($seen)); return $a eq $b });
	ok($same, "$what: counters match the tables") or diag("counters:\n$a\ntables:\n$b");
	return;
}

# Run a mix of operations: savepoints, rollbacks, expired leases, drains, pauses and purges.
sql(q{
	SELECT jobq.create_queue('orders', backoff => 'fixed', backoff_base => '1 hour', lease => '1 hour');
	SELECT jobq.create_queue('pass', lease => '1 hour', backoff => 'fixed',
		backoff_base => '1 hour', on_retry => 'pass', on_dead => 'skip', isolate_above => 3);
	SELECT jobq.create_queue('odd "name" \ {}', lease => '1 hour');
	SELECT count(jobq.enqueue(q, to_jsonb(n), group_key => 'g' || n % 40, max_attempts => 1 + n % 2))
		FROM generate_series(1, 160) n, unnest('{orders,pass}'::text[]) q;
	SELECT count(jobq.enqueue('odd "name" \ {}',
			delay => CASE WHEN n % 2 = 0 THEN interval '1 h' ELSE '0' END))
		FROM generate_series(1, 10) n;
});
counts_ok('enqueued');
sql(q{SELECT count(*) FROM jobq.dequeue('orders', 12, worker => 'w1', group_batch => 2)});
sql(q{SELECT count(*) FROM jobq.dequeue('pass', 12, worker => 'w2')});
sql(q{SELECT count(*) FROM jobq.dequeue('orders', 3, lease => '10 ms', worker => 'w3')});
counts_ok('taken');
sql(q{BEGIN;
	SELECT count(*) FROM jobq.dequeue('orders', 5);
	SAVEPOINT s;
	SELECT count(*) FROM jobq.dequeue('pass', 5);
	ROLLBACK TO s;
	ROLLBACK}
);
sql(q{BEGIN;
	SAVEPOINT s;
	SELECT count(*) FROM jobq.dequeue('pass', 2);
	ROLLBACK TO s;
	SELECT count(*) FROM jobq.dequeue('pass', 2, worker => 'w4');
	COMMIT}
);
counts_ok('rolled back');
sql(q{SELECT jobq.drain_worker('w1', step => 3, pause => '1 h')});
counts_ok('draining');
# Completes, fails or releases the first job in each of a worker's leases, in rotation.
my $end = q{
	WITH mine AS (SELECT j.job_id, l.token, row_number() OVER (ORDER BY j.job_id) AS n
		FROM jobq_internal.lease l, unnest(l.job_ids[1:1]) j (job_id) WHERE l.worker = '%s')
	SELECT count(CASE n %% 3 WHEN 0 THEN jobq.complete(job_id, token)::text
		WHEN 1 THEN jobq.fail(job_id, token, 'no') ELSE jobq.release(job_id, token)::text END)
	FROM mine};
sql(sprintf $end, $_) for qw(w1 w2);
counts_ok('ended');
sql(q{SELECT count(jobq.pause_group(q, 'g' || n))
	FROM generate_series(0, 39, 3) n, unnest('{orders,pass}'::text[]) q}
);
counts_ok('paused');
sql(q{SELECT count(jobq.resume_group('orders', 'g' || n)) FROM generate_series(0, 39, 6) n});
sql(q{SELECT count(jobq.unblock_group(queue, group_key,
		CASE WHEN row_number % 2 = 0 THEN 'skip' ELSE 'retry' END))
	FROM (SELECT *, row_number() OVER () FROM jobq.groups WHERE blocked_reason ~ 'dead job') b}
);
counts_ok('resumed');
sql(q{SELECT jobq.purge_queue('pass', '{ready,delayed,dead}')});
counts_ok('purged');
# The counters are rebuilt from the tables after a crash.
$node->stop('immediate');
$node->start;
becomes("SELECT bool_and(value = 1) FROM jobq.metric_values() WHERE name = 'jobq_queue_exact'",
	'counters become exact after a crash');
counts_ok('after a crash');
sql(q{SELECT jobq.undrain_worker('w1')});
counts_ok('undrained');
sql(q{SELECT count(*) FROM jobq.dequeue('orders', 4, worker => 'w1')});
sql(q{WITH d AS MATERIALIZED (SELECT * FROM jobq.dequeue('odd "name" \ {}', 3))
	SELECT count(jobq.complete(job_id, token)) FROM d}
);
sql(q{SELECT count(*) FROM jobq.dequeue('odd "name" \ {}')});

# Text format
my ($type, $series) = read_metrics(sql('SELECT jobq.metrics()') . "\n");
cmp_ok(scalar keys %$type, '>=', 35, 'metrics() reports at least 35 metrics');
is($series->{'jobq_queue_completed_total{queue="odd \"name\" \\\\ {}"}'}, 3, 'labels are escaped');
is($series->{'jobq_scheduler_running'}, 1, 'jobq_scheduler_running is 1');
for my $name (grep { $type->{$_} eq 'histogram' } sort keys %$type)
{
	my ($last, $bounds) = (0, 0);
	for (
		sort { $a->[0] <=> $b->[0] } map {
			/^\Q$name\E_bucket\{queue="orders",le="(.*)"\}/
			  ? [ $1 eq '+Inf' ? 9e99 : $1, $series->{$_} ]
			  : ()
		} keys %$series)
	{
		cmp_ok($_->[1], '>=', $last, "$name: bucket $_->[0] is cumulative");
		($last, $bounds) = ($_->[1], $bounds + 1);
	}
	is($bounds, 15, "$name has 15 buckets");
	is($series->{"${name}_count{queue=\"orders\"}"},
		$last, "$name: the last bucket equals the count");
}
is($series->{'jobq_queue_run_seconds_count{queue="odd \"name\" \\\\ {}"}'},
	3, 'each completion is counted in the run time histogram');

# The horizon metrics show what is holding back vacuum.
my $old = JobqSession->new($node);
$old->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
sql('SELECT txid_current()') for 1 .. 3;
becomes(
	q{SELECT count(*) = 2 FROM jobq.metric_values()
		WHERE name = 'jobq_horizon_age_seconds' AND value > 0.2
			OR name = 'jobq_horizon_age_transactions' AND value >= 3},
	'an old snapshot raises the horizon age');
$old->query('COMMIT');
$old->close;
becomes(q{SELECT value < 0.2 FROM jobq.metric_values() WHERE name = 'jobq_horizon_age_seconds'},
	'the horizon age drops when the snapshot is released');

# Run Debian's exporter with the query file that we ship.
sql(q{CREATE ROLE watcher LOGIN IN ROLE pg_monitor});
sql(q{SELECT jobq.schedule_sql('purge', '0 0 29 2 *', 'SELECT 1 / 0'), jobq.run_schedule('purge')});
becomes(q{SELECT dead = 1 FROM jobq.queues WHERE queue = 'sql.purge'}, 'the command fails');
sql(q{SELECT jobq.pause_queue('sql.purge'), jobq.run_schedule('purge')});
sql(q{SELECT jobq.pause_schedule('purge')});
my $process;
END { local $?; $process->kill_kill if $process; }
subtest 'the exporter' => sub {
	my ($exporter) = grep { -x } map { "$_/prometheus-postgres-exporter" } split /:/, $ENV{PATH};
	need($exporter, 'prometheus-postgres-exporter');
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my ($out, $err) = ('', '');
	local $ENV{DATA_SOURCE_NAME} =
	  sprintf 'user=watcher host=%s port=%d dbname=postgres sslmode=disable', $node->host,
	  $node->port;
	# The exporter's driver panics on unsupported libpq variables, and pg_virtualenv sets this one.
	delete local $ENV{PGSYSCONFDIR};
	$process = IPC::Run::start(
		[
			$exporter,
			"--web.listen-address=127.0.0.1:$port",
			'--extend.query-path=doc/monitoring/jobq.yaml',
			'--disable-default-metrics',
			'--disable-settings-metrics'
		],
		'<',
		\undef,
		'>',
		\$out,
		'2>',
		\$err);
	my $http = HTTP::Tiny->new(timeout => 10, map { $_ => undef } qw(proxy http_proxy https_proxy));
	my $page = '';
	my $scraped = poll_until(
		'the exporter responds',
		sub {
			$process->pump_nb if $process->pumpable;
			my $r = $http->get("http://127.0.0.1:$port/metrics");
			$page = $r->{content} if $r->{success};
			return $page =~ /^jobq_queue_ready\{/m;
		});
	ok($scraped, 'the exporter shows our metrics') or diag("$err\n$page");
	my ($their_type, $theirs) = ({}, {});
	if ($scraped)
	{
		($their_type, $theirs) =
		  read_metrics(join '', grep { /^(# (HELP|TYPE) )?jobq_/ } map { "$_\n" } split /\n/,
			$page);
	}
	is_deeply($their_type, $type, 'the exporter and metrics() report the same metrics and types');
	my %bare =
	  map { my $v = $theirs->{$_}; s/,?server="[^"]*"//; s/\{\}$//; ($_ => $v) } keys %$theirs;
	is( $bare{'jobq_queue_dead{queue="orders"}'},
		sql(q{SELECT dead FROM jobq.queues WHERE queue = 'orders'}),
		"the exporter's dead count matches jobq.queues");
	is($bare{'jobq_queue_run_seconds_count{queue="odd \"name\" \\\\ {}"}'},
		3, 'the exporter reports histogram counts');
	is($bare{'jobq_queue_run_seconds_bucket{queue="odd \"name\" \\\\ {}",le="+Inf"}'},
		3, 'the exporter reports histogram buckets');
	is_deeply(
		{ map { /^(\w+)/ => $bare{$_} } grep { /"sql\.purge"/ } keys %bare },
		{
			jobq_queue_completed_total => 0,
			jobq_queue_dead_total => 1,
			jobq_queue_oldest_active_age_seconds => 0,
			jobq_queue_oldest_ready_age_seconds => 0,
			jobq_open_problems => 1
		},
		"the exporter reports a command queue's metrics");
	is(scalar(grep { /"sql\.purge"/ } keys %bare), 5, 'a command queue has five series');
	is(join(' ', grep { $theirs->{$_} eq 'NaN' } sort keys %$theirs),
		'', 'the exporter reports no NaN values');
	is($bare{$_}, $series->{$_}, "the exporter agrees with metrics() on $_")
	  for grep { /_bucket\{queue="orders",le="(0\.001|67108\.864)"/ } sort keys %$series;
	unlike($page, qr/^pg_exporter_last_scrape_error\S* 1$/m,
		'the exporter reports no scrape error');
	$process->kill_kill;
};

# Every metric that the dashboard uses must exist, and vice versa.
my $dashboard = JSON::PP::decode_json(slurp_file('doc/monitoring/jobq-dashboard.json'));
my %asked;
for my $panel (@{ $dashboard->{panels} })
{
	cmp_ok(scalar @{ $panel->{targets} }, '>', 0, "dashboard: '$panel->{title}' has an expression");
	$asked{$_}++ for map { $_->{expr} =~ /\b(jobq_\w+)/g } @{ $panel->{targets} };
}
$asked{$_}++
  for map { ($_->{definition} // '') =~ /\b(jobq_\w+)/g } @{ $dashboard->{templating}{list} };
my %told = map { /^(\w+)/ ? ($1 => 1) : () } keys %$series;
is(join(' ', grep { !$told{$_} } sort keys %asked), '', 'every metric on the dashboard is emitted');
my %shown = map { (my $n = $_) =~ s/_(bucket|sum|count)$//; ($n => 1) } keys %asked;
is(join(' ', grep { !$shown{$_} } sort keys %$type), '',
	'every emitted metric is on the dashboard');

# Scale up to a thousand queues.
sql(q{SELECT count(jobq.create_queue('many ' || n)) FROM generate_series(1, 1000) n;
	SELECT count(jobq.enqueue('many ' || n)) FROM generate_series(1, 1000) n}
);
# Measure the second call, because the first loads the queue cache.
my ($pages) =
  sql('SELECT length(jobq.metrics()); EXPLAIN (ANALYZE, BUFFERS) SELECT jobq.metrics()') =~
  /shared hit=(\d+)/;
cmp_ok($pages, '<', 80 * 1000,
	'metrics() and the problems that it counts read few pages per queue');
note("$pages pages");
(undef, $series) = read_metrics(sql('SELECT jobq.metrics()') . "\n");
is(scalar(grep { /^jobq_queue_ready\{queue="many / && $series->{$_} == 1 } keys %$series),
	1000, 'metrics() reports all 1,000 queues');
my @order = sql('SELECT jobq.metrics()') =~ /^jobq_queue_ready\{queue="(many \d+)"/mg;
is_deeply(\@order, [ map { "many $_" } 1 .. 1000 ], 'metrics() lists queues in creation order');

verify_ok($node);
server_alive_ok($node);
done_testing();
