# Image with the dashboard and the demo application, used by compose.yaml. Build it from the
# repository root.
ARG BASE=python:3.15-slim

FROM ${BASE} AS build
RUN apt-get update \
	&& apt-get install -y --no-install-recommends gcc libc6-dev make libpq-dev libmicrohttpd-dev
COPY tools/web /web
RUN make -C /web -B -j"$(nproc)" jobq-web

FROM ${BASE}
# Use a pattern, because the libmicrohttpd package name varies between Debian releases.
RUN apt-get update \
	&& apt-get install -y --no-install-recommends libpq5 '?name(^libmicrohttpd12)' socat \
	&& rm -rf /var/lib/apt/lists/*
COPY examples/demo/requirements.txt /jobq/
RUN python3 -m venv /venv && /venv/bin/pip install --no-cache-dir --no-deps -r /jobq/requirements.txt
COPY --from=build /web/jobq-web /usr/local/bin/
COPY clients/python/src /jobq/clients/python/src
COPY doc /jobq/doc
COPY examples /jobq/examples
WORKDIR /jobq
ENV PYTHONPATH=clients/python/src:examples/pipeline
USER nobody
# Without TLS, jobq-web listens only on the loopback interface, which a published port cannot reach,
# so socat forwards connections to it.
EXPOSE 8643
CMD ["sh", "-c", "socat TCP-LISTEN:8643,fork,reuseaddr TCP:127.0.0.1:8642 & exec /venv/bin/python examples/demo/serve.py"]
