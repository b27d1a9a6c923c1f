# Check that problems() explains why vacuum is not removing dead tuples, and that dead jobs are
# reported in the server log.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', conf => "autovacuum = off\nautovacuum_naptime = 1d\n");
sql(q{SELECT jobq.create_queue('q', max_attempts => 1, keep_completed => '0')});

# Waits until problems() gives the expected cause for the dead tuples in the ready table.
sub cause_is
{
	my ($pattern, $name) = @_;
	becomes(
		qq{SELECT message ~ '$pattern'
			FROM jobq.problems('0') WHERE kind = 'dead_rows' AND key = 'jobq_internal.ready'},
		$name);
}

my $holder = JobqSession->new($node);
$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class');
sql(q{SELECT count(*)
	FROM jobq.enqueue_many('q', (SELECT jsonb_agg(0) FROM generate_series(1, 51000)))}
);
sql(q{BEGIN; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'forgotten'});
sql(q{SELECT jobq.purge_queue('q')});
sql(q{ALTER TABLE jobq_internal.ready SET (autovacuum_enabled = off)});
close_sessions();    # flush the session's statistics
cause_is('dead rows, and autovacuum is off\.',
	'problems() reports that autovacuum is off globally');
configure('autovacuum = on');
cause_is('autovacuum is off for this table',
	'problems() reports that autovacuum is off for the table');
# Enable autovacuum with a threshold that is never reached, so that the dead tuples remain.
sql(q{ALTER TABLE jobq_internal.ready SET (autovacuum_enabled = on,
	autovacuum_vacuum_threshold = 1000000, autovacuum_vacuum_insert_threshold = -1)}
);
cause_is('an old snapshot held by process ' . $holder->pid . ' ',
	'problems() blames an old snapshot');
$holder->close;
cause_is('and prepared transaction ..?forgotten', 'problems() blames a prepared transaction');
sql(q{ROLLBACK PREPARED 'forgotten'});
becomes(
	q{SELECT count(*) = 0 FROM jobq.problems('0') WHERE kind = 'dead_rows'},
	'dead tuples are not reported when nothing prevents vacuum');

sql(q{SELECT count(*) FROM jobq.enqueue_many('q', '["secret", "secret", "secret"]')});
my $offset = -s $node->logfile;
my $fail =
  q{SELECT max(job_id) FROM jobq.dequeue('q', 3) d, jobq.fail(d.job_id, d.token, d.payload::text)};
sql("BEGIN; $fail; ROLLBACK");
my $last = sql($fail);
poll_until('the dead jobs are logged',
	sub { slurp_file($node->logfile, $offset) =~ /jobs in queue "q" failed/ });
my @lines = slurp_file($node->logfile, $offset) =~ /LOG: +(.* failed permanently.*)/g;
is_deeply(
	\@lines,
	[qq{3 jobs in queue "q" failed permanently, most recently job $last}],
	'a single log line counts only the committed dead jobs');
$node->stop;
done_testing();
