#!/bin/bash
# Cross-compiles jobq, and runs the regression and isolation tests on Debian's arm64 PostgreSQL under
# QEMU. This finds compiler and ABI differences, such as an unsigned char. It cannot find a missing
# memory barrier, because the host's memory ordering applies. The last line is "N passed, N failed".
#
#	bash test/check.sh arm64               all regression and isolation tests
#	bash test/packaging/arm64.sh FILE...   only these, such as sql/signals.sql
#
# The arm64 packages are unpacked in a temporary directory, without changing dpkg or binfmt_misc.
set -eu -o pipefail
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib/server.sh

bash scripts/install-deps.sh arm64
host_bin=$("$(jobq_pg_config)" --bindir)
if [[ $(uname -m) != x86_64 || $host_bin != /usr/lib/postgresql/*/bin ]]; then
	echo "requires Debian's PostgreSQL on x86-64"
	exit 77
fi
[ $# -gt 0 ] || set -- sql/*.sql test/isolation/specs/*.spec
for file; do
	[[ -f $file && $file == *.@(sql|spec) ]] || jobq_die "$file is not a regression or isolation test"
done

jobq_tmp
host_home=${host_bin%/bin}
major=${host_home##*/}
root=$JOBQ_TMP/root apt=$JOBQ_TMP/apt
bin=$root$host_bin

# Runs apt-get as if on an arm64 system that has no packages installed.
arm64_apt_get()
{
	env -C "$apt/debs" apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 \
		-o APT::Sandbox::User="$(id -un)" -o Dir::State::Status=/dev/null -o Debug::NoLocking=true \
		-o Dir::State::Lists="$apt/lists" -o Dir::Cache="$apt" -o Dir::Cache::Archives="$apt/debs" "$@"
}

unpack_server()
{
	local deb
	mkdir -p "$apt"/{lists,debs}/partial
	arm64_apt_get update
	arm64_apt_get install --download-only --no-install-recommends "postgresql-$major"
	arm64_apt_get download "postgresql-server-dev-$major" libpq-dev
	rm -f "$apt"/debs/lib{llvm,z3,perl}* # large, and only needed for JIT and Debian's scripts
	for deb in "$apt"/debs/{lib,zlib,postgresql}*.deb; do
		dpkg --extract "$deb" "$root"
	done
	rm -r "$apt"
	[ -e "$root/lib" ] || ln -s usr/lib "$root/lib" # Debian 13 has a merged /usr
}

# Replaces the server programs with scripts that run them in QEMU, and the clients with the host's.
make_runnable()
{
	local program
	mv "$bin" "$bin.arm64"
	cp -R "$host_bin" "$bin"
	cp -R "$host_home/lib/pgxs/src/test" "$root$host_home/lib/pgxs/src"
	for program in postgres initdb pg_config; do
		cat >"$bin/$program" <<-END
			#!/bin/sh
			exec qemu-aarch64 -cpu neoverse-n1 -L '$root' -0 "\$0" '$bin.arm64/$program' "\$@"
		END
	done
}

unpack_server
make_runnable
jobq_copy_checkout "$JOBQ_TMP/build"
# The server's headers include OpenSSL's and Kerberos's, which come from the host.
make -s -C "$JOBQ_TMP/build" -j"$(nproc)" install PG_CONFIG="$bin/pg_config" \
	CC=aarch64-linux-gnu-gcc COPT='-g0 -idirafter /usr/include' WERROR=1 DEBUG=1 PRECOMPILE=1
JOBQ_BUILT=$bin bash test/lib/installcheck.sh regress "$@"
