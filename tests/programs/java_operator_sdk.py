"""The operator in java/, which uses the Java Operator SDK as its samples do, with two replicas."""

import subprocess
import tempfile
from pathlib import Path

from programs.cluster import Cluster, eventually, expect, http_get
from programs.images import Images, libraries, tree
from programs.program import Program
from programs.sources import CACHE, tool

VERSION = "5.2.3"
SOURCES = Path(__file__).parent / "java"
# The Java runtime and the libraries.
RUNTIME = CACHE / f"java-operator-sdk@{VERSION}"

SITE = "{apiVersion: programs.trireme.test/v1, kind: Site, metadata: {name: shop}, spec: {html: one, replicas: 1}}"


def install_runtime() -> None:
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        runtime = Path(scratch, "runtime")
        modules = "--add-modules=java.se,jdk.unsupported"
        subprocess.run([tool("jlink"), modules, f"--output={runtime}"], check=True)
        maven = [tool("mvn"), "--batch-mode", "--quiet", f"--file={SOURCES / 'pom.xml'}", f"-Dsdk.version={VERSION}"]
        goals = ["enforcer:enforce", "dependency:copy-dependencies"]
        subprocess.run([*maven, *goals, f"-DoutputDirectory={runtime / 'jars'}"], check=True)
        runtime.rename(RUNTIME)


def prepare(images: Images) -> None:
    if not RUNTIME.exists():
        install_runtime()
    class_path = f"{RUNTIME}/jars/*:{RUNTIME}/classes"
    javac = [tool("javac"), "--release=25", "-cp", class_path, "-d", str(RUNTIME / "classes")]
    subprocess.run([*javac, SOURCES / "SiteOperator.java"], check=True)

    java = RUNTIME / "bin/java"
    entries = [*tree(RUNTIME), *libraries([java, RUNTIME / "lib/server/libjvm.so", RUNTIME / "lib/libzip.so"])]
    # Without the optimizing compiler, the runtime starts with less CPU time.
    command = [str(java), "-XX:TieredStopAtLevel=1", "-Xmx256m", "-cp", class_path, "SiteOperator"]
    images.add("trireme.test/site-operator:1", entries, command)


def install(cluster: Cluster) -> None:
    cluster.apply(SOURCES / "operator.yaml")
    cluster.wait_for_deployments("default")
    eventually(lambda: leader(cluster))


def leader(cluster: Cluster) -> str:
    holder = cluster.get("lease site-operator", "{.spec.holderIdentity}")
    expect(holder, "the Lease has no holder")
    return holder


def wait_for_status(cluster: Cluster, generation: int, ready: int) -> None:
    cluster.wait_for("site shop", "{.status.observedGeneration} {.status.readyReplicas}", f"{generation} {ready}")


def a_site_gets_its_dependents_and_a_status(cluster: Cluster) -> None:
    cluster.apply(SITE)
    wait_for_status(cluster, generation=1, ready=1)
    cluster.wait_for("configmap shop", r"{.data.index\.html}", "one")
    address = cluster.get("service shop", "{.spec.clusterIP}")
    eventually(lambda: http_get(f"http://{address}/"))


def an_unchanged_dependent_is_not_updated(cluster: Cluster) -> None:
    cluster.patch("site shop", {"spec": {"html": "two"}})
    wait_for_status(cluster, generation=2, ready=1)
    cluster.wait_for("configmap shop", r"{.data.index\.html}", "two")
    expect("updating the Deployment" not in cluster.kubectl(f"logs {leader(cluster)}"), "the Deployment was updated")


def drift_is_reverted(cluster: Cluster) -> None:
    cluster.kubectl("scale deployment shop --replicas=0")
    cluster.kubectl("delete service shop --wait=false")
    cluster.wait_for("deployment shop", "{.spec.replicas}", "1")
    cluster.wait_for("service shop", "{.spec.ports[0].port}", "80")


def another_replica_takes_over(cluster: Cluster) -> None:
    old = leader(cluster)
    cluster.kubectl(f"delete pod {old}")
    eventually(lambda: expect(leader(cluster) != old, f"{old} still holds the Lease"))

    cluster.patch("site shop", {"spec": {"replicas": 2}})
    wait_for_status(cluster, generation=3, ready=2)
    cluster.wait_for("site shop", "{.status.reconciledBy}", leader(cluster))


def deletion_runs_the_finalizer(cluster: Cluster) -> None:
    cluster.kubectl("delete site shop --wait=false")
    cluster.wait_until_gone("site/shop configmap/shop deployment/shop service/shop")
    cluster.wait_for("event shop", "{.reason}", "CleanedUp")


PROGRAM = Program(
    f"v{VERSION}",
    prepare,
    install,
    [
        a_site_gets_its_dependents_and_a_status,
        an_unchanged_dependent_is_not_updated,
        drift_is_reverted,
        another_replica_takes_over,
        deletion_runs_the_finalizer,
    ],
)
