#!/bin/bash
# Stop "make installcheck" with advice if the server cannot run the tests. Otherwise every test
# would fail, and the cause would be buried in the diffs.
#
#	check-server.sh PSQL
set -u
psql=$1

sql()
{
	"$psql" -XAtq -P pager=off -d postgres -c "$1"
}

stop()
{
	printf '%s\n' "$@" '' 'Or run "bash test/check.sh", which needs no server.' >&2
	exit 1
}

superuser=$(sql 'SHOW is_superuser')
[ "$superuser" = on ] || stop 'error: the tests must connect to a running server as a superuser.' \
	'Set PGHOST, PGPORT and PGUSER.'

[ -n "$(sql "SELECT name FROM pg_available_extensions WHERE name = 'jobq'")" ] ||
	stop 'error: jobq is not installed on this server.' \
		"Run \"make install\", with PG_CONFIG set to the server's pg_config."

# jobq only defines its settings if it is preloaded.
[ -z "$(sql "SELECT name FROM pg_settings WHERE name = 'jobq.max_queues'")" ] || exit 0

# The configuration files may have changed since the server started.
configured="coalesce((SELECT setting FROM pg_file_settings WHERE name = 'shared_preload_libraries'
	ORDER BY seqno DESC LIMIT 1), current_setting('shared_preload_libraries'))"
[ "$(sql "SELECT $configured ~ '\mjobq\M'")" = f ] ||
	stop 'error: jobq is in shared_preload_libraries, but the server has not loaded it. Restart it.'

# ALTER SYSTEM needs each library as a separate value. jobq must precede pgaudit.
libraries=$(sql "
	SELECT string_agg(quote_literal(name), ', ' ORDER BY name ~ 'pgaudit', n)
	FROM string_to_table($configured || ',jobq', ',')
		WITH ORDINALITY AS list (entry, n), btrim(entry, ' \"') AS name
	WHERE name <> ''")
stop 'error: the server has not preloaded jobq. Run this statement, and restart the server:' '' \
	"    ALTER SYSTEM SET shared_preload_libraries = $libraries;"
