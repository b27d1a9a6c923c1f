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
