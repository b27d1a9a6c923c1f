# Test the diagnostics that an administrator sees in psql, and the SQL fixes that they suggest.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', test => 1, conf => "jobq.max_databases = 8\njobq.max_queues = 100\n");

# Runs a psql script with $options as PGOPTIONS, and returns its output.
sub psql
{
	my ($db, $script, $options) = @_;
	local $ENV{PGOPTIONS} = $options // '';
	IPC::Run::run(
		[
			$node->installed_command('psql'),
			'-Xq', '-v', 'ON_ERROR_STOP=1', '-d', $node->connstr($db)
		],
		'<',
		\$script,
		'>',
		\my $out,
		'2>',
		\my $err);
	is($err, '', 'psql reports no error');
	return $out;
}

# Names that attempt SQL, psql, shell and terminal injection. Control characters are replaced in the
# queue names, which cannot contain them.
my $names = <<'SQL';
	E'\'); SELECT 1 / 0; --', E'\\', E'\\\'', E'a\n\\quit\n', ':DBNAME :''DBNAME''', E'"$(exit)` `!x',
	E'\r\x1b[2J\t\b\x7f',
	'x' || repeat(' ', 100) || '| SELECT 1;', '/* %s', '{a,b}', 'NULL', E'\xc2\x9b\xc3\xa4'
SQL
my $unicode = q{E'\u202eright to left', E'\u2066\u2028', E'\u8868\u005c', E'\U0001f600'};

for (
	[ 'UTF8', "$names, $unicode", '-c standard_conforming_strings=off -c client_encoding=SJIS' ],
	[ 'LATIN1', $names, '-c client_encoding=UTF8 -c search_path=' ],
	[ 'SQL_ASCII', $names, '-c backslash_quote=off' ])
{
	my ($encoding, $list, $options) = @$_;
	my $db = lc $encoding;

	# standard_conforming_strings cannot be turned off in PostgreSQL 19.
	$options =~ s/=off/=on/ if sql('SHOW server_version_num') >= 190000;
	sql("CREATE DATABASE $db TEMPLATE template0 ENCODING '$encoding' LOCALE 'C'");
	sql("CREATE EXTENSION jobq; CREATE TABLE names AS
			SELECT n, regexp_replace(n, '[^ -~\\x80-\\U0010ffff]', '.', 'g') AS q FROM unnest(ARRAY[$list]) n;
		SELECT jobq.create_queue(q, max_attempts => 1), jobq.enqueue(q, group_key => n),
			jobq.enqueue(q, group_key => n) FROM names",
		$db);
	for my $how ('pasted', 'gexec')
	{
		my $from = q{FROM jobq.problems() WHERE kind IN ('group_blocked', 'queue_paused')};
		sql(q{SELECT jobq.fail(job_id, token, n) FROM names, jobq.dequeue(q, group_batch => 1);
			SELECT jobq.pause_queue(q, reason => n) FROM names}, $db);
		is(sql("SELECT count(*) = 2 * (SELECT count(*) FROM names) $from", $db),
			't', "$encoding: problems() reports two problems for each hostile name");

		my $messages = psql($db,
			"SET client_encoding = UTF8; SELECT string_agg(message, '') $from \\g (format=unaligned tuples_only)"
		);
		utf8::decode($messages);
		unlike(
			$messages =~ s/\n\z//r,
			qr/[\p{Cc}\p{Bidi_Control}\p{Zl}|]|  /,
			"$encoding: no message can fake a line or a column");

		my $fixes = psql($db, "SELECT fix $from \\g (format=unaligned tuples_only)", $options);
		like(
			$fixes,
			qr/\A(?:SELECT [ #%-:<-_a-~]+;\n)+\z/,
			"$encoding: each fix is one line of ASCII");
		psql($db, $how eq 'pasted' ? $fixes : "SELECT fix $from \\gexec", $options);
		is(sql("SELECT count(*) $from", $db),
			0, "$encoding, $how: running the fixes clears the problems");
	}
}

# Running a job whose dependency was cancelled needs a human decision, so that fix is commented out.
my $first = sql(q{SELECT jobq.enqueue('steps', delay => '1 day') FROM jobq.create_queue('steps')});
my $second = sql("SELECT jobq.enqueue('steps', after => '{$first}')");
sql("SELECT jobq.cancel($first)");
becomes(q{SELECT count(*) = 1 FROM jobq.problems() WHERE kind = 'stuck_jobs'},
	'problems() reports the stuck job');
psql('postgres', 'SELECT fix FROM jobq.problems() \gexec');
is(sql("SELECT state FROM jobq.job($second)"), 'pending', 'gexec skips a commented-out fix');
psql('postgres', sql('SELECT fix FROM jobq.problems()') =~ s/^--//r);
is(sql("SELECT state FROM jobq.job($second)"), 'ready', 'the fix works once it is uncommented');
sql(q{SELECT jobq.drop_queue('steps', force => true)});

# pg_monitor sees the same jobq.status output as a superuser. A producer cannot see problems.
sql(q{CREATE ROLE watcher IN ROLE pg_monitor; CREATE ROLE producer; SELECT jobq.create_queue('shown');
	SELECT jobq.grant_queue('shown', 'producer', '{enqueue}'), jobq.pause_queue('shown'),
		jobq.report_worker('w', '{shown}')}
);
my $status = 'SELECT queue, condition, ready, workers FROM jobq.status';
is(sql($status), 'shown|paused|0|1', 'jobq.status shows an empty paused queue as paused');
sql(q{SELECT jobq.enqueue('shown')});
is(sql("SET ROLE $_; $status"),
	'shown|queue_paused|1|1', "jobq.status shows the problem to role $_")
  for 'NONE', 'watcher';
is(sql("SET ROLE producer; $status"),
	'shown||1|', 'jobq.status hides the condition and workers from a producer');
configure('jobq.enabled = off');
is(sql($status), 'shown|disabled|1|1',
	"jobq.status shows a database-wide problem as the queue's condition");
configure('jobq.enabled = on');
sql(q{SELECT jobq.drop_queue('shown', force => true)});

# Recreate the queues and problems from examples/demo/application.py.
sql(q{SELECT jobq.create_queue(q) FROM unnest('{documents,documents.model,mail,billing,reports}'::text[]) q;
	SELECT jobq.alter_queue('billing', max_attempts => 1);
	SELECT jobq.create_queue('webhooks', concurrency => 4, lease => '1 day');
	SELECT count(*) FROM jobq.enqueue_many('webhooks', (SELECT jsonb_agg(n) FROM generate_series(1, 137) n));
	SELECT count(jobq.enqueue('mail')) FROM generate_series(1, 20);
	SELECT count(jobq.enqueue('billing', group_key => 'globex')) FROM generate_series(1, 6);
	SELECT jobq.enqueue('documents.model'), jobq.cool_down('documents.model', '1 day');
	SELECT jobq.fail(job_id, token,
			'ConnectionRefusedError: mail.example.org:587 refused the connection', retry => false)
		FROM jobq.dequeue('mail', 20);
	SELECT jobq.fail(job_id, token, 'TimeoutError: the bank gave no answer')
		FROM jobq.dequeue('billing', group_batch => 1);
	SELECT jobq.report_worker('hooks-2', '{webhooks}'), jobq.dequeue('webhooks', 4, worker => 'hooks-2')}
);
advance_clock('133 s');

my ($page) = slurp_file('doc/operations/psql.md') =~ /^## Check queue status$(.*?)^## Stop all/ms;
my $job = sql(q{SELECT max(job_id) FROM jobq.jobs WHERE queue = 'webhooks'});
my @queries = grep { defined } $page =~ /^```sql\n(.*?)^```|`(SELECT [^`]*)`/msg;
my $screens = psql('postgres', join '', map { s/4711/$job/r . (/\n\z/ ? '' : ";\n") } @queries);
is(join('', grep { length > 121 } split /^/, $screens),
	'', 'the output of the queries in psql.md fits in 120 columns');
like($screens, qr/^ $$_[0] +\| $$_[1] /m, "$$_[0] is $$_[1], as shown in psql.md")
  for map { [ split / +\| / ] } $page =~ /^ (\w+ +\| \w+) /mg;
like($screens, qr/^ webhooks .* \d\d:\d\d:\d\d /m, 'ages are shown in whole seconds');
like(
	$screens,
	qr/^SELECT jobq\.end_leases\(queue => 'webhooks', worker => 'hooks-2'\);$/m,
	'a fix is printed verbatim');
is(join('', grep { /\bfix\b.*wrapped/ } @queries), '', 'no documented query wraps the fix column');
is(sql(q{SELECT dead FROM jobq.status WHERE queue = 'billing'}),
	0, 'the documented commands repair the blocked group');

# Check the widest case: the longest condition, a long queue name, large counts and a long wait.
my $wide = psql(
	'postgres',
	q{SELECT * FROM jobq.status UNION ALL SELECT (jsonb_populate_record(NULL::jobq.status,
		jsonb_build_object('queue', repeat('q', 40), 'condition', 'unconfirmed_handler', 'ready',
			999999, 'active', 999999, 'dead', 999999, 'oldest_ready_age', '10 days 10:10:10'))).*});
is(join('', grep { length > 121 } split /^/, $wide),
	'', 'jobq.status fits in 120 columns with a 40-character queue name');

verify_ok($node);
server_alive_ok($node);
done_testing();
