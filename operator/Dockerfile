# The operator's image: a virtual environment from the hashed lock, non-root.
# `make image` and `make operator-image` pass the base by its digest. The default is its tag, because an engine without a
# registry, such as the one of the end-to-end tests, has the base under that name only.
ARG BASE=python:3.15-slim
# Only this stage runs commands, and on the builder's own processor, so a build for another one needs no emulator.
FROM --platform=${BUILDPLATFORM:-linux} ${BASE} AS build
WORKDIR /src
COPY requirements/build.txt requirements/
RUN python -m venv /opt/build && /opt/build/bin/pip install --no-cache-dir --disable-pip-version-check \
      --require-hashes -r requirements/build.txt
COPY requirements/operator.txt release/pip-target.sh requirements/
ARG TARGETARCH
# Only wheels: to build a package from source, pip would fetch tools that no hash names.
RUN python -m venv /opt/sybline && target=$(sh requirements/pip-target.sh /opt/sybline) \
 && /opt/build/bin/pip install --no-cache-dir --disable-pip-version-check --require-hashes --no-deps $target \
      --only-binary :all: -r requirements/operator.txt
COPY pyproject.toml README.md LICENSE ./
COPY broker broker
COPY operator operator
RUN /opt/build/bin/python -m hatchling build -t wheel -d /dist \
 && /opt/sybline/bin/pip install --no-cache-dir --disable-pip-version-check --no-deps --no-index /dist/*.whl \
 && /opt/sybline/bin/python -m compileall -q /opt/sybline/lib

FROM ${BASE}
LABEL org.opencontainers.image.title="sybline-operator" org.opencontainers.image.licenses="Apache-2.0"
# A virtual environment cannot be moved: the same path in both stages.
COPY --from=build /opt/sybline /opt/sybline
USER 10001:10001
ENV PYTHONUNBUFFERED=1
EXPOSE 8080 9090
ENTRYPOINT ["/opt/sybline/bin/sybline-operator"]
CMD ["run", "--listen", ":8080"]
