#!/bin/sh
# Keeps the controller workers busy, and prints how they share the work. Add or kill a worker meanwhile to see its shards move.
# It scales a Deployment in each of 24 new namespaces, whose Pods never start, and deletes those namespaces at the end.
#
# Usage: sh examples/load.sh [SECONDS]
set -eu
run=load-$(date +%s)
end=$(($(date +%s) + ${1:-300}))
trap 'kubectl delete namespaces --selector "example=$run" --wait=false >/dev/null' EXIT
trap exit INT TERM

manifests() {
    for number in $(seq 24); do
        cat <<END
---
{apiVersion: v1, kind: Namespace, metadata: {name: $run-$number, labels: {example: $run}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: load, namespace: $run-$number}
spec:
  replicas: $1
  selector: {matchLabels: {app: load}}
  template:
    metadata: {labels: {app: load}}
    spec:
      schedulerName: none
      containers: [{name: pause, image: "trireme.local/pause:1"}]
END
    done
}

replicas=1
while [ "$(date +%s)" -lt "$end" ]; do
    manifests "$replicas" | kubectl apply --server-side -f - >/dev/null
    replicas=$((3 - replicas))
    trireme status | sed -n '/^WORKER/,/^$/p'
    sleep 2
done
