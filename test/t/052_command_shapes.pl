# Schedules one command of each shape that people run with pg_cron, and checks what it does. Each
# takes one statement, from a role without privileges on jobq's tables.
use strict;
use warnings;

use Jobq;
use JobqCommands;
use Test::More;

$node = jobq_node('main', conf => "autovacuum = off\n");
my $dba = command_user('dba');

$dba->query(<<'SQL');
CREATE TABLE done (what text);
CREATE TABLE events (id int PRIMARY KEY, at date, kind text);
INSERT INTO events SELECT i, current_date - i % 10, NULL FROM generate_series(1, 1000) i;
CREATE TABLE inbox AS SELECT * FROM events;
CREATE TABLE archive (LIKE events);
CREATE TABLE sessions AS SELECT * FROM events;
CREATE TABLE readings (at date) PARTITION BY RANGE (at);
CREATE TABLE sizes (name text, bytes bigint);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM done WHERE what = 'stats';
CREATE UNIQUE INDEX ON totals (n);
CREATE FUNCTION note(text) RETURNS void LANGUAGE sql AS 'INSERT INTO done VALUES ($1)';
CREATE FUNCTION stats() RETURNS void LANGUAGE sql AS $$SELECT note('stats')$$;
CREATE FUNCTION rollup() RETURNS int LANGUAGE plpgsql AS $$BEGIN
	CREATE TEMP TABLE days AS SELECT DISTINCT at FROM events; PERFORM note('rollup'); RETURN 1; END$$;
CREATE FUNCTION partition_stats() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER AS $$BEGIN
	PERFORM note('partition stats'); RETURN true; END$$;
CREATE FUNCTION work(n int) RETURNS void LANGUAGE sql AS $$SELECT note('work ' || n)$$;
CREATE FUNCTION export(since date) RETURNS void LANGUAGE sql AS $$SELECT note('export')$$;
CREATE FUNCTION next_partition(parent regclass, day date) RETURNS void LANGUAGE plpgsql AS $$BEGIN
	EXECUTE format('CREATE TABLE tomorrow PARTITION OF %s FOR VALUES FROM (%L) TO (%L)',
		parent, day, day + 1); END$$;
CREATE FUNCTION move(n int) RETURNS TABLE (id int) LANGUAGE sql AS $$
	WITH m AS (DELETE FROM inbox WHERE id <= n RETURNING *) INSERT INTO archive TABLE m RETURNING id$$;
CREATE FUNCTION http_post(url text, headers jsonb, body jsonb) RETURNS void LANGUAGE sql
	AS $$SELECT note(url)$$;
CREATE PROCEDURE plain() LANGUAGE sql AS $$SELECT note('plain')$$;
CREATE PROCEDURE action(job_id int, config jsonb) LANGUAGE sql AS $$SELECT note(config ->> 'k')$$;
CREATE PROCEDURE aggregate(what text) LANGUAGE plpgsql AS $$BEGIN
	PERFORM note(what); COMMIT; PERFORM note(what); ROLLBACK; PERFORM note(what); END$$;
CREATE PROCEDURE by_day() LANGUAGE plpgsql AS $$DECLARE d date; BEGIN
	FOR d IN SELECT DISTINCT at FROM events LOOP PERFORM note('day'); COMMIT; END LOOP; END$$;
CREATE PROCEDURE backfill(n int) LANGUAGE plpgsql AS $$BEGIN LOOP
	UPDATE events SET kind = 'new' WHERE id IN (SELECT id FROM events WHERE kind IS NULL LIMIT n);
	EXIT WHEN NOT FOUND; COMMIT; END LOOP; END$$;
SQL

sub noted
{
	my ($what, $n) = @_;
	return "SELECT count(*) = " . ($n // 1) . " FROM done WHERE what = '$what'";
}

# Each shape is a name, a command, its outcome, and a query that is true afterward.
sub check_shapes
{
	for (@_)
	{
		my ($name, $command, $outcome, $effect) = @$_;
		$dba->query("SELECT jobq.schedule_sql('$name', '\@yearly', " . quoted($command) . ')');
		like(finished($dba->query("SELECT jobq.run_schedule('$name')")), qr/^\Q$outcome/, $name);
		is(sql($effect), 't', "$name: its effect");
	}
	return;
}

my $index = sql(q{SELECT pg_relation_filenode('events_pkey')});
my $events = q{FROM pg_class WHERE relname = 'events'};
check_shapes(
	[ 'statistics', 'SELECT stats()', 'completed|SELECT 1', noted('stats') ],
	[ 'rollup', 'select public.rollup();', 'completed|SELECT 1', noted('rollup') ],
	[ 'definer', 'SELECT * FROM partition_stats()', 'completed', noted('partition stats') ],
	[ 'argument', 'SELECT work(50)', 'completed', noted('work 50') ],
	[ 'export', 'SELECT export(current_date - 1)', 'completed', noted('export') ],
	[
		'partition', q{SELECT next_partition('readings', current_date + 1)},
		'completed', q{SELECT to_regclass('tomorrow') IS NOT NULL}
	],
	[
		'mover',
		'SELECT * FROM move(20)',
		'completed|SELECT 20',
		'SELECT count(*) = 20 FROM archive'
	],
	[
		'http', qq{\n  -- call the API\n  SELECT http_post(url := 'https://example.com',
			headers := '{"a": "b"}'::jsonb, body := jsonb_build_object('at', now())) AS request_id;\n},
		'completed', noted('https://example.com')
	],
	[
		'retention',
		'DELETE FROM sessions WHERE id > 900',
		'completed|DELETE 100',
		'SELECT count(*) = 900 FROM sessions'
	],
	[
		'expiry',
		q{UPDATE sessions SET kind = 'old' WHERE id <= 7},
		'completed|UPDATE 7',
		'SELECT count(kind) = 7 FROM sessions'
	],
	[
		'refresh',
		'REFRESH MATERIALIZED VIEW CONCURRENTLY totals',
		'completed|REFRESH MATERIALIZED VIEW',
		'SELECT n = 1 FROM totals'
	],
	[
		'loop', q{DO $$DECLARE t text; BEGIN
			FOREACH t IN ARRAY '{inbox,archive}'::text[] LOOP EXECUTE 'ANALYZE ' || t; END LOOP; END$$},
		'completed|DO', q{SELECT reltuples = 20 FROM pg_class WHERE relname = 'archive'}
	],
	[
		'snapshot',
		"INSERT INTO sizes SELECT relname, pg_total_relation_size(oid) $events",
		'completed|INSERT 1',
		'SELECT bytes > 0 FROM sizes'
	],
	[
		'timeout',
		q{SET statement_timeout = '100ms'; SELECT note('slow'), pg_sleep(600)},
		"dead|SQL command failed (SQLSTATE 57014)",
		noted('slow', 0)
	],
	[ 'procedure', 'CALL plain()', 'completed|CALL', noted('plain') ],
	[ 'action', q{CALL action(1, '{"k": "configured"}')}, 'completed', noted('configured') ],
	[ 'aggregation', q{CALL aggregate('sum')}, 'completed', noted('sum', 2) ],
	[ 'cursor', 'CALL by_day()', 'completed', noted('day', 10) ],
	[
		'backfill', 'CALL backfill(100)',
		'completed', 'SELECT count(kind) = 1000 AND count(DISTINCT xmin::text) = 10 FROM events'
	],
	[
		'batches', q{DO $$BEGIN LOOP DELETE FROM inbox WHERE id IN (SELECT id FROM inbox LIMIT 99);
			EXIT WHEN NOT FOUND; COMMIT; END LOOP; END$$},
		'completed', 'SELECT count(*) = 0 FROM inbox'
	],
	[ 'vacuum', 'VACUUM inbox', 'completed|VACUUM', q{SELECT pg_relation_size('inbox') = 0} ],
	[ 'freeze', 'VACUUM FREEZE ANALYZE events', 'completed', "SELECT reltuples = 1000 $events" ],
	[
		'reindex', 'REINDEX INDEX CONCURRENTLY events_pkey',
		'completed|REINDEX', "SELECT pg_relation_filenode('events_pkey') <> $index"
	]);

$dba->query(q{SELECT jobq.schedule_sql('frequent', '2 seconds', $$SELECT note('tick')$$)});
becomes(q{SELECT count(*) >= 2 FROM done WHERE what = 'tick'}, 'a schedule in seconds runs');

subtest pg_partman => sub {
	need_extension('pg_partman');
	sql(q{CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman;
		GRANT ALL ON SCHEMA partman TO dba; GRANT ALL ON ALL TABLES IN SCHEMA partman TO dba});
	my $type =
	  sql(q{SELECT extversion < '5' FROM pg_extension WHERE extname = 'pg_partman'}) eq 't'
	  ? 'native'
	  : 'range';
	$dba->query(
		qq{CREATE TABLE log (at timestamptz NOT NULL) PARTITION BY RANGE (at);
		SELECT partman.create_parent('public.log', 'at', p_type => '$type', p_interval => '1 day');
		INSERT INTO log VALUES (now())});
	for (
		[ 'maintenance', 'SELECT partman.run_maintenance(p_analyze := false)' ],
		[ 'maintenance_proc', 'CALL partman.run_maintenance_proc()' ])
	{
		my $partitions = q{FROM pg_inherits WHERE inhparent = 'log'::regclass};
		my $before = sql("SELECT count(*) $partitions");
		sql('UPDATE partman.part_config SET premake = premake + 2');
		check_shapes([ @$_, 'completed', "SELECT count(*) > $before $partitions" ]);
	}
	check_shapes(
		[
			'analyze', 'CALL partman.run_analyze()',
			'completed', q{SELECT reltuples = 1 FROM pg_class WHERE relname = 'log'}
		]);
};

is(sql(q{SELECT kind, key FROM jobq.problems() WHERE severity <> 'notice'}),
	'dead_schedule|timeout', 'only the command that timed out is a problem');
verify_ok($node);
server_alive_ok($node);
done_testing();
