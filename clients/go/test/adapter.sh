#!/bin/bash
# Becomes the adapter of the conformance tests.
cd "$(dirname "${BASH_SOURCE[0]}")" || exit 1
. ../../../test/drivers/paths.sh
mod=go.mod
[ "$GO_MOD" = old.mod ] || mod=new.mod
# One folder for each checkout. Nothing is built if nothing has changed.
dir=$CLIENTS_DIR/go/$(pwd | sha256sum | cut -c 1-12)
mkdir -p "$dir"
flock "$dir/lock" go build -modfile=$mod -o "$dir/adapter" ./adapter >&2 || exit 1
exec "$dir/adapter"
