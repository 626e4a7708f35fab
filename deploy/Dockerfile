# The image of the CSI driver and of compose.yaml. Its build context is the root of the repository; see docs/access/kubernetes.md.
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
# The context has no .git, so pass the commit for `holdfast --version` with --build-arg.
ARG HOLDFAST_COMMIT
RUN cargo build --profile dist --locked --package holdfast \
    && strip --strip-debug target/dist/holdfast

# A new binary runs in mounter containers of earlier images, so it must not need a newer C library than theirs.
FROM debian:bookworm-slim
LABEL org.opencontainers.image.title="Holdfast" org.opencontainers.image.licenses="Apache-2.0"
# Imports and webhooks verify HTTPS servers.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /source/target/dist/holdfast /usr/bin/holdfast
COPY LICENSE /usr/share/doc/holdfast/copyright
# A new volume at this path inherits its owner.
RUN install -d -o 65534 -g 65534 /data
ENTRYPOINT ["/usr/bin/holdfast"]
