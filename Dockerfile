# The images of docker-compose.yml, one target per service; `cluster`, which runs a whole cluster in one container; and
# `kind-node`, the node image for kind. All share the layer with the `trireme` multi-call binary.
#
# PROGRAMS names the stage that provides the binaries: `compiled` builds them, and `prebuilt` takes them from `bin` in the build
# context, which is how the tests avoid a second build.
ARG PROGRAMS=compiled

# Debian's containerd is older than Kubernetes supports.
FROM golang:1.27.5-bookworm AS runtime
ENV CGO_ENABLED=0
COPY xtask/src/build-jobs.sh /
# Go's compiler needs less than half the memory of Rust's.
RUN --mount=type=cache,target=/go/pkg/mod \
    jobs=$(sh /build-jobs.sh "$(nproc)") \
    && for package in \
        github.com/containerd/containerd/v2/cmd/containerd@v2.4.2 \
        github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2@v2.4.2 \
        github.com/containerd/containerd/v2/cmd/ctr@v2.4.2 \
        sigs.k8s.io/cri-tools/cmd/crictl@v1.37.0; \
    do go install -p "$((jobs * 2))" -trimpath -ldflags=-s "$package" || exit; done \
    && go clean -cache

FROM registry.k8s.io/kubectl:v1.37.2 AS kubectl

# The compilers run on Debian 12, so that a `trireme` copied out of an image also works on a host with that release's glibc.
FROM rust:1.100.1-bookworm AS compiled
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends rsync \
    && rm -rf /var/lib/apt/lists/*
# This precedes cargo so that the two compilers run one after the other, and each has all the memory.
COPY --from=runtime /go/bin/ /programs/bin/
COPY . /context/
WORKDIR /src
# By default, as many jobs as fit into the available memory.
ARG CARGO_BUILD_JOBS=default
# A mirror of npm's registry, for the console's packages.
ARG NPM_CONFIG_REGISTRY
# The commit that `trireme --version` reports. The build context has no .git.
ARG TRIREME_COMMIT
# `release`, or `dev` for a build that compiles faster and runs slower.
ARG TRIREME_PROFILE=release
# Cargo detects changes by modification time, which means nothing in a build context: a changed file from another clone can be older
# than the cache. So the cache has its own copy of the sources, in which rsync rewrites only the files whose content differs.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src,sharing=locked \
    case "$TRIREME_PROFILE" in \
        release) output=release option= ;; \
        dev) output=debug option=--dev ;; \
        *) echo "TRIREME_PROFILE must be release or dev" >&2; exit 1 ;; \
    esac \
    && rsync --recursive --links --checksum --delete --exclude=/target /context/ . \
    && jobs=$(sh xtask/src/build-jobs.sh $option "$(nproc)") \
    && TRIREME_REQUIRE_CONSOLE=1 cargo build --profile "$TRIREME_PROFILE" --locked --jobs "$jobs" --package trireme-cli --bin trireme \
    && install -D "target/$output/trireme" /programs/bin/trireme

FROM scratch AS prebuilt
COPY . /programs/

FROM ${PROGRAMS} AS programs

# Debian 12's nft crashes on a set that a newer nft has created, as a Pod on the host's network can.
# wget runs the health checks. A new volume takes its owner from the directory that it is mounted on.
FROM debian:trixie-slim AS base
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends ca-certificates wget \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 65532 -g 65532 /pki /var/lib/trireme \
    && for service in store apiserver scheduler controllers dns metrics-server cloud-controller recorder console \
        kubelet network proxy local-path; \
    do ln -s trireme "/usr/local/bin/trireme-$service"; done

FROM base AS service
COPY --from=programs /programs/bin/trireme /usr/local/bin/
USER 65532:65532

FROM service AS store
USER root
RUN install -d -o 65532 -g 65532 /marker
USER 65532:65532
ENTRYPOINT ["trireme-store"]

FROM service AS apiserver
ENTRYPOINT ["trireme-apiserver"]

FROM service AS scheduler
ENTRYPOINT ["trireme-scheduler"]

FROM service AS controllers
ENTRYPOINT ["trireme-controllers"]

FROM service AS dns
ENTRYPOINT ["trireme-dns"]

FROM service AS metrics-server
ENTRYPOINT ["trireme-metrics-server"]

FROM base AS cloud-controller
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends iproute2 \
    && rm -rf /var/lib/apt/lists/*
COPY --from=programs /programs/bin/trireme /usr/local/bin/
USER 65532:65532
ENTRYPOINT ["trireme-cloud-controller"]

FROM service AS recorder
ENTRYPOINT ["trireme-recorder"]

FROM service AS console
ENTRYPOINT ["trireme-console"]

FROM service AS pki
USER root
RUN install -d -o 65532 -g 65532 \
    /shares/store-1 /shares/store-2 /shares/store-3 /shares/bus /shares/apiserver /shares/scheduler \
    /shares/controllers /shares/dns /shares/metrics-server /shares/cloud-controller /shares/recorder \
    /shares/console /shares/postgres /shares/node /shares/cli /members/1 /members/2 /members/3
USER 65532:65532
ENTRYPOINT ["trireme", "pki"]

FROM service AS cli
COPY --from=kubectl /bin/kubectl /usr/local/bin/
USER root
RUN for plugin in why trace history; do ln -s trireme "/usr/local/bin/kubectl-$plugin"; done
USER 65532:65532
CMD ["bash"]

FROM base AS node-base
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        conntrack containernetworking-plugins iproute2 iptables iputils-arping kmod mount nftables runc tini \
    && rm -rf /var/lib/apt/lists/*
COPY --from=programs /programs/bin/containerd /programs/bin/containerd-shim-runc-v2 /programs/bin/ctr /programs/bin/crictl \
    /usr/local/bin/

FROM node-base AS node-packages
COPY --from=programs /programs/bin/trireme /usr/local/bin/

FROM node-packages AS cluster
COPY --from=kubectl /bin/kubectl /usr/local/bin/
# The link lets `docker exec CONTAINER trireme status` find the cluster.
RUN install -d /etc/trireme/manifests && ln -s /var/lib/trireme /.trireme
ENV KUBECONFIG=/var/lib/trireme/kubeconfig
# containerd cannot keep its images on overlayfs.
VOLUME /var/lib/trireme
EXPOSE 6443
# containerd's shims are orphans, which an init must reap.
ENTRYPOINT ["tini", "-s", "--", "trireme", "container"]

# Kubernetes' module replaces its staging modules with directories that it does not include, so `go install` cannot build it.
FROM runtime AS kubeadm-compiled
WORKDIR /kubeadm
RUN --mount=type=cache,target=/go/pkg/mod \
    minor=37 && patch=2 && module=k8s.io/kubernetes@v1.$minor.$patch && stamp='-X k8s.io/component-base/version' \
    && go mod init kubeadm \
    && sed -n "s#^\s*\(k8s.io/[^ ]*\) => ./staging.*#replace \1 => \1 v0.$minor.$patch#p" \
        "$(go list -m -f '{{.GoMod}}' "$module")" >>go.mod \
    && go mod edit -require "$module" \
    && go build -mod=mod -trimpath -o /programs/bin/ \
        -ldflags="-s $stamp.gitVersion=v1.$minor.$patch $stamp.gitMajor=1 $stamp.gitMinor=$minor" k8s.io/kubernetes/cmd/kubeadm \
    && go clean -cache

FROM prebuilt AS kubeadm-prebuilt

FROM kubeadm-${PROGRAMS} AS kubeadm

FROM registry.k8s.io/coredns/coredns:v1.14.6 AS coredns

# The images of a kind cluster's system Pods.
FROM node-packages AS kind-images
COPY --from=kubeadm /programs/bin/kubeadm /usr/bin/
COPY --from=coredns /coredns /
COPY images/kind/pack-images.sh /
RUN /pack-images.sh

FROM node-base AS kind-node
RUN apt-get update -qq \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends curl dbus ethtool jq procps systemd \
    && rm -rf /var/lib/apt/lists/* /var/cache/* /var/log/apt /var/log/*.log /var/lib/dbus/machine-id \
    && rm -r /etc/systemd/system/*.wants \
    && systemctl mask getty.target systemd-binfmt.service proc-sys-fs-binfmt_misc.automount systemd-logind.service \
        systemd-modules-load.service systemd-random-seed.service systemd-sysctl.service systemd-tmpfiles-clean.timer \
    && mkdir -p /opt/cni /etc/cni/net.d /etc/kubernetes/manifests && cp -r /usr/lib/cni /opt/cni/bin && : >/etc/machine-id
COPY --from=kubectl /bin/kubectl /usr/bin/
COPY --from=kubeadm /programs/bin/kubeadm /usr/bin/
COPY --from=programs /programs/bin/trireme /usr/local/bin/
COPY --from=kind-images /var/lib/containerd /var/lib/containerd
COPY images/kind/root /
RUN kubeadm version --output=short >/kind/version \
    && ln -s /usr/local/bin/trireme /usr/bin/kubelet \
    && for name in kubeadm kubectl-why kubectl-trace kubectl-history; do ln -s trireme "/usr/local/bin/$name"; done \
    && systemctl enable containerd kubelet
LABEL org.opencontainers.image.title="Trireme node for kind"
ENV container=docker TRIREME_NAME_IN_VERSION=true
# This makes systemd shut down.
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["/kind/bin/entrypoint", "/lib/systemd/systemd"]

FROM node-packages AS node
RUN echo 'runtime-endpoint: unix:///run/containerd/containerd.sock' > /etc/crictl.yaml
ENV TRIREME_NODES_DIR=/var/lib/trireme
# Certificates mounted at /usr/local/share/ca-certificates join the system bundle before containerd reads it.
# update-ca-certificates would start several processes for each certificate, which takes minutes on a busy machine.
ENTRYPOINT ["sh", "-ec", "find -L /usr/share/ca-certificates /usr/local/share/ca-certificates -type f -name '*.crt' \
    -exec grep -ah '' {} + >/etc/ssl/certs/ca-certificates.crt; exec trireme node \"$@\"", "node"]
