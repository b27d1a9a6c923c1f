#!/bin/bash
# Build the server and extension images for this machine's architecture with buildah, and save them
# as jobq-image-TAG-ARCH.tar for "docker load".
#
#	images.sh DIRECTORY BASE NAME
#
# BASE must be tagged with the PostgreSQL version. For postgres:18, the images are NAME:VERSION-pg18
# and NAME:VERSION-pg18-extension. Set GO_IMAGE to build jobq-run in a different image.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
base=$2
name=${3,,} # image names must be lowercase, unlike repository names
arch=$(buildah info --format '{{.host.arch}}')

for target in server extension; do
	tag=$version-pg${base##*:}
	[ $target = server ] || tag+=-$target
	buildah build --layers --target $target --build-arg BASE="$base" --tag "$name:$tag" \
		${GO_IMAGE:+--build-arg GO_IMAGE="$GO_IMAGE"} \
		--label org.opencontainers.image.version="$version" .
	rm -f "$out/jobq-image-$tag-$arch.tar"
	buildah push --quiet "$name:$tag" "docker-archive:$out/jobq-image-$tag-$arch.tar:$name:$tag"
done
