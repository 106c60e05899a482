# One image for every role: validator, observer, and the one-off job that creates a cluster.
#
#   docker build -t consilium .
#   docker run --rm consilium --help
#
# `scripts/image` builds it without Docker and without a registry. BASE is any Linux with Python 3.14, its venv
# module and `useradd`. RUST is a Linux with cargo 1.100 or newer, a linker, and a C library that is no newer than BASE's.
# Hybrid TLS needs OpenSSL 3.5 or newer, which Debian has from version 13 (trixie).
ARG BASE=docker.io/library/python:3.14-slim-trixie
ARG RUST=docker.io/library/rust:1.100-slim-trixie

FROM ${RUST} AS extension
# Extra CA certificates for a package proxy.
ARG CARGO_HTTP_CAINFO
WORKDIR /native
COPY src/native/ ./
# The extension uses Python's stable ABI, so this stage needs no Python.
RUN PYO3_BUILD_EXTENSION_MODULE=1 PYO3_NO_PYTHON=1 cargo build --release --locked

FROM ${BASE} AS build
# Extra CA certificates for a package proxy. They are available during the build, and are not kept in the image.
ARG PIP_CERT
ARG NODE_EXTRA_CA_CERTS
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1 PIP_NO_INPUT=1
RUN python3 -c 'import ssl; exit(None if ssl.OPENSSL_VERSION_INFO >= (3, 5) else "BASE needs OpenSSL 3.5 or newer")'
WORKDIR /source
COPY requirements/image.lock requirements/build.lock requirements/
# Install exactly the files that the locks pin by hash, including the S3 client.
RUN python3 -m venv /opt/consilium \
 && /opt/consilium/bin/pip install --require-hashes -r requirements/image.lock \
 && python3 -m venv /opt/build \
 && /opt/build/bin/pip install --require-hashes -r requirements/build.lock
COPY . .
COPY --from=extension /native/target/release/libconsilium_compiled.so /extension/
# The build fails if the installed program cannot use the extension.
RUN CONSILIUM_COMPILED=0 /opt/build/bin/pip wheel --no-deps --no-build-isolation --no-index --wheel-dir /wheels . \
 && /opt/consilium/bin/pip install --no-deps --no-index /wheels/*.whl \
 && /opt/consilium/bin/pip check \
 && cp /extension/libconsilium_compiled.so "$(echo /opt/consilium/lib/python3*/site-packages/consilium/ledger)/_native.abi3.so" \
 && /opt/consilium/bin/python -I -c 'from consilium.ledger.compiled import loops; exit(None if loops else "the extension does not load")' \
 && /opt/consilium/bin/python -m pip uninstall --yes pip

FROM ${BASE}
RUN groupadd --system --gid 10001 consilium \
 && useradd --system --uid 10001 --gid consilium --home-dir /var/lib/consilium --no-create-home \
      --shell /usr/sbin/nologin consilium \
 && install -d -o consilium -g consilium /var/lib/consilium
COPY --from=build /opt/consilium /opt/consilium
ENV PATH=/opt/consilium/bin:$PATH PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1 CONSILIUM_HEALTH_PORT=7200
USER consilium
WORKDIR /var/lib/consilium
VOLUME /var/lib/consilium
EXPOSE 7100 7200 7400
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
  CMD ["python", "-I", "-m", "consilium.node.app.healthcheck"]
ENTRYPOINT ["consilium"]
CMD ["--help"]
