# shellcheck shell=bash
# Installs pinned Python, npm and Maven packages into the user's cache, for the demo, the manual and
# the tests. Source this file. Set JOBQ_CLIENTS_DIR to use another directory.

# shellcheck source=scripts/lib/progress.sh
. "$(dirname "${BASH_SOURCE[0]}")/progress.sh"
# shellcheck source=scripts/lib/runtimes.sh
. "$(dirname "${BASH_SOURCE[0]}")/runtimes.sh"

CLIENTS_DIR=${JOBQ_CLIENTS_DIR:-${XDG_CACHE_HOME:-${HOME:-/var/tmp}/.cache}/jobq-clients}

# Stop Go from downloading a different toolchain. With -trimpath, checkouts share cached builds.
export GOTOOLCHAIN=local GOFLAGS="-buildvcs=false -trimpath ${JOBQ_GOFLAGS:-}"
export GOMODCACHE=$CLIENTS_DIR/go/mod GOCACHE=$CLIENTS_DIR/go/build

# install_once DIRECTORY VERSIONS COMMAND...: recreate the directory and run the command to populate
# it, unless it is up to date. VERSIONS is the cache key. Output is shown only on failure.
install_once()
(
	directory=$1 stamp=$(sha256sum <<<"$2")
	shift 2
	mkdir -p "$CLIENTS_DIR"
	exec 9>"$directory.lock"
	flock 9
	[ "$(cat "$directory/stamp" 2>/dev/null)" != "$stamp" ] || exit 0
	rm -rf "$directory" "$directory.log"
	mkdir "$directory"
	if ! with_progress "installing ${directory##*/}" true quietly "$directory.log" "$@"; then
		tail -15 "$directory.log" >&2
		echo "error: could not install packages into $directory" >&2
		exit 1
	fi
	echo "$stamp" >"$directory/stamp"
)

# Resolve the interpreter's path, so that the server's OS user can run it even if a version manager
# links to it from root's home directory.
fill_venv()
{
	"$(realpath "$(python3 -c 'import sys; print(sys.executable)')")" -m venv "$1" &&
		"$1/bin/pip" install --no-input --no-deps --no-compile --only-binary :all: -r "$2"
}

# install_venv DIRECTORY REQUIREMENTS: create a virtual environment for the python3 in PATH.
# REQUIREMENTS must pin every package, including transitive dependencies. If any entry has a hash,
# pip requires hashes for all.
install_venv()
{
	jobq_require_python
	install_once "$1" "$(python3 -VV && cat "$2")" fill_venv "$1" "$2"
}

fill_npm()
{
	cp "$2"/package*.json "$1/" && npm ci --prefix "$1" --ignore-scripts --no-audit --no-fund
}

# install_npm DIRECTORY SOURCE: install the packages listed in SOURCE/package-lock.json.
install_npm()
{
	jobq_require_node
	install_once "$1" "$(cat "$2"/package*.json)" fill_npm "$1" "$2"
}

fill_jar()
{
	local artifact sum group name version repository=${1%/*}/m2
	read -r artifact sum <"$2"
	mvn -B -q -C -Dmaven.repo.local="$repository" -Dartifact="$artifact" -Dtransitive=false \
		org.apache.maven.plugins:maven-dependency-plugin:3.11.0:get || return 1
	IFS=: read -r group name version <<<"$artifact"
	cp "$repository/${group//.//}/$name/$version/$name-$version.jar" "$1" && rm -r "$repository" &&
		sha256sum --check <<<"$sum  $1"
}

# install_jar DIRECTORY/NAME.jar LOCK: download the jar whose Maven coordinates and SHA-256 are in
# the file LOCK.
install_jar()
{
	install_once "${1%/*}" "$(cat "$2")" fill_jar "$1" "$2"
}
