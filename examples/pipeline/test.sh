#!/bin/bash
# Test the pipeline against a temporary server. The last line of output is "N passed, N failed".
#
#	bash examples/pipeline/test.sh                run the tests
#	bash examples/pipeline/test.sh --seconds 60   run demo.py with these arguments instead
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh

jobq_start fsync=off jobq.test=on
jobq_sql 'CREATE EXTENSION IF NOT EXISTS jobq' || exit 1
bash clients/conformance/install.sh python "$JOBQ_TMP/python" || exit 1
python=$JOBQ_TMP/python/python

if [ $# -gt 0 ]; then
	"$python" examples/pipeline/demo.py "$@"
	exit
fi
# Don't run from the repository root, where "import jobq" could pick up the extension's jobq.so.
env -C examples/pipeline "$python" -m pytest -p no:cacheprovider -q -rpfE --tb=short |
	sed -E 's/^PASSED /ok - /; s/^(FAILED|ERROR) /not ok - /' | tee "$JOBQ_TMP/results"
status=${PIPESTATUS[0]}
echo "$(grep -c '^ok - ' "$JOBQ_TMP/results") passed, $(grep -c '^not ok - ' "$JOBQ_TMP/results") failed"
exit "$status"
