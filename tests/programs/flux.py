"""Flux's source and kustomize controllers, from its installation manifests, with a Git repository on the host."""

import re
import shutil
from pathlib import Path

from programs import git_server
from programs.cluster import ECHO_IMAGE, Cluster
from programs.images import Images
from programs.program import Program
from programs.sources import GoModule, tool

FLUX = GoModule("github.com/fluxcd/flux2/v2", "v2.9.5")
CONTROLLERS = {
    "source-controller": GoModule("github.com/fluxcd/source-controller", "v1.9.0"),
    "kustomize-controller": GoModule("github.com/fluxcd/kustomize-controller", "v1.9.5"),
}

SYNC = """
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: app, namespace: flux-system}
spec: {url: "URL", ref: {branch: main}, interval: 5s}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: app, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: app}
  targetNamespace: default
  interval: 10s
  prune: true
  wait: true
"""

DEPLOYMENT = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers: [{{name: web, image: "{ECHO_IMAGE}", ports: [{{containerPort: 8080}}]}}]
"""
SERVICE = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}"
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: web}, stringData: {color: blue}}"

KUSTOMIZATION = "-n flux-system kustomization app"


def prepare(images: Images) -> None:
    tool("git")
    FLUX.download()
    for name, module in CONTROLLERS.items():
        images.add_binary(f"ghcr.io/fluxcd/{name}:{module.version}", module.build(".", name), f"/usr/local/bin/{name}")


def edit(file: Path, pattern: str, replacement: str) -> None:
    file.write_text(re.sub(pattern, replacement, file.read_text()))


def install(cluster: Cluster) -> None:
    """Applies the manifests from which `flux install` is built, for these two controllers only."""
    manifests = cluster.directory / "manifests"
    shutil.copytree(FLUX.directory / "manifests", manifests)
    edit(manifests / "install/kustomization.yaml", rf"  - \.\./bases/(?!{'|'.join(CONTROLLERS)}).*\n", "")
    for name, module in CONTROLLERS.items():
        base = manifests / "bases" / name
        # The bases refer to the files of a GitHub release, which are built from these directories.
        for suffix, source in [("crds", "config/crd"), ("deployment", "config/manager")]:
            (base / f"{name}.{suffix}.yaml").write_text(cluster.kubectl(f"kustomize {module.directory / source}"))
        edit(base / "kustomization.yaml", r"https://\S+/", "")
        # There is no notification controller.
        edit(base / "patch.yaml", r"--events-addr=\S+", "--events-addr=")

    cluster.kubectl(f"apply --server-side -k {manifests / 'install'}")
    cluster.wait_for_deployments("flux-system")


def push(cluster: Cluster, *manifests: str) -> str:
    return git_server.commit(cluster.directory / "repository", {"app.yaml": "\n---\n".join(manifests)})


def wait_until_applied(cluster: Cluster, commit: str) -> None:
    cluster.wait_for(KUSTOMIZATION, "{.status.lastAppliedRevision}", f"main@sha1:{commit}")
    cluster.wait_for_condition(KUSTOMIZATION, "Ready")


def a_commit_is_applied(cluster: Cluster) -> None:
    commit = push(cluster, DEPLOYMENT, SERVICE, SECRET)
    cluster.apply(SYNC.replace("URL", git_server.serve(cluster.directory / "repository", cluster.node_address())))
    wait_until_applied(cluster, commit)
    cluster.wait_for("deployment web", "{.status.availableReplicas}", "2")


def drift_is_reverted(cluster: Cluster) -> None:
    cluster.kubectl("scale deployment web --replicas=1")
    # Flux takes over the fields that kubectl manages, and so removes those that are not in Git.
    cluster.kubectl("set env deployment web STRAY=1")
    cluster.wait_for("deployment web", "{.spec.replicas}{.spec.template.spec.containers[0].env}", "2")


def a_removed_object_is_pruned(cluster: Cluster) -> None:
    wait_until_applied(cluster, push(cluster, DEPLOYMENT.replace("replicas: 2", "replicas: 3"), SERVICE))
    cluster.wait_for("deployment web", "{.status.availableReplicas}", "3")
    cluster.wait_until_gone("secret web")


def an_immutable_field_is_changed_by_force(cluster: Cluster) -> None:
    commit = push(cluster, DEPLOYMENT.replace("app: web", "app: other"), SERVICE)
    cluster.wait_for_condition(KUSTOMIZATION, "Ready", "False")

    cluster.patch(KUSTOMIZATION, {"spec": {"force": True}})
    wait_until_applied(cluster, commit)
    cluster.wait_for("deployment web", "{.spec.selector.matchLabels.app}", "other")


def deletion_removes_the_objects(cluster: Cluster) -> None:
    cluster.kubectl(f"delete {KUSTOMIZATION} --wait=false")
    cluster.wait_until_gone(KUSTOMIZATION)
    cluster.wait_until_gone("deployment/web service/web")


PROGRAM = Program(
    FLUX.version,
    prepare,
    install,
    [
        a_commit_is_applied,
        drift_is_reverted,
        a_removed_object_is_pruned,
        an_immutable_field_is_changed_by_force,
        deletion_removes_the_objects,
    ],
)
