#!/bin/bash
# Builds the release images from a local base image, since an image registry may be unreachable.
# Runs a job in one image and inspects the files in the other. Then tries the setups in
# doc/operations/docker.md. Run it as root on Debian. It cleans up after itself.
#
#	bash test/check.sh image      with PostgreSQL 17, the Dockerfile's default
#	bash test/check.sh image 19   with another version that chroot.sh supports
set -eu
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. test/lib/blocks.sh
. test/lib/release.sh
major=${1:-17}
command -v buildah >/dev/null || apt-get install -y --no-install-recommends buildah >/dev/null
store=$(mktemp -d /var/tmp/jobq-images.XXXXXX)
export BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$store/storage.conf
printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "%s"\n' "$store/root" "$store/run" >"$store/storage.conf"
root=
finish()
{
	buildah rm -a >/dev/null 2>&1 || true
	buildah rmi -a -f >/dev/null 2>&1 || true
	umount "$store/root/overlay" 2>/dev/null || true
	rm -rf --one-file-system "$store" ${root:+"$root"}
}
trap finish EXIT

die()
{
	echo "not ok: $*" >&2
	exit 1
}

# has_licenses CONTAINER DIRECTORY: check for our license and those of the embedded scripts.
has_licenses()
{
	local file
	for file in LICENSE tools/web/vendor/*.LICENSE; do
		cmp "$file" "$(buildah mount "$1")$2/${file##*/}" || die "$1 lacks $file"
	done
}

# Build a stand-in for the official image from Debian's PostgreSQL, adding the two things our
# Dockerfile relies on: PG_MAJOR and a version-independent postgresql.conf.sample. It includes Go
# and CA certificates, so that it can double as the Go image.
root=$(bash test/packaging/chroot.sh -w -k -t -p "$major" \
	'apt-get update && apt-get install -y ca-certificates' | sed -n 's/^kept: //p')
[ -n "$root" ] || die 'could not create the base system'
mv "$root/jobq" "$store/jobq"
mv "$root/usr/share/postgresql/$major/postgresql.conf.sample" "$root/usr/share/postgresql/"
ln -s ../postgresql.conf.sample "$root/usr/share/postgresql/$major/"
base=$(buildah from scratch)
buildah copy -q "$base" "$root" / >/dev/null
buildah config --env PG_MAJOR="$major" \
	--env PATH="/usr/lib/postgresql/$major/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" "$base"
buildah commit -q "$base" "jobq-base:$major" >/dev/null
buildah config --env PATH=/opt/bin:/usr/bin:/bin "$base"
buildah commit -q "$base" jobq-go >/dev/null
export GO_IMAGE=localhost/jobq-go
buildah rm "$base" >/dev/null

prepare_release "$store/jobq"
bash "$store/jobq/scripts/release/images.sh" "$store/out" "localhost/jobq-base:$major" \
	localhost/Owner/jobq >"$store/log" 2>&1 ||
	die "could not build the images: $(tail -30 "$store/log")"
# Reload the images from the saved archives, so that we test what users will download.
buildah rmi -a -f >/dev/null
version=$(sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
for tag in "$version-pg$major"{,-extension}; do
	buildah pull -q "docker-archive:$store/out/jobq-image-$tag-$(dpkg --print-architecture).tar" >/dev/null
	address=$(buildah inspect --type image --format '{{index .OCIv1.Config.Labels "org.opencontainers.image.source"}}' "localhost/owner/jobq:$tag")
	[ "$address" = "$RELEASE_URL" ] || die "image $tag has the wrong source label: $address"
done

c=$(buildah from "localhost/owner/jobq:$version-pg$major")
[[ $(buildah run "$c" -- jobq-run --version) == *"$version"* ]] || die 'jobq-run --version failed'
buildah run "$c" -- grep -q '^tcp_keepalives_idle' /usr/share/postgresql/postgresql.conf.sample || die 'TCP keepalives are not configured'
# shellcheck disable=SC2016 # expanded by the inner shell
state=$(buildah run "$c" -- setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/tmp bash -ec '
	initdb -D /tmp/data >/dev/null
	pg_ctl -D /tmp/data -o "-k /tmp -h \"\"" -l /tmp/log -w start >/dev/null
	export PGHOST=/tmp
	psql -qXAt -v ON_ERROR_STOP=1 -d postgres -f /docker-entrypoint-initdb.d/jobq.sql
	psql -qXAt -d postgres -c "SELECT jobq.create_queue(\$\$q\$\$)" -c "SELECT jobq.enqueue(\$\$q\$\$)" -c "SELECT jobq.complete(job_id, token) FROM jobq.dequeue(\$\$q\$\$)" >/dev/null
	psql -qXAt -d postgres -c "SELECT state FROM jobq.jobs"
	pg_ctl -D /tmp/data -m fast -w stop >/dev/null')
[ "$state" = completed ] || die "expected the job to be completed, got: $state"

e=$(buildah from "localhost/owner/jobq:$version-pg$major-extension")
files=$(cd "$(buildah mount "$e")" && find . -type f | sort)
[ "$(grep -cxE './(lib/jobq.so|share/extension/jobq.control)' <<<"$files")" = 2 ] || die "the extension image is incomplete: $files"
[ "$(grep -cvE '^./(lib/jobq|share/extension/jobq|licenses/)' <<<"$files")" = 0 ] || die "the extension image has unexpected files: $files"
has_licenses "$c" /usr/local/share/doc/jobq
has_licenses "$e" /licenses
echo 'ok: both images build, and a job runs in the server image'

if [ "$major" = 19 ]; then
	echo "skipped: the manual's setups, as Debian has no pgvector or PostGIS for PostgreSQL 19 yet"
	exit
fi

# One image combines the manual's additions, so that they can be tested in a single container.
buildah tag "localhost/owner/jobq:$version-pg$major" postgres-jobq
mkdir "$store/extended"
blocks doc/operations/docker.md heading='Add pgvector or PostGIS' language=dockerfile >"$store/extended/Dockerfile"
{
	buildah build --tag extended "$store/extended" &&
		buildah build --tag jobq-web --target dashboard --build-arg BASE=extended "$store/jobq"
} >"$store/log" 2>&1 || die "could not build the manual's images: $(tail -30 "$store/log")"
web=$(buildah from jobq-web)
has_licenses "$web" /usr/local/share/doc/jobq
buildah run --user postgres "$web" -- \
	bash -c "$(<test/packaging/image-setups.sh)" || die "image-setups.sh failed"
echo 'ok: an existing cluster works with jobq, pgvector, PostGIS and the dashboard'
