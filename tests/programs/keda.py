"""KEDA, from its default manifests. Its trigger is the number of Pods of another Deployment."""

from programs.cluster import ECHO_IMAGE, Cluster, eventually, expect
from programs.images import Images
from programs.program import Program
from programs.sources import GoModule

MODULE = GoModule("github.com/kedacore/keda/v2", "v2.20.2")

TRIGGERS = "triggers: [{type: kubernetes-workload, metadata: {podSelector: app=source, value: '1'}}]"

SCALED_OBJECT = f"""
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {{name: first}}
spec:
  scaleTargetRef: {{name: worker}}
  pollingInterval: 2
  cooldownPeriod: 5
  {TRIGGERS}
"""

SCALED_JOB = f"""
apiVersion: keda.sh/v1alpha1
kind: ScaledJob
metadata: {{name: batch}}
spec:
  pollingInterval: 5
  jobTargetRef:
    template:
      spec:
        restartPolicy: Never
        containers: [{{name: work, image: "{ECHO_IMAGE}", command: [/echo, env]}}]
  {TRIGGERS}
"""


def prepare(images: Images) -> None:
    version = [f"{MODULE.path}/version.Version={MODULE.version.removeprefix('v')}"]
    for package, name, image in [
        ("operator", "keda", "keda"),
        ("adapter", "keda-adapter", "keda-metrics-apiserver"),
        ("webhooks", "keda-admission-webhooks", "keda-admission-webhooks"),
    ]:
        binary = MODULE.build(f"./cmd/{package}", name, version)
        images.add_binary(f"ghcr.io/kedacore/{image}:main", binary, f"/{name}", user="65532")


def install(cluster: Cluster) -> None:
    cluster.kubectl(f"apply --server-side -k {MODULE.directory / 'config/default'}")
    cluster.wait_for_deployments("keda")
    cluster.wait_for_condition("apiservice v1beta1.external.metrics.k8s.io", "Available")


def a_deployment_scales_from_zero(cluster: Cluster) -> None:
    cluster.kubectl(f"create deployment worker --image={ECHO_IMAGE} --replicas=0")
    cluster.apply(SCALED_OBJECT)
    cluster.wait_for_condition("scaledobject first", "Ready")

    # KEDA starts the first Pod, and the HorizontalPodAutoscaler the others, from KEDA's external metric.
    cluster.kubectl(f"create deployment source --image={ECHO_IMAGE} --replicas=3")
    cluster.wait_for("deployment worker", "{.status.readyReplicas}", "3")


def its_webhook_rejects_a_second_scaler(cluster: Cluster) -> None:
    cluster.expect_rejection("create -f -", "already managed", SCALED_OBJECT.replace("first", "second"))


def a_scaled_job_runs(cluster: Cluster) -> None:
    cluster.apply(SCALED_JOB)
    eventually(lambda: expect(cluster.get("jobs", "{.items[*].status.succeeded}"), "no Job has succeeded"))
    cluster.kubectl("delete scaledjob batch")
    cluster.wait_until_gone("jobs")


def a_deployment_scales_to_zero(cluster: Cluster) -> None:
    cluster.kubectl("scale deployment source --replicas=0")
    cluster.wait_until_gone("pods --selector app=worker")


def deletion_removes_the_autoscaler(cluster: Cluster) -> None:
    cluster.kubectl("get horizontalpodautoscaler keda-hpa-first")
    cluster.kubectl("delete scaledobject first --wait=false")
    cluster.wait_until_gone("scaledobjects,horizontalpodautoscalers")


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        a_deployment_scales_from_zero,
        its_webhook_rejects_a_second_scaler,
        a_scaled_job_runs,
        a_deployment_scales_to_zero,
        deletion_removes_the_autoscaler,
    ],
)
