# The container image of Lamppost (docs/pair/docker.md):  docker build --tag lamppost .

FROM docker.io/mambaorg/micromamba:2.10.0 AS micromamba

# Builds the archive of ./run package, with the compiler and the libraries of environment.yml, and unpacks it into
# /image/usr. ./run image replaces this stage with the files of the Debian package.
FROM docker.io/library/debian:12-slim AS programs
WORKDIR /src
COPY --from=micromamba /bin/micromamba /usr/local/bin/
# Java, which Bazel needs, cannot be installed without the folder for its manual pages.
RUN mkdir -p /usr/share/man/man1 && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends bazel-bootstrap ca-certificates
COPY . .
# The cache outlasts the build, so the next build downloads nothing, and compiles only the changed files.
RUN --mount=type=cache,id=lamppost,target=/root/.cache/lamppost,sharing=locked \
    MAMBA_ROOT_PREFIX=/root/.cache/lamppost/conda LAMPPOST_BAZEL_STARTUP=--batch bash run package --archive \
    && mkdir -p /image/usr && tar --extract --file dist/*.tar.gz --directory /image/usr --strip-components=1 \
    && rm -rf .cache dist /root/.cache/bazel

FROM docker.io/library/debian:12-slim
# The user has a fixed id, so that volumes stay readable with later images.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ca-certificates redis-tools \
    && apt-get clean && rm -rf /var/lib/apt/lists/* \
    && groupadd --system --gid 800 lamppost \
    && useradd --system --uid 800 --gid 800 --home-dir /var/lib/lamppost lamppost \
    && install --directory --owner=lamppost --group=lamppost --mode=700 /var/lib/lamppost
COPY --from=programs /image/usr /usr
COPY --chmod=755 deploy/image /usr/local/bin
ENV LAMPPOST_KV_PORT=8000
ENV LAMPPOST_KV_DATA_DIR=/var/lib/lamppost/data
ENV LAMPPOST_RPC_PORT=5000
ENV LAMPPOST_RPC_DATA_DIR=/var/lib/lamppost/data
WORKDIR /var/lib/lamppost
VOLUME /var/lib/lamppost
EXPOSE 5000 6379 8000
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["health-check"]
# The entry point begins as root, gives the volume to the user lamppost, and runs the command as that user.
ENTRYPOINT ["entry-point"]
CMD ["lamppost-kv"]
