#!/bin/bash
# Install any missing dependencies of the demo or the tests.
#
#	install-deps.sh SET...
#
# See list_missing() for the available sets. When run as root on Debian, this installs Debian
# packages, without starting a database server. If PG_CONFIG is set, root is not required: we check
# for a compiler and install the Python modules in the user's cache, and tests that need anything
# else are skipped. PG_CONFIG is required on systems where apt cannot provide the packages, such as
# Ubuntu 22.04. Debian's Python, Node.js, Go and Java are too old for the libraries and examples,
# so the user has to provide those for the sets that need them.
set -u
here=$(dirname "$0")
# shellcheck source=scripts/lib/platform.sh
. "$here/lib/platform.sh"
jobq_require_linux
# shellcheck source=scripts/lib/progress.sh
. "$here/lib/progress.sh"
# shellcheck source=scripts/lib/environment.sh
. "$here/lib/environment.sh"
jobq_reset_environment
mapfile -t sets < <(printf '%s\n' "${@:-demo}" | sort -u)
export DEBIAN_FRONTEND=noninteractive
# shellcheck source=scripts/lib/go.sh
. "$here/lib/go.sh"
# shellcheck source=scripts/lib/runtimes.sh
. "$here/lib/runtimes.sh"

CREATECLUSTER_FILE=/etc/postgresql-common/createcluster.d/jobq.conf
POLICY_FILE=/usr/sbin/policy-rc.d
TEMPORARY_MARK="# jobq's install-deps.sh created this file temporarily. It is safe to delete."

die()
{
	echo "error: $*" >&2
	exit 1
}

# lacks MESSAGE PACKAGE...: report a missing dependency and exit. If apt is available, show how to
# install the packages.
lacks()
{
	command -v apt-get >/dev/null && [ $# -gt 1 ] || die "$1"
	die "$1
To install the missing packages, run:

    sudo apt-get update && sudo apt-get install --no-install-recommends ${*:2}
"
}

# Return true if the package is available from apt.
offered()
{
	apt-cache show "$1" >/dev/null 2>&1
}

# Print a field from /etc/os-release.
os_release()
{
	sed -n "s/^$1=//p" /etc/os-release 2>/dev/null | tr -d '"'
}

# Return true if the system has apt and is not based on a release that predates PostgreSQL 15.
has_recent_apt()
{
	command -v apt-get >/dev/null &&
		! os_release '[A-Z]*_CODENAME' | grep -qxE 'buster|bullseye|focal|jammy'
}

# cannot_install REASON: exit with instructions for installing the dependencies manually.
cannot_install()
{
	jobq_unsupported "cannot install the dependencies on $(os_release PRETTY_NAME): $1." \
		'Install PostgreSQL 15 or later with its headers, Python 3.11 or later, gcc and make.' \
		"Then set PG_CONFIG to that server's pg_config, and run the command again without root."
}

# Exit unless apt can provide every missing package. Skip the check if apt has no package lists yet.
require_offered()
{
	local package unknown=()
	[ -n "$(apt-get indextargets)" ] || return 0
	for package in "${missing[@]}"; do
		offered "$package" || unknown+=("$package")
	done
	[ ${#unknown[@]} = 0 ] || cannot_install "apt cannot find ${unknown[*]}"
}

# The demo and the extension's tests also work with Debian 12's Python.
require_python()
{
	jobq_is_at_least 3.11 python3 ||
		jobq_unsupported 'this command requires python3 in PATH to be Python 3.11 or later.'
}

require_pg_config()
{
	local version
	command -v "$PG_CONFIG" >/dev/null || die "PG_CONFIG is set to $PG_CONFIG, which was not found"
	version=$("$PG_CONFIG" --version)
	[[ $version =~ [0-9]+ && ${BASH_REMATCH[0]} -ge 15 ]] ||
		jobq_unsupported "jobq requires PostgreSQL 15 or later, but PG_CONFIG points to $version."
}

# Print the major version of the Debian PostgreSQL packages to use. Prefer PG_CONFIG's version, then
# the newest with headers installed, then the newest available from apt. Prints nothing if PG_CONFIG
# points to a non-Debian installation.
debian_version()
{
	local v
	if [ -n "${PG_CONFIG:-}" ]; then
		"$PG_CONFIG" --bindir | sed -n 's|^/usr/lib/postgresql/\([0-9]*\)/bin$|\1|p'
		return
	fi
	for v in 19 18 17 16 15; do
		[ ! -e "/usr/include/postgresql/$v/server/postgres.h" ] || { echo $v; return; }
	done
	for v in 19 18 17 16 15; do
		! offered "postgresql-server-dev-$v" || { echo $v; return; }
	done
	# apt has no package lists yet, so infer the version from the OS release.
	case $(os_release '[A-Z]*_CODENAME') in
		*bookworm*) echo 15 ;;
		*noble*) echo 16 ;;
		*) echo 17 ;;
	esac
}

# need PACKAGE COMMAND...: add the package to "missing" if the command fails.
need()
{
	local package=$1
	shift
	"$@" >/dev/null 2>&1 || [[ " ${missing[*]} " == *" $package "* ]] || missing+=("$package")
}

need_module()
{
	need "python3-$1" /usr/bin/python3 -c "import ${2:-$1}"
}

# need_extension NAME [SUFFIX]: require the package postgresql-VERSION-SUFFIX, where SUFFIX defaults
# to NAME. If the extension is not yet packaged for this PostgreSQL version, its tests are skipped.
need_extension()
{
	if [ -n "$v" ] && [ ! -e "/usr/share/postgresql/$v/extension/$1.control" ]; then
		! offered "postgresql-$v-${2:-$1}" || need "postgresql-$v-${2:-$1}" false
	fi
}

# Like need_extension, but for a loadable module that has no control file.
need_library()
{
	if [ -n "$v" ] && [ ! -e "/usr/lib/postgresql/$v/lib/$1.so" ]; then
		! offered "postgresql-$v-$1" || need "postgresql-$v-$1" false
	fi
}

# Debian's Go is installed only if it is recent enough. Otherwise the user has to provide Go.
need_go()
{
	local candidate
	if ! command -v go >/dev/null; then
		candidate=$(apt-cache policy golang-go 2>/dev/null | sed -n 's/^ *Candidate: 2://p')
		if dpkg --compare-versions "$candidate" ge "$JOBQ_GO~" 2>/dev/null; then
			need golang-go false
			return
		fi
	fi
	GOTOOLCHAIN=local jobq_require_go
}

need_build()
{
	need gcc command -v gcc
	need libc6-dev test -e /usr/include/stdio.h
	need make command -v make
	[ -n "$v" ] || return 0
	need "postgresql-$v" test -x "/usr/lib/postgresql/$v/bin/postgres"
	need "postgresql-server-dev-$v" test -e "/usr/include/postgresql/$v/server/postgres.h"
}

need_server()
{
	need_build
	need_module psycopg
}

need_web_headers()
{
	need libpq-dev test -e /usr/include/postgresql/libpq-fe.h
	need libmicrohttpd-dev test -e /usr/include/microhttpd.h
}

need_tests()
{
	need_server
	need ccache command -v ccache
	# Debian's PGXS runs the system's prove, whichever Perl is first in PATH.
	need perl test -x /usr/bin/prove
	need libipc-run-perl /usr/bin/perl -MIPC::Run -e 1
	need_module psycopg2
	need_module croniter
	need_module hypothesis
	need_extension pgtap
	need_extension pgaudit
	need_extension pg_partman partman
	need_library pgextwlist
	need pgbouncer test -x /usr/sbin/pgbouncer
	need prometheus-postgres-exporter test -x /usr/bin/prometheus-postgres-exporter
}

# Set "missing" to the packages that the requested sets need but that are not installed. Also set
# needs_python, needs_node and needs_java if they need those runtimes.
list_missing()
{
	local set gem
	v=$(debian_version)
	missing=()
	for set in "${sets[@]}"; do
		case $set in
			dev) need_build ;;
			quickstart)
				need_build
				needs_python=1
				;;
			toolchains)
				needs_python=1
				needs_node=1
				need_go
				need ca-certificates test -e /etc/ssl/certs/ca-certificates.crt
				;;
			demo) need_server ;;
			test) need_tests ;;
			tools)
				need_tests
				need_extension pg_repack repack
				need_extension pg_squeeze squeeze
				need_extension pg_cron cron
				need_extension pgaudit
				;;
			pg-cron)
				need_build
				need_extension pg_cron cron
				;;
			lint)
				need cppcheck command -v cppcheck
				need perltidy command -v perltidy
				need_go
				needs_node=1
				need ca-certificates test -e /etc/ssl/certs/ca-certificates.crt
				needs_python=1
				;;
			venv) needs_python=1 ;;
			airflow)
				needs_python=1
				need curl command -v curl
				need procps command -v pgrep
				;;
			recipes)
				for gem in railties activejob activerecord pg; do
					need "ruby-$gem" gem list --installed --exact "$gem"
				done
				need php-cli command -v php
				need php-pgsql php --re pdo_pgsql
				need php-laravel-framework test -e /usr/share/php/Illuminate/autoload.php
				;;
			spring)
				needs_java=1
				need maven command -v mvn
				need curl command -v curl
				;;
			targets)
				needs_python=1
				needs_node=1
				need_go
				needs_java=1
				need maven command -v mvn
				need php-cli command -v php
				need php-pgsql php --re pdo_pgsql
				need nginx test -x /usr/sbin/nginx
				;;
			stalls)
				# Newer releases have moved promtool into a package of its own.
				need "$(offered promtool && echo promtool || echo prometheus)" command -v promtool
				;;
			spin)
				need spin command -v spin
				! offered tcc || need tcc command -v tcc
				;;
			drivers)
				needs_java=1
				need maven command -v mvn
				need libpq-dev test -e /usr/include/postgresql/libpq-fe.h
				;&
			libraries)
				need_go
				;&
			node)
				need_tests
				needs_python=1
				needs_node=1
				;;
			patroni)
				need patroni command -v patroni
				need_module etcd
				need etcd-server command -v etcd
				need haproxy test -x /usr/sbin/haproxy
				;&
			servers)
				need_server
				need_go
				needs_python=1
				needs_node=1
				need procps command -v pgrep
				;;
			old-manual)
				need_tests
				;&
			releases)
				need_build
				need git command -v git
				needs_python=1
				needs_node=1
				need_go
				;;
			git) need git command -v git ;;
			dist)
				need_server
				need git command -v git
				need unzip command -v unzip
				needs_python=1
				needs_node=1
				need_go
				;;
			site)
				needs_python=1
				needs_node=1
				need_go
				;;
			run)
				need_server
				need_go
				;;
			serve)
				need_server
				need_web_headers
				;;
			mounts)
				need_tests
				need_go
				needs_python=1
				need_module pytest-xdist xdist
				;&
			dashboard)
				need_server
				need_web_headers
				need chromium-driver test -x /usr/bin/chromedriver
				need chromium-headless-shell test -x /usr/bin/chromium-headless-shell
				need_module selenium
				need_module pytest
				need libfaketime compgen -G "/usr/lib/*/faketime/libfaketimeMT.so.1"
				needs_node=1
				;;
			sanitize)
				need_tests
				need clang-tools command -v scan-build
				need bison command -v bison
				need flex command -v flex
				need bzip2 command -v bzip2
				;;
			cassert)
				need_tests
				need bison command -v bison
				need flex command -v flex
				need bzip2 command -v bzip2
				need pkg-config command -v pkg-config
				need libicu-dev test -e /usr/include/unicode/ucol.h
				need liblz4-dev test -e /usr/include/lz4.h
				need zlib1g-dev test -e /usr/include/zlib.h
				;;
			arm64)
				need_build
				need gcc-aarch64-linux-gnu command -v aarch64-linux-gnu-gcc
				need libc6-dev-arm64-cross test -e /usr/aarch64-linux-gnu/include/stdio.h
				need qemu-user command -v qemu-aarch64
				;;
			chroot) need debootstrap command -v debootstrap ;;
			*) die "unrecognized dependency set: $set" ;;
		esac
	done
}

# When we cannot use apt, check for the build tools and install the Python modules with pip.
install_in_cache()
{
	local program modules=psycopg
	# shellcheck source=scripts/lib/server.sh
	. "$here/lib/server.sh"
	v=$(debian_version)
	[ -e "$("$PG_CONFIG" --includedir-server)/postgres.h" ] ||
		lacks "server headers not found for $PG_CONFIG" ${v:+"postgresql-server-dev-$v"}
	jobq_has_compiler "$PG_CONFIG" || command -v cc >/dev/null ||
		lacks 'no C compiler found' gcc libc6-dev
	for program in make perl; do
		command -v "$program" >/dev/null || lacks "$program is not installed" "$program"
	done
	[ "${sets[*]}" != dev ] || return 0
	command -v "$PYTHON" >/dev/null || lacks "$PYTHON is not installed" "${PYTHON##*/}"
	if [ "${sets[*]}" = quickstart ]; then
		jobq_require_python
		return 0
	fi
	if [ "${sets[*]}" = serve ] && [ -n "$v" ]; then
		missing=()
		need_web_headers
		[ ${#missing[@]} = 0 ] || lacks "the dashboard demo requires ${missing[*]}" "${missing[@]}"
	fi
	[[ ${sets[*]} == @(demo|serve) ]] || modules=psycopg,psycopg2,croniter,hypothesis
	jobq_is_at_least 3.11 "$PYTHON" && "$PYTHON" -c "import $modules" 2>/dev/null && return 0
	require_python
	python3 -c 'import ensurepip' 2>/dev/null || lacks "Python's venv module is missing" python3-venv
	echo "installing $modules into $JOBQ_CACHE/python" >&2
	if ! { python3 -m venv "$JOBQ_CACHE/python" &&
		with_progress 'pip install' true \
			"$JOBQ_CACHE/python/bin/pip" install -q -r "$here/requirements.txt"; } >&2 </dev/null; then
		rm -rf "$JOBQ_CACHE/python"
		die "pip could not install scripts/requirements.txt; set PYTHON to a Python that has $modules"
	fi
}

apt_get()
{
	with_progress "apt-get $1" apt_status quietly "$log" apt-get -q -y -o DPkg::Lock::Timeout=300 \
		-o Acquire::Retries=3 -o Dpkg::Use-Pty=0 -o APT::Status-Fd=3 "$@" 3>"$status_log"
}

# Prints the percentage and the activity from apt's last status line, for with_progress.
apt_status()
{
	tail -n 1 "$status_log" | sed -nE 's/.*:([0-9]+)\.[0-9]+:/\1 /p'
}

# Create the system file $1 with contents $2, unless it exists. We remove it on exit.
temporary_file()
{
	[ ! -e "$1" ] || return 0
	mkdir -p "$(dirname "$1")"
	printf '%s\n' "$2" "$TEMPORARY_MARK" >"$1"
	chmod 755 "$1"
}

# Remove the files that temporary_file has created, including those of a run that was killed.
remove_temporary_files()
{
	grep -slxF "$TEMPORARY_MARK" "$CREATECLUSTER_FILE" "$POLICY_FILE" | xargs -r rm
}

install_packages()
{
	log=$(mktemp) status_log=$(mktemp)
	trap 'rm -f "$log" "$status_log"; remove_temporary_files' EXIT
	# Refresh the package lists first, since they determine which PostgreSQL version we install.
	apt_get update
	list_missing
	require_offered

	# Prevent the packages from creating a cluster or starting their services. The policy only
	# applies to our own apt-get, so it is harmless if we are killed before we can remove it. As by
	# default, it also denies actions in parentheses, which would start a disabled service.
	[ -e /usr/share/postgresql-common/createcluster.conf ] ||
		temporary_file "$CREATECLUSTER_FILE" 'create_main_cluster = false'
	export JOBQ_INSTALLING=1
	temporary_file "$POLICY_FILE" $'#!/bin/sh\ncase $JOBQ_INSTALLING:$* in 1:* | *"("*) exit 101 ;; esac'

	echo "installing: ${missing[*]}" >&2
	if ! apt_get install --no-install-recommends "${missing[@]}"; then
		tail -40 "$log" >&2
		die "apt-get could not install: ${missing[*]}"
	fi
	list_missing
	[ ${#missing[@]} = 0 ] || die "still missing after installation: ${missing[*]}"
}

[ -z "${PG_CONFIG:-}" ] || require_pg_config
if [ "$(id -u)" = 0 ] && has_recent_apt; then
	list_missing
	[ ${#missing[@]} = 0 ] || install_packages
elif [ -n "${PG_CONFIG:-}" ]; then
	install_in_cache
elif ! has_recent_apt; then
	list_missing
	[ ${#missing[@]} = 0 ] || cannot_install 'this requires Debian 12+ or Ubuntu 24.04+'
	[ "${sets[*]}" = dev ] || require_python
else
	list_missing
	require_offered
	[ ${#missing[@]} = 0 ] || lacks "these Debian packages are missing: ${missing[*]}
To use an existing PostgreSQL installation, set PG_CONFIG to its pg_config." "${missing[@]}"
fi
[ -z "${needs_python:-}" ] || jobq_require_python
[ -z "${needs_node:-}" ] || jobq_require_node
[ -z "${needs_java:-}" ] || jobq_is_at_least 25 javac || die 'this command requires JDK 25 or later in PATH.'
