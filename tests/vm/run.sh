#!/usr/bin/env bash
# run.sh ARCHIVE JAEGER: tests the release archive in a fresh VM, alongside Docker. Run by `cargo xtask vm`.
# kubectl and Jaeger run outside the slow emulator, behind SSH tunnels. VM_KEEP=1 leaves the VM running.
set -euo pipefail
archive=$1 jaeger=$2
here=$(cd "$(dirname "$0")" && pwd)
vm() { "$here/machine.sh" "$@"; }
ok() { echo "ok after $SECONDS s: $1"; }
poll() {
  local deadline=$((SECONDS + 600))
  until "$@"; do ((SECONDS < deadline)) || { echo "timed out: $*" >&2; return 1; }; sleep 3; done
}
reboot_vm() {
  local boot started ended
  boot=$(vm run cat /proc/sys/kernel/random/boot_id)
  started=$(vm run cut -d. -f1 /proc/uptime)
  vm run systemctl reboot || true
  poll vm run "! grep -q $boot /proc/sys/kernel/random/boot_id" 2>/dev/null
  ended=$(grep -aoP '\d+(?=\.\d+\] reboot: Restarting system)' "$VM_DIR/console.log" | tail -1)
  # A hang ends only when systemd's timeout of 90 s expires.
  echo "the shutdown took $((ended - started)) s on the VM's clock"
  ((ended - started < 90))
  ok "it reboots without hanging"
}
tunnel() { "$here/machine.sh" run -N -L 26443:127.0.0.1:6443 -R 4317:127.0.0.1:24317 & }

[ -f "$VM_DIR/disk.raw" ] || vm build
vm stop
rm -f "$VM_DIR/changes.qcow2"
trap 'kill $(jobs -p) || true; [ -n "${VM_KEEP:-}" ] || vm stop' EXIT
"$jaeger" --config "$here/jaeger.yaml" &
tar -xzf "$archive" -C "$VM_DIR/share" --strip-components=1 --wildcards '*/trireme' '*/systemd'
cp "$here/outside.sh" "$here/systemd.sh" "$here/rootless.sh" "$(command -v kubectl)" "$VM_DIR/share"
vm start
vm run 'install /share/trireme /share/kubectl /usr/local/bin && bash /share/outside.sh'
vm run 'iptables -S FORWARD | grep -x -- "-P FORWARD DROP" && grep 127.0.0.53 /etc/resolv.conf'

tunnel
vm run trireme up --nodes 2 --otlp http://127.0.0.1:4317
export KUBECONFIG=$VM_DIR/kubeconfig
vm run cat .trireme/kubeconfig | sed s/:6443/:26443/ > "$KUBECONFIG"
ok "two nodes are up"

# As PID 1, sleep ignores SIGTERM. Such a Pod must not delay a reboot.
for node in node-1 node-2; do
  kubectl run "on-$node" --image registry.mock.test/busybox:1 --overrides '{"spec": {"nodeName": "'$node'",
    "dnsPolicy": "Default", "securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}}' -- sleep 99999
done
kubectl wait --for=condition=Ready pod/on-node-1 pod/on-node-2 --timeout=600s
ok "both nodes pull from a TLS registry"

pull_is_traced() {
  curl -fsS --noproxy '*' 'http://127.0.0.1:26686/api/traces?service=kubelet&operation=cri.PullImage' |
    jq -e --arg node "$1" 'any(.data[].processes[] | select(.serviceName == "kubelet").tags[]; .value == $node)' >/dev/null
}
for node in node-1 node-2; do
  kubectl exec "on-$node" -- nslookup -type=a registry.mock.test | grep -x 'Address: 192.168.77.2'
  kubectl exec "on-$node" -- cat /proc/self/attr/current | grep enforce
  poll pull_is_traced $node
  ok "$node resolves names, enforces AppArmor and delivers spans"
done

vm run bash /share/rootless.sh start
reboot_vm
vm run bash /share/rootless.sh rebooted

tunnel
vm run trireme up --nodes 2
for node in node-1 node-2; do poll kubectl exec "on-$node" -- sh -c : 2>/dev/null; done
vm run 'trireme down && ! iptables-save | grep -E "trb-|trireme" && docker run --rm registry.mock.test/busybox:1 sh -c :'
ok "Pods return after the reboot, and Docker works after down"

vm run bash /share/systemd.sh install
reboot_vm
vm run bash /share/systemd.sh rebooted

"$here/cgroups.sh"
