#!/bin/bash
# Write the repository URL and release date into the package metadata. This edits the source tree in
# place, so run it in a copy.
#
#	stamp.sh ADDRESS DATE
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
address=$1
[[ $address =~ ^https://[[:alnum:]._:/-]+$ ]] || { echo "error: \"$address\" is not an HTTPS URL" >&2; exit 1; }

# add FILE PATTERN LINES: insert LINES after the line that starts with PATTERN.
add()
{
	grep -q "^$2" "$1" || { echo "error: $1 has no line that begins with $2" >&2; exit 1; }
	sed -i "/^$2/a\\$3" "$1"
}

add META.json $'\t"license"' $'\t'"\"resources\": { \"homepage\": \"$address\", \"repository\": { \"web\": \"$address\", \"url\": \"$address.git\", \"type\": \"git\" } },"
add clients/node/package.json $'\t"license"' $'\t'"\"repository\": { \"type\": \"git\", \"url\": \"git+$address.git\", \"directory\": \"clients/node\" },"
add clients/python/pyproject.toml 'license = ' "urls = { Source = \"$address\" }"
add debian/control.in 'Standards-Version: ' "Homepage: $address"
add Dockerfile 'LABEL org.opencontainers.image.title' "LABEL org.opencontainers.image.source=$address"
sed -i "1s/ UNRELEASED;/ unstable;/; 0,/^ -- /s/>  .*/>  $(date -uR -d "$2")/" debian/changelog
