"""metrics-server, from its release manifests, in place of the built-in one."""

from programs.cluster import ECHO_IMAGE, Cluster, eventually, expect
from programs.images import Images
from programs.program import Program
from programs.sources import GoModule

MODULE = GoModule("sigs.k8s.io/metrics-server", "v0.8.1")


def prepare(images: Images) -> None:
    version = f"k8s.io/client-go/pkg/version.gitVersion={MODULE.version}"
    binary = MODULE.build("./cmd/metrics-server", "metrics-server", [version])
    images.add_binary(f"registry.k8s.io/metrics-server/metrics-server:{MODULE.version}", binary, "/metrics-server")


def install(cluster: Cluster) -> None:
    cluster.kubectl(f"apply -k {MODULE.directory / 'manifests/overlays/release'}")
    cluster.kubectl(f"create deployment web --image={ECHO_IMAGE} --replicas=2")
    cluster.kubectl("set resources deployment web --requests=memory=64Mi")
    cluster.wait_for_deployments("kube-system")
    cluster.wait_for_condition("apiservice v1beta1.metrics.k8s.io", "Available")


def top_shows_the_node(cluster: Cluster) -> None:
    _, _, _, memory, _ = eventually(lambda: cluster.kubectl("top nodes --no-headers")).split()
    expect(int(memory.removesuffix("Mi")) > 0, f"the node uses {memory}")


def top_shows_containers(cluster: Cluster) -> None:
    top = "-n kube-system top pods --containers --no-headers --selector k8s-app=metrics-server"
    eventually(lambda: expect(cluster.kubectl(top), "no container is listed"))
    _, container, _, memory = cluster.kubectl(top).split()
    expect(container == "metrics-server" and int(memory.removesuffix("Mi")) > 0, f"{container} uses {memory}")


def an_autoscaler_acts_on_the_metrics(cluster: Cluster) -> None:
    # Each Pod uses more memory than the target.
    cluster.kubectl("autoscale deployment web --memory=1Ki --min=1 --max=3")
    cluster.wait_for("deployment web", "{.status.readyReplicas}", "3")


def access_is_authorized(cluster: Cluster) -> None:
    cluster.expect_rejection("get podmetrics --as=jane", "Forbidden")
    cluster.kubectl("create rolebinding jane --clusterrole=view --user=jane")
    eventually(lambda: cluster.kubectl("get podmetrics --as=jane"))


def its_openapi_is_aggregated(cluster: Cluster) -> None:
    explanation = eventually(lambda: cluster.kubectl("explain podmetrics.containers"))
    expect("usage" in explanation, explanation)


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        top_shows_the_node,
        top_shows_containers,
        an_autoscaler_acts_on_the_metrics,
        access_is_authorized,
        its_openapi_is_aggregated,
    ],
    options=["--no-metrics-server"],
)
