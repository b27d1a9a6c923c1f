#!/bin/bash
# Builds the static jobq-run binary for the Debian package and the image. The "licenses" file next
# to the binary contains the licenses of its modules.
#
#	jobq-run.sh DIRECTORY
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. scripts/lib/go.sh
jobq_require_go
export CGO_ENABLED=0

cd tools/run
go build -buildvcs=false -trimpath -ldflags='-s -w' -o "$out/jobq-run" .
go list -buildvcs=false -deps -f '{{with .Module}}{{if not (or .Main .Replace)}}{{.Path}} {{.Dir}}{{end}}{{end}}' . |
	sort -u | while read -r module directory; do
	printf '== %s\n\n%s\n\n' "$module" "$(cat "$directory"/LICENSE*)"
done >"$out/licenses"
# Debian's Go installation has no LICENSE file to copy.
printf '== Go\n\nThe runtime and the standard library have the license of golang.org/x/text.\n' >>"$out/licenses"
