# shellcheck shell=bash
# The Go version that jobq-run and the Go tests need. Source this file.
JOBQ_GO=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' "$(dirname "${BASH_SOURCE[0]}")/../../tools/run/go.mod")

# Exits with installation advice unless a recent enough Go is in PATH.
jobq_require_go()
{
	local found
	found=$(cd / && go env GOVERSION 2>/dev/null) || found=
	! printf '%s\n' "go$JOBQ_GO" "$found" | sort -C -V || return 0
	cat >&2 <<-END
		error: Go $JOBQ_GO or later is required (found in PATH: ${found:-none}).
		The Go that ships with Debian 12 and 13 is too old. See https://go.dev/doc/install.
	END
	exit 1
}
