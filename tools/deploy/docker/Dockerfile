# Build from the repository's root:
#
#   docker build -f tools/deploy/docker/Dockerfile --build-arg SKEIN_COMMIT=$(git rev-parse --short=12 HEAD) -t skein:0.5.0 .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
ARG SKEIN_COMMIT=unknown
RUN cargo build --profile dist --locked

FROM debian:bookworm-slim
# The image should get the distribution's current root certificates, so their version is not pinned.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
RUN useradd --uid 7400 --user-group --home-dir /var/lib/skein --shell /usr/sbin/nologin skein \
    && install -d -o skein -g skein -m 700 /var/lib/skein
COPY --from=build /src/target/dist/skein /usr/local/bin/skein
COPY tools/deploy/docker/skein-entrypoint /usr/local/bin/skein-entrypoint
ARG SKEIN_COMMIT=unknown
LABEL org.opencontainers.image.title="Skein" \
    org.opencontainers.image.version="0.5.0" \
    org.opencontainers.image.revision="$SKEIN_COMMIT" \
    org.opencontainers.image.licenses="MIT OR Apache-2.0"
USER 7400:7400
WORKDIR /var/lib/skein
ENV SKEIN_DATA_DIR=/var/lib/skein/data
# Clients, HTTP, other nodes, gateways, administration, and metrics.
EXPOSE 7400 7401 7402 7403 7404 7405
ENTRYPOINT ["skein-entrypoint"]
CMD ["server", "--config", "/etc/skein/skein.toml"]
