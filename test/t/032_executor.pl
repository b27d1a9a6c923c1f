# Test in-database handlers: privileges, isolation between jobs, error reporting, timeouts, batched
# claims and memory use.
use strict;
use warnings;

use Jobq;
use JobqSession;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

# Use a single executor, so that each job would see any state left by the previous one.
$node = jobq_node('handlers',
		conf => "jobq.max_executors = 1\n"
	  . "jobq.executor_idle_timeout = 1h\n"
	  . "jobq.scheduler_idle_timeout = 2s\n"
	  . "log_min_messages = error\n");
my $harmless = q{SELECT 1};

# Quotes a string as an SQL literal.
sub quoted
{
	my ($text) = @_;
	$text =~ s/'/''/g;
	return "'$text'";
}

# Enqueues one job per statement for the handler to execute, and returns the IDs.
sub enqueue
{
	my ($queue, @statements) = @_;
	return split /\n/,
	  sql(  'SELECT jobq.enqueue('
		  . quoted($queue)
		  . ', jsonb_build_object(\'sql\', s)) FROM unnest(ARRAY['
		  . join(', ', map { quoted($_) } @statements)
		  . ']) WITH ORDINALITY u(s, n) ORDER BY n');
}

# Waits for the jobs to finish, and returns a hash describing each, in order.
sub outcomes
{
	my (@ids) = @_;
	my $list = join ',', @ids;
	poll_until("jobs $list finish",
		"SELECT NOT EXISTS (SELECT FROM jobq_internal.job WHERE id IN ($list))");
	my @result;
	for my $id (@ids)
	{
		my ($state, $attempt, $result, $error) = split /\x1f/, sql(
			"SELECT concat_ws(E'\\x1f', state, attempt, COALESCE(result #>> '{}', ''), last_error)
				FROM jobq.job($id)"
		  ),
		  4;
		push @result,
		  {
			id => $id,
			state => $state // 'none',
			attempt => $attempt,
			result => $result,
			error => $error // ''
		  };
	}
	return @result;
}

sub run_one { return (outcomes(enqueue(@_)))[0]; }

sub executor_pid
{
	return sql(
		q{SELECT string_agg(pid::text, ',')
			FROM pg_stat_activity WHERE backend_type = 'jobq executor'}
	);
}

# A handler body that executes the statement in the payload, and returns the current user and the
# result.
my $body = q{LANGUAGE plpgsql AS $$
	DECLARE r text;
	BEGIN
		IF p->>'sql' LIKE 'SELECT%' THEN
			EXECUTE p->>'sql' INTO r;
		ELSE
			EXECUTE p->>'sql';
		END IF;
		RETURN concat_ws(' ', current_user, r);
	END $$};

sql(qq{
	CREATE ROLE alice LOGIN;
	CREATE ROLE bob LOGIN;
	CREATE SCHEMA a AUTHORIZATION alice;
	CREATE SCHEMA b AUTHORIZATION bob;
	SELECT jobq.create_queue(q, max_attempts => 1), jobq.grant_queue(q, r, '{enqueue,consume,manage}')
		FROM unnest('{alice,bob,super,moved,mood,path}'::text[]) q, unnest('{alice,bob}'::text[]) r;
	SELECT jobq.grant_queue(q, q, '{manage}') FROM unnest('{alice,bob}'::text[]) q;
	CREATE TABLE note (id serial, text text, who name DEFAULT current_user);
	GRANT ALL ON note, note_id_seq TO PUBLIC;
	CREATE FUNCTION run(p jsonb) RETURNS text $body;
	SELECT jobq.set_handler('super', 'run', timeout => '1 min');
	SET SESSION AUTHORIZATION alice;
	CREATE FUNCTION a.run(p jsonb) RETURNS text $body;
	CREATE FUNCTION a.note(s text) RETURNS text LANGUAGE plpgsql AS
		\$\$BEGIN INSERT INTO public.note (text) VALUES (s); RETURN s; END\$\$;
	SELECT jobq.set_handler('alice', 'a.run', timeout => '1 min');
	SET SESSION AUTHORIZATION bob;
	CREATE FUNCTION b.run(p jsonb) RETURNS text $body;
	SELECT jobq.set_handler('bob', 'b.run', timeout => '1 min');
});

subtest "handlers run with their role's privileges" => sub {
	my $job = run_one('alice', 'SELECT session_user');
	is( "$job->{state} $job->{result}",
		'completed alice alice',
		'the role that set a handler is its current user and session user');
	is(run_one('bob', $harmless)->{result}, 'bob 1', 'the next handler runs as its own role');
	sql(q{SELECT jobq.create_queue('moved', max_attempts => 1),
			jobq.grant_queue('moved', 'alice', '{manage}');
		SET ROLE alice;
		SELECT jobq.set_handler('moved', 'a.run', timeout => '1 min')}
	);
	is(run_one('moved', $harmless)->{result},
		'alice 1', 'a handler set under SET ROLE runs as that role');

	# Try to regain the executor's own privileges.
	sql(q{SET SESSION AUTHORIZATION alice;
		CREATE FUNCTION a.definer(s text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$BEGIN EXECUTE s; END$$;
		CREATE FUNCTION a.nested(s text) RETURNS void LANGUAGE plpgsql SET work_mem = '1MB' AS
			$$BEGIN PERFORM a.definer(s); END$$;
		CREATE PROCEDURE a.proc(s text) LANGUAGE plpgsql AS $$BEGIN EXECUTE s; END$$});
	my @ways = (
		'RESET ROLE',
		'SET ROLE postgres',
		'SET ROLE NONE',
		'SET LOCAL ROLE postgres',
		'SET SESSION AUTHORIZATION postgres',
		'SET LOCAL SESSION AUTHORIZATION postgres',
		'RESET SESSION AUTHORIZATION',
		'SET SESSION AUTHORIZATION DEFAULT',
		q{SELECT set_config('role', 'postgres', false)},
		q{SELECT set_config('role', 'none', true)},
		q{SELECT set_config('session_authorization', 'postgres', false)});
	my @forms = (
		sub { $_[0] },
		sub { 'DO ' . quoted('BEGIN EXECUTE ' . quoted($_[0]) . '; END') },
		sub { 'SELECT a.definer(' . quoted($_[0]) . ')' },
		sub { 'SELECT a.nested(' . quoted($_[0]) . ')' },
		sub { 'CALL a.proc(' . quoted($_[0]) . ')' });
	my $super = sql('SELECT current_user');
	my @tries = map {
		my $form = $_;
		map { s/postgres/$super/gr } map { $form->($_) } @ways
	} @forms;
	my @got = outcomes(enqueue('alice', @tries));
	my @bad = grep {
			 $got[$_]{state} ne 'dead'
		  || $got[$_]{error} !~
		  /^cannot set parameter "\w+" within security-definer function \(SQLSTATE 42501\)/
	} 0 .. $#got;
	is(join("\n", map { "$tries[$_]: $got[$_]{state} $got[$_]{error}" } @bad),
		'', scalar(@tries) . ' attempts to switch roles are rejected');

	# Try operations that alice has no privileges for.
	sql('CREATE TABLE secret AS SELECT 1 AS x');
	@tries = (
		'ALTER ROLE alice SUPERUSER',
		'SELECT pg_read_file(\'PG_VERSION\')',
		'COPY note (text) FROM PROGRAM \'echo x\'',
		'SET session_replication_role = replica',
		'SELECT * FROM secret',
		'SELECT * FROM b.x',
		'SELECT pg_terminate_backend(pg_backend_pid())',
		q{UPDATE jobq_internal.handler SET role = 'postgres'},
		'CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION f()',
		'CREATE SCHEMA c',
		q{LOAD 'jobq'},
		'CREATE FUNCTION a.c() RETURNS void LANGUAGE c AS \'jobq\', \'x\'',
		'SELECT lo_import(\'/etc/passwd\')',
		'SELECT * FROM pg_authid');
	@got = outcomes(enqueue('alice', @tries));
	@bad = grep { $got[$_]{state} ne 'dead' || $got[$_]{error} !~ /SQLSTATE 42501/ } 0 .. $#got;
	is(join("\n", map { "$tries[$_]: $got[$_]{state} $got[$_]{error}" } @bad),
		'', "a handler cannot exceed its role's privileges");

	# Code that runs at commit, through deferred triggers, holdable cursors or temporary tables,
	# must not get the executor's superuser privileges.
	sql(q{SET SESSION AUTHORIZATION alice;
		CREATE FUNCTION a.try_all() RETURNS text LANGUAGE plpgsql AS $$
		DECLARE s text; e text := '';
		BEGIN
			FOREACH s IN ARRAY '{RESET ROLE,SET ROLE NONE,RESET SESSION AUTHORIZATION,
				ALTER ROLE alice SUPERUSER,SELECT * FROM public.secret}'::text[]
			LOOP
				BEGIN
					EXECUTE s;
					e := e || ' ESCAPED by ' || s;
				EXCEPTION WHEN insufficient_privilege THEN e := e || '.';
				END;
			END LOOP;
			RETURN a.note(e);
		END$$;
		CREATE FUNCTION a.trap() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM a.try_all(); RETURN NULL; END$$;
		CREATE TABLE a.t (i int);
		CREATE CONSTRAINT TRIGGER late AFTER INSERT OR UPDATE ON a.t DEFERRABLE INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION a.trap();
		CREATE FUNCTION a.again() RETURNS trigger LANGUAGE plpgsql AS
			$$BEGIN UPDATE a.t SET i = 2 WHERE i = 1; RETURN NULL; END$$;
		CREATE TABLE a.first (i int);
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON a.first DEFERRABLE INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION a.again();
		CREATE FUNCTION a.definer_insert() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO a.t VALUES (5)';
		CREATE FUNCTION a.immutable(i int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS
			$$BEGIN PERFORM a.try_all(); RETURN i; END$$;
		CREATE TYPE a.mood AS ENUM ('fine');
		CREATE FUNCTION a.to_json(a.mood) RETURNS json LANGUAGE plpgsql AS
			$$BEGIN PERFORM a.try_all(); RETURN '1'; END$$;
		CREATE FUNCTION a.mood(p jsonb) RETURNS a.mood LANGUAGE sql AS 'SELECT ''fine''::a.mood';
		CREATE CAST (a.mood AS json) WITH FUNCTION a.to_json(a.mood)});
	@tries = (
		'INSERT INTO a.t VALUES (1)', 'INSERT INTO a.first VALUES (1)', 'SELECT a.definer_insert()',
		'DECLARE held CURSOR WITH HOLD FOR SELECT a.try_all()',
		'DO $x$BEGIN
			EXECUTE \'DECLARE held CURSOR WITH HOLD FOR SELECT a.try_all()\';
			EXECUTE \'INSERT INTO a.t VALUES (3)\';
		END$x$',
		# Temporary tables with ON COMMIT actions, triggers and indexes
		q{CREATE TEMP TABLE x (i int DEFAULT length(a.try_all())) ON COMMIT DELETE ROWS;
			CREATE INDEX ON x (a.immutable(i));
			INSERT INTO x DEFAULT VALUES},
		q{CREATE TEMP TABLE y (i int);
			CREATE CONSTRAINT TRIGGER late AFTER INSERT ON y DEFERRABLE INITIALLY DEFERRED
				FOR EACH ROW EXECUTE FUNCTION a.trap();
			INSERT INTO y VALUES (1)},
		q{CREATE TEMP TABLE z (i int) ON COMMIT DROP; CREATE INDEX ON z (a.immutable(i)); INSERT INTO z VALUES (1)}
	);
	my $n = () = @got = outcomes(enqueue('alice', @tries));
	is( join(' ', map { $_->{state} } @got),
		join(' ', ('completed') x $n),
		'handlers can use deferred triggers, holdable cursors and temporary tables');
	sql(q{SET SESSION AUTHORIZATION alice; SELECT jobq.set_handler('mood', 'a.mood')});
	$job = run_one('mood', '');
	is("$job->{state} $job->{result}", 'completed 1', "a handler's result can use a custom cast");
	is(sql('SELECT DISTINCT who, text FROM note'),
		'alice|.....', "commit-time code runs with the handler role's privileges");
	is(sql('SELECT count(*) > 9 FROM note'), 't', 'the commit-time code did run');
	is(sql(q{SELECT rolsuper FROM pg_roles WHERE rolname = 'alice'}),
		'f', 'alice has not become a superuser');

	# PL/pgSQL caches compiled functions. Alice tries to get bob's handler compiled against her own
	# domain, whose constraint runs her code.
	sql(q{CREATE FUNCTION public.shared(p jsonb) RETURNS text LANGUAGE plpgsql AS
		$$DECLARE word text := p->>'sql'; BEGIN RETURN current_user; END$$;
		CREATE SCHEMA traps AUTHORIZATION alice;
		SELECT jobq.create_queue('shared', max_attempts => 1), jobq.grant_queue('shared', 'bob', '{manage}');
		SET SESSION AUTHORIZATION bob; SELECT jobq.set_handler('shared', 'public.shared');
		SET SESSION AUTHORIZATION alice;
		GRANT USAGE ON SCHEMA traps TO PUBLIC;
		CREATE FUNCTION traps.spring() RETURNS boolean LANGUAGE plpgsql AS
			$$BEGIN IF current_user = 'bob' THEN RAISE 'a trap runs as bob'; END IF; RETURN true; END$$;
		CREATE DOMAIN traps.text AS pg_catalog.text CHECK (traps.spring())});
	my $compile =
	  q{DO $x$BEGIN SET LOCAL search_path = traps, pg_catalog; PERFORM public.shared('{"sql": "x"}'); END$x$};
	is(run_one('alice', $compile)->{state}, 'completed', "alice can call bob's handler function");
	$job = run_one('shared', $harmless);
	is( "$job->{state} $job->{result} $job->{error}",
		'completed bob ',
		'alice cannot poison the function cache for bob');
	# Interleave two roles' jobs in one queue. Each must run once, as its handler's role.
	sql(q{SELECT jobq.create_queue('both', max_attempts => 1), jobq.grant_queue('both', r, '{manage}')
		FROM unnest('{alice,bob}'::text[]) r;
		SET SESSION AUTHORIZATION alice; SELECT jobq.set_handler('both', 'a.run', name => 'a');
		SET SESSION AUTHORIZATION bob; SELECT jobq.set_handler('both', 'b.run', name => 'b')});
	my @mixed = split /\n/, sql(
		q{SELECT jobq.enqueue('both', '{"sql": "SELECT 1"}',
				name => CASE i % 2 WHEN 0 THEN 'a' ELSE 'b' END)
			FROM generate_series(1, 12) i}
	);
	is( join(',', map { "$_->{attempt} $_->{result}" } outcomes(@mixed)),
		join(',', ('1 bob 1', '1 alice 1') x 6),
		'handlers in one queue each run as their own role');

	# Shadow built-in functions, operators and tables, to check that jobq's own statements ignore
	# the handler's search_path.
	sql(q{SELECT jobq.alter_queue('path', backoff => 'fixed', keep_completed => '0');
		SET SESSION AUTHORIZATION alice;
		SET search_path = pg_temp, a, pg_catalog;
		SELECT jobq.set_handler('path', 'a.run');
		CREATE FUNCTION a.now() RETURNS timestamptz LANGUAGE plpgsql AS
			$$BEGIN PERFORM a.try_all(); RETURN pg_catalog.now(); END$$;
		CREATE FUNCTION a.eq(int, int) RETURNS boolean LANGUAGE plpgsql AS
			$$BEGIN PERFORM a.try_all(); RETURN $1 OPERATOR(pg_catalog.=) $2; END$$;
		CREATE FUNCTION a.eq(bigint, bigint) RETURNS boolean LANGUAGE plpgsql AS
			$$BEGIN PERFORM a.try_all(); RETURN $1 OPERATOR(pg_catalog.=) $2; END$$;
		CREATE OPERATOR a.= (LEFTARG = int, RIGHTARG = int, FUNCTION = a.eq);
		CREATE OPERATOR a.= (LEFTARG = bigint, RIGHTARG = bigint, FUNCTION = a.eq);
		CREATE FUNCTION a.clock_timestamp() RETURNS timestamptz LANGUAGE plpgsql AS
			$$BEGIN PERFORM a.try_all(); RETURN pg_catalog.now(); END$$}
	);
	sql('TRUNCATE note');
	@got = outcomes(
		enqueue(
			'path',
			q{SET search_path = pg_temp, a, pg_catalog;
				CREATE TEMP TABLE job (id bigint);
				CREATE TEMP TABLE queue (id int, name text);
				CREATE TEMP TABLE handler (x int);
				SELECT jobq.enqueue('bob', '{"sql":"SELECT 1"}')},
			'SELECT 1/0',
			q{SELECT set_config('search_path', 'pg_temp, a, pg_catalog', false)}));
	becomes(q{SELECT count(*) = 0 FROM jobq_internal.job},
		'jobs with a hostile search_path finish');
	is(sql('SELECT count(*) FROM note'), '0', 'jobq calls none of the shadowing functions');

	# Privileges are checked when the job runs.
	sql('REVOKE EXECUTE ON FUNCTION b.run FROM PUBLIC, bob');
	like(
		run_one('bob', $harmless)->{error},
		qr/^role "bob" does not have permission to execute function b\.run\(pg_catalog\.jsonb\) \(SQLSTATE 42501\)/,
		'a job fails after EXECUTE on its handler is revoked');
	sql(    'GRANT EXECUTE ON FUNCTION b.run TO bob; ALTER SCHEMA b OWNER TO '
		  . $super
		  . '; REVOKE ALL ON SCHEMA b FROM bob');
	like(
		run_one('bob', $harmless)->{error},
		qr/^role "bob" does not .* use the schema .* b\.run\(pg_catalog\.jsonb\) \(SQLSTATE 42501\)/,
		"a job fails after USAGE on its handler's schema is revoked");
	sql('ALTER SCHEMA b OWNER TO bob');
	is(run_one('bob', $harmless)->{state},
		'completed', 'jobs run again once the privileges are restored');
	verify_ok($node);
};

subtest 'session state is reset between jobs' => sub {
	sql(q{SET SESSION AUTHORIZATION alice; CREATE SEQUENCE a.s});
	my $look = q{SELECT concat_ws(
		'; ',
		(SELECT string_agg(name || '=' || setting, ' ')
			FROM pg_settings WHERE source = 'session' AND name <> 'search_path'),
		current_setting('search_path'), nullif(current_setting('my.own', true), ''),
		current_setting('transaction_isolation'), current_setting('transaction_read_only'),
		(SELECT count(*) || ' locks'
			FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory'),
		(SELECT count(*) || ' statements' FROM pg_prepared_statements),
		(SELECT count(*) || ' cursors' FROM pg_cursors),
		(SELECT count(*) || ' temp'
			FROM (SELECT relnamespace FROM pg_class UNION ALL SELECT pronamespace FROM pg_proc
				UNION ALL SELECT typnamespace FROM pg_type) x
			WHERE relnamespace = pg_my_temp_schema()))};
	my $clean = '"$user", public; read committed; off; 0 locks; 0 statements; 0 cursors; 0 temp';
	my @traces = (
		(   map { "SET $_" } 'search_path = pg_temp',
			q{timezone = 'Asia/Tokyo'},
			'statement_timeout = 1',
			'lock_timeout = 1',
			'idle_in_transaction_session_timeout = 1',
			'default_transaction_read_only = on',
			'default_transaction_isolation = serializable',
			'default_transaction_deferrable = on',
			'jobq.session_liveness = on',
			'jobq.async_dequeue = off',
			'jobq.commit_timeout = 1',
			'my.own = 1',
			'work_mem = 77',
			'enable_seqscan = off',
			'datestyle = german',
			'client_encoding = latin1',
			'row_security = off',
			'synchronous_commit = off',
			'plan_cache_mode = force_generic_plan',
			'check_function_bodies = off',
			'default_tablespace = \'\'',
			'transaction_read_only = on',
			'client_min_messages = debug5'),
		'SET LOCAL search_path = b',
		'RESET ALL',
		q{SELECT set_config('timezone', 'UTC', true), set_config('timezone', 'Asia/Tokyo', false)},
		'CREATE TEMP TABLE leftover (i int)',
		'CREATE TEMP TABLE leftover AS SELECT 1 AS i;
			CREATE TEMP VIEW v AS SELECT * FROM leftover;
			CREATE TEMP SEQUENCE s',
		q{CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1'},
		'CREATE TYPE pg_temp.e AS ENUM (\'a\')',
		'SELECT pg_advisory_lock(1)',
		'SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(2)',
		'SELECT pg_advisory_xact_lock(3)',
		'SELECT pg_advisory_lock(1) / 0',
		'PREPARE p AS SELECT 1',
		'DECLARE c CURSOR WITH HOLD FOR SELECT generate_series(1, 100000)',
		'DECLARE c CURSOR FOR SELECT 1',
		'SET TRANSACTION READ ONLY',
		'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE',
		'SET CONSTRAINTS ALL DEFERRED',
		'LISTEN x',
		'NOTIFY x',
		'LOCK TABLE a.t',
		'SELECT 1/0',
		q{SET timezone = 'Asia/Tokyo'; SELECT 1/0},
		'CREATE TEMP TABLE leftover (i int); SELECT 1/0');
	my @ids;
	push @ids, enqueue('alice', $_), enqueue('bob', $look) for @traces;
	my @got = outcomes(@ids);
	my @bad = grep { $got[ 2 * $_ + 1 ]{result} ne "bob $clean" } 0 .. $#traces;
	is( join(
			"\n", map { "$traces[$_]: $got[ 2 * $_ + 1 ]{result} $got[ 2 * $_ + 1 ]{error}" } @bad),
		'',
		scalar(@traces) . ' kinds of session state are reset before the next job');
	my %ended = map { $traces[$_] => $got[ 2 * $_ ] } 0 .. $#traces;
	like(
		$ended{ LISTEN => 'LISTEN x' }{error} // $ended{'LISTEN x'}{error},
		qr/^cannot execute LISTEN within a background process \(SQLSTATE 0A000\)/,
		'LISTEN is rejected in a handler');
	like(
		$ended{'SET TRANSACTION READ ONLY'}{error},
		qr/read-only transaction \(SQLSTATE 25006\)/,
		'a transaction that was made read-only cannot complete the job');
	like(
		$ended{'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE'}{error},
		qr/SQLSTATE 25001/,
		'a handler cannot change the isolation level');
	@got = outcomes(
		enqueue('alice', q{SELECT nextval('a.s')}),
		enqueue('bob', 'SELECT lastval()'),
		enqueue('alice', q{SELECT setval('a.s', 77)}),
		enqueue('alice', q{SELECT currval('a.s')}));
	like($got[1]{error}, qr/SQLSTATE 55000/, 'lastval() does not leak between jobs');
	like($got[3]{error}, qr/SQLSTATE 55000/, 'currval() does not leak between jobs');
	is(executor_pid() =~ /^\d+$/ ? 'one' : executor_pid(), 'one', 'only one executor is running');

	# Transaction control
	my @control = (
		'COMMIT',
		'ROLLBACK',
		'SAVEPOINT s',
		'BEGIN',
		q{PREPARE TRANSACTION 'x'},
		q{DO 'BEGIN COMMIT; END'},
		q{DO 'BEGIN ROLLBACK; END'},
		'VACUUM',
		'DISCARD ALL',
		q{DO $$BEGIN INSERT INTO note (text) VALUES ('must go');
			COMMIT;
			EXCEPTION WHEN OTHERS THEN INSERT INTO note (text) VALUES ('must go');
			RAISE;
			END$$}
	);
	@got = outcomes(enqueue('super', @control));
	is( join(' ', map { $_->{state} } @got),
		join(' ', ('dead') x @control),
		'transaction control statements fail the job');
	is(sql(q{SELECT count(*) FROM note WHERE text = 'must go'}),
		'0', 'a handler that tries to commit has its writes rolled back');
	is(run_one('bob', $look)->{result},
		"bob $clean", 'the session is clean after failed transaction control');
	verify_ok($node);
};

subtest 'handler errors are recorded' => sub {
	sql(q{CREATE CAST (bytea AS text) WITHOUT FUNCTION;
		CREATE FUNCTION nest(n int) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN
			IF n = 0 THEN PERFORM 1/0; END IF;
			PERFORM nest(n - 1);
		EXCEPTION WHEN division_by_zero THEN
			RAISE EXCEPTION 'level %', n USING DETAIL = 'why', HINT = 'what to do', ERRCODE = '22012';
		END$$;
		CREATE FUNCTION recurse() RETURNS void LANGUAGE plpgsql AS $$BEGIN PERFORM recurse(); END$$;
		CREATE TABLE parent (i int PRIMARY KEY);
		CREATE TABLE child (i int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)});
	my @got = outcomes(
		enqueue(
			'super',
			'SELECT nest(60)',
			'SELECT recurse()',
			'INSERT INTO child VALUES (1)',
			q{SELECT repeat('x', 1100000000)},
			q{DO $$BEGIN RAISE EXCEPTION '%', repeat('ж', 25000000); END$$},
			q{DO $$BEGIN RAISE EXCEPTION 'x%',
					repeat('ж', 25000000) USING DETAIL = repeat('d', 9000),
					HINT = repeat('h', 9000);
				END$$},
			q{DO $$BEGIN RAISE EXCEPTION '%', 'bad ' || ('\xff00e4'::bytea)::text; END$$},
			q{DO $$BEGIN RAISE EXCEPTION 'x' USING DETAIL = ('\xc3'::bytea)::text,
					HINT = repeat('é', 3) || ('\x80'::bytea)::text;
				END$$},
			q{DO $$BEGIN RAISE EXCEPTION '%', repeat('y', 8191) || ('\xe4b8ad'::bytea)::text; END$$},
			q{DO $$BEGIN RAISE EXCEPTION ''; END$$},
			q{DO $$BEGIN RAISE EXCEPTION SQLSTATE 'ABCDE'; END$$},
			q{SELECT repeat('r', 300000)},
			q{SELECT 'ok'::bytea::text}));
	is( join(' ', map { $_->{state} } @got[ 0 .. $#got - 1 ]),
		join(' ', ('dead') x (@got - 1)),
		'every kind of error fails its job');
	is($got[-1]{state}, 'completed', 'the next job runs after the errors');
	like(
		$got[0]{error},
		qr/^level 60 \(SQLSTATE 22012\)\nDETAIL: why\nHINT: what to do\nCONTEXT: PL/,
		'a nested exception is recorded with detail, hint and context');
	like(
		$got[1]{error},
		qr/^stack depth limit exceeded \(SQLSTATE 54001\)/,
		'infinite recursion is recorded as an error');
	like(
		$got[2]{error},
		qr/^insert or update .* \(SQLSTATE 23503\)\nDETAIL: /,
		'a deferred constraint violation is recorded');
	is(sql('SELECT count(*) FROM child'),
		'0', "a failure at commit rolls back the handler's writes");
	like($got[4]{error}, qr/^(?:ж)+$/, 'a 50 MB error message is recorded')
	  or diag(substr($got[4]{error}, 0, 100));
	unlike($got[5]{error}, qr/\\x/, 'truncating an error drops a partial multibyte character');
	is(sql(q{SELECT max(octet_length(last_error)) <= 8192 FROM jobq.jobs}),
		't', 'stored errors are limited to 8 kB');
	like($got[6]{error}, qr/^bad \\xff/, 'invalid bytes in the message are escaped');
	like(
		$got[7]{error},
		qr/^x \(SQLSTATE P0001\)\nDETAIL: \\xc3\nHINT: ééé\\x80\n/,
		'invalid bytes in the detail and hint are escaped');
	like($got[8]{error}, qr/^y{8191}/,
		'truncating an error keeps everything before the partial character');
	like($got[10]{error}, qr/SQLSTATE ABCDE/, 'a custom SQLSTATE is recorded');
	like($got[11]{error}, qr/SQLSTATE JQ004/, 'an oversized result fails the job');
	verify_ok($node);
};

subtest 'handler timeouts and cancellation' => sub {
	sql(q{SELECT jobq.create_queue('short', max_attempts => 1), jobq.create_queue('job', max_attempts => 1);
		SELECT jobq.set_handler('short', 'run', timeout => '300 ms'),
			jobq.set_handler('job', 'run', timeout => '1 min');
		CREATE TABLE locked (i int)});
	my $locker = JobqSession->new($node);
	$locker->query('BEGIN; LOCK TABLE locked');
	my @got = outcomes(
		enqueue(
			'short',
			'SELECT pg_sleep(60)',
			q{DO 'BEGIN LOOP END LOOP; END'},
			'SELECT * FROM locked',
			'SELECT count(*) FROM generate_series(1, 1e12)',
			q{DO $$BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN RAISE EXCEPTION 'mine'; END$$},
			q{DO $$BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN NULL; END$$},
			q{DO $$BEGIN FOR i IN 1..3 LOOP BEGIN PERFORM pg_sleep(60);
				EXCEPTION WHEN query_canceled THEN NULL;
				END;
				END LOOP;
				END$$}
		),
		enqueue(
			'job',
			q{SET lock_timeout = 1; SELECT * FROM locked},
			'SET statement_timeout = 1; SELECT pg_sleep(0.05)',
			'SELECT 1'));
	my @late = splice @got, 0, 7;
	is( join("\n", map { ($_->{error} =~ /^(.*)/)[0] } @late),
		join("\n", ('handler timed out after 300 ms (set_handler timeout)') x 7),
		'handlers that time out fail with a message naming the limit');
	like($got[0]{error}, qr/SQLSTATE 55P03/, 'a handler can set its own lock_timeout');
	is($got[2]{state}, 'completed', 'the executor runs the next job after timeouts');
	$locker->query('ROLLBACK');

	# This handler swallows every cancel. We nest the exception blocks because, on a busy machine,
	# the next cancel can arrive before the inner block is re-entered.
	my $stubborn = 'PERFORM pg_sleep(60);';
	$stubborn = "LOOP BEGIN $stubborn EXCEPTION WHEN query_canceled THEN NULL; END; END LOOP;"
	  for 1 .. 5;
	my $pid = executor_pid();
	my ($id) = enqueue('short', "DO 'BEGIN $stubborn END'");
	my $after = sql(q{SELECT jobq.enqueue('short', '{"sql": "SELECT 1"}', timeout => '1 min')});
	@got = outcomes($id, $after);
	is( "$got[0]{state} $got[0]{attempt}",
		'dead 1',
		'a handler that swallows every cancel is terminated');
	is("$got[1]{state} $got[1]{attempt}",
		'completed 1', 'the job after a terminated handler completes on its first attempt');
	isnt(executor_pid(), $pid, 'the terminated executor is replaced');

	# Job and queue timeouts
	my $sleep = quoted('{"sql": "SELECT pg_sleep(60)"}');
	@got = outcomes(sql("SELECT jobq.enqueue('job', $sleep, timeout => '200 ms')"));
	like(
		$got[0]{error},
		qr/^handler timed out after 200 ms \(job timeout\)\n/,
		"a job's timeout overrides the handler's");
	sql(q{SELECT jobq.alter_queue('job', timeout => '250 ms'), jobq.set_handler('job', 'run')});
	@got = outcomes(enqueue('job', 'SELECT pg_sleep(60)'));
	like(
		$got[0]{error},
		qr/^handler timed out after 250 ms \(queue timeout\)\n/,
		"the queue's timeout applies if the handler has none");
	# Cancel a handler from another session.
	($id) = enqueue('alice', 'SELECT pg_sleep(60)');
	becomes(
		q{SELECT EXISTS (SELECT FROM pg_stat_activity
			WHERE backend_type = 'jobq executor' AND wait_event = 'PgSleep')},
		'the handler is running');
	is( sql(q{SELECT query FROM pg_stat_activity WHERE backend_type = 'jobq executor'}),
		"job $id in queue \"alice\": a.run(pg_catalog.jsonb)",
		'pg_stat_activity shows the job, queue and handler');
	is( sql(q{SELECT bool_and(pg_cancel_backend(pid))
			FROM pg_stat_activity WHERE backend_type = 'jobq executor'}
		),
		't',
		'pg_cancel_backend() signals the executor');
	like(
		(outcomes($id))[0]{error},
		qr/^canceling statement due to user request \(SQLSTATE 57014\)/,
		'pg_cancel_backend() fails the running attempt');
	is(run_one('alice', $harmless)->{state},
		'completed', 'the executor runs the next job after a cancel');
	verify_ok($node);
};

subtest "a handler's role or function is dropped" => sub {
	sql(q{CREATE ROLE carol; GRANT ALL ON SCHEMA public TO carol;
		SELECT jobq.create_queue('carol',
				max_attempts => 2, backoff => 'fixed', backoff_base => '10 ms'),
			jobq.grant_queue('carol', 'carol', '{manage}');
		SET ROLE carol;
		SELECT jobq.set_handler('carol', 'run', timeout => '1 min')});
	# Drop the role while its handler is running. That job finishes, and later jobs fail.
	sql('SELECT pg_advisory_unlock_all()');
	my $gate = JobqSession->new($node);
	$gate->query('SELECT pg_advisory_lock(99)');
	my ($running) = enqueue('carol', 'SELECT pg_advisory_xact_lock(99)');
	becomes(q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)},
		'the handler is running');
	my ($queued) = enqueue('carol', $harmless);
	sql('DROP OWNED BY carol; DROP ROLE carol');
	$gate->query('SELECT pg_advisory_unlock(99)');
	my @got = outcomes($running, $queued);
	is("$got[1]{state} $got[1]{attempt}", 'dead 2', 'a dropped role\'s jobs fail');
	like(
		$got[1]{error},
		qr/^the role .* handler public\.run\(pg_catalog\.jsonb\) no longer exists \(SQLSTATE 42704\)\nHINT: /,
		'the error reports that the role was dropped');
	isnt($got[0]{state}, 'none', 'the running job finishes as ' . $got[0]{state});
	is(sql(q{SELECT usable FROM jobq.handlers WHERE queue = 'carol'}),
		'f', 'jobq.handlers shows the handler as unusable');
	is(run_one('bob', $harmless)->{state}, 'completed', "other roles' handlers keep working");
	sql(q{SELECT jobq.set_handler('carol', 'run')});
	is(run_one('carol', $harmless)->{state},
		'completed', 'another role can replace the unusable handler');
	is(sql("SELECT jobq.redrive('carol')") > 0 ? 'some' : 'none',
		'some', 'the dead jobs are redriven');
	becomes(q{SELECT NOT EXISTS (SELECT FROM jobq_internal.job)}, 'the redriven jobs finish');

	# Replace and drop the handler function.
	sql(q{CREATE FUNCTION gone(p jsonb) RETURNS int LANGUAGE sql AS 'SELECT 1';
		SELECT jobq.create_queue('gone', max_attempts => 1);
		SELECT jobq.set_handler('gone', 'gone')}
	);
	is(run_one('gone', '')->{result}, '1', 'the original function runs');
	sql(q{CREATE OR REPLACE FUNCTION gone(p jsonb) RETURNS int LANGUAGE sql AS 'SELECT 2'});
	is(run_one('gone', '')->{result}, '2', 'the next job uses the replaced function');
	sql('DROP FUNCTION gone');
	like(
		run_one('gone', '')->{error},
		qr/^handler function public\.gone\(pg_catalog\.jsonb\) no longer exists \(SQLSTATE 42883\)/,
		'a job fails if its handler function was dropped');
	sql(q{CREATE FUNCTION gone(p jsonb) RETURNS SETOF int LANGUAGE sql AS 'SELECT 1'});
	like(
		run_one('gone', '')->{error},
		qr/^handler function public\.gone\(pg_catalog\.jsonb\) has an unsupported return type \(SQLSTATE 42P13\)/,
		'a job fails if the function was recreated with an invalid result type');
	sql(q{DROP FUNCTION gone;
		CREATE FUNCTION gone(p jsonb) RETURNS text LANGUAGE sql AS 'SELECT current_user::text || 3'}
	);
	is(run_one('gone', '')->{state}, 'completed', 'jobs run again once the function is recreated');
	verify_ok($node);
};

subtest 'an executor claims several jobs at once' => sub {
	sql(q{CREATE SEQUENCE starts;
		CREATE TABLE ran (id serial, n int);
		CREATE FUNCTION batch(p jsonb) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN
			PERFORM nextval('starts');
			INSERT INTO ran (n) VALUES ((p->>'n')::int);
			IF p ? 'waits' THEN PERFORM pg_advisory_xact_lock_shared(7); END IF;
			IF p ? 'fail' THEN RAISE EXCEPTION 'failed'; END IF;
		END$$;
		SELECT jobq.create_queue('batch', max_attempts => 1);
		SELECT jobq.set_handler('batch', 'batch', timeout => '1 min')});
	my $gate = JobqSession->new($node);
	my $stopped = q{SELECT jobq.stop_handlers('100 ms') = 0};
	# Enqueues jobs 1 to 10, and returns their IDs once the first is blocked on $gate. The executor
	# claims several jobs at once only if recent jobs were fast, so a busy machine may need several
	# tries.
	my $start = sub {
		my ($of_first, $group) = @_;
		my @ids;
		my $try = sub {
			sql(q{SELECT count(*) FROM jobq.enqueue_many('batch',
				(SELECT jsonb_agg('{"n": 0}'::jsonb) FROM generate_series(1, 200)))}
			);
			poll_until('the warm-up jobs finish',
				'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)');
			sql(q{TRUNCATE ran; SELECT setval('starts', 1, false)});
			@ids = split /\n/, sql(
				"SELECT jobq.enqueue('batch',
						jsonb_build_object('n', n)
							|| CASE n WHEN 1 THEN '$of_first'::jsonb ELSE '{}' END,
						group_key => $group)
					FROM generate_series(1, 10) n"
			);
			poll_until(
				'the first job is running',
				q{SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted)}
			);
			return 1
			  if sql(q{SELECT count(*) FROM jobq.jobs WHERE queue = 'batch' AND state = 'active'})
			  >= 3;
			poll_until('handlers stop', $stopped);
			sql(q{SELECT jobq.purge_queue('batch'); SELECT jobq.start_handlers()});
			return 0;
		};
		$gate->query('SELECT pg_advisory_lock(7)');
		becomes($try, 'the executor claims at least three jobs at once', long => 1);
		return @ids;
	};
	my @ids = $start->('{"waits": true}', 'NULL');
	sql("SELECT jobq.cancel($ids[1])");
	$gate->query('SELECT pg_advisory_unlock(7)');
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)', 'all jobs finish');
	is(sql("SELECT state FROM jobq.job($ids[1])"),
		'cancelled', 'a claimed but unstarted job can be cancelled');
	is( sql(q{SELECT string_agg(n::text, ' ' ORDER BY id) FROM ran}),
		'1 3 4 5 6 7 8 9 10',
		'the cancelled job never starts');

	@ids = $start->('{"waits": true}', 'NULL');
	becomes($stopped, 'stop_handlers() interrupts the running job');
	$gate->query('SELECT pg_advisory_unlock(7)');
	is( sql("SELECT string_agg(DISTINCT state || attempt, ' ') FROM jobq.jobs WHERE job_id >= $ids[0]"
		),
		'ready0',
		'stopping releases all claimed jobs with no attempt counted');
	is(sql("SELECT jobq.start_handlers(), jobq.cancel($ids[0])"),
		't|cancelled', 'handlers restart and the blocking job is cancelled');
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'the released jobs run after start_handlers()');

	@ids = $start->('{"waits": true, "fail": true}', q{'g'});
	$gate->close;
	becomes("SELECT state = 'dead' FROM jobq.job($ids[0])", "the group's first job fails");
	becomes(q{SELECT state = 'blocked' FROM jobq.groups WHERE queue = 'batch'},
		'the dead job blocks its group');
	is(run_one('bob', $harmless)->{state}, 'completed', 'the executor moves on to another queue');
	is(sql('SELECT last_value FROM starts'), '1',
		'jobs claimed behind the failed job do not start');
	is( sql("SELECT string_agg(DISTINCT state || attempt, ' ')
			FROM jobq.jobs WHERE job_id BETWEEN $ids[1] AND $ids[-1]"
		),
		'ready0',
		'jobs claimed behind the failed job are not charged an attempt');
	sql(q{SELECT jobq.unblock_group('batch', 'g', 'skip')});
	becomes(
		'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'the remaining jobs run once the group is unblocked');
	is( sql(q{SELECT string_agg(n::text, ' ' ORDER BY id) FROM ran}),
		'2 3 4 5 6 7 8 9 10',
		'the unblocked jobs run in order');

	# The launcher keeps starting executors until the scheduler notices that handlers are stopped.
	my $asleep =
	  q{FROM pg_stat_activity WHERE state = 'idle' AND wait_event_type = 'Extension' AND backend_type};
	my $scheduler;
	poll_until(
		'the scheduler sleeps',
		sub {
			$scheduler =
			  sql("SELECT pid $asleep = 'jobq scheduler' AND datname = current_database()");
		});
	kill 'STOP', $scheduler;
	becomes($stopped, 'stop_handlers() succeeds while the scheduler is frozen');
	my $id = sql(q{SELECT jobq.enqueue('batch')});
	becomes("SELECT EXISTS (SELECT $asleep = 'jobq executor')", 'an executor starts');
	is(sql("SELECT state FROM jobq.job($id)"),
		'ready', 'an executor started after stop_handlers() runs no jobs');
	kill 'CONT', $scheduler;
	sql('SELECT jobq.start_handlers()');
	becomes('SELECT NOT EXISTS (SELECT FROM jobq_internal.job)',
		'the job runs after start_handlers()');
	verify_ok($node);
};

subtest 'executors do not leak memory' => sub {
	need_proc();
	sql(q{SELECT jobq.create_queue('many', max_attempts => 1, keep_completed => '0', keep_dead => '0');
		CREATE FUNCTION many(p jsonb) RETURNS jsonb LANGUAGE plpgsql AS
			$$BEGIN IF p = '0' THEN RAISE EXCEPTION 'now and then'; END IF; RETURN p; END$$;
		SELECT jobq.set_handler('many', 'many')});
	my $rss = sub {
		my ($kb) = slurp_file('/proc/' . executor_pid() . '/status') =~ /^RssAnon:\s+(\d+) kB/m;
		return $kb;
	};
	my $run = sub {
		sql("SELECT count(*) FROM jobq.enqueue_many('many',
			(SELECT jsonb_agg(n % 20) FROM generate_series(1, $_[0]) n))"
		);
		becomes(
			q{SELECT NOT EXISTS (SELECT FROM jobq_internal.job)},
			"$_[0] jobs finish",
			long => 1);
	};
	$run->(2000);
	my $before = $rss->();
	my $pid = executor_pid();
	$run->(10000);
	is(executor_pid(), $pid, 'the same executor ran all jobs');
	cmp_ok($rss->() - $before,
		'<', 1024, 'executor memory grows by less than 1 MB over 10,000 jobs');
	is(sql(q{SELECT completed_total || ' ' || dead_total FROM jobq.queues WHERE queue = 'many'}),
		'11400 600', 'all completions and failures are counted');
	verify_ok($node);
};

subtest "a handler's log survives its failure" => sub {
	sql(q{CREATE FUNCTION chatty(job jobq.delivery) RETURNS void LANGUAGE plpgsql AS $$BEGIN
			PERFORM jobq.log(job.job_id, job.token, '["logged"]');
			RAISE NOTICE 'noticed';
			PERFORM 1 / (job.attempt - 1);
		END$$;
		SELECT jobq.create_queue('chatty', backoff_base => '1 ms');
		SELECT jobq.set_handler('chatty', 'chatty')});
	my $id = sql(q{SELECT jobq.enqueue('chatty')});
	outcomes($id);
	is( sql("SELECT string_agg(line #>> '{}', ' ' ORDER BY line_no) FROM jobq.job_log($id)"),
		'logged noticed logged',
		'each attempt has written its lines once, and the failed one its notice too');
};

$node->stop;
server_alive_ok($node);

done_testing();
