# The demo in containers: PostgreSQL with jobq, and the dashboard with an application at work.
#
#	docker compose up               prints a link that signs you in; Ctrl-C stops it, and the data stays
#	docker compose exec postgres psql -U postgres demo
#	docker compose down --volumes   removes it, with its data
#
# Don't use this in production. To run the dashboard there, see doc/operations/monitoring.md.
name: jobq-demo

services:
  postgres:
    build: .
    environment:
      POSTGRES_PASSWORD: &password secret # the server has no published port
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      # While the image prepares a new cluster, the server listens only on its socket.
      test: [CMD, pg_isready, --host, 127.0.0.1]
      interval: 2s
      retries: 60

  demo:
    build:
      context: .
      dockerfile: examples/demo/Dockerfile
    init: true
    environment:
      PGHOST: postgres
      PGUSER: postgres
      PGPASSWORD: *password
    ports:
      - 127.0.0.1:8642:8643 # the dashboard has no TLS here, so only this computer may reach it
    depends_on:
      postgres:
        condition: service_healthy

volumes:
  data:
