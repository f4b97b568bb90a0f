# syntax=docker/dockerfile:1
# Builds the gateway and probe images without Nix:
#     docker build --target gateway -t bulkhead-gateway .
#     docker build --target probe -t bulkhead-probe .
# `.dockerignore` admits only the files that the build reads. The final stages have no shell, so they cannot use RUN.
FROM rust:1.95-bookworm AS sources
RUN apt-get update && apt-get install --yes --no-install-recommends clang llvm libbpf-dev libssl-dev pkg-config
WORKDIR /bulkhead
COPY . .

FROM sources AS build-gateway
# `--build-arg PGO=on` adds profile-guided optimisation, which builds twice and needs two CPUs without emulation.
ARG PGO=off
RUN if [ "$PGO" = on ]; then scripts/pgo.sh; \
    else cargo build --locked --profile optimised -p gateway --bin gateway; fi && \
    find target -path '*/optimised/gateway' -exec cp {} /gateway ';' && mkdir /state

FROM sources AS build-probe
RUN cargo build --locked --profile optimised -p privileged-probe --bin probe

# `logs.journal` runs journalctl. Its libraries are copied too, except those of the base image.
FROM sources AS journalctl
RUN apt-get install --yes --no-install-recommends systemd && mkdir /out && cp --parents /usr/bin/journalctl /out && \
    ldd /usr/bin/journalctl | sed -n 's#.*=> \(/usr\)\?\(/[^ ]*\) .*#/usr\2#p' | \
    grep -v '/lib[cm]\.so' | xargs cp -L --parents -t /out

# The base image has Debian 12's libc, libgcc and CA certificates, and no shell.
FROM gcr.io/distroless/cc-debian12 AS probe
COPY --from=build-probe /bulkhead/target/optimised/probe /usr/bin/probe
# Containers have no ambient capabilities, so the probe starts as root and immediately switches to an unprivileged user.
USER 0:0
ENTRYPOINT [ "/usr/bin/probe" ]

FROM gcr.io/distroless/cc-debian12 AS gateway
COPY --from=journalctl /out/usr /usr
COPY --from=build-gateway /gateway /usr/bin/gateway
COPY --from=build-gateway --chown=473:473 /state /var/lib/bulkhead
ENV STATE_DIRECTORY=/var/lib/bulkhead
EXPOSE 4317 4318 12345
USER 473:473
ENTRYPOINT [ "/usr/bin/gateway" ]
