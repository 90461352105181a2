# Builds the release files on a fixed system, Debian 12. The build fails if they need a later glibc than 2.35. See docs/install.md.
#
#   docker build -f deploy/release/Dockerfile --output dist .

ARG RUST=docker.io/library/rust:1.100-slim-bookworm

FROM ${RUST} AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends binutils g++ libssl-dev make pkg-config python3-venv zlib1g-dev \
    && python3 -m venv /tools \
    && /tools/bin/pip install --no-cache-dir 'maturin>=1.9,<2' wheel
ENV CARGO_TARGET_DIR=/target PATH=/tools/bin:$PATH
COPY . /src/ringfleet
# Options of build.sh.
ARG OPTIONS=
RUN /src/ringfleet/deploy/release/build.sh --glibc 2.35 ${OPTIONS} /out

FROM scratch
COPY --from=build /out/ /
