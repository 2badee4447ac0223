#!/usr/bin/env bash
# rootless.sh start|rebooted: runs in the VM, after outside.sh. A user without sudo runs two named clusters in login
# sessions. kubectl must be in the PATH.
set -euo pipefail
ok() { echo "ok after $SECONDS s: $1"; }
as_user() { systemd-run --quiet --pipe --wait --uid=dev --property=PAMName=login --working-directory=/home/dev bash -euo pipefail <<<"$1"; }
poll() {
  local deadline=$((SECONDS + 900))
  until as_user "$1" >/dev/null 2>&1; do ((SECONDS < deadline)) || { as_user "$1"; break; }; sleep 5; done
}
up='trireme up --no-examples --no-recorder --no-console --no-metrics-server --name'
echo_in() { echo "kubectl --context $1 exec deploy/echo -- /echo"; }

application() {
  cat <<YAML
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: echo}
spec:
  selector: {matchLabels: {app: echo}}
  template:
    metadata: {labels: {app: echo}}
    spec:
      securityContext: {runAsUser: 1000, fsGroup: 1000}
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers: [{name: echo, image: "trireme.local/echo:1", volumeMounts: [{name: data, mountPath: /data}]}]
---
{apiVersion: v1, kind: Service, metadata: {name: echo}, spec: {type: LoadBalancer, selector: {app: echo}, ports: [{port: $1, targetPort: 8080}]}}
YAML
}

start() {
  useradd --create-home --shell /bin/bash dev
  loginctl enable-linger dev
  docker tag registry.mock.test/busybox:1 loaded.test/busybox:1
  docker save loaded.test/busybox:1 >/srv/busybox.tar
  application 80 >/srv/one.yaml
  application 443 >/srv/two.yaml
  for name in two one; do
    as_user "$up $name >/dev/null 2>up.log || { cat up.log; exit 1; }; ! grep warning up.log || exit 1; rm up.log; kubectl apply -f /srv/$name.yaml"
    ok "the cluster $name is up, without a warning"
  done
  for port in 8080 8443; do poll "curl -fs --max-time 20 http://127.0.0.1:$port/"; done
  for name in one two; do as_user "$(echo_in $name) write /data/name $name"; done
  ok "the host reaches both load balancers"

  local limit='{"spec": {"containers": [{"name": "hog", "resources": {"limits": {"memory": "32Mi"}}}]}}'
  as_user "trireme image load /srv/busybox.tar
    kubectl run hog --image loaded.test/busybox:1 --restart Never --override-type strategic --overrides '$limit' \
      -- sh -c 'a=x; while :; do a=\$a\$a; done'
    kubectl run client --image registry.mock.test/busybox:1 -- sleep 99999"
  poll "kubectl get pod hog | grep OOMKilled"
  poll "kubectl get --raw /api/v1/nodes/node-1/proxy/metrics/resource | grep '^pod_memory_working_set_bytes.*echo-'"
  ok "a loaded image runs, its memory limit is enforced, and Pods have metrics"

  poll "kubectl exec client -- nslookup -type=a registry.mock.test | grep -x 'Address: 192.168.77.2'"
  as_user "kubectl exec client -- busybox nc -w 20 192.168.77.2 443 </dev/null
    ! kubectl exec client -- busybox nc -w 20 10.0.2.2 8443 </dev/null"
  ok "a node pulls an image, and a Pod reaches the outside but not the host's loopback interface"
}

rebooted() {
  as_user "trireme list | grep -c Stopped | grep -x 2"
  for name in one two; do
    as_user "$up $name >/dev/null"
    poll "$(echo_in $name) cat /data/name | grep -x $name"
    ok "the cluster $name is back with its volume"
    as_user "trireme delete --name $name --yes"
  done
  local left
  left=$(
    find /home/dev/.local/state/trireme -mindepth 1
    find /tmp /run/user /sys/fs/cgroup -name '*trireme*' -user dev
    find /home /tmp /var/tmp -nouser
    pgrep -af 'trireme|rootlesskit|slirp4netns' || true
    as_user 'kubectl config get-contexts -o name; systemctl --user list-units --no-legend | { grep Trireme || true; }'
  )
  [ -z "$left" ] || { echo "left behind: $left" >&2; exit 1; }
  ok "nothing is left"
}

"$1"
