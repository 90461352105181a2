# Ringfleet's image, with `ringfleet` and `ringfleet-operator`. See docs/operate/kubernetes.md.
#
#   CPU:            docker build -f deploy/Dockerfile .
#   CUDA:           docker build -f deploy/Dockerfile --target cuda .
#   Python:         docker build -f deploy/Dockerfile --target python .
#   your actors:    docker build -f deploy/Dockerfile --build-arg BINARIES=app --build-context crate=../my-actors .
#   built binaries: docker build -f deploy/Dockerfile --build-arg BINARIES=prebuilt FOLDER

# BASE needs /bin/sh, zlib and a glibc at least as new as that of RUST, and for NVSHMEM libstdc++.
ARG BASE=docker.io/library/debian:bookworm-slim
ARG RUST=docker.io/library/rust:1.100-bookworm
ARG PYTHON=docker.io/library/python:3.15-slim-bookworm
# The image that supplies /etc/ssl/certs/ca-certificates.crt.
ARG ROOTS=${RUST}
# The stage that supplies /out/bin: source, app or prebuilt. Its name with -wheel supplies the Python package.
ARG BINARIES=source

FROM ${RUST} AS operator
ENV CARGO_TARGET_DIR=/target CARGO_PROFILE_RELEASE_STRIP=symbols
COPY . /src/ringfleet
RUN cargo install --locked --root /out --path /src/ringfleet/deploy/operator
# librdkafka gets OpenSSL linked in, because slim images have none.
RUN ln -s "/usr/lib/$(cc -print-multiarch)" /openssl
ENV OPENSSL_STATIC=1 OPENSSL_LIB_DIR=/openssl OPENSSL_INCLUDE_DIR=/usr/include

FROM operator AS source
RUN cargo install --locked --root /out --path /src/ringfleet/ctl --features avro,grpc,kafka,protobuf

# The crate lies beside the Ringfleet source, so a dependency on ../ringfleet/ctl/sdk resolves.
FROM operator AS app
# Needed only for a workspace member, and for a crate with several binaries.
ARG CRATE_PATH=.
ARG BIN=
COPY --from=crate . /src/app
RUN cargo install --locked --root /app --path "/src/app/${CRATE_PATH}" ${BIN:+--bin "${BIN}"} \
    && set -- /app/bin/* \
    && if [ $# -gt 1 ]; then echo "the crate has several binaries; choose one with --build-arg BIN=NAME" >&2; exit 1; fi \
    && mv "$1" /out/bin/ringfleet

FROM scratch AS prebuilt
COPY ringfleet ringfleet-operator /out/bin/

FROM ${BINARIES} AS binaries

FROM ${PYTHON} AS maturin
RUN python3 -m pip install --no-cache-dir --no-deps --target /maturin 'maturin>=1.9,<2'

FROM ${RUST} AS source-wheel
COPY --from=maturin /maturin/bin/maturin /usr/local/bin/
COPY . /src/ringfleet
RUN CARGO_TARGET_DIR=/target maturin build --locked --release --strip --manifest-path /src/ringfleet/ctl/python/Cargo.toml --out /out/wheel

FROM source-wheel AS app-wheel

FROM scratch AS prebuilt-wheel
COPY ringfleet-*.whl /out/wheel/

FROM ${BINARIES}-wheel AS wheel

# For Jobs that train and deploy, and for clients.
FROM ${PYTHON} AS python
LABEL org.opencontainers.image.title="Ringfleet for Python"
# Further packages, as pip takes them.
ARG PACKAGES="pandas pyarrow scikit-learn"
RUN --mount=from=wheel,source=/out/wheel,target=/wheel python3 -m pip install --no-cache-dir /wheel/*.whl ${PACKAGES}
ENV HOME=/tmp PYTHONUNBUFFERED=1
USER 65532:65532
WORKDIR /tmp
CMD ["python3"]

# NVIDIA's own wheels are the smallest source of NVRTC and nvJitLink. The driver's libraries come from the host.
# A driver before release 580 loads only code of CUDA 12, so the image has both series, and a node takes that of its driver.
FROM ${PYTHON} AS nvrtc
ARG NVRTC_VERSION=13.0.88
ARG NVRTC_12_VERSION=12.9.86
RUN python3 -m pip install --no-cache-dir --no-deps --target /wheel \
        "nvidia-cuda-nvrtc==${NVRTC_VERSION}" "nvidia-nvjitlink==${NVRTC_VERSION}" \
        "nvidia-cuda-nvrtc-cu12==${NVRTC_12_VERSION}" "nvidia-nvjitlink-cu12==${NVRTC_12_VERSION}" \
    && mkdir -p /nvrtc/licenses \
    && for file in libnvrtc.so.13 libnvJitLink.so.13 libnvrtc.so.12 libnvJitLink.so.12 'libnvrtc-builtins.so.*'; do \
        mv /wheel/nvidia/*/lib/$file /nvrtc || exit; \
    done \
    && for info in /wheel/*.dist-info; do mv "$info/licenses" "/nvrtc/licenses/$(basename "$info" .dist-info)" || exit; done \
    && rm -r /wheel

# Of NVSHMEM only the host library and its bootstrap over sockets: the GPUs of a group are in one machine.
# This wheel is under Apache-2.0. Older ones carry the CUDA licence, which does not allow passing NVSHMEM on.
FROM ${PYTHON} AS nvshmem
ARG NVSHMEM_VERSION=3.9.1
# Both series name their files alike, so the image has one: 13, or 12 for a driver before release 580.
ARG NVSHMEM_CUDA=13
RUN python3 -m pip install --no-cache-dir --no-deps --target /wheel "nvidia-nvshmem-cu${NVSHMEM_CUDA}==${NVSHMEM_VERSION}" \
    && mkdir /nvshmem \
    && mv /wheel/nvidia/nvshmem/lib/libnvshmem_host.so.3 /wheel/nvidia/nvshmem/lib/nvshmem_bootstrap_uid.so.3 \
        /wheel/*.dist-info/licenses/* /nvshmem \
    && rm -r /wheel

# The runtimes that GPUs link actor types to. Building them needs no GPU.
FROM ${BASE} AS kernels
# As in `ringfleet compile --arch`; empty for all.
ARG ARCHS=
COPY --from=nvrtc /nvrtc/ /opt/nvrtc/
COPY --from=binaries /out/bin/ringfleet /usr/local/bin/
RUN for cuda in 12 13; do \
        RINGFLEET_NVRTC=/opt/nvrtc/libnvrtc.so.$cuda RINGFLEET_KERNELS=/kernels \
            /usr/local/bin/ringfleet compile ${ARCHS:+--arch "${ARCHS}"} || exit; \
    done

FROM ${ROOTS} AS roots

FROM ${BASE} AS runtime
LABEL org.opencontainers.image.title=Ringfleet org.opencontainers.image.licenses=Apache-2.0
# A bucket needs CA roots, and slim images have none. Every file in this folder is trusted, so a bundle of BASE stays.
COPY --from=roots /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ringfleet-roots.crt
# OpenSSL, which Kafka connections use, reads only this file.
RUN mkdir -p /usr/lib/ssl && { [ -e /usr/lib/ssl/cert.pem ] || ln -sf /etc/ssl/certs/ringfleet-roots.crt /usr/lib/ssl/cert.pem; }
RUN install -d -o 65532 -g 65532 /var/lib/ringfleet
ENV HOME=/var/lib/ringfleet
USER 65532:65532
EXPOSE 7400/udp 7401/tcp
ENTRYPOINT ["/usr/local/bin/ringfleet"]
CMD ["--help"]

FROM runtime AS cuda
LABEL org.opencontainers.image.licenses="Apache-2.0 AND LicenseRef-NVIDIA-Proprietary"
COPY --from=nvrtc /nvrtc/ /opt/nvrtc/
COPY --from=nvshmem /nvshmem/ /opt/nvshmem/
COPY --from=kernels /kernels/ /opt/ringfleet/kernels/
ENV RINGFLEET_KERNELS=/opt/ringfleet/kernels
# NVIDIA_VISIBLE_DEVICES stays unset: `all` would expose every GPU of the host to pods that request none.
ENV LD_LIBRARY_PATH=/opt/nvrtc:/opt/nvshmem:/usr/local/nvidia/lib64 NVIDIA_DRIVER_CAPABILITIES=compute,utility
COPY --from=binaries /out/bin/ /usr/local/bin/

FROM runtime AS cpu
COPY --from=binaries /out/bin/ /usr/local/bin/
