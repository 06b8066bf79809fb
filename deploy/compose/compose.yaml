# rdq with PostgreSQL, Prometheus and Grafana, to try on your own machine: see docs/operate/deploy.md.
# Its passwords are no secrets, so all ports are open to this machine only. In this folder:
#
#   docker compose up --detach --build
#   docker compose exec postgres psql --username=postgres --command \
#     "select count(rdq.submit('payments', 'charge', '{}'::json, lane => 'shop ' || n % 3)) from generate_series(1, 5000) n"
#
# Watch retries and dead letters at http://127.0.0.1:3000/d/rdq, and alerts at http://127.0.0.1:9090/alerts. Then try:
#
#   docker compose exec runner rdq-runner dlq groups   why did tasks die?
#   docker compose up --detach --scale runner=2        Prometheus finds the second runner by itself
#   docker compose stop runner                         the exporter still reports the queue
#   docker compose down --volumes                      removes everything
#   psql postgresql://postgres:postgres@127.0.0.1:54320/postgres
name: rdq

x-rdq: &rdq
  build: {context: ../.., dockerfile: deploy/Dockerfile}
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]

services:
  postgres:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: postgres}
    ports: ["127.0.0.1:54320:5432"]
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck:
      # Over TCP, because the temporary server of the first start already answers on its socket.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 2s
      retries: 30

  migrate:
    <<: *rdq
    command: [migrate]
    environment: {RDQ_DSN: "postgresql://postgres:postgres@postgres/postgres"}
    healthcheck: {disable: true}
    depends_on:
      postgres: {condition: service_healthy}

  setup:
    image: postgres:17
    command: [psql, --file=/setup.sql, "postgresql://postgres:postgres@postgres/postgres"]
    volumes: ["./setup.sql:/setup.sql:ro"]
    depends_on:
      migrate: {condition: service_completed_successfully}

  runner:
    <<: *rdq
    command: [run, --queue=payments, --handlers=handlers, --log-format=text, --log-errors]
    environment: {RDQ_DSN: "postgresql://runner:runner@postgres/postgres"}
    volumes: ["./handlers.py:/app/handlers.py:ro"]
    # --grace, and time to report the outcomes. Docker's default is 10 seconds.
    stop_grace_period: 60s
    restart: unless-stopped
    depends_on:
      setup: {condition: service_completed_successfully}

  exporter:
    <<: *rdq
    command: [exporter]
    environment: {RDQ_DSN: "postgresql://exporter:exporter@postgres/postgres"}
    restart: unless-stopped
    depends_on:
      setup: {condition: service_completed_successfully}

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../docs/operate/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ./grafana-datasource.yml:/etc/grafana/provisioning/datasources/rdq.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/rdq.yml:ro
      - ../../docs/operate/dashboard.json:/etc/grafana/dashboards/rdq.json:ro

volumes:
  postgres:
