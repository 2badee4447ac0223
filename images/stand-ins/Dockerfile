# Stand-ins for the third-party images of docker-compose.yml and the Dockerfile, for machines without a registry: the same
# binaries from Debian packages and Go modules. xtask tags them with the official names.

FROM debian:trixie-slim AS base
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends haproxy nats-server wget \
    && rm -rf /var/lib/apt/lists/*

FROM base AS nats
CMD ["nats-server"]

FROM base AS haproxy
USER haproxy
CMD ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]

FROM base AS jaeger
ENV JAEGER_LISTEN_HOST=0.0.0.0
COPY bin/jaeger /cmd/jaeger/jaeger-linux
USER 10001
ENTRYPOINT ["/cmd/jaeger/jaeger-linux"]

FROM base AS prometheus
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends prometheus \
    && rm -rf /var/lib/apt/lists/* /usr/bin/promtool
USER nobody
ENTRYPOINT ["prometheus"]

# Debian 12, as in the official image. Debian 13's PostgreSQL could not open the volumes that this one has written.
FROM debian:bookworm-slim AS postgres
RUN mkdir /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
    && apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends postgresql-15 \
    && rm -rf /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/*/libz3* /usr/lib/postgresql/15/lib/llvmjit* \
    && useradd --uid 65532 nonroot \
    && install -d -m 1777 /var/lib/postgresql/data
# As in the official image. An older runc gives a tmpfs the mode of the directory that it covers.
RUN chmod 3777 /run/postgresql
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
COPY postgres.sh /usr/local/bin/docker-entrypoint.sh
STOPSIGNAL SIGINT
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]

FROM scratch AS kubectl
COPY bin/kubectl /bin/

FROM scratch AS coredns
COPY bin/coredns /

# The balancer that kind 0.31 puts before several control planes. kind writes its configuration, and then sends SIGHUP.
FROM base AS kind-haproxy
RUN printf '#!/bin/sh\nkill "$@"\n' >/usr/local/bin/kill && chmod +x /usr/local/bin/kill
CMD ["sh", "-c", "file=/usr/local/etc/haproxy/haproxy.cfg; until [ -s $file ]; do sleep 0.1; done; exec haproxy -W -db -n 1000 -f $file"]

# The base images of the compile stages. The build context is this machine's toolchain, with its CA bundle for downloads.
FROM debian:bookworm-slim AS toolchain
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends gcc libc6-dev \
    && rm -rf /var/lib/apt/lists/*
COPY ca-certificates.crt /etc/ssl/certs/
# The limits that `cargo xtask dockerfile` was given. With these variables, `nproc` and Go report that many CPUs. The checks keep a
# build from passing because a limit was not applied.
ARG CPUS
ARG MEMORY_BYTES
ENV OMP_NUM_THREADS=$CPUS GOMAXPROCS=$CPUS
RUN [ -z "$CPUS" ] || [ "$(nproc)" = "$CPUS" ]
RUN [ -z "$MEMORY_BYTES" ] || grep -qsx "$MEMORY_BYTES" /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes

FROM toolchain AS golang
COPY toolchain /usr/local/go
ENV GOPATH=/go GOTOOLCHAIN=local PATH=/usr/local/go/bin:$PATH

FROM toolchain AS rust
COPY toolchain /usr/local/rust
ENV CARGO_HOME=/usr/local/cargo PATH=/usr/local/rust/bin:$PATH
