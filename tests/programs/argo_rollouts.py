"""Argo Rollouts, from its install.yaml, with the canary of its guide "Getting Started" and its end-to-end tests."""

import shutil
from pathlib import Path

from programs import go_tests
from programs.cluster import ECHO_IMAGE, Cluster, eventually, expect
from programs.images import Images, executable, libraries
from programs.program import Program
from programs.sources import GoModule, tool, web_server

MODULE = GoModule("github.com/argoproj/argo-rollouts", "v1.10.0")

ROLLOUT = "rollout rollouts-demo"
PODS = "pods --selector app=rollouts-demo"

# The other suites need a service mesh, an ingress controller, a cloud, or a controller that runs on the host.
SUITES = ["Analysis", "BlueGreen", "Canary", "Experiment", "Functional", "Rollback"]
EXCLUDED_TESTS = [
    # These send requests to the internet.
    "TestAnalysisWithArgs",
    "TestAnalysisWithSecret",
    "TestCanaryInconclusiveBackgroundAnalysis",
    "TestMultipleAnalysis",
    # It needs a controller that runs on the host.
    "TestControllerMetrics",
    # It reads a selector once, while each reconciliation switches that selector to the canary and back.
    "TestCanaryScaleDownOnAbort",
]
TEST_IMAGES = [
    "library/alpine:3.8",
    "library/nginx:1.19-alpine",
    *(f"argoproj/rollouts-demo:{color}" for color in ["blue", "green", "red", "yellow"]),
]

ANALYSIS = f"""
apiVersion: argoproj.io/v1alpha1
kind: AnalysisRun
metadata: {{name: smoke}}
spec:
  metrics:
    - name: smoke
      provider:
        job:
          spec:
            template:
              spec:
                restartPolicy: Never
                containers: [{{name: get, image: "{ECHO_IMAGE}", command: [/echo, get, "rollouts-demo:80/"]}}]
"""


def plugin() -> Path:
    return MODULE.build("./cmd/kubectl-argo-rollouts", "kubectl-argo-rollouts")


def end_to_end_tests() -> Path:
    return MODULE.build("./test/e2e", "e2e.test", test=True)


def prepare(images: Images) -> None:
    controller = MODULE.build("./cmd/rollouts-controller", "rollouts-controller")
    images.add_binary("quay.io/argoproj/argo-rollouts:latest", controller, "/bin/rollouts-controller", user="999")
    plugin()

    end_to_end_tests()
    binaries = {"sh": Path(tool("sh")), "sleep": Path(tool("sleep")), "web-server": web_server()}
    entries = [*(executable(f"/bin/{name}", path) for name, path in binaries.items()), *libraries(binaries.values())]
    for name in TEST_IMAGES:
        images.add(f"docker.io/{name}", entries, ["/bin/web-server"], user="0")


def install(cluster: Cluster) -> None:
    cluster.kubectl("create namespace argo-rollouts")
    # Some of its tests route traffic with these kinds.
    cluster.kubectl(f"apply --server-side -f {MODULE.directory / 'test/e2e/crds'}")
    cluster.apply(MODULE.directory / "manifests/install.yaml", "-n argo-rollouts --server-side")
    cluster.wait_for_deployments("argo-rollouts")


def start_update(cluster: Cluster, color: str) -> None:
    """Changes the template, and waits for the pause after the first of five Pods."""
    cluster.patch(ROLLOUT, {"spec": {"template": {"metadata": {"labels": {"color": color}}}}})
    cluster.wait_for(ROLLOUT, "{.status.phase} {.status.currentStepIndex}", "Paused 1")
    cluster.wait_for(f"{PODS},color={color}", "{.items[*].status.phase}", "Running")


def wait_for_five_pods(cluster: Cluster, color: str) -> None:
    cluster.wait_for(PODS, "{.items[*].metadata.labels.color}", " ".join([color] * 5))


def a_rollout_becomes_healthy(cluster: Cluster) -> None:
    guide = MODULE.directory / "docs/getting-started/basic"
    cluster.apply((guide / "rollout.yaml").read_text().replace("argoproj/rollouts-demo:blue", ECHO_IMAGE))
    cluster.apply(guide / "service.yaml")
    cluster.wait_for(ROLLOUT, "{.status.phase} {.status.availableReplicas}", "Healthy 5")


def a_canary_is_promoted(cluster: Cluster) -> None:
    start_update(cluster, "yellow")
    cluster.run(plugin(), "promote", "rollouts-demo")
    wait_for_five_pods(cluster, "yellow")
    cluster.wait_for(ROLLOUT, "{.status.phase}", "Healthy")


def a_canary_is_aborted_and_undone(cluster: Cluster) -> None:
    start_update(cluster, "red")
    cluster.run(plugin(), "abort", "rollouts-demo")
    cluster.wait_for(ROLLOUT, "{.status.phase}", "Degraded")
    wait_for_five_pods(cluster, "yellow")

    cluster.run(plugin(), "undo", "rollouts-demo")
    cluster.wait_for(ROLLOUT, "{.status.phase}", "Healthy")


def an_analysis_runs_a_job(cluster: Cluster) -> None:
    cluster.apply(ANALYSIS)
    cluster.wait_for("analysisrun smoke", "{.status.phase}", "Successful")


def a_restart_evicts_every_pod(cluster: Cluster) -> None:
    def names() -> set[str]:
        return set(cluster.get(PODS, "{.items[*].metadata.name}").split())

    before = names()
    cluster.run(plugin(), "restart", "rollouts-demo")
    eventually(lambda: expect(before.isdisjoint(names()), "a Pod from before the restart still exists"))
    cluster.wait_for(ROLLOUT, "{.status.phase} {.status.availableReplicas}", "Healthy 5")


def start_suite(cluster: Cluster, suite: str) -> go_tests.Run:
    """Starts a suite in its own namespace."""
    namespace = suite.lower()
    kubeconfig = cluster.directory / f"{namespace}.kubeconfig"
    shutil.copyfile(cluster.environment["KUBECONFIG"], kubeconfig)
    cluster.kubectl(f"create namespace {namespace}")
    cluster.kubectl(f"config --kubeconfig={kubeconfig} set-context --current --namespace={namespace}")

    selection = [f"-test.run=^Test{suite}Suite$", f"-test.skip=/^({'|'.join(EXCLUDED_TESTS)})$"]
    environment = cluster.environment | {"KUBECONFIG": str(kubeconfig), "E2E_INSTANCE_ID": ""}
    directory = MODULE.directory / "test/e2e"
    return go_tests.start([end_to_end_tests(), *selection], directory, environment, cluster.logs / f"{namespace}.txt")


def its_end_to_end_tests_pass(cluster: Cluster) -> None:
    go_tests.expect_success([start_suite(cluster, suite) for suite in SUITES])


PROGRAM = Program(
    MODULE.version,
    prepare,
    install,
    [
        a_rollout_becomes_healthy,
        a_canary_is_promoted,
        a_canary_is_aborted_and_undone,
        an_analysis_runs_a_job,
        a_restart_evicts_every_pod,
        its_end_to_end_tests_pass,
    ],
)
