"""Kyverno, from the manifest that its chart renders, with a policy of each kind that its quick start shows."""

from programs.cluster import ECHO_IMAGE, Cluster, eventually, expect
from programs.images import Images
from programs.program import Program
from programs.sources import GoModule

MODULE = GoModule("github.com/kyverno/kyverno", "v1.19.1")

IMAGES = {
    "kyverno": "kyverno",
    "kyverno-init": "kyvernopre",
    "background-controller": "background-controller",
    "reports-controller": "reports-controller",
    "cleanup-controller": "cleanup-controller",
}

REQUIRE_TEAM = """
apiVersion: kyverno.io/v1
kind: ClusterPolicy
metadata: {name: require-team}
spec:
  rules:
    - name: team
      match: {any: [{resources: {kinds: [Pod], namespaces: [default]}}]}
      validate:
        failureAction: Enforce
        message: the label team is required
        pattern: {metadata: {labels: {team: "?*"}}}
"""

# For a Pod without a name, Kyverno matches `resourceNames` as a prefix of `generateName`.
LABEL_WEB = """
apiVersion: policies.kyverno.io/v1
kind: MutatingPolicy
metadata: {name: label-web}
spec:
  autogen: {podControllers: {controllers: []}}
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], resourceNames: [web]}]
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: 'Object{metadata: Object.metadata{labels: {"tier": "front"}}}'
"""

GENERATE_SETTINGS = """
apiVersion: kyverno.io/v1
kind: ClusterPolicy
metadata: {name: settings}
spec:
  rules:
    - name: settings
      match: {any: [{resources: {kinds: [Namespace], names: [shop]}}]}
      generate:
        apiVersion: v1
        kind: ConfigMap
        name: settings
        namespace: shop
        synchronize: true
        data: {data: {color: blue}}
"""

CLEANUP_ROLE = """
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: cleanup, labels: {rbac.kyverno.io/aggregate-to-cleanup-controller: "true"}}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, delete]}]
"""


def prepare(images: Images) -> None:
    for name, image in IMAGES.items():
        binary = MODULE.build(f"./cmd/{name}", name, [f"{MODULE.path}/pkg/version.BuildVersion={MODULE.version}"])
        images.add_binary(f"reg.kyverno.io/kyverno/{image}:latest", binary, f"/ko-app/{name}", user="65532")


def install(cluster: Cluster) -> None:
    cluster.kubectl(f"create -f {MODULE.directory / 'config/install-latest-testing.yaml'}")
    cluster.wait_for_deployments("kyverno")


def a_policy_rejects_pods_and_their_controllers(cluster: Cluster) -> None:
    eventually(lambda: cluster.apply(REQUIRE_TEAM))
    cluster.wait_for_condition("clusterpolicy require-team", "Ready")
    for command in ["run plain", "create deployment plain"]:
        expect_rejection_soon(cluster, f"{command} --image={ECHO_IMAGE} --dry-run=server", "the label team is required")


def expect_rejection_soon(cluster: Cluster, arguments: str, message: str) -> None:
    eventually(lambda: cluster.expect_rejection(arguments, message))


def an_admitted_pod_gets_a_report(cluster: Cluster) -> None:
    cluster.kubectl(f"run labelled --image={ECHO_IMAGE} --labels=team=a")
    cluster.wait_for("policyreports", "{.items[*].scope.name} {.items[*].summary.pass}", "labelled 1")


def a_policy_mutates_a_pod(cluster: Cluster) -> None:
    cluster.kubectl("create namespace front")
    cluster.apply(LABEL_WEB)
    run = f"-n front run web --image={ECHO_IMAGE} --dry-run=server -o jsonpath={{.metadata.labels.tier}}"
    eventually(lambda: expect(cluster.kubectl(run) == "front", "the Pod lacks the label"))


def the_policy_mutates_the_pods_of_a_deployment(cluster: Cluster) -> None:
    cluster.kubectl(f"-n front create deployment web --image={ECHO_IMAGE}")
    cluster.wait_for_deployments("front")
    label = cluster.get("-n front pods", "{.items[*].metadata.labels.tier}")
    expect(label == "front", f"the Pod's label is {label!r}")


def a_policy_generates_and_restores_an_object(cluster: Cluster) -> None:
    cluster.apply(GENERATE_SETTINGS)
    cluster.wait_for_condition("clusterpolicy settings", "Ready")
    webhook = "validatingwebhookconfiguration kyverno-resource-validating-webhook-cfg"
    rules = "{.webhooks[*].rules[*].resources}"
    eventually(lambda: expect("namespaces" in cluster.get(webhook, rules), "the webhook ignores Namespaces"))

    cluster.kubectl("create namespace shop")
    cluster.wait_for("-n shop configmap settings", "{.data.color}", "blue")
    cluster.patch("-n shop configmap settings", {"data": {"color": "red"}})
    cluster.wait_for("-n shop configmap settings", "{.data.color}", "blue")


def an_expired_object_is_deleted(cluster: Cluster) -> None:
    cluster.apply(CLEANUP_ROLE)
    cluster.kubectl("create configmap temporary")
    cluster.kubectl("label configmap temporary cleanup.kyverno.io/ttl=5s")
    cluster.wait_until_gone("configmap temporary")


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        a_policy_rejects_pods_and_their_controllers,
        an_admitted_pod_gets_a_report,
        a_policy_mutates_a_pod,
        the_policy_mutates_the_pods_of_a_deployment,
        a_policy_generates_and_restores_an_object,
        an_expired_object_is_deleted,
    ],
)
