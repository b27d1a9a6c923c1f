# shellcheck shell=bash disable=SC2034 # the scripts that source it use the variables
# Where the peers are installed, and how their programs start; sourced by install.sh and peers.sh.
PEERS_DIR=${PEERS_DIR:-${XDG_CACHE_HOME:-${HOME:-/var/tmp}/.cache}/jobq-peers}

# Go takes the toolchain that it has.
export GOTOOLCHAIN=local GOFLAGS=-mod=mod PEERS_DIR

# Redis is unpacked, not installed, so its programs have to be told where their libraries are.
REDIS=$PEERS_DIR/redis/usr
redis_program=(env "LD_LIBRARY_PATH=$(echo "$REDIS"/lib/*-linux-*)")
