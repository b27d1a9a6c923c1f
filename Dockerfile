# PostgreSQL with jobq preloaded and created:
#
#	docker build -t postgres-jobq .
#	docker run -e POSTGRES_PASSWORD=secret -p 5432:5432 postgres-jobq
#
# Another version: --build-arg BASE=postgres:18. Only the files of the extension, as CloudNativePG mounts them: --target extension
ARG BASE=postgres:17

FROM ${BASE} AS build
RUN apt-get update \
	&& apt-get install -y --no-install-recommends gcc libc6-dev make "postgresql-server-dev-${PG_MAJOR}"
COPY Makefile jobq.control /jobq/
COPY src /jobq/src
COPY tools/jobq-top tools/jobq-move /jobq/tools/
RUN make -C /jobq -j"$(nproc)" with_llvm=no all \
	&& make -C /jobq with_llvm=no DESTDIR=/out install \
	&& mkdir -p /extension/lib /extension/share/extension \
	&& cp /out/usr/lib/postgresql/*/lib/jobq.so /extension/lib \
	&& cp /out/usr/share/postgresql/*/extension/* /extension/share/extension

FROM scratch AS extension
COPY --from=build /extension /

FROM ${BASE}
COPY --from=build /out /
# The entrypoint of the official image makes the configuration of a new cluster from this file, and runs the script there.
RUN echo "shared_preload_libraries = 'jobq'" >>/usr/share/postgresql/postgresql.conf.sample \
	&& mkdir -p /docker-entrypoint-initdb.d \
	&& echo 'CREATE EXTENSION jobq;' >/docker-entrypoint-initdb.d/jobq.sql
