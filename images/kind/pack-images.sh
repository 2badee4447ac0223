#!/usr/bin/env bash
# Usage: pack-images.sh [UPSTREAM]
#
# Packs files of this machine into the images of a kind cluster's system Pods, and unpacks those into /var/lib/containerd, so
# that a node starts them at once. The images have the names that kubeadm expects. For benchmarks, UPSTREAM is a directory with
# Kubernetes' own components.
set -euo pipefail
upstream=${1:-}
work=$(mktemp -d)
cd "$work"

export CONTAINERD_NAMESPACE=k8s.io CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=true
printf 'version = 3\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >config.toml
containerd --config=config.toml --log-level=error &
timeout 60 sh -c 'until ctr version >/dev/null 2>&1; do sleep 0.1; done'

# import ARGUMENT...: the images are pinned, because a pull of their names would fetch upstream's components.
import() {
    ctr images import --local --label=io.cri-containerd.pinned=pinned "$@"
}

# digest LAYER: compresses a directory into LAYER.tgz, and prints the layer's ID.
digest() {
    tar --create --sort=name --mtime=@0 --file="$1.tar" --directory="$1" .
    gzip --fast <"$1.tar" >"$1.tgz"
    echo "sha256:$(sha256sum <"$1.tar" | cut -d' ' -f1)"
}

# image_name COMPONENT
image_name() {
    kubeadm config images list --kubernetes-version "$(kubeadm version --output=short)" | grep "/$1:"
}

# add LAYER FILE...: copies files to a layer, with the libraries that they need.
add() {
    local layer=$1
    shift
    mkdir -p "$layer"
    { printf '%s\n' "$@" && { ldd "$@" 2>/dev/null || true; } | sed -n 's#.*\s\(/\S*\) (0x.*#\1#p'; } | sort -u |
        xargs cp --dereference --parents --target-directory="$layer"
}

# pack CONFIG LAYERS NAME...: CONFIG is JSON, and LAYERS are directories, separated by spaces.
pack() {
    local config=$1 layers=() digests=() layer
    for layer in empty $2; do
        layers+=("$layer.tgz")
        digests+=("$(digest "$layer")")
    done
    printf '{"architecture":"%s","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":[%s]}}' \
        "$(dpkg --print-architecture)" "$config" "$(quote "${digests[@]}")" >config.json
    printf '[{"Config":"config.json","RepoTags":[%s],"Layers":[%s]}]' "$(quote "${@:3}")" "$(quote "${layers[@]}")" >manifest.json
    tar --create manifest.json config.json "${layers[@]}" | import -
}

quote() {
    printf '"%s"\n' "$@" | paste -sd,
}

# A build cannot mount, and containerd needs a mount only to unpack an image's first layer. That one is therefore empty.
mkdir empty
ctr snapshots prepare empty
ctr snapshots commit "$(digest empty)" empty

# The proxy and the network service run these tools.
add base /bin/sh /usr/sbin/{conntrack,nft,xtables-nft-multi} /usr/lib/*/xtables/*.so /usr/local/bin/trireme \
    /etc/{protocols,ssl/certs/ca-certificates.crt}
for name in ip{,6}tables{,-restore,-save}; do ln -s xtables-nft-multi "base/usr/sbin/$name"; done
install -d -m 1777 base/tmp
mkdir -p trireme/usr/local
mv base/usr/local/bin trireme/usr/local
cp --no-dereference /usr/local/bin/trireme-* trireme/usr/local/bin

path='"PATH=/usr/local/bin:/usr/sbin:/bin"'
names=(trireme.local/system:kind)
for component in etcd kube-apiserver kube-controller-manager kube-scheduler kube-proxy; do
    name=$(image_name "$component")
    if [ -n "$upstream" ]; then
        install -D "$upstream/$component" "$component/usr/local/bin/$component"
        pack "{\"Env\":[$path]}" "base $component" "$name"
    else
        ln -s trireme "trireme/usr/local/bin/$component"
        names+=("$name")
    fi
done
version=$(trireme --version 2>/dev/null | cut -d' ' -f2)
labels="\"org.opencontainers.image.title\":\"Trireme\",\"org.opencontainers.image.version\":\"$version\""
pack "{\"Env\":[$path,\"TRIREME_NAME_IN_VERSION=true\"],\"Labels\":{$labels}}" "base trireme" "${names[@]}"

add coredns /coredns /etc/ssl/certs/ca-certificates.crt
pack '{"Entrypoint":["/coredns"],"User":"65532:65532"}' coredns "$(image_name coredns)"

trireme image export built-in | while read -r archive; do import --no-unpack "$archive"; done

kill %1
wait
rm -r "$work"
