# An image of rdq-runner, on which you build the image with your handlers: see docs/operate/deploy.md.
#
#   docker build --file deploy/Dockerfile --tag rdq-runner .

# --build-arg BASE=… takes any Debian or Ubuntu that has Python 3.14 or newer, with the module venv.
ARG BASE=python:3.15-slim-trixie

FROM ${BASE} AS build
# --build-arg EXTRAS=server,grpc,mtls,kafka adds gRPC, client certificates, and the client of a
# broker for rdq-runner intake.
ARG EXTRAS=server
WORKDIR /source
COPY . .
RUN python3 -m venv /opt/rdq && /opt/rdq/bin/pip install --no-cache-dir ".[${EXTRAS}]"

FROM ${BASE}
# A pinned version of tini would fit only one base image.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends tini \
    && apt-get clean && rm -rf /var/lib/apt/lists/* \
    && useradd --no-log-init --uid 10001 --home-dir /app --shell /usr/sbin/nologin rdq
COPY --from=build /opt/rdq /opt/rdq

# Probes and scrapes come from outside of the container, so the default of 127.0.0.1 would not do.
ENV PATH=/opt/rdq/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    RDQ_METRICS_ADDRESS=0.0.0.0 \
    RDQ_METRICS_PORT=9188
EXPOSE 9188
WORKDIR /app
# It needs neither capabilities nor a writable file system. A number, so that Kubernetes can verify runAsNonRoot.
USER 10001

# Not /readyz: Swarm and ECS replace an unhealthy container, which does not help while the database is away.
HEALTHCHECK --interval=15s --timeout=10s --start-period=60s --retries=4 CMD ["python", "-Ic", "\
import http.client, os, sys; \
server = http.client.HTTPConnection('127.0.0.1', int(os.environ['RDQ_METRICS_PORT'])); \
server.request('GET', '/healthz'); \
sys.exit(server.getresponse().status != 200)"]

# tini passes signals on, and collects the processes that handlers leave behind.
ENTRYPOINT ["tini", "--", "rdq-runner"]
CMD ["run"]
