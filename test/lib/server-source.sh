#!/bin/bash
# Downloads Debian's source package for a PostgreSQL major version, and unpacks it in the current
# directory.
#
#	server-source.sh 15
set -eu
package=postgresql-$1

# Use the system's apt repositories without changing its configuration.
mkdir -p parts lists/partial
for f in /etc/apt/sources.list /etc/apt/sources.list.d/*.list; do
	[ ! -e "$f" ] || sed -n 's/^deb /deb-src /p' "$f" >"parts/$(basename "$f" .list).list"
done
for f in /etc/apt/sources.list.d/*.sources; do
	[ ! -e "$f" ] || sed 's/^Types:.*/Types: deb-src/' "$f" >"parts/$(basename "$f")"
done
apt=(-q -o "Dir::Etc::SourceList=/dev/null" -o "Dir::Etc::SourceParts=$PWD/parts"
	-o "Dir::State::Lists=$PWD/lists" -o APT::Sandbox::User=root)
apt-get "${apt[@]}" update

# The latest release may be available only as a binary, so fall back to older ones.
for version in $(apt-cache "${apt[@]}" showsrc "$package" | sed -n 's/^Version: //p' | sort -Vr); do
	! apt-get "${apt[@]}" source --download-only "$package=$version" || break
done
tar -xf "$package"_*.orig.tar.*
