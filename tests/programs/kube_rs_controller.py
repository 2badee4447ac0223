"""The controller in kube-rs/controller.rs, in a Pod with only the permissions that it needs."""

from programs.cluster import Cluster, eventually, expect
from programs.images import Images
from programs.program import Program
from programs.sources import kube_rs_example, locked_version

IMAGE = "trireme.test/kube-rs:1"

ROLE = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: documents}
rules:
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [create, patch, list, watch]}
  - {apiGroups: [programs.trireme.test], resources: [documents, documents/status], verbs: [patch, list, watch]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create, patch, list, watch]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
"""

DOCUMENT = "{apiVersion: programs.trireme.test/v1, kind: Document, metadata: {name: notes}, spec: {content: one}}"


def prepare(images: Images) -> None:
    images.add_binary(IMAGE, kube_rs_example(), "/kube-rs", ["controller"])


def install(cluster: Cluster) -> None:
    cluster.apply(ROLE)
    cluster.kubectl("create clusterrolebinding documents --clusterrole=documents --serviceaccount=default:default")
    cluster.kubectl(f"create deployment controller --image={IMAGE}")
    cluster.wait_for_condition("crd documents.programs.trireme.test", "Established")


def a_document_gets_a_config_map_and_a_status(cluster: Cluster) -> None:
    cluster.apply(DOCUMENT)
    cluster.wait_for("configmap notes", "{.data.content}", "one")

    cluster.patch("document notes", {"spec": {"content": "two"}})
    cluster.wait_for("configmap notes", "{.data.content}", "two")
    cluster.wait_for("document notes", "{.status.observedGeneration}", "2")


def the_derived_schema_is_enforced(cluster: Cluster) -> None:
    cluster.expect_rejection("apply -f -", "at least 1 chars long", DOCUMENT.replace("one", "''"))


def a_deleted_config_map_returns(cluster: Cluster) -> None:
    cluster.kubectl("delete configmap notes --wait=false")
    cluster.wait_for("configmap notes", "{.data.content}", "two")


def repeated_events_form_a_series(cluster: Cluster) -> None:
    published = "events.events.k8s.io --field-selector reason=Published"
    eventually(lambda: expect(cluster.get(published, "{.items[*].series.count}"), "no Event has a series"))


def the_finalizer_outlasts_the_controller(cluster: Cluster) -> None:
    cluster.kubectl("scale deployment controller --replicas=0")
    cluster.wait_until_gone("pods --selector app=controller")
    cluster.kubectl("delete document notes --wait=false")
    expect(cluster.get("document notes", "{.metadata.deletionTimestamp}"), "the Document is not terminating")

    cluster.kubectl("scale deployment controller --replicas=1")
    cluster.wait_until_gone("document/notes configmap/notes")
    cluster.wait_for("events --field-selector reason=Withdrawn", "{.items[0].involvedObject.name}", "notes")


PROGRAM = Program(
    locked_version("kube"),
    prepare,
    install,
    [
        a_document_gets_a_config_map_and_a_status,
        the_derived_schema_is_enforced,
        a_deleted_config_map_returns,
        repeated_events_form_a_series,
        the_finalizer_outlasts_the_controller,
    ],
)
