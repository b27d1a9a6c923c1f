# shellcheck shell=bash
# The Python and Node.js versions that the libraries need. Source this file. For Go, see go.sh.
jobq_clients=$(dirname "${BASH_SOURCE[0]}")/../../clients
JOBQ_PYTHON=$(sed -n 's/^requires-python = ">=\(.*\)"/\1/p' "$jobq_clients/python/pyproject.toml")
JOBQ_NODE=$(sed -n 's/.*"node": ">=\(.*\)"/\1/p' "$jobq_clients/node/package.json")

# jobq_is_at_least VERSION PROGRAM: return true if the program exists and has that version or later.
jobq_is_at_least()
{
	printf '%s\n' "$1" "$("$2" --version 2>/dev/null | grep -oE -m 1 '[0-9][0-9.]*')" | sort -C -V
}

jobq_has_python()
{
	jobq_is_at_least "$JOBQ_PYTHON" python3
}

jobq_has_node()
{
	jobq_is_at_least "$JOBQ_NODE" node
}

# Exit with installation advice unless python3 can run the library in a virtual environment.
jobq_require_python()
{
	! { jobq_has_python && python3 -c 'import ensurepip' 2>/dev/null; } || return 0
	cat >&2 <<-END
		error: Python $JOBQ_PYTHON or later is required as python3 in PATH, with its venv module.
		The Python that ships with Debian 12 and 13 is too old. See https://www.python.org/downloads/.
	END
	exit 1
}

# Exit with installation advice unless node can run the library.
jobq_require_node()
{
	! jobq_has_node || return 0
	cat >&2 <<-END
		error: Node.js $JOBQ_NODE or later is required in PATH.
		The Node.js that ships with Debian 12 and 13 is too old. See https://nodejs.org/en/download.
	END
	exit 1
}
