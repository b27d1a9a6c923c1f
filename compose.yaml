# Runs the demo in containers: PostgreSQL with jobq, the dashboard and a sample application.
#
#	docker compose up               prints a sign-in link; Ctrl-C stops it but keeps the data
#	docker compose exec postgres psql -U postgres demo
#	docker compose down --volumes   removes the containers and their data
#
# Don't use this in production. To deploy the dashboard, see doc/operations/monitoring.md.
name: jobq-demo

services:
  postgres:
    build: .
    environment:
      POSTGRES_PASSWORD: &password secret # the server has no published port
    volumes:
      - data:/var/lib/postgresql/data # from PostgreSQL 18, mount /var/lib/postgresql instead
    healthcheck:
      # Check over TCP, because the Unix socket is up before the cluster is fully initialized.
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
      - 127.0.0.1:8642:8643 # localhost only, because the dashboard runs without TLS
    depends_on:
      postgres:
        condition: service_healthy

volumes:
  data:
