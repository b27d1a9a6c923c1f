# Handlers run with their role's settings and session libraries, not the superuser's.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

$node = jobq_node('main', conf => "work_mem = 5MB\nlog_statement = none\n");
sql(q{CREATE TABLE account (balance int); GRANT ALL ON account TO PUBLIC;
	CREATE FUNCTION run(statement jsonb) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		result text;
	BEGIN
		EXECUTE statement #>> '{}' INTO result;
		RETURN result;
	END $$;
	GRANT USAGE ON SCHEMA jobq TO PUBLIC; GRANT EXECUTE ON FUNCTION jobq.create_queue TO PUBLIC});

# Creates a role with the given settings, and a queue of the same name with a handler.
sub role
{
	my ($role, @settings) = @_;
	return sql(
			"CREATE ROLE $role; "
		  . join('', map { "ALTER ROLE $role $_; " } @settings)
		  . "SET ROLE $role;
			SELECT jobq.create_queue('$role', max_attempts => 1);
			SELECT jobq.set_handler('$role', 'run', timeout => '1 h')");
}

# Runs a statement in a role's handler, and returns the result or error.
sub in_handler
{
	my ($role, $statement) = @_;
	my $id = sql("SELECT jobq.enqueue('$role', to_jsonb(\$s\$$statement\$s\$::text))");
	poll_until("job $id finishes",
		"SELECT NOT EXISTS (SELECT FROM jobq_internal.job WHERE id = $id)");
	return sql("SELECT coalesce(result #>> '{}', last_error) FROM jobq.job($id)");
}

sub handler_like
{
	my ($role, $statement, $expected, $name) = @_;
	return like(in_handler($role, $statement), $expected, $name);
}

subtest "handlers use their role's settings" => sub {
	sql(q{ALTER ROLE CURRENT_USER SET work_mem = '6MB'; ALTER ROLE CURRENT_USER SET my.mark = 'superuser';
		ALTER ROLE CURRENT_USER IN DATABASE postgres SET log_temp_files = 1;
		ALTER ROLE CURRENT_USER SET temp_file_limit = -1; ALTER DATABASE postgres SET temp_file_limit = '1GB'}
	);
	my $look =
	  q{SELECT concat_ws(' ', current_setting('work_mem'), current_setting('temp_file_limit'),
		current_setting('log_temp_files'), nullif(current_setting('my.mark', true), ''))};

	role('plain');
	handler_like(
		'plain', $look,
		qr/^5MB 1GB -1$/,
		"a handler gets server and database settings, but not the superuser's");
	role(
		'limited',
		q{SET work_mem = '7MB'},
		q{SET temp_file_limit = '3MB'},
		q{IN DATABASE postgres SET temp_file_limit = '2MB'});
	handler_like('limited', $look, qr/^7MB 2MB -1$/, "a handler gets its role's settings");
	in_handler('limited', q{SELECT set_config('work_mem', '8MB', false)});
	is(in_handler('limited', $look),
		'7MB 2MB -1', "the role's settings are restored for the next job");

	role('hasty', q{SET statement_timeout = '200 ms'});
	handler_like(
		'hasty',
		'SELECT pg_sleep(3600)',
		qr/timed out after 200 ms/,
		"the role's statement_timeout applies");
	like(
		in_handler('hasty', 'SELECT pg_sleep(3600)'),
		qr/200 ms \(statement_timeout\)/,
		'the timeout error mentions statement_timeout');
	role('careful', q{SET default_transaction_isolation = serializable});
	is(in_handler('careful', 'SHOW transaction_isolation'),
		'serializable', "the role's default isolation level applies");
	role('reader', q{SET default_transaction_read_only = on});
	like(
		in_handler('reader', 'INSERT INTO account VALUES (1) RETURNING 1'),
		qr/SQLSTATE 25006/,
		'a read-only role cannot write');
	is(in_handler('reader', 'SELECT 1'), '1', "a read-only role's jobs can still complete");
};

subtest 'the next job sees altered settings' => sub {
	my $look = q{SELECT current_setting('my.days', true)};
	my $pid = 'SELECT pg_backend_pid()';

	role('busy');
	sql('CREATE DATABASE elsewhere');
	in_handler('busy', 'SELECT 1');
	for (
		[ 'ROLE ALL SET my.days = 1', 1 ],
		[ 'DATABASE postgres SET my.days = 2', 2 ],
		[ 'ROLE busy SET my.days = 3', 3 ],
		[ 'ROLE busy IN DATABASE postgres SET my.days = 4', 4 ],
		[ 'ROLE busy IN DATABASE postgres RESET ALL', 3 ],
		[ 'ROLE busy RESET my.days', 2 ],
		[ 'DATABASE postgres RESET my.days', 1 ])
	{
		sql("ALTER $_->[0]", 'elsewhere');
		is(in_handler('busy', $look), $_->[1], "ALTER $_->[0], in a database without jobq");
	}

	my $before = in_handler('busy', $pid);
	sql(q{BEGIN; ALTER ROLE busy SET my.days = 5; ROLLBACK});
	sql(q{SET ROLE plain; ALTER ROLE plain SET work_mem = '9MB'; ALTER ROLE plain RESET work_mem});
	sql(q{ALTER DATABASE elsewhere SET my.days = 6});
	is(in_handler('busy', $pid),
		$before, 'rollbacks and unrelated changes leave the executor running');

	# Fast jobs are prefetched. One in the middle of the backlog alters the role.
	sql(q{CREATE FUNCTION set_work_mem() RETURNS text LANGUAGE sql
			AS $$ALTER ROLE busy SET work_mem = '11MB'; SELECT 'altered'$$;
		SELECT jobq.enqueue('busy', to_jsonb(CASE n
			WHEN 150 THEN $$SELECT set_work_mem()$$ ELSE $$SHOW work_mem$$ END), name => n::text)
		FROM generate_series(1, 300) n});
	poll_until('the backlog is done', 'SELECT NOT EXISTS (SELECT FROM jobq_internal.job)');
	is( sql(q{SELECT result #>> '{}', count(*), max(attempt) FROM jobq.jobs
			WHERE queue = 'busy' AND name IS NOT NULL GROUP BY 1 ORDER BY min(job_id)}),
		"5MB|149|1\naltered|1|1\n11MB|150|1",
		'prefetched jobs see the change, and lose no attempt');
	sql('ALTER ROLE ALL RESET my.days');
};

subtest 'a read-only database' => sub {
	my $insert = 'INSERT INTO account VALUES (1) RETURNING 1';
	local $ENV{PGOPTIONS} = '-c default_transaction_read_only=off';
	my $diagnosis = q{SELECT array_agg(kind) = '{read_only}'
		FROM jobq.problems('0') WHERE queue = 'plain' AND waiting > 0};

	role('writer', q{SET default_transaction_read_only = off});
	for my $scope ('SYSTEM', 'DATABASE postgres')
	{
		sql("ALTER $scope SET default_transaction_read_only = on");
		$node->restart;
		my $offset = -s $node->logfile;
		my $id = sql("SELECT jobq.enqueue('plain', to_jsonb('$insert'::text))");
		$node->wait_for_log(qr/handlers are paused because database "postgres" is read-only/,
			$offset);
		becomes($diagnosis, "$scope: problems() reports the read-only database");
		is(in_handler('writer', $insert),
			'1', "$scope: a role that overrides the setting can write");
		sql("ALTER $scope RESET default_transaction_read_only");
		$node->reload;
		poll_until("job $id finishes",
			"SELECT NOT EXISTS (SELECT FROM jobq_internal.job WHERE id = $id)");
		is(sql("SELECT state, attempt FROM jobq.job($id)"),
			'completed|1', "$scope: other roles' jobs wait until the database is writable");
	}
};

subtest 'a read-only session' => sub {
	sql(q{SELECT jobq.create_queue('idle'), jobq.enqueue('idle')});
	local $ENV{PGOPTIONS} = '-c default_transaction_read_only=on';
	is($node->safe_psql('postgres', q{SELECT kind FROM jobq.problems('0') WHERE queue = 'idle'}),
		'no_worker', 'a read-only session is not mistaken for a read-only database');
};

subtest 'handlers require the CONNECT privilege' => sub {
	role('banned', 'LOGIN');
	is(in_handler('plain', 'SELECT 1'), '1', "a handler's role does not need LOGIN");
	sql('REVOKE CONNECT ON DATABASE postgres FROM PUBLIC');
	handler_like(
		'banned', 'SELECT 1',
		qr/not have permission to connect/,
		'a handler fails if its role lacks CONNECT');
	sql('ALTER ROLE banned NOLOGIN');
	handler_like(
		'banned',
		'SELECT 1',
		qr/not have permission to connect/,
		'a NOLOGIN role also needs CONNECT');
	like(
		(sqlstate_of($node, "SET ROLE banned; SELECT jobq.set_handler('banned', 'run')"))[1],
		qr/not have permission to connect/,
		'set_handler() requires CONNECT');
	sql('GRANT CONNECT ON DATABASE postgres TO PUBLIC');
};

subtest "handlers load their role's preload libraries" => sub {
	role('guarded', 'SET session_preload_libraries = auto_explain');
	handler_like(
		'guarded', q{SELECT current_setting('auto_explain.log_min_duration')},
		qr/^-1$/, "the role's session_preload_libraries are loaded");
	for my $setting (qw(session local))
	{
		role("no_$setting", "SET ${setting}_preload_libraries = missing_guard");
		handler_like(
			"no_$setting", 'SELECT 1',
			qr/could not access file.*missing_guard/,
			"a handler fails if a $setting preload library is missing") for 1 .. 2;
	}
};

subtest 'pgaudit logs handler statements' => sub {
	need_extension('pgaudit');
	$node->append_conf('postgresql.conf',
		"shared_preload_libraries = 'jobq, pgaudit'\npgaudit.log = 'read'\n");
	$node->restart;
	sql(q{ALTER ROLE CURRENT_USER SET pgaudit.log = 'none'});
	role('audited', q{SET pgaudit.log = 'read, write'});
	in_handler('plain', 'SELECT 4711 FROM account');
	in_handler('audited', 'INSERT INTO account VALUES (4713) RETURNING 1');
	my $log = join "\n", slurp_file($node->logfile) =~ /AUDIT: .*471\d.*/g;
	like(
		$log,
		qr/AUDIT: SESSION,.*READ,SELECT,.*4711/,
		'a handler is audited, although the superuser is not');
	like(
		$log,
		qr/AUDIT: SESSION,.*WRITE,INSERT,.*4713/,
		"a handler is audited with its role's pgaudit.log classes");
};

verify_ok($node);
server_alive_ok($node);
done_testing();
