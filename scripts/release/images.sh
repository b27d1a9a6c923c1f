#!/bin/bash
# Builds the server and extension images for this machine's architecture with buildah, and saves
# them as jobq-image-TAG-ARCH.tar for "docker load".
#
#	images.sh DIRECTORY BASE NAME
#
# The tag of BASE is the version of PostgreSQL. With postgres:18, the images are NAME:VERSION-pg18
# and NAME:VERSION-pg18-extension. GO_IMAGE can name another image to build jobq-run in.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
base=$2
name=${3,,} # that of a repository can have capital letters, and that of an image cannot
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
