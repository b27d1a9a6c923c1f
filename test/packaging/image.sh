#!/bin/bash
# Builds the images of the Dockerfile on a local base, since it may have no access to a registry of images. Runs a job in the one, and
# looks at the files of the other. As root, on Debian, with buildah; nothing is left behind.
#
#	bash test/packaging/image.sh
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
command -v buildah >/dev/null || apt-get install -y --no-install-recommends buildah >/dev/null
export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=overlay
store=$(mktemp -d /var/tmp/jobq-images.XXXXXX)
root=
finish()
{
	b rm -a >/dev/null 2>&1 || true
	b rmi -a -f >/dev/null 2>&1 || true
	umount "$store/root/overlay" 2>/dev/null || true
	rm -rf --one-file-system "$store" ${root:+"$root"}
}
trap finish EXIT

b()
{
	buildah --root "$store/root" --runroot "$store/run" "$@"
}

die()
{
	echo "not ok: $*" >&2
	exit 1
}

# Debian's PostgreSQL 17, with what the official image has and the Dockerfile relies on: PG_MAJOR, and one sample for all clusters.
root=$(bash test/packaging/chroot.sh -w -k -p 17 true | sed -n 's/^kept: //p')
[ -n "$root" ] || die 'there is no base system'
rm -rf "$root/jobq"
mv "$root/usr/share/postgresql/17/postgresql.conf.sample" "$root/usr/share/postgresql/"
ln -s ../postgresql.conf.sample "$root/usr/share/postgresql/17/"
base=$(b from scratch)
b copy -q "$base" "$root" / >/dev/null
b config --env PG_MAJOR=17 --env PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
b commit -q "$base" jobq-base >/dev/null
b rm "$base" >/dev/null

for target in '' extension; do
	b bud -q --build-arg BASE=localhost/jobq-base ${target:+--target "$target"} -t "jobq${target:+-$target}" . >"$store/log" 2>&1 || { tail -30 "$store/log" >&2; die "the image ${target:-jobq} is not built"; }
done

c=$(b from jobq)
# shellcheck disable=SC2016 # the variables are those of the inner shell
state=$(b run "$c" -- setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/tmp bash -ec '
	initdb -D /tmp/data >/dev/null
	pg_ctl -D /tmp/data -o "-k /tmp -h \"\"" -l /tmp/log -w start >/dev/null
	export PGHOST=/tmp
	psql -qXAt -v ON_ERROR_STOP=1 -d postgres -f /docker-entrypoint-initdb.d/jobq.sql
	psql -qXAt -d postgres -c "SELECT jobq.create_queue(\$\$q\$\$)" -c "SELECT jobq.enqueue(\$\$q\$\$)" -c "SELECT jobq.complete(job_id, token) FROM jobq.dequeue(\$\$q\$\$)" >/dev/null
	psql -qXAt -d postgres -c "SELECT state FROM jobq.jobs"
	pg_ctl -D /tmp/data -m fast -w stop >/dev/null')
[ "$state" = completed ] || die "the job is $state"

e=$(b from jobq-extension)
files=$(cd "$(b mount "$e")" && find . -type f | sort)
[ "$(grep -cxE './(lib/jobq.so|share/extension/jobq.control)' <<<"$files")" = 2 ] || die "the image has: $files"
[ "$(grep -cvE '^./(lib|share/extension)/jobq' <<<"$files")" = 0 ] || die "the image has more: $files"
echo 'ok: both images can be built, and a job runs in one of them'
