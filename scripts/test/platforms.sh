#!/bin/bash
# Runs the README's commands on simulated unsupported systems, and checks that they stop with advice
# before they install anything. The last line is "N passed, N failed".
# shellcheck disable=SC2016 # the stubs expand their own variables
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
. scripts/lib/server.sh
. scripts/lib/checks.sh
jobq_tmp
jobq_copy_checkout "$JOBQ_TMP/tree" && cd "$JOBQ_TMP/tree" || exit 1
sed -i "s|/etc/os-release|$JOBQ_TMP/os-release|" scripts/install-deps.sh
bin=$JOBQ_TMP/bin
pg_config=$(command -v "$(jobq_pg_config)")
unset PG_CONFIG PYTHON
export JOBQ_CACHE=$JOBQ_TMP/cache

commands=('bash examples/demo.sh' 'bash examples/demo.sh --serve' 'bash test/check.sh'
	'bash scripts/install-deps.sh test serve' 'bash scripts/install-deps.sh quickstart'
	"tools/jobq-dev env --dir $JOBQ_TMP/server")

# stub PROGRAM CODE: replaces a program of the simulated system with a shell script.
stub()
{
	rm -f "$bin/$1"
	printf '#!/bin/sh\n%s\n' "$2" >"$bin/$1"
	chmod +x "$bin/$1"
}

# new_system PROGRAM...: starts a simulated system that has only these programs.
new_system()
{
	rm -rf "$bin" && mkdir "$bin" && ln -s "$@" "$bin"
}

# new_linux UID OS_RELEASE_LINE...: simulates a distribution where make is neither installed nor
# available from apt.
new_linux()
{
	new_system /usr/bin/*
	rm "$bin/make"
	printf '%s\n' "${@:2}" >"$JOBQ_TMP/os-release"
	stub id "[ \"\$*\" = -u ] && echo $1 || exec /usr/bin/id \"\$@\""
	stub apt-cache 'exit 100'
	stub apt-get 'echo "apt-get $*"; exit 100'
}

# stops PROBLEM COMMAND...: checks that each command fails, reports PROBLEM first and suggests
# Docker.
stops()
{
	local command errors
	for command in "${@:2}"; do
		# shellcheck disable=SC2086 # a command is several words
		if errors=$(PATH=$bin $command 2>&1 >/dev/null) ||
			[[ $errors != "error: "*"$1"*'docker compose up'*local-development.md. ]]; then
			echo "$command: $errors"
			return 1
		fi
	done
}

# A failed "jobq-dev env" must not leave the shell connected to its previous server.
disconnects()
{
	! eval "$(PATH=$bin tools/jobq-dev env)" && [[ $PGHOST == *.invalid ]]
}

# Provide a minimal set of programs and builtins. If a script uses anything else before its platform
# check, the resulting error message fails the test.
new_system /usr/bin/{bash,cat,dirname}
echo 'enable -n mapfile readarray declare' >"$JOBQ_TMP/old-bash"
stub uname 'echo Darwin'
BASH_ENV=$JOBQ_TMP/old-bash check macOS stops 'does not run on macOS' "${commands[@]}"
check 'macOS: jobq-dev env sets an invalid host' disconnects
stub uname 'echo FreeBSD'
check FreeBSD stops 'does not run on FreeBSD' "${commands[@]}"
stub uname 'echo Linux'
check 'Linux without GNU coreutils' stops 'GNU coreutils' "${commands[@]}"
# dash rejects all Bash syntax, so nothing before the check can depend on a recent Bash.
check 'another shell' stops 'Bash 5' \
	'/bin/dash '{examples/demo.sh,test/check.sh,scripts/install-deps.sh,tools/jobq-dev}

for uid in 0 1000; do
	new_linux $uid 'PRETTY_NAME="Ubuntu 22.04"' VERSION_CODENAME=jammy
	check "Ubuntu 22.04, user $uid" stops '22.04: this requires Debian 12' "${commands[@]}"
	new_linux $uid PRETTY_NAME=Fedora
	rm "$bin"/apt*
	check "Fedora, user $uid" stops 'on Fedora' "${commands[@]}"
	new_linux $uid PRETTY_NAME=Other
	check "apt lacks a package, user $uid" stops 'apt cannot find' "${commands[@]}"
done

new_linux 0 PRETTY_NAME=Mint VERSION_CODENAME=vera UBUNTU_CODENAME=jammy
stub make true
check 'with PG_CONFIG, an old distribution works without apt' \
	env PATH="$bin" PG_CONFIG="$pg_config" bash scripts/install-deps.sh dev
stub python3 'echo Python 3.10.12'
PG_CONFIG=$pg_config PYTHON=python3 check 'Python 3.10' stops 'Python 3.11' \
	'bash '{examples/demo.sh,test/check.sh}
stub python3 'echo Python 3.13.5'
check 'the library refuses Python 3.13' grep -q '^error: Python 3.14 or later' \
	<(PATH=$bin PG_CONFIG=$pg_config bash scripts/install-deps.sh quickstart 2>&1)
stub pg_config 'echo PostgreSQL 14.19'
PG_CONFIG=pg_config check 'PostgreSQL 14' stops 'PostgreSQL 15 or later' "${commands[@]}"

echo "$passed passed, $failed failed"
((failed == 0))
