# Build from the root of the repository, with BuildKit (the default since Docker 23):
#
#   docker build -f deploy/docker/Dockerfile --build-arg SOURCE_COMMIT="$(git rev-parse HEAD)" -t tollgate .

# glibc 2.34 or later is required: it has the hosts file and DNS built in, so a static binary needs no NSS modules.
# The image also has the g++ that compiles Luau.
FROM --platform=$BUILDPLATFORM rust:1.100.1-bookworm AS build

# BuildKit sets both. With `--platform linux/arm64` on amd64, or the reverse, the binary is cross-compiled.
ARG BUILDARCH
ARG TARGETARCH
# With 1, the image gets the binary deploy/docker/prebuilt/$TARGETARCH/tollgate, and nothing is compiled.
ARG PREBUILT=0
# Debian's mirrors keep only the latest version of a package, so a pinned one would stop building.
# hadolint ignore=DL3008
RUN if [ "$PREBUILT" = 0 ] && [ "$TARGETARCH" != "$BUILDARCH" ]; then \
        apt-get update \
        && apt-get install -y --no-install-recommends "crossbuild-essential-$TARGETARCH" \
        && rm -rf /var/lib/apt/lists/*; \
    fi

WORKDIR /src
COPY Cargo.lock Cargo.toml LICENSE ./
COPY .cargo .cargo
COPY crates crates
COPY simulations simulations
COPY deploy/dist.sh deploy/
COPY deploy/docker/prebuilt prebuilt

# The commit that `tollgate version` reports, and the timestamp of every file in the image.
ARG SOURCE_COMMIT
ARG SOURCE_DATE_EPOCH=0
RUN if [ "$PREBUILT" != 0 ]; then \
        folder="prebuilt/$TARGETARCH"; \
    else \
        folder=target/distribution && deploy/dist.sh "$TARGETARCH"; \
    fi \
    && install -D -m 755 "$folder/tollgate" rootfs/usr/bin/tollgate \
    && install -D -m 644 /etc/ssl/certs/ca-certificates.crt rootfs/etc/ssl/certs/ca-certificates.crt \
    && install -D -m 644 LICENSE rootfs/usr/share/doc/tollgate/LICENSE \
    && install -m 644 crates/server/console/assets/vendor/uplot.LICENSE rootfs/usr/share/doc/tollgate/ \
    && install -m 644 crates/domain/scripts/luau.LICENSE rootfs/usr/share/doc/tollgate/ \
    && install -D -m 644 /usr/share/doc/libc6/copyright rootfs/usr/share/doc/libc6/copyright \
    && echo 'hosts: files dns' >rootfs/etc/nsswitch.conf \
    && mkdir -p volume/data \
    && find rootfs volume -exec touch -d "@$SOURCE_DATE_EPOCH" {} +

FROM scratch
LABEL org.opencontainers.image.title="Tollgate" \
      org.opencontainers.image.description="A clustered rate limiter" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /src/rootfs /
COPY --from=build --chown=65532:65532 /src/volume /

# The data is in a subdirectory, because the node restricts it to its user and may not own the volume's root.
# Commands inside the container use the admin socket, which needs neither a token nor TLS.
# Other clients need a token. The node saves the first one as /data/node/admin.token.
ENV PATH=/usr/bin \
    TOLLGATE_HTTP=0.0.0.0:8080 \
    TOLLGATE_DATA=/data/node \
    TOLLGATE_URL=unix:/data/node/admin.sock
USER 65532:65532
VOLUME /data
EXPOSE 6380 8080 8081 9101
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["tollgate", "health"]
ENTRYPOINT ["tollgate"]
CMD ["serve"]
