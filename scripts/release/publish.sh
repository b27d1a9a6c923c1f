#!/bin/bash
# Create a GitHub release, and upload the files in DIRECTORY along with their checksums. Requires
# gh, GH_TOKEN and GH_REPO. If IMAGE_REGISTRY is set, first push the images there as GITHUB_ACTOR.
# It is safe to run again: it finishes an interrupted run, and never changes a published release.
#
#	publish.sh DIRECTORY
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Pushes each image as NAME:TAG-ARCH, and then NAME:TAG as a manifest list of its architectures.
push_images()
{
	local file image variant
	local -A variants=()
	docker login --username "$GITHUB_ACTOR" --password-stdin "$IMAGE_REGISTRY" <<<"$GH_TOKEN"
	for file in jobq-image-*.tar.gz; do
		image=$(docker load --quiet --input "$file" | sed -n 's/^Loaded image: //p')
		variant=$image-$(basename "${file##*-}" .tar.gz)
		docker tag "$image" "$variant"
		docker push "$variant"
		variants[$image]+=" $variant"
	done
	for image in "${!variants[@]}"; do
		# shellcheck disable=SC2086 # one word per architecture
		docker manifest create --amend "$image" ${variants[$image]}
		docker manifest push "$image"
	done
}

# has_tag TAG: checks whether the remote has the tag, and exits if it points to another commit.
has_tag()
{
	local target
	# For an annotated tag, the last line has the commit.
	target=$(git -c credential.helper='!gh auth git-credential' ls-remote origin "refs/tags/$1"{,'^{}'} |
		tail -n 1 | cut -f 1) || die "could not look up the tag $1"
	[ -n "$target" ] || return 1
	[ "$target" = "$commit" ] || die "the tag $1 points to $target, not to $commit; release a new version instead"
}

commit=$(git rev-parse HEAD)
tag=v$version
go_tag=clients/go/$tag # a Go module in a subdirectory needs tags prefixed with that directory
options=(--verify-tag --title "jobq $version" --notes "CHANGELOG.md in jobq-$version.zip lists the changes.")
[[ $version != *-* ]] || options+=(--prerelease)

has_tag "$tag" || die "the tag $tag has not been pushed"
has_tag "$go_tag" && go_tagged=true || go_tagged=false
# Unlike "gh release view", this tells a missing release from a failed request.
state=$(gh release list --limit 1000 --json tagName,isDraft \
	--jq ".[] | select(.tagName == \"$tag\") | if .isDraft then \"draft\" else \"published\" end")

cd "$out"
shopt -s nullglob
if [[ $state == *published* ]]; then
	assets=$(gh release view "$tag" --json assets --jq '.assets[].name')
	grep -qx SHA256SUMS <<<"$assets" ||
		die "the release $tag was published without its files; delete the release, and run this again"
	echo "the release $tag is already published, so its files and images are left as they are"
else
	for image in jobq-image-*.tar; do
		gzip --force "$image"
	done
	[ -z "${IMAGE_REGISTRY:-}" ] || push_images
	rm -f SHA256SUMS
	sha256sum -- * >"$work/SHA256SUMS"
	mv "$work/SHA256SUMS" .
	# gh keeps a new release as a draft until it has uploaded every file.
	if [ -z "$state" ]; then
		gh release create "$tag" "${options[@]}" -- *
	else
		gh release upload "$tag" --clobber -- *
		gh release edit "$tag" --draft=false
	fi
fi
$go_tagged || gh api "repos/$GH_REPO/git/refs" -f ref="refs/tags/$go_tag" -f sha="$commit"
