#!/bin/bash
# Runs the sample application's steps verbatim, the programs at the top of the README, and the
# manual's installation steps. The last line of output is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
. scripts/lib/packages.sh
. test/lib/blocks.sh
jobq_tmp
jobq_copy_checkout "$JOBQ_TMP/jobq" && cd "$JOBQ_TMP/jobq" || exit 1
server=$JOBQ_TMP/server
module=$(sed -n 's/^module //p' clients/go/go.mod)
export PYTHONUNBUFFERED=1 COPT='-O0 -g0 -U_FORTIFY_SOURCE' # for a quicker build
trap 'tools/jobq-dev stop --dir "$server"; jobq_cleanup' EXIT

# until_welcome COMMAND...: runs a worker until it prints the welcome message, then sends SIGINT.
until_welcome()
{
	local log=$JOBQ_TMP/worker.log status=0
	: >"$log"
	env --default-signal=INT "$@" >>"$log" 2>&1 &
	becomes grep -qx 'Welcome, ada@example.org' "$log" || status=1
	kill -INT $! && wait $! || status=1
	cat "$log"
	return $status
}

# Makes installation commands use this checkout's libraries. A release is tested before its
# packages are published.
local_libraries()
{
	local node=$PWD/clients/node
	sed -E -e "s#^(npm install .*)jobq-client#(cd $node; npm ci --no-workspaces); \1./\$(npm pack --silent $node)#" \
		-e "s#^(pip install \")jobq-client#\1$PWD/clients/python#" \
		-e "s#^go get $module( |\$)#go mod edit -replace=$module=$PWD/clients/go; go get $module@v0.0.0\1#"
}

# Runs the steps, changed only to use a temporary server directory and to stop the worker.
sample_application()
{
	export -f until_welcome becomes
	export JOBQ_TMP
	blocks doc/get-started/demos.md heading='Run the sample application' language=shell | local_libraries |
		sed -E "s#jobq-dev (env|stop)#& --dir $server#; s/^python -m jobq/until_welcome &/" >typed
	bash -e typed </dev/null >output 2>&1 || { tail -n 40 output; return 1; }
	diff <(grep -E 'igned up|^Welcome|^ send_welcome' output | tr -s ' ') - <<-'END'
		Signed up, and enqueued the job.
		Already signed up, so the job was rolled back.
		 send_welcome | ready | {"email": "ada@example.org"}
		Welcome, ada@example.org
		 send_welcome | completed | 1
	END
}

# program LANGUAGE INTERPRETER FILE: checks that the README's program adds a user and runs the job.
program()
{
	blocks README.md heading=jobq language="$1" >"$3"
	psql -Xqc 'TRUNCATE users' && until_welcome "$2" "$3" &&
		[ "$(psql -XAtc 'TABLE users')" = ada@example.org ]
}

# installs PAGE: runs the page's setup commands next to the checkout, and loads each library.
installs()
{
	{
		blocks "$1" suite=readme | sed "s#jobq-dev env#& --dir $server#"
		echo "node -e \"import('jobq-client')\" && python -c 'import jobq' && go list -deps $module"
	} | local_libraries >typed
	env -C .. bash -e jobq/typed </dev/null
}

check 'the sample application produces the expected output' sample_application
eval "$(tools/jobq-dev env --dir "$server")" || exit 1
check 'the Python program in the README adds a user and runs its job' \
	program python .venv/bin/python welcome.py

bash clients/conformance/install.sh node "$PWD/app/node_modules/jobq-client" || exit 1
ln -s jobq-client/node_modules/postgres app/node_modules/
check 'the Node.js program in the README adds a user and runs its job' \
	program js node app/welcome.mjs

for page in doc/get-started/{quick-start,tutorial}.md; do
	check "the installation steps in $page work" installs "$page"
done

echo "$passed passed, $failed failed"
((failed == 0))
