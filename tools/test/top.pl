# Test jobq-top's output, and that it fits the terminal.
use strict;
use utf8;
use warnings;

use Encode qw(decode);
use IPC::Run ();
use Jobq;
use List::Util qw(max);
use Test::More;

$node = jobq_node('main', conf => "jobq.max_queues = 300\n");
sql(q{CREATE ROLE watcher LOGIN IN ROLE pg_monitor;
	CREATE ROLE reader LOGIN IN ROLE pg_monitor, pg_read_all_data}
);
sql(q{CREATE DATABASE wide TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'});
sql(q{CREATE EXTENSION jobq}, 'wide');

# Runs jobq-top until a full screen matches "until", and returns that screen. Calls "meanwhile"
# after each screen that does not match.
sub screen
{
	my (%with) = (
		database => 'postgres',
		user => 'reader',
		options => [],
		until => qr//,
		meanwhile => sub { },
		@_);
	my $server = $node->connstr($with{database}) . " user=$with{user} client_encoding=UTF8";
	my @command = ($node->installed_command('jobq-top'), '-d', $server, '-v', 'every=0.3');
	my ($output, $errors, $screen) = ('', '');
	my $top = IPC::Run::start([ @command, @{ $with{options} } ], '<', \undef, '>', \$output, '2>',
		\$errors);
	poll_until(
		'jobq-top shows the expected screen',
		sub {
			$top->pump_nb if $top->pumpable;
			while ($output =~ s/\A\e\[H\e\[2J(.*?)(?=\e\[H)//s)
			{
				$screen = decode('UTF-8', "$1");
				return 1 if $screen =~ $with{until};
				$with{meanwhile}->();
			}
			return $errors;
		});
	$top->kill_kill;
	die "jobq-top did not show the expected screen: $errors" if $errors || !defined $screen;
	return $screen;
}

# Checks that a screen fits the terminal, counting one extra line for the cursor.
sub fits_ok
{
	my ($screen, $columns, $lines) = @_;
	my @widths = map { length() + (() = /\p{East_Asian_Width=Wide}/g) } split /\n/, $screen, -1;
	ok( max(@widths) <= $columns && @widths <= $lines,
		"the screen fits in $columns columns and $lines lines") or diag($screen);
}

# Plant an overload that matches better than the built-in function. jobq-top must not call it.
sql(q{CREATE FUNCTION public.cardinality(text[])
	RETURNS int LANGUAGE plpgsql AS 'BEGIN RAISE ''hijacked''; END'}
);

like(screen(), qr/\Ajobq in postgres at .*\n\z/, 'only the header is shown if there are no queues');

sql(q{SELECT jobq.create_queue(q, lease => '1 hour', max_attempts => 1)
	FROM unnest('{orders,flow,pass}'::text[]) q}
);
sql(q{SELECT jobq.enqueue('orders', group_key => g) FROM unnest('{a,a,b,c,c}'::text[]) g});
sql(q{SELECT jobq.pause_group('orders', 'c'), jobq.pause_queue('pass'), jobq.enqueue('pass')});
sql(q{SELECT jobq.fail(job_id, token, 'no stock') FROM jobq.dequeue('orders', group_batch => 1)});
sql(q{SELECT jobq.dequeue('orders', worker => 'w1'), jobq.enqueue('orders', delay => '1 day')});
sql(q{SELECT jobq.report_worker('idler', '{flow}', '{8}'), jobq.enqueue('flow'), jobq.enqueue('flow')}
);
sql(q{SELECT s.status FROM jobq.dequeue('flow') d, jobq.suspend(d.job_id, d.token, 'approval') s});
sql(q{SELECT jobq.dequeue('flow', worker => 'w' || chr(27) || '[2J' || chr(10))});

my $top = screen(options => [qw(-v lines=60)]);
my @counts = split /\|/,
  sql(q{SELECT ready, delayed, suspended, active, dead FROM jobq.queues WHERE queue = 'orders'});
like($top, qr/^orders +@{[ join ' +', @counts ]} /m, "a queue's counts are shown");
like($top, qr/^pass \(paused\) /m, 'a paused queue is marked');
like(
	$top,
	qr/\A.*\n\nneeds attention\ncritical Group "a" .*\n( .*\n)*notice /,
	'the worst problem comes first');
like($top, qr/^w1 +busy +1 +- .* orders$/m, 'a busy worker is shown');
like($top, qr/^idler +idle +0 +8 /m, 'an idle worker is shown');
like($top, qr/^w\?\[2J\? +busy /m, 'control characters in a name are replaced');
unlike($top, qr/[^\n -~]/, 'no control characters reach the terminal');
like(
	$top,
	qr/^groups: \d ready, \d waiting, 1 leased, 0 migrating, \d blocked$/m,
	'groups are counted by state');
like($top, qr/^notice +Group "c" .* paused/m, 'a paused group is reported');
like(
	$top,
	qr{^oldest running jobs .*\n\d+ orders .*\d(m?s|min) +1/1  w1$}m,
	'the oldest running jobs are listed');
like($top, qr/^waiting for signals .*\napproval in flow +\S+ +1$/m, 'awaited signals are listed');

my $counts = screen(user => 'watcher', options => [qw(-v lines=60)]);
like(
	$counts,
	qr/^critical A group is blocked .*\sread\s.*^orders +@{[ join ' +', @counts ]} .*^w1 +busy .*^groups: /ms,
	'pg_monitor sees problems, queues and workers');
unlike(
	$counts,
	qr{no stock|approval|"[ac]"|orders / |oldest running|_group},
	'pg_monitor sees no jobs, keys or errors');

my ($call) = $top =~ /^ +(SELECT [^;]*;)$/m;
sql($call);
is(sql(q{SELECT count(*) FROM jobq.problems() WHERE kind = 'group_blocked'}),
	0, 'the suggested SQL fixes the problem');

my $rate = qr/^pass \(paused\) .* [1-9]\d*\.\d +0\.0$/m;
like(
	screen(
		until => $rate,
		meanwhile => sub { sql(q{SELECT jobq.enqueue('pass') FROM generate_series(1, 50)}) }),
	$rate,
	'the enqueue rate appears after a refresh');

sql(q{
	CREATE ROLE leaver SUPERUSER; SELECT jobq.create_queue('code'); SET ROLE leaver;
	CREATE FUNCTION send(jsonb) RETURNS void LANGUAGE sql AS '';
	SELECT jobq.set_handler('code', 'send'); RESET ROLE; REASSIGN OWNED BY leaver TO reader});
like(
	screen(options => [qw(-v lines=60 -v columns=250)]),
	qr/^critical .* is not confirmed .*\n(?: (?!.*SELECT).*\n)?\S/m,
	'no SQL is suggested for confirming a handler');

# Overflow every section, using long names. Half of them consist of double-width characters.
sql(q{
	CREATE TABLE names AS
		SELECT repeat(CASE n % 2 WHEN 0 THEN 'long' ELSE chr(28450) END, 30) || n AS name FROM generate_series(1, 60) n;
	SELECT jobq.create_queue(name, max_attempts => 1, lease => '1 hour') FROM names;
	SELECT jobq.enqueue(name, name => name, group_key => name || g) FROM names, unnest('{a,a,b,c}'::text[]) g;
	SELECT jobq.fail(job_id, token, name || repeat(' error', 100))
		FROM (SELECT name AS q FROM names) n, jobq.dequeue(q, group_batch => 1);
	SELECT s.status FROM names n, jobq.dequeue(n.name) d, jobq.suspend(d.job_id, d.token, n.name) s;
	SELECT jobq.dequeue(name, worker => name) FROM names;
	SELECT jobq.pause_queue(name) FROM names;}, 'wide');
$top = screen(database => 'wide');
fits_ok($top, 80, 24);
like(
	$top,
	qr/\A.*\n\nneeds attention \(\d of \d+\)\ncritical .*^queue \(\d of 60\).*^worker \(\d of 60\)/ms,
	'truncated sections show how many entries there are');
like($top, qr/^\S+\.\. ?\(paused\) /m, 'a truncated queue name keeps its paused marker');
fits_ok(screen(database => 'wide', options => [ '-v', "columns=$$_[0]", '-v', "lines=$$_[1]" ]),
	@$_)
  for [ 50, 10 ], [ 81, 70 ], [ 300, 200 ];

# Command queues must not crowd out the application's, even when they are busier.
sql(q{CREATE DATABASE commands});
sql(q{CREATE EXTENSION jobq; SELECT jobq.create_queue('web');
	SELECT jobq.schedule_sql('c' || n, '0 0 29 2 *', 'SELECT 1 / 0') FROM generate_series(1, 60) n;
	SELECT jobq.pause_queue('sql.c1'), jobq.run_schedule('c1'), jobq.run_schedule('c2');
	SELECT jobq.enqueue_sql('SELECT', delay => '1 day')}, 'commands');
is( join(', ',
		map { join ' ', (split / {2,}/)[ 0, 1, 2, 5 ] }
		  screen(database => 'commands', until => qr/^sql\.c2( +0){4} +1 /m) =~
		  /^((?:web|sql\.|\d+ command).*)/mg),
	'web 0 0 0, sql.c1 (paused) 1 0 0, sql.c2 0 0 1, 59 command queues 0 1 0',
	"healthy command queues share one row, after the application's queues");

unlike($top, qr/restarted/, 'a new installation is not mistaken for a restart');
$node->restart;
like(
	screen(database => 'wide'),
	qr/^counters restarted with the server at \d\d:\d\d:\d\d/m,
	'a restart is shown');

verify_ok($node);
server_alive_ok($node);
done_testing();
