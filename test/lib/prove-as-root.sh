#!/bin/bash
# Runs the TAP tests of "make installcheck" for root. They start servers, and PostgreSQL refuses to
# run as root, so they run as another user.
#
#	prove-as-root.sh PROVE ARGUMENT...
set -eu
# shellcheck source=test/lib/server.sh
. "$(dirname "$0")/server.sh"
as_pg test -r "$PWD/Makefile" ||
	jobq_die "the user $JOBQ_OS_USER cannot read $PWD: run make installcheck as an ordinary user"
chown "$JOBQ_OS_USER" tmp_check
as_pg env -C "$PWD" "$@"
