# The broker's image: a virtual environment from the hashed lock, non-root, nothing to compile at start.
# `make image` and `make operator-image` pass the base by its digest. The default is its tag, because an engine without a
# registry, such as the one of the end-to-end tests, has the base under that name only.
ARG BASE=python:3.15-slim
# Only this stage runs commands, and on the builder's own processor, so a build for another one needs no emulator.
FROM --platform=${BUILDPLATFORM:-linux} ${BASE} AS build
WORKDIR /src
COPY requirements/build.txt requirements/
RUN python -m venv /opt/build && /opt/build/bin/pip install --no-cache-dir --disable-pip-version-check \
      --require-hashes -r requirements/build.txt
COPY requirements/broker.txt release/pip-target.sh requirements/
ARG TARGETARCH
# Debian's libnghttp2 for the image's processor, unpacked, because installing it there would need an emulator.
# Scanners find its version in status.d.
RUN architecture=${TARGETARCH:-$(dpkg --print-architecture)} && dpkg --add-architecture "$architecture" \
 && apt-get update -qq && cd /tmp && apt-get download -qq "libnghttp2-14:$architecture" \
 && dpkg-deb --extract libnghttp2-14_*.deb /nghttp2 && mkdir -p /nghttp2/var/lib/dpkg/status.d \
 && dpkg-deb --field libnghttp2-14_*.deb >/nghttp2/var/lib/dpkg/status.d/libnghttp2-14
# pysyncobj exists only as source. Without isolation it is built with the hashed tools; pip would fetch others for it.
RUN python -m venv /opt/sybline && target=$(sh requirements/pip-target.sh /opt/sybline) \
 && /opt/build/bin/pip install --no-cache-dir --disable-pip-version-check --require-hashes --no-deps $target \
      --no-build-isolation --only-binary :all: --no-binary pysyncobj -r requirements/broker.txt
COPY pyproject.toml README.md LICENSE ./
COPY broker broker
COPY operator operator
RUN /opt/build/bin/python -m hatchling build -t wheel -d /dist \
 && /opt/sybline/bin/pip install --no-cache-dir --disable-pip-version-check --no-deps --no-index /dist/*.whl \
 && /opt/sybline/bin/python -m compileall -q /opt/sybline/lib \
 && mkdir -p /volumes/data /volumes/node_data

FROM ${BASE}
LABEL org.opencontainers.image.title="sybline" org.opencontainers.image.licenses="Apache-2.0"
# A virtual environment cannot be moved: the same path in both stages.
COPY --from=build /opt/sybline /opt/sybline
COPY --from=build /nghttp2/ /
# /data, and /node_data, where settings of earlier versions mount their volume. A new volume gets the directory's owner.
COPY --from=build --chown=10001:10001 /volumes/ /
USER 10001:10001
# Only a default: any directory that the user names, in a file or by whichever variable, overrides it.
ENV SYBLINE_DEFAULT__MEMBER__DATA_DIR=/data PYTHONUNBUFFERED=1 PATH=/opt/sybline/bin:$PATH
VOLUME /data
EXPOSE 2221 5671 5672 7878 7879 1111
# Liveness only: a member without a quorum is alive and must not be restarted for it.
# It reads the environment as `serve` does; a configuration file is found by SYBLINE_CONFIG.
HEALTHCHECK --interval=30s --timeout=5s --start-period=30s --retries=3 \
  CMD ["/opt/sybline/bin/sybline", "healthcheck"]
ENTRYPOINT ["/opt/sybline/bin/sybline"]
CMD ["serve"]
