# shellcheck shell=bash disable=SC2034 # the scripts that source it use the variables
# Installation paths and environment for the peers. Sourced by install.sh and peers.sh.
PEERS_DIR=${PEERS_DIR:-${XDG_CACHE_HOME:-${HOME:-/var/tmp}/.cache}/jobq-peers}

# Use the installed Go toolchain instead of downloading another.
export GOTOOLCHAIN=local GOFLAGS=-mod=mod PEERS_DIR

# Redis is only unpacked, so it needs LD_LIBRARY_PATH to find its libraries.
REDIS=$PEERS_DIR/redis/usr
redis_program=(env "LD_LIBRARY_PATH=$(echo "$REDIS"/lib/*-linux-*)")
