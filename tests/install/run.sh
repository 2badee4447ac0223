#!/usr/bin/env bash
# run.sh ARCHIVE TARGET_DIR: installs Trireme both ways and runs a Deployment with each. Run by `cargo xtask install-test`.
set -euo pipefail
archive=$1 target=$2
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

# check BINARY HIDDEN_DIR...: runs in its own mount and network namespaces.
check() {
  trireme=$1
  cd "$(mktemp -d -p "$(dirname "$trireme")")"
  for directory in "${@:2}"; do [ ! -d "$directory" ] || mount -t tmpfs hidden "$directory"; done
  for tool in $(type -aP kubectl python3 cargo); do mount --bind /dev/null "$tool"; done
  ip link set lo up

  trap '"$trireme" down' EXIT
  "$trireme" up
  "$trireme" status
  token=$(grep -oP 'token"?: "?\K[^"]+' .trireme/kubeconfig)
  api() { curl -fsS --noproxy '*' -m 20 --cacert .trireme/pki/ca.crt -H "Authorization: Bearer $token" "https://127.0.0.1:6443$1"; }
  pod=$(api /api/v1/namespaces/default/pods | grep -oP '"podIP": ?"\K[^"]+' | tail -1)
  curl -fsS --noproxy '*' -m 20 "http://$pod:8080/" | grep 'pod: web-'
  # The descriptions for `kubectl explain` are collected at build time.
  api /openapi/v3/apis/apps/v1 | grep -c 'Deployment enables declarative updates' >/dev/null
}
export -f check

isolated() {
  unshare --mount --net bash -euo pipefail -c 'check "$@"' check "$1" "$target" "$PWD" "${CARGO_HOME:-$HOME/.cargo}"
}

tar -xzf "$archive" -C "$work" --strip-components=1 --wildcards '*/trireme'
isolated "$work/trireme"
echo "ok: the archive runs a Deployment"

cargo install --locked --git "file://$PWD" --root "$work/cargo" --target-dir "$target" trireme-cli
isolated "$work/cargo/bin/trireme"
echo "ok: cargo install runs a Deployment"
