# The container image of Lamppost (docs/pair/docker.md):  docker build --tag lamppost .

# Compiles the sources with Debian's libraries. ./run image replaces this stage with the files of the Debian package.
#   /image/usr       the programs and their documentation
#   /image/packages  the Debian packages that the programs need
FROM docker.io/library/debian:12-slim AS programs
WORKDIR /src
COPY third_party/packages.txt third_party/
# Java, which Bazel needs, cannot be installed without the folder for its manual pages.
RUN mkdir -p /usr/share/man/man1 && apt-get update \
    && awk '$1 == "bazel" || $1 == "libraries" { print $2 }' third_party/packages.txt \
    | DEBIAN_FRONTEND=noninteractive xargs apt-get install --yes --no-install-recommends
COPY . .
# The cache outlasts the build, so the next build compiles only the changed files.
RUN --mount=type=cache,id=lamppost,target=/root/.cache/lamppost \
    LAMPPOST_BAZEL_STARTUP=--batch bash run build && rm -rf /root/.cache/bazel
RUN install -D --strip -t /image/usr/bin dist/* \
    && install -D -t /image/usr/share/doc/lamppost LICENSE *.md \
    && find docs -type f ! -name BUILD.bazel -exec install -D {} /image/usr/share/doc/lamppost/{} \; \
    && find proto -name '*.proto' -exec install -D {} /image/usr/share/lamppost/{} \; \
    && find /image/usr/share -type f -exec chmod 644 {} + \
    && objdump -p dist/* | awk '$1 == "NEEDED" { print "*/" $2 }' | xargs dpkg --search >owners \
    && cut -d : -f 1 owners | sort -u >/image/packages

FROM docker.io/library/debian:12-slim
COPY --from=programs /image/packages /usr/share/lamppost/packages
# The user has a fixed id, so that volumes stay readable with later images.
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive xargs apt-get install --yes --no-install-recommends ca-certificates redis-tools \
    </usr/share/lamppost/packages \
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
