"""prometheus-operator, from its bundle, with the manifests of its guide "Getting Started"."""

import json
import urllib.parse

from programs.cluster import Cluster, eventually, expect, http_get
from programs.images import Images
from programs.program import Program
from programs.sources import GoModule, conda

MODULE = GoModule("github.com/prometheus-operator/prometheus-operator", "v0.94.2")
PROMETHEUS_VERSION = "2.34.0"

RULE = """
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: example}
spec:
  groups: [{name: example, interval: 1s, rules: [{record: "example:up", expr: "sum(up{job='example-app'})"}]}]
"""


def prepare(images: Images) -> None:
    version = [f"github.com/prometheus/common/version.Version={MODULE.version.removeprefix('v')}"]
    for image, name in [("prometheus-operator", "operator"), ("prometheus-config-reloader",) * 2]:
        binary = MODULE.build(f"./cmd/{name}", name, version)
        images.add_binary(f"quay.io/prometheus-operator/{image}:{MODULE.version}", binary, f"/bin/{name}")

    prometheus = conda("prometheus", PROMETHEUS_VERSION) / "prometheus"
    images.add_binary(f"quay.io/prometheus/prometheus:v{PROMETHEUS_VERSION}", prometheus, "/bin/prometheus")
    # The guide's application only has to serve metrics.
    idle = ["--web.listen-address=:8080", "--config.file=/dev/null", "--storage.tsdb.path=/tmp/data"]
    images.add_binary("quay.io/brancz/prometheus-example-app:v0.5.0", prometheus, "/bin/prometheus", idle)


def install(cluster: Cluster) -> None:
    cluster.kubectl(f"create -f {MODULE.directory / 'bundle.yaml'}")
    cluster.wait_for_deployments("default")


def apply_guide(cluster: Cluster, *names: str) -> None:
    for name in names:
        cluster.apply(MODULE.directory / f"example/user-guides/getting-started/{name}.yaml")


def wait_for_value(cluster: Cluster, query: str, expected: str) -> None:
    node = cluster.node_address()

    def compare() -> None:
        response = json.loads(http_get(f"http://{node}:30900/api/v1/query?query={urllib.parse.quote(query)}"))
        values = [sample["value"][1] for sample in response["data"]["result"]]
        expect(values == [expected], f"{query} is {values}, expected {expected}")

    eventually(compare)


def prometheus_becomes_available(cluster: Cluster) -> None:
    for name in ["service-account", "cluster-role", "cluster-role-binding"]:
        cluster.apply(MODULE.directory / f"example/rbac/prometheus/prometheus-{name}.yaml")
    apply_guide(cluster, "example-app-deployment", "example-app-service", "example-app-service-monitor")

    # `version` selects the image.
    prometheus = MODULE.directory / "example/user-guides/getting-started/prometheus-service-monitor.yaml"
    cluster.apply(f"{prometheus.read_text()}  version: v{PROMETHEUS_VERSION}\n")
    apply_guide(cluster, "prometheus-service")
    cluster.wait_for_condition("prometheus prometheus", "Available")


def a_service_monitor_finds_its_targets(cluster: Cluster) -> None:
    wait_for_value(cluster, "sum(up{job='example-app'})", "3")


def a_pod_monitor_and_a_rule_are_loaded(cluster: Cluster) -> None:
    apply_guide(cluster, "example-app-pod-monitor")
    cluster.apply(RULE)
    cluster.patch("prometheus prometheus", {"spec": {"podMonitorSelector": {}, "ruleSelector": {}}})
    wait_for_value(cluster, "sum(up{job='default/example-app'})", "3")
    wait_for_value(cluster, "example:up", "3")


def the_kubelet_gets_endpoints(cluster: Cluster) -> None:
    node = cluster.get("nodes", "{.items[0].metadata.name}")
    cluster.wait_for("-n kube-system endpoints kubelet", "{.subsets[0].addresses[0].targetRef.name}", node)


def scaling_adds_a_shard(cluster: Cluster) -> None:
    cluster.kubectl("scale prometheus prometheus --replicas=2")
    cluster.wait_for("prometheus prometheus", "{.status.shards} {.status.availableReplicas}", "2 2")


def deletion_removes_the_pods(cluster: Cluster) -> None:
    cluster.kubectl("delete prometheus prometheus")
    cluster.wait_until_gone("statefulsets,pods --selector app.kubernetes.io/name=prometheus")


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        prometheus_becomes_available,
        a_service_monitor_finds_its_targets,
        a_pod_monitor_and_a_rule_are_loaded,
        the_kubelet_gets_endpoints,
        scaling_adds_a_shard,
        deletion_removes_the_pods,
    ],
)
