# An application enqueues jobs transactionally in its own database. The relay must deliver each job
# to its shard exactly once, and grouped jobs in commit order, even if both servers crash.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

my $conf = "jobq.rescan_interval = 1s\n";
my $far = jobq_node('far', conf => $conf);
my $app = $node = jobq_node('app', conf => $conf);
need_extension('plproxy', $app);

my @db = map { "p$_" } 0, 1;
for my $n (0, 1)
{
	$far->safe_psql('postgres', "CREATE DATABASE p$n");
	$far->safe_psql("p$n",
		"CREATE EXTENSION jobq; SELECT jobq.set_shard($n); SELECT jobq.create_queue('orders/2')");
}
my $at = join ', ', map { "'" . $far->connstr($_) =~ s/'/''/gr . "'" } @db;
sql("CREATE SCHEMA jobq_far;
	CREATE EXTENSION jobq_router SCHEMA jobq_far CASCADE;
	SELECT jobq_router.set_shards(ARRAY[$at])"
);
# The queue owner is not a superuser.
$_->safe_psql('postgres', 'CREATE ROLE seller LOGIN') for $app, $far;
$far->safe_psql($_, q{SELECT jobq.grant_queue('orders/2', 'seller', '{enqueue}')}) for @db;
sql(q{GRANT USAGE ON SCHEMA jobq TO seller;
	GRANT EXECUTE ON FUNCTION jobq.create_queue TO seller;
	GRANT CREATE ON SCHEMA public TO seller}
);
sql(q{SET SESSION AUTHORIZATION seller;
	SELECT jobq.create_queue('orders/2');
	SELECT jobq_router.relay('orders/2', 4)}
);
sql('CREATE TABLE orders (id int)');

sub crash
{
	my ($node) = @_;
	$node->stop('immediate');
	$node->start;
	return;
}

# A shard outage must not use up a job's attempts, even if it has only one.
$far->stop('fast');
my $single = sql(q{SELECT jobq.enqueue('orders/2', '"single"', max_attempts => 1)});
becomes(
	"SELECT bool_or(message LIKE '%does not%' OR message LIKE '%connect%')
		FROM jobq.explain_job($single)",
	'explain_job() reports why the job has not been relayed',
	node => $app);
$far->start;
becomes(
	"SELECT state = 'completed' FROM jobq.job($single)",
	'a single-attempt job is relayed after the outage',
	node => $app);
my ($there) = grep { $_ } map {
	$far->safe_psql($_,
		q{SELECT concat_ws(' ', payload, max_attempts) FROM jobq.dequeue('orders/2')})
} @db;
is($there, '"single" 1', 'the relayed job keeps max_attempts = 1');
$far->safe_psql($_, q{SELECT jobq.alter_queue('orders/2', max_attempts => 9)}) for @db;
my $plain = sql(q{SELECT jobq.enqueue('orders/2', '"plain"')});
becomes(
	"SELECT state = 'completed' FROM jobq.job($plain)",
	'a job without max_attempts is relayed',
	node => $app);
($there) = grep { $_ }
  map { $far->safe_psql($_, q{SELECT max_attempts FROM jobq.jobs WHERE payload = '"plain"'}) } @db;
is($there, 9, "the relayed job gets the shard queue's default max_attempts");
$far->safe_psql(
	$_, q{SELECT jobq.drop_queue('orders/2', force => true); SELECT jobq.create_queue('orders/2');
		SELECT jobq.grant_queue('orders/2', 'seller', '{enqueue}')}) for @db;

sub arrived
{
	my $n = 0;
	$n += $far->safe_psql($_, q{SELECT ready FROM jobq.queues WHERE queue = 'orders/2'}) for @db;
	return $n;
}

sql(q{BEGIN; INSERT INTO orders VALUES (0); SELECT jobq.enqueue('orders/2', '0'); ROLLBACK});
is( (   sqlstate_of(
			$app,
			q{BEGIN; INSERT INTO orders VALUES (0); SELECT jobq_far.enqueue('orders/2', '0'); COMMIT}
		))[0],
	'25001',
	'a direct router call is rejected in a transaction with writes');
for my $n (1 .. 30)
{
	sql(qq{BEGIN; INSERT INTO orders VALUES ($n);
		SELECT jobq.enqueue('orders/2', to_jsonb($n * 10 + i),
				group_key => 'g' || i, name => 'x', priority => 7, headers => '{"n": $n}')
			FROM generate_series(0, 9) i;
		COMMIT}
	);
	crash($app) if $n == 10;
	crash($far) if $n == 20;
}
becomes(sub { return arrived() == 300; }, 'all jobs reach their shards');
becomes(q{SELECT bool_and(state = 'completed') FROM jobq.jobs}, 'the local copies are completed');
is(arrived(), 300, 'no job is relayed twice');

my (%last, $disorder);
my $jobs = 0;
for my $db (@db)
{
	my $rows = $far->safe_psql(
		$db,
		q{SELECT payload, group_key, name, priority, headers ->> 'n'
			FROM jobq.dequeue('orders/2', 1000, group_batch => 64)}
	);
	for (split /\n/, $rows)
	{
		my ($payload, $key, $name, $priority, $n) = split /\|/;
		$disorder++
		  if ($last{$key} // 0) >= $payload
		  || "$name $priority" ne 'x 7'
		  || $n != int($payload / 10);
		$last{$key} = $payload;
		$jobs++;
	}
}
is($jobs, 300, 'all relayed jobs can be claimed');
is($disorder, undef, 'relayed jobs keep their commit order, names, priorities and headers');

# Options are relayed too. Otherwise, the shard would drop a debounced job's latest payload as a
# duplicate.
for my $content (1, 2)
{
	my $job = sql(
		qq{SELECT jobq.enqueue('orders/2', '$content',
			unique_key => 'k', on_conflict => 'replace', timeout => '1 h')}
	);
	becomes(
		"SELECT state = 'completed' FROM jobq.job($job)",
		"payload $content is relayed",
		node => $app);
}
is( join(
		'',
		map {
			$far->safe_psql($_,
				q{SELECT payload, timeout FROM jobq_internal.job WHERE unique_key = 'k'})
		} @db),
	'2|01:00:00',
	'the second payload replaces the first on the shard');
verify_ok($far, "verify() passes in $_", $_) for @db;
verify_ok($app);
done_testing();
