#!/bin/bash
# Format, go vet, and the tests of the Go library with the race detector, on a private server: with the newest drivers if Go
# is new enough for them, and with Go 1.19 and the drivers of its time if that is installed. The last line is
# "N passed, N failed".
#
#	bash clients/go/test/run.sh                    all tests
#	bash clients/go/test/run.sh -run TestOutcomes  arguments of go test
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
exec </dev/null
export LC_ALL=C.UTF-8 PGOPTIONS='-c client_min_messages=warning'
bash test/lib/install-deps.sh clients || exit 1
. test/lib/server.sh
. test/lib/checks.sh
. test/drivers/paths.sh

formatted()
{
	local files
	files=$(gofmt -l clients/go)
	[ -z "$files" ] || { echo "to format: gofmt -w $files"; return 1; }
}

# tests GO MODFILE ARGUMENT...: the tests in a new database.
tests()
{
	local go=$1 mod=$2 log=$JOBQ_TMP/go.log rc=0 p q t=$SECONDS
	shift 2
	jobq_sql 'DROP DATABASE IF EXISTS go_test WITH (FORCE)' && jobq_sql 'CREATE DATABASE go_test' || return 1
	(cd clients/go/test && JOBQ_GO_MOD=$mod PGDATABASE=go_test "$go" test -modfile="$mod" -race -count=1 -timeout 500s -v "$@" .) >"$log" 2>&1 || rc=$?
	p=$(grep -c '^--- PASS' "$log")
	q=$(grep -c '^--- FAIL' "$log")
	[ $rc = 0 ] || [ "$q" != 0 ] || q=1
	passed=$((passed + p))
	failed=$((failed + q))
	echo "# $("$go" version | cut -d ' ' -f 3), $mod: $p passed, $q failed, $((SECONDS - t)) s"
	[ $rc = 0 ] || grep -vE '^=== (RUN|PAUSE|CONT)|^--- PASS' "$log" | sed 's/^--- FAIL/not ok - &/' | head -150
}

check 'gofmt' formatted
JOBQ_FLAVOUR=plain
jobq_start fsync=off max_connections=60 max_worker_processes=40
old=/usr/lib/go-1.19/bin/go
case $(go version) in
	*" go1.19"* | *" go1.2"[0-4]*) old=go ;;
	*)
		check 'go vet' env -C clients/go/test go vet -modfile=new.mod jobq ./...
		tests go new.mod "$@"
		;;
esac
if command -v $old >/dev/null; then
	check 'go vet, oldest versions' env -C clients/go/test $old vet jobq ./...
	tests $old go.mod "$@"
fi
crashes=$(grep -aE 'was terminated by signal|TRAP:|PANIC:' "$JOBQ_TMP/server.log")
check 'the server did not crash' [ -z "$crashes" ]

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
