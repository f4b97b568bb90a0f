# syntax=docker/dockerfile:1
# Builds the images without Nix:
#     docker build --target gateway -t bulkhead-gateway .
#     docker build --target probe -t bulkhead-probe .
#     docker build --target loadgen -t bulkhead-loadgen .
# `.dockerignore` admits only the files that the build reads. The final stages have no shell, so they cannot use RUN.
FROM rust:1.100-trixie AS sources
RUN apt-get update && \
    apt-get install --yes --no-install-recommends clang llvm libbpf-dev libssl-dev pkg-config python3 python3-venv
WORKDIR /bulkhead
COPY . .

FROM sources AS build-gateway
# `--build-arg PGO=on` adds profile-guided optimisation, which builds twice and needs two CPUs without emulation.
# Its training installs scripts/requirements.txt from PyPI.
ARG PGO=off
RUN if [ "$PGO" = on ]; then scripts/pgo.sh; \
    else cargo build --locked --profile optimised -p gateway --bin gateway; fi && \
    find target -path '*/optimised/gateway' -exec cp {} /gateway ';' && mkdir /state

FROM sources AS build-probe
RUN cargo build --locked --profile optimised -p privileged-probe --bin probe

FROM sources AS build-loadgen
RUN cargo build --locked --profile optimised -p loadgen --bin loadgen

FROM sources AS notices
RUN for program in gateway probe loadgen; do \
        install -D -m 644 -t "/out/$program" LICENSE && \
        python3 -B scripts/notices.py "$program" >"/out/$program/NOTICES" || exit; \
    done

# `logs.journal` runs journalctl. It is copied with the libraries that the base image lacks, and with their licences.
# ldd does not list the two that it loads only for a compressed entry.
FROM sources AS journalctl
RUN apt-get install --yes --no-install-recommends systemd liblz4-1 liblzma5 && mkdir /out && \
    { ls /usr/bin/journalctl /usr/lib/*/liblz4.so.1 /usr/lib/*/liblzma.so.5 && \
      ldd /usr/bin/journalctl | sed -n 's#.*=> \(/usr\)\?\(/[^ ]*\) .*#/usr\2#p'; } | \
    grep -vE '/lib(c|m|crypto|z|zstd)\.so' >/files && \
    xargs -a /files dpkg --search >/owners && \
    sed 's#:.*#/copyright#; s#^#/usr/share/doc/#' /owners | sort -u - /files | xargs cp -L --parents -t /out

# The base image has Debian 13's libc, libgcc, OpenSSL, zlib, zstd and CA certificates, and no shell.
FROM gcr.io/distroless/cc-debian13 AS probe
COPY --from=notices /out/probe /usr/share/doc/bulkhead
COPY --from=build-probe /bulkhead/target/optimised/probe /usr/bin/probe
# Containers have no ambient capabilities, so the probe starts as root and immediately switches to an unprivileged user.
USER 0:0
ENTRYPOINT [ "/usr/bin/probe" ]

FROM gcr.io/distroless/cc-debian13 AS loadgen
COPY --from=notices /out/loadgen /usr/share/doc/bulkhead
COPY --from=build-loadgen /bulkhead/target/optimised/loadgen /usr/bin/loadgen
USER 473:473
ENTRYPOINT [ "/usr/bin/loadgen" ]

FROM gcr.io/distroless/cc-debian13 AS gateway
COPY --from=notices /out/gateway /usr/share/doc/bulkhead
COPY --from=journalctl /out/usr /usr
COPY --from=build-gateway /gateway /usr/bin/gateway
COPY --from=build-gateway --chown=473:473 /state /var/lib/bulkhead
ENV STATE_DIRECTORY=/var/lib/bulkhead
EXPOSE 4317 4318 12345
USER 473:473
ENTRYPOINT [ "/usr/bin/gateway" ]
