# problems() says why vacuum does not remove dead rows, and the server's log has a line for deaths.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', conf => "autovacuum = off\nautovacuum_naptime = 1d\n");
sql(q{SELECT jobq.create_queue('q', max_attempts => 1, keep_completed => '0')});

# Waits until problems() gives this cause for the dead tickets.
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
close_sessions();    # which reports its statistics
cause_is('dead rows, and autovacuum is off\.', 'autovacuum is off for the server');
configure('autovacuum = on');
cause_is('autovacuum is off for this table', 'or for the table');
# It is on, but does not start for this table, so the rows stay.
sql(q{ALTER TABLE jobq_internal.ready SET (autovacuum_enabled = on,
	autovacuum_vacuum_threshold = 1000000, autovacuum_vacuum_insert_threshold = -1)}
);
cause_is('an old snapshot held by process ' . $holder->pid . ' ', 'an old snapshot holds it back');
$holder->close;
cause_is('and prepared transaction ..?forgotten', 'or a prepared transaction');
sql(q{ROLLBACK PREPARED 'forgotten'});
becomes(q{SELECT count(*) = 0 FROM jobq.problems('0') WHERE kind = 'dead_rows'},
	'without a cause, dead rows are no problem');

sql(q{SELECT count(*) FROM jobq.enqueue_many('q', '["secret", "secret", "secret"]')});
my $offset = -s $node->logfile;
my $fail =
  q{SELECT max(job_id) FROM jobq.dequeue('q', 3) d, jobq.fail(d.job_id, d.token, d.payload::text)};
sql("BEGIN; $fail; ROLLBACK");
my $last = sql($fail);
poll_until('the line', sub { slurp_file($node->logfile, $offset) =~ /jobs in queue "q" failed/ });
my @lines = slurp_file($node->logfile, $offset) =~ /LOG: +(.* failed permanently.*)/g;
is_deeply(
	\@lines,
	[qq{3 jobs in queue "q" failed permanently, most recently job $last}],
	'one line counts the deaths that have committed');
$node->stop;
done_testing();
