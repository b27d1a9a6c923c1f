# Eight producers keep replacing one unique key while workers run, fail and retry its jobs. Payloads
# must run one at a time in commit order, and the last payload must run.
#
# Set JOBQ_REPLACE='20 10000' to choose the number of rounds and the calls per round.
use strict;
use warnings;

use Jobq;
use JobqSession;
use Test::More;

my ($rounds, $calls) = split ' ', $ENV{JOBQ_REPLACE} // '4 800';

$node = jobq_node('replace');
sql(q{SELECT jobq.create_queue('q', max_attempts => 1000);
	CREATE TABLE sent (n bigserial, content jsonb);
	CREATE TABLE run (n bigserial, content jsonb, alone boolean)});

# Replacing the key blocks the other producers until commit, so sent.n reflects commit order.
my @producers = map {
	"BEGIN;\n\\set content random(1, 1000000000000)\n$_;
		INSERT INTO sent (content) VALUES (to_jsonb(:content)); COMMIT;"
} ( q{SELECT jobq.enqueue('q', to_jsonb(:content), unique_key => 'k', on_conflict => 'replace')},
	q{SELECT jobq.enqueue('q', to_jsonb(:content), unique_key => 'k', on_conflict => 'replace',
		delay => '1 ms', group_key => 'g')},
	q{SELECT jobq.enqueue_many('q', jsonb_build_array(0, :content), unique_keys => '{k,k}',
		on_conflict => 'replace')});

sql(q{CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
	DECLARE
		j record;
	BEGIN
		LOOP
			SELECT * INTO j FROM jobq.dequeue('q', wait => '1 s');
			COMMIT;
			CONTINUE WHEN j.job_id IS NULL;
			INSERT INTO run (content, alone)
				SELECT j.payload, count(*) = 1 FROM jobq.jobs WHERE state = 'active';
			COMMIT;
			IF random() < 0.2 THEN
				PERFORM jobq.fail(j.job_id, j.token, retry_in => '0');
			ELSE
				PERFORM jobq.complete(j.job_id, j.token);
			END IF;
			COMMIT;
		END LOOP;
	END$$});
my @workers = map { JobqSession->new($node) } 1 .. 2;
$_->send('CALL work()') for @workers;

for my $round (1 .. $rounds)
{
	sql('TRUNCATE sent, run');
	$node->pgbench(
		'--no-vacuum --client 8 --transactions ' . $calls / 8,
		0,
		[qr{processed: $calls/$calls}],
		[qr{^$}],
		"round $round",
		{ map { ("replace_${round}_$_" => $producers[$_]) } 0 .. $#producers });
	poll_until('all jobs have run', 'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)');
	is( sql(q{SELECT (SELECT content FROM run ORDER BY n DESC LIMIT 1)
					= (SELECT content FROM sent ORDER BY n DESC LIMIT 1),
				bool_and(alone), bool_and(n >= earlier) IS NOT FALSE
			FROM (SELECT r.alone, s.n, lag(s.n) OVER (ORDER BY r.n) AS earlier
				FROM run r JOIN sent s USING (content)) x}
		),
		't|t|t',
		"round $round: payloads run one at a time, in order, ending with the latest");
}
ok(!$_->finished, 'no worker has failed') for @workers;
sql('SELECT pg_cancel_backend(' . $_->pid . ')') for @workers;
$_->close for @workers;
verify_ok($node);
$node->stop;
server_alive_ok($node);
done_testing();
