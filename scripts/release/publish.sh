#!/bin/bash
# Create a GitHub release, and upload the files in DIRECTORY along with their checksums. Requires
# gh, GH_TOKEN and GH_REPO. If IMAGE_REGISTRY is set, first push the images there as GITHUB_ACTOR.
#
#	publish.sh DIRECTORY
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Pushes each image as NAME:TAG-ARCH, and then NAME:TAG as a manifest list of its architectures.
push_images()
{
	local file image variant
	local -A variants=()
	docker login --username "$GITHUB_ACTOR" --password-stdin "$IMAGE_REGISTRY" <<<"$GH_TOKEN"
	for file in jobq-image-*.tar; do
		image=$(docker load --quiet --input "$file" | sed -n 's/^Loaded image: //p')
		variant=$image-$(basename "${file##*-}" .tar)
		docker tag "$image" "$variant"
		docker push "$variant"
		variants[$image]+=" $variant"
	done
	for image in "${!variants[@]}"; do
		# shellcheck disable=SC2086 # one word per architecture
		docker manifest create "$image" ${variants[$image]}
		docker manifest push "$image"
	done
}

commit=$(git rev-parse HEAD)
options=(--verify-tag --title "jobq $version" --notes "CHANGELOG.md in jobq-$version.zip lists the changes.")
[[ $version != *-* ]] || options+=(--prerelease)

cd "$out"
shopt -s nullglob
[ -z "${IMAGE_REGISTRY:-}" ] || push_images
for image in jobq-image-*.tar; do
	gzip "$image"
done
sha256sum -- * >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
gh release create "v$version" "${options[@]}" -- *
# A Go module in a subdirectory needs version tags prefixed with that directory.
gh api "repos/$GH_REPO/git/refs" -f ref="refs/tags/clients/go/v$version" -f sha="$commit"
