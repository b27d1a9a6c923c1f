#!/bin/bash
# Adds jobq, pgvector and PostGIS to a cluster that was created without jobq, and signs in to the
# dashboard over TLS, as doc/operations/docker.md describes. image.sh runs this in a container.
set -eu
cd "$(mktemp -d)"
export HOME=$PWD PGHOST=$PWD PGDATA=$PWD/data PGPASSWORD=secret
trap 'jobs -p | xargs -r kill; pg_ctl --silent stop' EXIT

initdb --auth=scram-sha-256 --pwfile=<(echo $PGPASSWORD) --no-sync >/dev/null
sed -i /jobq/d data/postgresql.conf
pg_ctl --silent --log=log -o "-k $PWD -h '' -c shared_preload_libraries=jobq" start
psql -qX -o /dev/null -c "CREATE EXTENSION jobq; CREATE EXTENSION vector; CREATE EXTENSION postgis;
	SELECT jobq.create_queue('q'), jobq.enqueue('q', to_jsonb(ST_Point(1, 2))), '[1]'::vector"

port=$((20000 + RANDOM % 12000))
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem 2>>log
jobq-web --connect "host=$PWD dbname=postgres" --port $port --cert cert.pem --key key.pem &
deadline=$((SECONDS + 60))
until (: </dev/tcp/127.0.0.1/$port) 2>/dev/null; do
	((SECONDS < deadline)) || exit 1
	sleep 0.1
done
python3 - <<END
import http.client, ssl
context = ssl.create_default_context(cafile="cert.pem")
client = http.client.HTTPSConnection("localhost", $port, context=context, timeout=60)
client.request("POST", "/api/sign-in", "postgres\\n$PGPASSWORD", {"Jobq-Token": "none"})
response = client.getresponse()
assert response.status == 200, response.read()
END
