# An image with your handlers. Build deploy/Dockerfile first, and copy this file to your package:
#
#   docker build --file handlers.Dockerfile --tag myapp .
#   docker run --rm --env RDQ_DSN myapp migrate
#   docker run --detach --env RDQ_DSN --restart unless-stopped --stop-timeout 60 \
#     --read-only --tmpfs /tmp --cap-drop ALL myapp run --queue payments --handlers myapp.handlers

# The base image is your own build, so it has no version to pin.
# hadolint ignore=DL3006
FROM rdq-runner
USER 0
COPY . /source
RUN pip install --no-cache-dir /source
USER 10001
