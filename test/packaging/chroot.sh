#!/bin/bash
# Run the README's two commands in a fresh chroot, to verify that the checkout works on a minimal
# Debian system. Run as root on Debian. test/check.sh also uses this to test other PostgreSQL
# versions.
#
#	chroot.sh [-w | -e] [-k] [-n] [-t] [-f FILE]... [-d RELEASE | -p VERSION] [COMMAND...]
#
#	-w          use the working tree instead of HEAD
#	-e          leave /jobq empty, to test without a checkout
#	-k          keep the chroot and print its path
#	-n          rebuild the base system even if it is cached
#	-t          copy the host's Go, Node.js and Python, and link them in /opt/bin, which is not
#	            in PATH
#	-f FILE     copy this file to the same path in the chroot
#	-d RELEASE  Debian release: bookworm (12) or trixie (13); defaults to the host's
#	-p VERSION  use the Debian release that ships PostgreSQL 15, 17, 18 or 19. The test
#	            dependencies are cached with the base system, and only errors and the
#	            commands' own output are printed
#
# Pass each command as a single argument. The defaults are 'bash examples/demo.sh' and 'bash
# test/check.sh'. We use the host's apt mirror, and cache the base system in
# ${XDG_CACHE_HOME:-/var/tmp}. Mounts and processes are confined to private namespaces, so none
# outlive the script. The exit status is 1 if a command fails, or 77 if this host cannot create a
# Debian chroot.
#
# To download packages, the chroot inherits the host's resolver, proxies, local certificates
# (/usr/local/share/ca-certificates), /etc/pip.conf, /etc/npmrc and the variables given to pass()
# below. Per-user configuration may contain passwords, so it is copied only on request, as in "-f
# ~/.m2/settings.xml".
set -u

die()
{
	echo "error: $*" >&2
	exit 1
}

# Report that this host cannot create a Debian chroot, and exit with the "skipped" status.
impossible()
{
	echo "error: $*" >&2
	exit 77
}

[ "$(id -u)" = 0 ] || impossible "must be root to create a chroot"
if [ "${JOBQ_CHROOT_INSIDE:-}" != 1 ]; then
	export JOBQ_CHROOT_INSIDE=1
	exec unshare --mount --pid --fork --kill-child --propagation private bash "${BASH_SOURCE[0]}" "$@"
fi
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
umask 022
bash scripts/install-deps.sh chroot || exit 77

working_tree=
empty=
keep=
new=
with_toolchains=
version=
files=(/etc/pip.conf /etc/npmrc)
release=
while getopts wekntf:d:p: opt; do
	case $opt in
		w) working_tree=1 ;;
		e) empty=1 ;;
		k) keep=1 ;;
		n) new=1 ;;
		t) with_toolchains=1 ;;
		d) release=$OPTARG ;;
		p) version=$OPTARG ;;
		f)
			[ -r "$OPTARG" ] || die "cannot read $OPTARG"
			files+=("$(realpath -s "$OPTARG")")
			;;
		*) exit 2 ;;
	esac
done
shift $((OPTIND - 1))
[ $# -gt 0 ] || set -- 'bash examples/demo.sh' 'bash test/check.sh'

# Print apt's sources, from both file formats, as "URI SUITE COMPONENT..." lines. Bracketed options
# are dropped, and entries with several URIs or suites are expanded.
apt_sources()
{
	cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null |
		sed -nE 's/^[[:space:]]*deb[[:space:]]+(\[[^]]*\][[:space:]]*)?//p' | sed 's/#.*//'
	cat /dev/null /etc/apt/sources.list.d/*.sources 2>/dev/null | awk -v RS= '
		# With an empty RS, each record is a whole stanza. Skip any comment lines in it.
		{
			split("", f); key = ""
			n = split($0, lines, "\n")
			for (i = 1; i <= n; i++) {
				if (lines[i] ~ /^#/) continue
				if (lines[i] ~ /^[ \t]/) { f[key] = f[key] lines[i]; continue }
				p = index(lines[i], ":"); key = tolower(substr(lines[i], 1, p - 1)); f[key] = substr(lines[i], p + 1)
			}
			if (f["types"] !~ /(^| )deb( |$)/ || tolower(f["enabled"]) ~ /no/) next
			nu = split(f["uris"], uris, " "); ns = split(f["suites"], suites, " ")
			for (u = 1; u <= nu; u++) for (s = 1; s <= ns; s++) print uris[u], suites[s], f["components"]
		}'
}

suite=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
[ -n "$suite" ] || impossible "/etc/os-release does not set VERSION_CODENAME"
mirror=$(apt_sources | awk -v s="$suite" '$2 == s && / main( |$)/ { print $1; exit }')
[ -n "$mirror" ] || impossible "apt has no source with suite $suite and component main"
case $version in
	'') release=${release:-$suite} ;;
	15) release=bookworm ;;
	17) release=trixie ;;
	18 | 19) release=sid ;;
	*) die "no Debian release is known for PostgreSQL $version" ;;
esac

# Print a heading, unless -p was given.
say()
{
	[ -n "$version" ] || printf '%s\n' "$@"
}
say "== $release from $mirror"

# Copy a host file or directory to the same path in the chroot, following symlinks.
copy_in()
{
	mkdir -p "$root$(dirname "$1")"
	cp -RL --preserve=mode "$1" "$root$(dirname "$1")/" || die "cannot copy $1"
}

keyring=/usr/share/keyrings/debian-archive-keyring.gpg
start_all=$SECONDS
root=$(mktemp -d /var/tmp/jobq-chroot.XXXXXX)
finish()
{
	local rc=$?
	trap - EXIT
	# Unmount everything before removing the chroot, since it has the host's devices bind-mounted.
	awk -v r="$root/" 'index($2, r) == 1 { print $2 }' /proc/self/mounts | sort -r | while read -r m; do umount -l "$m"; done
	if [ -n "$keep" ]; then
		echo "kept: $root"
	elif ! grep -q " $root/" /proc/self/mounts; then
		rm -rf --one-file-system "$root"
	fi
	exit "$rc"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# Archive the chroot, excluding mounts, as the base system for later runs. The archive may contain
# host configuration, so make it readable only by root.
save_base()
{
	local base=$1
	mkdir -p "$(dirname "$base")"
	(umask 077 && tar -C "$root" --one-file-system --exclude=./jobq -cf "$base.$$" . && mv "$base.$$" "$base") || die "cannot write $base"
}

# We cache two base systems: a bare one, and one with the test dependencies for -p.
bare=${XDG_CACHE_HOME:-/var/tmp}/jobq-base-$release-$(dpkg --print-architecture).tar
base=${bare%.tar}${version:+-pg$version}.tar
[ -z "$new" ] || rm -f "$bare" "$base"
install=$version
if [ -e "$base" ]; then
	install=
	tar -C "$root" -xf "$base" || die "cannot read $base"
elif [ -e "$bare" ]; then
	tar -C "$root" -xf "$bare" || die "cannot read $bare"
else
	say "== debootstrap"
	args=(--variant=minbase)
	[ ! -e "$keyring" ] || args+=(--keyring="$keyring")
	debootstrap "${args[@]}" "$release" "$root" "$mirror" >"$root.log" 2>&1 || { tail -20 "$root.log" >&2; rm -f "$root.log"; impossible "debootstrap failed"; }
	rm -f "$root.log"
	chroot "$root" apt-get clean
	save_base "$bare"
fi
chmod 755 "$root" # the server's OS user must be able to access /

# Copy the host's network and apt configuration, so that the chroot can reach the mirror.
cp -L /etc/resolv.conf "$root/etc/resolv.conf" 2>/dev/null
cp -L /etc/hosts "$root/etc/hosts" 2>/dev/null
apt_sources | awk -v s="$suite" -v r="$release" '
	index($2, s) == 1 && ($2 == s || r != "sid" && $2 ~ /-(updates|security)$/) { $2 = r substr($2, length(s) + 1); print "deb", $0 }
	' >"$root/etc/apt/sources.list"
if [ "$version" = 19 ]; then
	echo "deb $mirror experimental main" >>"$root/etc/apt/sources.list"
	printf 'Package: postgresql-*19 libpq*\nPin: release a=experimental\nPin-Priority: 990\n' >"$root/etc/apt/preferences.d/jobq"
fi
apt-config dump | grep -E '^Acquire::(http|https|ForceIPv4|Check-Valid-Until|Check-Date)' >"$root/etc/apt/apt.conf.d/90host"

# Copy the host's CA certificates for access to package registries. If ca-certificates is later
# installed in the chroot, it adds the local certificates to the system and Java trust stores. Until
# then, the chroot uses a copy of the host's bundle.
bundle=/etc/ssl/certs/ca-certificates.crt
local_certs=/usr/local/share/ca-certificates
[ -z "$(find "$local_certs" -name '*.crt' 2>/dev/null)" ] || copy_in "$local_certs"
if [ -e "$bundle" ] && { [ -e "$root$local_certs" ] || grep -qE 'https:' "$root/etc/apt/sources.list" "$root/etc/apt/apt.conf.d/90host"; }; then
	copy_in "$bundle"
	echo "Acquire::https::CaInfo \"$bundle\";" >>"$root/etc/apt/apt.conf.d/90host"
fi
[ ! -x "$root/usr/sbin/update-ca-certificates" ] || chroot "$root" update-ca-certificates >/dev/null
for f in "${files[@]}"; do
	[ ! -e "$f" ] || copy_in "$f"
done
settings=()
pass()
{
	local v
	for v in "$@"; do
		[ -z "${!v:-}" ] || settings+=("$v=${!v}")
	done
}
pass http_proxy https_proxy no_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY
pass PIP_INDEX_URL PIP_EXTRA_INDEX_URL PIP_TRUSTED_HOST PIP_DEFAULT_TIMEOUT npm_config_registry NPM_CONFIG_REGISTRY
pass JOBQ_TIMEOUT_SCALE GOPROXY GONOPROXY GOPRIVATE GOINSECURE GOSUMDB GONOSUMDB MAVEN_OPTS MAVEN_ARGS
# These variables point to files, which must be copied too.
for v in SSL_CERT_FILE NODE_EXTRA_CA_CERTS PIP_CERT REQUESTS_CA_BUNDLE CURL_CA_BUNDLE; do
	[ -f "${!v:-}" ] || continue
	pass "$v"
	[ -e "$root${!v}" ] || copy_in "${!v}"
done

# Copy the source tree, without build artifacts.
mkdir "$root/jobq"
if [ -n "$working_tree" ]; then
	tar -c --exclude=./.git --exclude='*.o' --exclude='*.bc' --exclude='*.so' --exclude='./jobq--*.sql' . | tar -x --no-same-owner -C "$root/jobq"
elif [ -z "$empty" ]; then
	git archive HEAD | tar -x --no-same-owner -C "$root/jobq" || die "git archive failed"
fi
contents()
{
	(cd "$root/jobq" && find . -type f -exec sha256sum {} + | sort -k2)
}
before=$(contents)

{ mount -t proc proc "$root/proc" && mount -t tmpfs -o mode=755 tmpfs "$root/dev"; } || impossible "could not mount /proc and /dev in the chroot"
for d in null zero full random urandom tty; do
	touch "$root/dev/$d" && mount --bind "/dev/$d" "$root/dev/$d"
done
ln -s /proc/self/fd "$root/dev/fd"
ln -s /proc/self/fd/0 "$root/dev/stdin"
ln -s /proc/self/fd/1 "$root/dev/stdout"
ln -s /proc/self/fd/2 "$root/dev/stderr"
mkdir "$root/dev/shm" "$root/dev/pts"
mount -t tmpfs -o mode=1777 tmpfs "$root/dev/shm"
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts" && ln -s pts/ptmx "$root/dev/ptmx"
# Let the commands record which of the manual's code blocks they run; see test/lib/blocks.sh.
if [ -n "${JOBQ_BLOCKS_LOG:-}" ]; then
	touch "$root/dev/blocks" && mount --bind "$JOBQ_BLOCKS_LOG" "$root/dev/blocks"
	settings+=(JOBQ_BLOCKS_LOG=/dev/blocks)
fi

# Run a command inside the chroot, in its copy of the checkout.
inside()
{
	chroot "$root" /usr/bin/env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root CI=true "${settings[@]}" \
		bash -c "cd /jobq && $1" </dev/null
}

if [ -n "$install" ]; then
	inside 'apt-get -q update >/dev/null; bash scripts/install-deps.sh test && apt-get clean' || die "could not install the test dependencies"
	# Some packages create socket directories in /tmp. Keep those out of the cache.
	find "$root/tmp" -mindepth 1 -delete
	save_base "$base"
fi

if [ -n "$with_toolchains" ]; then
	bash scripts/install-deps.sh toolchains && mkdir "$root/opt/bin" &&
		cp -RL "$(go env GOROOT)" "$root/opt/go" &&
		cp -RH "$(python3 -c 'import sys; print(sys.base_prefix)')" "$root/opt/python" &&
		cp "$(node -p process.execPath)" "$root/opt/bin/" &&
		cp -RH "$(dirname "$(node -p process.execPath)")/../lib/node_modules/npm" "$root/opt/npm" &&
		ln -s ../go/bin/go ../python/bin/python3 "$root/opt/bin/" &&
		ln -s python3 "$root/opt/bin/python" &&
		ln -s ../npm/bin/npm-cli.js "$root/opt/bin/npm" &&
		ln -s ../npm/bin/npx-cli.js "$root/opt/bin/npx" || exit 1
fi

failed=0
report=()
for command in "$@"; do
	say "== $command"
	start=$SECONDS
	inside "$command"
	rc=$?
	report+=("$(printf '%-32s exit status %d, %d s' "$command" $rc $((SECONDS - start)))")
	[ $rc = 0 ] || failed=1
done

say "== report" "${report[@]}"
if [ "$before" != "$(contents)" ]; then
	echo "the commands modified the checkout:"
	diff <(echo "$before") <(contents)
	failed=1
fi
# Ignore hsperfdata directories, which the JVM leaves behind even during package installation.
left=$(find "$root/tmp" "$root/dev/shm" -mindepth 1 -maxdepth 1 ! -name 'hsperfdata_*')
if [ -n "$left" ]; then
	echo "left behind: ${left//$root/}"
	failed=1
fi
say "total time $((SECONDS - start_all)) s, chroot size $(du -sxm "$root" | cut -f1) MB"
exit $failed
