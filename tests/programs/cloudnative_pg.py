"""CloudNativePG, from its release manifest, with the cluster of three instances of its quick start."""

from pathlib import Path

import oci
from programs.cluster import Cluster, eventually, expect
from programs.images import Images, executable, libraries, tree
from programs.program import Program
from programs.sources import GoModule, conda, tool

VERSION = "1.31.0"
MODULE = GoModule("github.com/cloudnative-pg/cloudnative-pg", f"v{VERSION}")
POSTGRESQL_VERSION = "18.6"
POSTGRESQL_IMAGE = f"ghcr.io/cloudnative-pg/postgresql:{POSTGRESQL_VERSION}"

DATABASE = "clusters.postgresql.cnpg.io cluster-example"


def prepare(images: Images) -> None:
    manager = MODULE.build("./cmd/manager", "manager")
    entries = [executable("/operator/manager_amd64", manager), oci.symlink("manager", "operator/manager_amd64")]
    images.add(f"ghcr.io/cloudnative-pg/cloudnative-pg:{VERSION}", entries, ["/manager"], "65532")

    # A conda package works only in the directory where it was installed.
    binaries = conda("postgresql", POSTGRESQL_VERSION)
    entries = [entry for name in ["bin", "lib", "share"] for entry in tree(binaries.parent / name)]
    entries += [oci.symlink(f"usr/local/bin/{binary.name}", str(binary)) for binary in binaries.iterdir()]
    shell = Path(tool("sh"))
    entries += [executable("/bin/sh", shell), *libraries([shell, *binaries.iterdir()])]
    images.add(POSTGRESQL_IMAGE, entries, ["postgres"], "26")


def install(cluster: Cluster) -> None:
    cluster.apply(MODULE.directory / f"releases/cnpg-{VERSION}.yaml", "--server-side")
    cluster.wait_for_deployments("cnpg-system")


def query(cluster: Cluster, pod: str, statement: str) -> str:
    return cluster.kubectl(f"exec -i {pod} -c postgres -- psql -At -v ON_ERROR_STOP=1 app", statement).strip()


def wait_for_row(cluster: Cluster, pod: str) -> None:
    eventually(lambda: expect(query(cluster, pod, "select * from notes") == "kept", f"{pod} lacks the row"))


def primary(cluster: Cluster) -> str:
    return cluster.get(DATABASE, "{.status.currentPrimary}")


def wait_until_healthy(cluster: Cluster) -> None:
    cluster.wait_for(DATABASE, "{.status.readyInstances} {.status.phase}", "3 Cluster in healthy state", timeout=480)


def three_instances_become_healthy(cluster: Cluster) -> None:
    example = (MODULE.directory / "docs/src/samples/cluster-example.yaml").read_text()
    eventually(lambda: cluster.apply(f"{example}\n  imageName: {POSTGRESQL_IMAGE}\n"))
    wait_until_healthy(cluster)


def its_webhook_rejects_a_smaller_volume(cluster: Cluster) -> None:
    patch = '{"spec": {"storage": {"size": "1Mi"}}}'
    cluster.expect_rejection(f"patch {DATABASE} --type=merge --patch '{patch}'", "can't shrink existing storage")


def a_row_is_replicated(cluster: Cluster) -> None:
    query(cluster, primary(cluster), "create table notes as select 'kept'")
    for number in [1, 2, 3]:
        wait_for_row(cluster, f"cluster-example-{number}")


def a_budget_protects_the_primary(cluster: Cluster) -> None:
    pod = primary(cluster)
    eviction = f'{{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {{"name": "{pod}"}}}}'
    path = f"/api/v1/namespaces/default/pods/{pod}/eviction"
    cluster.expect_rejection(f"create --raw {path} -f -", "disruption budget", eviction)


def a_replica_replaces_a_deleted_primary(cluster: Cluster) -> None:
    old = primary(cluster)
    cluster.kubectl(f"delete pod {old} --grace-period=1")
    eventually(lambda: expect(primary(cluster) != old, f"{old} is still the primary"))
    wait_until_healthy(cluster)

    new = primary(cluster)
    slices = "endpointslices --selector kubernetes.io/service-name=cluster-example-rw"
    cluster.wait_for(slices, "{.items[*].endpoints[*].targetRef.name}", new)
    wait_for_row(cluster, new)
    wait_for_row(cluster, old)


def deletion_removes_the_pods_and_volumes(cluster: Cluster) -> None:
    cluster.kubectl(f"delete {DATABASE}")
    cluster.wait_until_gone("pods,persistentvolumeclaims,persistentvolumes")


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        three_instances_become_healthy,
        its_webhook_rejects_a_smaller_volume,
        a_row_is_replicated,
        a_budget_protects_the_primary,
        a_replica_replaces_a_deleted_primary,
        deletion_removes_the_pods_and_volumes,
    ],
)
