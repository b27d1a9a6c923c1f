# Suspended jobs do not increase the number of pages that a claim reads. Set JOBQ_SUSPENDED=1000000
# to test with a million of them.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Cluster;
use Test::More;

my $suspended = $ENV{JOBQ_SUSPENDED} // 10_000;
$node =
  jobq_node('suspended', conf => "fsync = off\nshared_buffers = '1GB'\nautovacuum_naptime = 5\n");

# Returns the median number of pages that enqueue(), dequeue() and complete() read per job.
sub pages
{
	sql(q{CREATE OR REPLACE FUNCTION pages(call text) RETURNS int LANGUAGE plpgsql AS $$
		DECLARE
			plan json;
		BEGIN
			EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT json) ' || call INTO plan;
			RETURN (plan #>> '{0,Plan,Shared Hit Blocks}')::int + (plan #>> '{0,Plan,Shared Read Blocks}')::int;
		END$$});
	return sql(
		q{
		CREATE TEMP TABLE found (enqueue int, dequeue int, complete int);
		DO $$
		BEGIN
			FOR i IN 1 .. 101 LOOP
				INSERT INTO found (enqueue) VALUES (pages('SELECT jobq.enqueue(''q'')'));
				COMMIT;
				UPDATE found SET dequeue = pages('SELECT * FROM jobq.dequeue(''q'')') WHERE dequeue IS NULL;
				COMMIT;
				UPDATE found
					SET complete = pages(format('SELECT jobq.complete(%s, %s)', job_ids[1], token))
					FROM jobq_internal.lease WHERE complete IS NULL;
				COMMIT;
			END LOOP;
		END$$;
		SELECT string_agg(format('%s %s', name, n), ', ' ORDER BY name)
			FROM (SELECT name, percentile_disc(0.5) WITHIN GROUP (ORDER BY pages) AS n
				FROM found,
					unnest(ARRAY['enqueue', 'dequeue', 'complete'],
						ARRAY[enqueue, dequeue, complete]) v (name, pages)
				GROUP BY name) m}
	);
}

sql(q{SELECT jobq.create_queue('q')});
my $before = pages();
sql(qq{
	DO \$\$
	BEGIN
		FOR i IN 1 .. $suspended / 1000 LOOP
			PERFORM jobq.enqueue_many('q', (SELECT jsonb_agg(n) FROM generate_series(1, 1000) n));
			COMMIT;
			PERFORM s.status FROM jobq.dequeue('q', 1000) d, jobq.suspend(d.job_id, d.token, 'go') s;
			COMMIT;
		END LOOP;
	END\$\$});
is(sql(q{SELECT ready, suspended, active FROM jobq.queues}),
	"0|$suspended|0", 'all jobs are suspended');
# Remove the dead tuples left by the setup.
sql('VACUUM');
my $after = pages();
note("baseline: $before; with $suspended suspended jobs: $after");
my %alone = map { split / / } split /, /, $before;
my %beside = map { split / / } split /, /, $after;
# Allow for each index being one level deeper.
cmp_ok($beside{$_}, '<=', $alone{$_} + 8, "suspended jobs add at most 8 page reads to $_")
  for sort keys %alone;
my (undef, undef, $warnings) = $node->psql(
	'postgres', q{
	SELECT jobq.create_queue('inbox');
	SELECT jobq.enqueue('inbox') AS job \gset
	SELECT jobq.signal(:job, name, '"secret"') FROM unnest('{a,b,a}'::text[]) name;
	SELECT jobq.complete(job_id, token) FROM jobq.dequeue('inbox')});
like(
	$warnings,
	qr/WARNING:  job \d+ in queue "inbox" completed with 3 unread signals: "a", "b"\nHINT: [^\n]+$/,
	'one warning names the unread signals, without their payloads');
verify_ok($node) if $suspended <= 100_000;
$node->stop;
done_testing();
