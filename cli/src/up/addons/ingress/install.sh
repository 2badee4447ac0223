#!/bin/sh
# Usage: install.sh [CRD-DIRECTORY]
#
# What `trireme up --ingress` does, for the Compose profile `ingress`.
set -eu
url=https://raw.githubusercontent.com/kubernetes-sigs/gateway-api/v1.5.1/config/crd/standard
here=$(dirname "$0")
download=$(mktemp)
trap 'rm -f "$download"' EXIT

managers=$(kubectl get deployment traefik --namespace=traefik --ignore-not-found \
    --output='jsonpath={.metadata.managedFields[*].manager}')
case " $managers " in
"  " | *" trireme "*) ;;
*) echo "the cluster already has a Deployment traefik/traefik from another source" >&2 && exit 1 ;;
esac

apply() { kubectl apply --server-side --force-conflicts --field-manager=trireme "$@"; }
installed=$(kubectl get customresourcedefinitions --output=name)
while read -r checksum file; do
    plural=${file#*_}
    name=${plural%.yaml}.gateway.networking.k8s.io
    case $installed in *"/$name"*) continue ;; esac
    path=${1:-}/$file
    if [ ! -f "$path" ]; then
        path=$download
        wget --no-verbose --timeout=30 --tries=3 --output-document="$path" "$url/$file"
    fi
    echo "$checksum  $path" | sha256sum --check --status || { echo "$file differs from $url/$file" >&2 && exit 1; }
    apply --filename="$path"
    kubectl wait --for=condition=Established "customresourcedefinition/$name"
done <"$here/gateway-api.sha256"
apply --filename="$here/traefik.yaml" --filename="$here/gateway.yaml"
kubectl rollout status deployment/traefik --namespace=traefik --timeout=5m
