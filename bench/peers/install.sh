#!/bin/bash
# Installs the other queues in the comparison into $PEERS_DIR by package name, using the newest
# versions that run here. Existing installations are kept so that later runs compare the same
# versions; remove the directory to upgrade. If a queue cannot be installed, its name and the reason
# are written to $PEERS_DIR/missing and the comparison runs without it.
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")" || exit 1
. ./paths.sh
mkdir -p "$PEERS_DIR"
: >"$PEERS_DIR/missing"
runtimes=$(python3 --version; node --version; go version)

# part NAME PEERS FUNCTION: run an install function unless it has already succeeded with these
# runtimes. If it fails, record the error for each affected peer.
part()
{
	local name=$1 peers=$2 log=$PEERS_DIR/$1.log peer
	[ "$(cat "$PEERS_DIR/$name.done" 2>/dev/null)" != "$runtimes" ] || return 0
	echo "# installing: $peers" >&2
	# Check the status separately, because "set -e" is ignored inside an if condition.
	(set -e; "$3") >"$log" 2>&1 </dev/null
	# shellcheck disable=SC2181
	if [ $? = 0 ]; then
		echo "$runtimes" >"$PEERS_DIR/$name.done"
	else
		for peer in $peers; do
			echo "$peer: $(grep -v '^[[:space:]]*$' "$log" | tail -1)" | tee -a "$PEERS_DIR/missing" >&2
		done
	fi
}

install_node()
{
	mkdir -p "$PEERS_DIR/node"
	echo '{ "private": true }' >"$PEERS_DIR/node/package.json"
	npm install --prefix "$PEERS_DIR/node" --no-audit --no-fund \
		pg@latest ioredis@latest graphile-worker@latest pg-boss@latest bullmq@latest \
		@dbos-inc/dbos-sdk@latest
}

install_python()
{
	python3 -m venv --clear "$PEERS_DIR/python"
	"$PEERS_DIR/python/bin/pip" install --no-input 'psycopg[binary,pool]' procrastinate pgmq matplotlib \
		pydantic django django-tasks-db dbos \
		'celery[redis]' 'dramatiq[redis]' hiredis
}

# arq asks for an older redis-py than taskiq-redis does, but works with the newer one.
install_asyncio()
{
	python3 -m venv --clear "$PEERS_DIR/asyncio"
	"$PEERS_DIR/asyncio/bin/pip" install --no-input 'psycopg[binary,pool]' asyncpg pydantic hiredis \
		saq 'taskiq-redis>=1.2' pgqueuer
	"$PEERS_DIR/asyncio/bin/pip" install --no-input --no-deps arq
}

# River requires a recent Go. peers.sh adds jobq's own library from the checkout.
install_go()
{
	command -v go
	mkdir -p "$PEERS_DIR/go"
	cd "$PEERS_DIR/go"
	[ -e go.mod ] || go mod init peers
	go get github.com/riverqueue/river@latest github.com/riverqueue/river/riverdriver/riverpgxv5@latest \
		github.com/riverqueue/river/rivermigrate@latest github.com/jackc/pgx/v5@latest
}

# Unpack Debian's package instead of installing it, which would require root and start a service.
install_redis()
{
	local dir=$PEERS_DIR/redis
	rm -rf "$dir"
	mkdir -p "$dir"
	cd "$dir"
	apt-get download redis-server redis-tools libjemalloc2 liblzf1
	for deb in *.deb; do dpkg-deb -x "$deb" .; done
	rm -f ./*.deb
	. "$OLDPWD/paths.sh" # reload, now that the library directory exists
	"${redis_program[@]}" "$REDIS/bin/redis-server" --version
}

# Toxiproxy adds network latency for the "cloud" runs. We pin its version, since it is not one of
# the systems being compared.
install_toxiproxy()
{
	GOBIN=$PEERS_DIR/toxiproxy go install github.com/Shopify/toxiproxy/v2/cmd/server@v2.11.0
}

part node 'graphile-worker pg-boss bullmq dbos' install_node
part python 'procrastinate pgmq dbos celery dramatiq django-tasks-db' install_python
part asyncio 'taskiq saq arq pgqueuer' install_asyncio
part go river install_go
part redis redis install_redis
part toxiproxy toxiproxy install_toxiproxy

# Compile the checkout's Node.js library afresh, and let it use the same pg as the other queues.
library=$PEERS_DIR/node/node_modules/jobq-client
rm -rf "$library"
bash ../../clients/conformance/install.sh node "$library" && rm "$library/node_modules"
