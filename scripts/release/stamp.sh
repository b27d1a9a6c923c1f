#!/bin/bash
# Writes the URL of the repository and the date of a release into the descriptions of the packages.
# It changes this tree, so run it in a copy.
#
#	stamp.sh ADDRESS DATE
set -eu
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
address=$1
[[ $address =~ ^https://[[:alnum:]._:/-]+$ ]] || { echo "error: \"$address\" is not an HTTPS URL" >&2; exit 1; }

# add FILE PATTERN LINES: adds the lines after the line that begins with the pattern.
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
