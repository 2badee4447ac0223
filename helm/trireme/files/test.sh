# `helm test`: a write passes through the API server and the store, a controller reacts to it, and the scheduler reacts to that.
namespace=$(echo '{"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "helm-test-"}}' |
  kubectl create --filename - --output 'jsonpath={.metadata.name}')
trap 'kubectl delete namespace "$namespace" --wait=false' EXIT

# No node has this label, so the Pod never runs.
kubectl create --namespace "$namespace" --filename - <<MANIFEST
apiVersion: apps/v1
kind: Deployment
metadata: { name: test }
spec:
  selector: { matchLabels: { app: test } }
  template:
    metadata: { labels: { app: test } }
    spec:
      nodeSelector: { trireme.dev/helm-test: "true" }
      containers: [{ name: test, image: never-pulled }]
MANIFEST
kubectl wait --namespace "$namespace" deployment/test --for='jsonpath={.status.replicas}=1' --timeout=2m
kubectl wait --namespace "$namespace" pod --selector app=test --for=condition=PodScheduled=false --timeout=1m

if [ "$RECORDER" = true ]; then
  kubectl wait apiservice/v1.history.trireme.dev --for=condition=Available --timeout=1m
fi
