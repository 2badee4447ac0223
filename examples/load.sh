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
failures=0
while [ "$(date +%s)" -lt "$end" ]; do
    # A request can fail while a container of the stack is replaced.
    if manifests "$replicas" | kubectl apply --server-side -f - >/dev/null; then
        failures=0
        replicas=$((3 - replicas))
        trireme status | sed -n '/^WORKER/,/^$/p'
    else
        failures=$((failures + 1))
    fi

    if [ "$failures" -ge 30 ]; then
        echo "stopping the load, because kubectl apply has failed $failures times in a row" >&2
        exit 1
    fi
    sleep 2
done
