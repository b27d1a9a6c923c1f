#!/bin/bash
# Checks the Node.js library: the linter, the types, and its tests with a private server. The last
# line is "N passed, N failed".
#
#	bash clients/node/test/run.sh                 all
#	bash clients/node/test/run.sh drivers         only test/drivers.test.js, without the checks
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
exec </dev/null
export LC_ALL=C.UTF-8
. test/install.sh || exit 1
. ../../test/lib/server.sh
. ../../test/lib/checks.sh

# The compiler looks for packages in the folders above the file, so it gets a copy beside them.
types()
{
	local copy rc=0
	copy=$(mktemp -d "$NODE_PATH/../types.XXXXXX") && mkdir "$copy/test" || return 1
	cp index.d.ts "$copy/" && cp test/types.ts "$copy/test/" || return 1
	node test/readme-types.js >"$copy/test/readme.ts" || return 1
	(cd "$copy" && node "$NODE_PATH/typescript/bin/tsc" --strict --noEmit --skipLibCheck \
		--target es2022 --module commonjs --moduleResolution node --esModuleInterop \
		--types node test/types.ts test/readme.ts) || rc=1
	rm -rf "$copy"
	return $rc
}

jobq_tmp
if [ $# = 0 ]; then
	check 'the linter' node "$NODE_PATH/eslint/bin/eslint.js" --config test/eslint.config.js .
	check 'the types, with their test and the examples of the README' types
	set -- drivers worker transaction helpers readme
fi

port=$(node -e 'const s = require("net").createServer().listen(0, "127.0.0.1", () => {
	console.log(s.address().port);
	s.close();
});')
jobq_start fsync=off max_connections=100 max_worker_processes=20
printf "listen_addresses = '127.0.0.1'\nport = %s\n" "$port" >>"$JOBQ_DATA/postgresql.conf"
export PGPORT=$port JOBQ_URL=postgresql://postgres:unused@127.0.0.1:$port/postgres
jobq_restart
# In this order, so that the scheduler that comes with the extension has the setting.
jobq_sql 'ALTER DATABASE postgres SET jobq.test = on' && jobq_sql 'CREATE EXTENSION jobq' || exit 1

for name; do
	log=$JOBQ_TMP/$name.tap
	timeout --kill-after=5 300 node --test --test-reporter=tap "test/$name.test.js" >"$log" 2>&1
	rc=$?
	grep -vE '^ *(duration_ms|---|\.\.\.|type:|#|1\.\.|TAP version)' "$log"
	p=$(sed -n 's/^# pass //p' "$log")
	f=$(sed -n 's/^# fail //p' "$log")
	[ $rc = 0 ] || [ "${f:-0}" != 0 ] || f=1
	passed=$((passed + ${p:-0}))
	failed=$((failed + ${f:-0}))
done
echo "$passed passed, $failed failed"
[ $failed = 0 ]
