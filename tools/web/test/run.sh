#!/bin/bash
# Tests jobq-web with a temporary PostgreSQL server and headless Chromium. The last line of output
# is "N passed, N failed". Arguments are passed to pytest.
#
#	bash tools/web/test/run.sh                            all tests
#	bash tools/web/test/run.sh -k pause                   tests with "pause" in their name
#	PICTURES=DIR bash tools/web/test/run.sh -k pictures   saves a screenshot of each screen in DIR
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../../.." || exit 1
exec </dev/null
export TZ=UTC

bash scripts/install-deps.sh dashboard || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh

jobq_start fsync=off "timezone=UTC"
cat >"$JOBQ_DATA/pg_hba.conf" <<'HBA'
local all postgres trust
local all trust_user trust
local all peer_user peer
local replication postgres trust
local all all scram-sha-256
HBA
as_pg pg_ctl -D "$JOBQ_DATA" reload >/dev/null || exit 1

(cd tools/web/vendor && sha256sum --check --quiet SHA256SUMS) || exit 1
mkdir "$JOBQ_TMP/web"
cp -R tools/web/. "$JOBQ_TMP/web" && rm -f "$JOBQ_TMP"/web/*.o
make -s -C "$JOBQ_TMP/web" PG_CONFIG="$(jobq_pg_config)" WERROR=1 jobq-web || exit 1
# Install axe-core for the accessibility checks.
npm ci --prefix "$JOBQ_TMP/web/test" --prefer-offline --ignore-scripts --no-audit --no-fund --fetch-retries 2 >"$JOBQ_TMP/npm.log" 2>&1 ||
	{ tail -15 "$JOBQ_TMP/npm.log" >&2; exit 1; }
chown -R "$JOBQ_OS_USER" "$JOBQ_TMP/web"

# Some tests restart the server, so they run as its OS user.
python_as_pg()
{
	as_pg env -C "$JOBQ_TMP/web/test" TMPDIR="$JOBQ_TMP" JOBQ_DATA="$JOBQ_DATA" \
		JOBQ_LOG="$JOBQ_TMP/server.log" PICTURES="${PICTURES:-}" /usr/bin/python3 -B "$@"
}

run_pytest python_as_pg "$@"
