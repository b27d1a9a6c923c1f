#!/bin/bash
# Makes the archive that PostgreSQL 18 loads from a folder of its own, on Linux for x86-64.
#
#	portable.sh DIRECTORY
#
# It needs micromamba. conda-forge has a compiler for glibc 2.17 and the headers of the first
# release of 18, so the library also loads with all later versions of both.
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
name=jobq-$version-pg18-linux-x86_64

[ "$(uname -sm)" = 'Linux x86_64' ] || die 'this archive is built on Linux for x86-64'
micromamba create --quiet --yes --channel conda-forge --prefix "$work/conda" \
	postgresql=18.0 sysroot_linux-64=2.17 gcc_linux-64=14.3.0 patchelf=0.17.2
PATH=$work/conda/bin:$PATH

mkdir -p "$work/build" "$work/$name"/{lib,share/extension}
tar -c --exclude='*.o' Makefile jobq.control src tools/jobq-{top,move} | tar -x -C "$work/build"
make -s -C "$work/build" -j"$(nproc)" PG_CONFIG=pg_config DESTDIR="$work/installed" install
x86_64-conda-linux-gnu-strip -o "$work/$name/lib/jobq.so" "$work/build/jobq.so"
# Otherwise the library would search a temporary directory, which any user could create.
patchelf --remove-rpath "$work/$name/lib/jobq.so"
cp "$work/installed$(pg_config --sharedir)"/extension/* "$work/$name/share/extension"
cp LICENSE "$work/$name"
tar -C "$work" --owner=0 --group=0 --mode=a+rX -czf "$out/$name.tar.gz" "$name"
