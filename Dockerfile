# PostgreSQL with the jobq extension preloaded and created, plus the jobq-run worker:
#
#	docker build -t postgres-jobq .
#	docker run -e POSTGRES_PASSWORD=secret -p 5432:5432 postgres-jobq
#
# For another PostgreSQL version, pass --build-arg BASE=postgres:18. Use --target extension for an
# image with only the extension files, which CloudNativePG can mount, or --target dashboard for the
# dashboard. See doc/operations/docker.md.
ARG BASE=postgres:17
ARG GO_IMAGE=golang:1

FROM ${BASE} AS build
RUN apt-get update \
	&& apt-get install -y --no-install-recommends gcc libc6-dev make "postgresql-server-dev-${PG_MAJOR}"
COPY LICENSE Makefile jobq.control /jobq/
COPY src /jobq/src
COPY tools/jobq-top /jobq/tools/
COPY tools/web /jobq/tools/web
RUN make -C /jobq -j"$(nproc)" all \
	&& make -C /jobq DESTDIR=/out install \
	&& mkdir -p /extension/lib /extension/share/extension /extension/licenses \
	&& cp /jobq/LICENSE /jobq/tools/web/vendor/*.LICENSE /extension/licenses \
	&& cp /out/usr/lib/postgresql/*/lib/jobq.so /extension/lib \
	&& cp /out/usr/share/postgresql/*/extension/* /extension/share/extension

FROM scratch AS extension
LABEL org.opencontainers.image.title="jobq extension files"
LABEL org.opencontainers.image.description="A fast, transactional job queue that runs inside PostgreSQL."
COPY --from=build /extension /

FROM ${BASE} AS web
RUN apt-get update \
	&& apt-get install -y --no-install-recommends gcc libc6-dev make libpq-dev libmicrohttpd-dev
COPY tools/web /web
COPY LICENSE /web/
RUN make -C /web -B -j"$(nproc)" jobq-web

FROM ${BASE} AS dashboard
LABEL org.opencontainers.image.title="jobq dashboard"
LABEL org.opencontainers.image.description="A fast, transactional job queue that runs inside PostgreSQL."
# The package's name differs between Debian releases.
RUN apt-get update \
	&& apt-get install -y --no-install-recommends '?name(^libmicrohttpd12)' \
	&& rm -rf /var/lib/apt/lists/*
COPY --from=web /web/jobq-web /usr/local/bin/
COPY --from=web /web/LICENSE /web/vendor/*.LICENSE /usr/local/share/doc/jobq/
USER nobody
ENTRYPOINT ["jobq-web"]

FROM ${GO_IMAGE} AS run
COPY jobq.control /jobq/
COPY clients/go /jobq/clients/go
COPY scripts/lib/go.sh /jobq/scripts/lib/
COPY scripts/release /jobq/scripts/release
COPY tools/run /jobq/tools/run
RUN bash /jobq/scripts/release/jobq-run.sh /out

FROM ${BASE} AS server
LABEL org.opencontainers.image.title="PostgreSQL with jobq"
LABEL org.opencontainers.image.description="A fast, transactional job queue that runs inside PostgreSQL."
COPY --from=build /out /
COPY --from=build /extension/licenses /usr/local/share/doc/jobq/
COPY --from=run /out/jobq-run /usr/local/bin/
COPY --from=run /out/licenses /usr/local/share/doc/jobq-run/
# jobq-run needs CA certificates for HTTPS, and the official image doesn't include them.
COPY --from=run /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# When the official image initializes a cluster, it copies postgresql.conf.sample and runs the
# scripts in /docker-entrypoint-initdb.d. The TCP settings close an unreachable worker's session
# within a minute, which unlocks its jobs.
RUN printf '%s\n' "shared_preload_libraries = 'jobq'" 'max_worker_processes = 24' \
		'tcp_keepalives_idle = 30' 'tcp_keepalives_interval = 10' 'tcp_keepalives_count = 3' \
		'tcp_user_timeout = 60000' >>/usr/share/postgresql/postgresql.conf.sample \
	&& mkdir -p /docker-entrypoint-initdb.d \
	&& echo 'CREATE EXTENSION jobq;' >/docker-entrypoint-initdb.d/jobq.sql
